//! The databases of tests: `sqlite::memory:` and `#[sqlx::test]` get a temporary cluster of one member.

#[cfg(feature = "test-util")]
use std::sync::{Arc, OnceLock};

use microcluster::db::Database;
#[cfg(feature = "test-util")]
use microcluster::{db::WriteTimeouts, testing::Cluster};
use sqlx_core::Error;
#[cfg(feature = "migrate")]
use sqlx_core::testing::{FixtureSnapshot, TestArgs, TestContext, TestSupport};

/// A cluster that starts on first use, and is deleted with its last clone.
#[derive(Clone, Default)]
pub(super) struct TemporaryCluster(#[cfg(feature = "test-util")] Arc<OnceLock<Cluster>>);

impl TemporaryCluster {
    #[cfg(feature = "test-util")]
    pub async fn database(&self) -> Result<Database, Error> {
        if self.0.get().is_none() {
            // Parallel tests overload the machine, which must not roll their transactions back.
            let limit = std::time::Duration::from_mins(1);
            let timeouts = WriteTimeouts::default().execution(limit).idle(limit).queue(limit);
            let cluster = Arc::clone(&self.0);
            // On its own runtime, because the test's clock may be paused.
            let start = move || {
                let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
                cluster.get_or_init(|| runtime.block_on(Cluster::start(1, move |one| one.write_timeouts(timeouts))));
                Ok::<_, Error>(())
            };
            tokio::task::spawn_blocking(start).await.map_err(Error::config)??;
        }
        self.0.wait().member(0).state().database().map_err(Error::config)
    }

    #[cfg(not(feature = "test-util"))]
    pub async fn database(&self) -> Result<Database, Error> {
        let message = "in-memory databases and `#[sqlx::test]` are for tests: add the dependency `sqlx` to \
                       [dev-dependencies] too, with the feature `test-util`";
        Err(Error::Configuration(message.into()))
    }
}

#[cfg(feature = "migrate")]
impl TestSupport for super::Sqlite {
    async fn test_context(args: &TestArgs) -> Result<TestContext<Self>, Error> {
        let connect_opts = super::SqliteConnectOptions::new().in_memory(true);
        Ok(TestContext { pool_opts: super::SqlitePoolOptions::new(), connect_opts, db_name: Self::db_name(args) })
    }

    async fn cleanup_test(_name: &str) -> Result<(), Error> {
        Ok(())
    }

    async fn cleanup_test_dbs() -> Result<Option<usize>, Error> {
        Ok(None)
    }

    async fn snapshot(_connection: &mut Self::Connection) -> Result<FixtureSnapshot<Self>, Error> {
        Err(Error::Configuration("fixture snapshots are not supported".into()))
    }
}
