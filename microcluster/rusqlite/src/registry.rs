//! Finds the database that a path names. A path without a daemon is an error, so that two files never become one.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use microcluster::LazyDatabase;
use microcluster::db::Database;
use parking_lot::Mutex;
use rusqlite::Result;

use crate::error::unavailable;

/// How long a statement waits for the daemon to start. The SDK waits equally long for a quorum.
const START_TIMEOUT: Duration = Duration::from_secs(10);

static SOURCES: Mutex<BTreeMap<PathBuf, Source>> = Mutex::new(BTreeMap::new());

/// The daemon of a connection.
#[derive(Clone)]
pub(crate) struct Source {
    daemon: LazyDatabase,
    /// Keeps a temporary cluster running.
    #[cfg_attr(not(feature = "test-util"), allow(dead_code))]
    temporary: Option<Arc<dyn Send + Sync>>,
}

pub(crate) fn insert(path: &Path, daemon: LazyDatabase) {
    SOURCES.lock().insert(key(path), Source { daemon, temporary: None });
}

fn key(path: &Path) -> PathBuf {
    std::path::absolute(path).unwrap_or_else(|_| path.to_owned())
}

impl Source {
    /// `None` stands for a database in memory.
    pub fn of(path: Option<&Path>) -> Result<Source> {
        let path = path.map(key);
        let known = path.as_ref().and_then(|path| SOURCES.lock().get(path).cloned());
        known.map_or_else(|| Source::missing(path), Ok)
    }

    #[cfg(not(feature = "test-util"))]
    fn missing(path: Option<PathBuf>) -> Result<Source> {
        let cause = match path {
            Some(path) => format!("no daemon has the path {}: pass it to `rusqlite::cluster::start`", path.display()),
            None => "a database in memory cannot be replicated".to_owned(),
        };
        Err(unavailable(format!(
            "{cause}. For tests, enable the feature `test-util`; for a local database, use `microcluster::db::rusqlite`"
        )))
    }

    /// Starts a temporary cluster. That of a path lasts until its directory is deleted.
    #[cfg(feature = "test-util")]
    fn missing(path: Option<PathBuf>) -> Result<Source> {
        use microcluster::db::WriteTimeouts;
        use microcluster::testing::Cluster;

        let has_directory = |path: &Path| path.parent().is_some_and(Path::exists);
        if let Some(path) = path.as_ref().filter(|path| !has_directory(path)) {
            return Err(unavailable(format!("unable to open database file: {}", path.display())));
        }
        // Parallel tests overload the machine, which must not roll their transactions back.
        let limit = Duration::from_secs(60);
        let timeouts = WriteTimeouts::default().execution(limit).idle(limit).queue(limit);
        let start = move || crate::runtime::CALLS.block_on(Cluster::start(1, move |it| it.write_timeouts(timeouts)));
        // The future is not `Send`, and the caller may be on an async thread.
        let cluster = std::thread::spawn(start).join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        let source = Source { daemon: cluster.member(0).state().into(), temporary: Some(Arc::new(cluster)) };
        let Some(path) = path else { return Ok(source) };
        let mut sources = SOURCES.lock();
        sources.retain(|path, source| source.temporary.is_none() || has_directory(path));
        Ok(sources.entry(path).or_insert(source).clone())
    }

    /// The daemon's current database, which changes when the member rejoins or is rebuilt.
    pub fn database(&self) -> impl Future<Output = Result<Database>> + use<> {
        let daemon = self.daemon.clone();
        async move {
            let database = match daemon.get() {
                Err(_) => tokio::time::timeout(START_TIMEOUT, daemon.wait()).await.unwrap_or_else(|_| daemon.get()),
                found => found,
            };
            database.map_err(|error| unavailable(error.to_string()))
        }
    }
}
