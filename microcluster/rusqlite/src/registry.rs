//! Finds the database that a path names. A path without a daemon is an error, so that two files never become one.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use microcluster::LazyDatabase;
use microcluster::db::Database;
use parking_lot::Mutex;
use percent_encoding::percent_decode_str;
use rusqlite::Result;

use crate::error::unavailable;

/// How long a statement waits for the daemon to start. The SDK waits equally long for a quorum.
const START_TIMEOUT: Duration = Duration::from_secs(10);

static SOURCES: Mutex<BTreeMap<PathBuf, DaemonSource>> = Mutex::new(BTreeMap::new());

/// The daemon of a connection.
#[derive(Clone)]
pub(crate) struct DaemonSource {
    daemon: LazyDatabase,
    /// Keeps a temporary cluster running.
    #[cfg_attr(not(feature = "test-util"), allow(dead_code))]
    temporary: Option<Arc<dyn Send + Sync>>,
}

pub(crate) fn insert(path: &Path, daemon: LazyDatabase) {
    SOURCES.lock().insert(key(path), DaemonSource { daemon, temporary: None });
}

/// The absolute path of the file that a path or a URI names. The URI of a shared database in memory names itself.
fn key(path: &Path) -> PathBuf {
    let file = match split_uri(path).filter(|_| !has_option(path, "mode=memory")) {
        Some((location, _)) => OsString::from_vec(percent_decode_str(location).collect()).into(),
        None => path.to_owned(),
    };
    std::path::absolute(&file).unwrap_or(file)
}

/// Whether `path` is a URI with this option.
pub(crate) fn has_option(path: &Path, option: &str) -> bool {
    split_uri(path).is_some_and(|(_, options)| options.split('&').any(|given| given == option))
}

/// The location and the options of a `file:` URI.
fn split_uri(path: &Path) -> Option<(&str, &str)> {
    let uri = path.to_str()?.strip_prefix("file:")?;
    let local =
        ["//localhost", "//"].iter().find_map(|host| uri.strip_prefix(host)).filter(|rest| rest.starts_with('/'));
    let uri = local.unwrap_or(uri);
    Some(uri.split_once('?').unwrap_or((uri, "")))
}

impl DaemonSource {
    /// `None` stands for a database in memory.
    pub fn of(path: Option<&Path>, may_create: bool) -> Result<DaemonSource> {
        let path = path.map(key);
        let known = path.as_ref().and_then(|path| SOURCES.lock().get(path).cloned());
        known.map_or_else(|| DaemonSource::missing(path, may_create), Ok)
    }

    #[cfg(not(feature = "test-util"))]
    fn missing(path: Option<PathBuf>, _may_create: bool) -> Result<DaemonSource> {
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
    fn missing(path: Option<PathBuf>, may_create: bool) -> Result<DaemonSource> {
        use microcluster::db::WriteTimeouts;
        use microcluster::testing::Cluster;

        let has_directory = |path: &Path| path.parent().is_some_and(Path::exists);
        if let Some(path) = path.as_ref().filter(|path| path.metadata().is_ok_and(|file| file.len() > 0)) {
            return Err(unavailable(format!(
                "{} exists, but a temporary cluster would start empty: pass it to `Builder::import` and \
                 `rusqlite::cluster::start`, or open the file itself with `microcluster::db::rusqlite`",
                path.display()
            )));
        }
        if let Some(path) = path.as_ref().filter(|path| !(path.exists() || may_create && has_directory(path))) {
            return Err(unavailable(format!("unable to open database file: {}", path.display())));
        }
        // Parallel tests overload the machine, which must not roll their transactions back.
        let limit = Duration::from_mins(1);
        let timeouts = WriteTimeouts::default().execution(limit).idle(limit).queue(limit);
        let start = move || crate::runtime::CALLS.block_on(Cluster::start(1, move |it| it.write_timeouts(timeouts)));
        // The future is not `Send`, and the caller may be on an async thread.
        let cluster = std::thread::spawn(start).join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        let source = DaemonSource { daemon: cluster.member(0).state().into(), temporary: Some(Arc::new(cluster)) };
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
