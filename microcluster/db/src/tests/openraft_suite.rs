//! openraft's own test suite, over the log and the SQLite state machine together.

use openraft::StorageError;
use openraft::testing::log::{StoreBuilder, Suite};
use tempfile::TempDir;

use crate::entry::TypeConfig;
use crate::log::{LogOptions, LogStore};
use crate::state::StateMachine;

struct Builder(LogOptions);

impl StoreBuilder<TypeConfig, LogStore, StateMachine, TempDir> for Builder {
    async fn build(&self) -> Result<(TempDir, LogStore, StateMachine), StorageError<TypeConfig>> {
        let dir = tempfile::tempdir().unwrap();
        let log = LogStore::open(&dir.path().join("log"), self.0.clone()).unwrap();
        let state = dir.path().join("state");
        std::fs::create_dir(&state).unwrap();
        let state = StateMachine::open(&state, Default::default(), log.disk().clone()).unwrap();
        Ok((dir, log, state))
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn openraft_suite() {
    Suite::test_all(Builder(LogOptions::default())).await.unwrap();
}

#[tokio::test]
#[ignore = "slow"]
async fn openraft_suite_without_a_cache_and_with_tiny_segments() {
    let options = LogOptions { segment_bytes: 512, cache_bytes: 0, ..LogOptions::default() };
    Suite::test_all(Builder(options)).await.unwrap();
}
