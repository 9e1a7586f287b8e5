//! What a member knows of its disk: whether a sync has failed, and which background work is failing.
//!
//! Linux may drop the dirty pages of a failed sync, and report success for the next one. So a failed sync of the Raft
//! log, the state file or its write-ahead log is final: the log and SQLite's VFS write nothing more, and Raft stops.
//! Every other failed file operation has left the page cache intact, and can be repeated.
//!
//! | event | the member |
//! |---|---|
//! | a write of the Raft log fails | repeats it, transfers leadership, and does not count as a working voter |
//! | a snapshot, backup, vacuum or certificate cannot be written | discards the file, and retries or reports it |
//! | a file under `database/` is deleted or replaced | is unready within about 10 s, until it returns or is rebuilt |
//! | the disk hangs | becomes unready, and fails waiting reads and transactions with 503 after about 2 s |
//! | any of this happens at startup | exits with the cause, or is rebuilt |

use std::collections::BTreeMap;
use std::error::Error as StdError;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use rusqlite::ErrorCode;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::errors::chain;
use super::files::File;

/// How long an error that SQLite has met explains its failures, and is reported.
const ERROR_LIFETIME: Duration = Duration::from_secs(10);

/// The action of writing log entries and votes.
pub(crate) const WRITE_LOG: &str = "write its Raft log";

/// By state directory. SQLite's VFS is global, and a process may run several members.
static DIRECTORIES: Mutex<BTreeMap<PathBuf, Weak<DiskHealth>>> = Mutex::new(BTreeMap::new());

/// The condition of one member's files, shared by all threads that use them.
#[derive(Debug, Default)]
pub struct DiskHealth {
    failed_sync: OnceLock<String>,
    stopped: CancellationToken,
    /// Held during a sync of the state, so that none succeeds between the failure of another and its record.
    syncing: Mutex<()>,
    /// Why each action failed when it was last tried.
    failing: Mutex<BTreeMap<&'static str, String>>,
    /// The last error of the operating system that SQLite has met. SQLite's own errors do not include it.
    os_error: Mutex<Option<OsError>>,
    lost_file: Mutex<Option<String>>,
}

#[derive(Debug)]
struct OsError {
    error: io::Error,
    at: Instant,
    /// A reader may open a state file just after a snapshot has replaced it, and a lost file has a report of its own.
    is_of_missing_file: bool,
}

/// Whether a file operation other than a sync may succeed later, without a restart.
pub(crate) fn is_transient(error: &io::Error) -> bool {
    use libc::{EACCES, EIO, EMFILE, ENFILE, ENOENT, ENOMEM, EPERM, EROFS};
    is_full(error)
        || matches!(error.raw_os_error(), Some(EACCES | EIO | EMFILE | ENFILE | ENOENT | ENOMEM | EPERM | EROFS))
}

/// Whether the disk or the user's quota is full.
pub(crate) fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Which member a file belongs to.
impl DiskHealth {
    /// Takes the reports for the files that are opened in `dir` from now on.
    pub(crate) fn watch(self: &Arc<Self>, dir: &Path) -> io::Result<()> {
        // SQLite resolves links too.
        let dir = dir.canonicalize()?;
        let mut directories = DIRECTORIES.lock();
        directories.retain(|_, health| health.strong_count() > 0);
        directories.insert(dir, Arc::downgrade(self));
        Ok(())
    }

    /// The watcher of a directory, by its canonical path.
    pub(crate) fn of(dir: &Path) -> Option<Arc<DiskHealth>> {
        DIRECTORIES.lock().get(dir)?.upgrade()
    }
}

/// Failed syncs.
impl DiskHealth {
    /// Runs a sync of the state's file at `path`, unless one has failed before. A failure is final.
    pub(crate) fn sync(&self, path: &Path, sync: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        let _syncing = self.syncing.lock();
        self.check()?;
        sync().or_else(|error| {
            self.stop(format!("cannot sync {}: {error}", path.display()));
            self.check()
        })
    }

    /// Like [`DiskHealth::sync`], for a directory or a file on which SQLite has no locks.
    pub(crate) fn open_and_sync(&self, path: &Path) -> io::Result<()> {
        let file = File::open(path)?;
        self.sync(path, || file.sync_all())
    }

    /// Records a failed sync.
    pub(crate) fn stop(&self, reason: String) {
        if self.failed_sync.set(reason).is_ok() {
            tracing::error!(error = self.failed_sync(), "a sync has failed, so this member writes nothing more");
            self.stopped.cancel();
        }
    }

    /// Fails after a failed sync, with an error that is not [transient](is_transient).
    pub(crate) fn check(&self) -> io::Result<()> {
        self.failed_sync().map_or(Ok(()), |reason| Err(io::Error::other(reason)))
    }

    pub(crate) fn failed_sync(&self) -> Option<&str> {
        self.failed_sync.get().map(String::as_str)
    }

    /// Returns once a sync has failed.
    pub(crate) async fn stopped(&self) {
        self.stopped.cancelled().await;
    }
}

/// Failures that `status` reports.
impl DiskHealth {
    /// Records that background work has failed and will be repeated. `action` completes "The member cannot …".
    pub fn note_failure(&self, action: &'static str, error: &(dyn StdError + 'static)) {
        let error = self.explain(error);
        if self.failing.lock().insert(action, error.clone()).is_none() && self.failed_sync().is_none() {
            tracing::warn!(error, "this member cannot {action}, and keeps trying");
        }
    }

    /// Records that background work has succeeded, or is no longer needed.
    pub fn note_success(&self, action: &'static str) {
        if self.failing.lock().remove(action).is_some() {
            tracing::info!("this member can {action} again");
        }
    }

    /// Records the result of background work.
    pub fn note<T, E: StdError + 'static>(&self, action: &'static str, result: &Result<T, E>) {
        match result {
            Ok(_) => self.note_success(action),
            Err(error) => self.note_failure(action, error),
        }
    }

    /// Ends the report of `action` when the guard is dropped, for work that can be cancelled.
    pub(crate) fn until_dropped(&self, action: &'static str) -> impl Drop + '_ {
        struct Guard<'a>(&'a DiskHealth, &'static str);
        impl Drop for Guard<'_> {
            fn drop(&mut self) {
                self.0.failing.lock().remove(self.1);
            }
        }
        Guard(self, action)
    }

    pub fn is_failing(&self, action: &str) -> bool {
        self.failing.lock().contains_key(action)
    }

    /// Why `action` is failing.
    pub(crate) fn failure(&self, action: &str) -> Option<String> {
        self.failing.lock().get(action).cloned()
    }

    /// Records why a file operation of SQLite has failed.
    pub(crate) fn note_os_error(&self, path: &Path, error: io::Error) {
        let is_of_missing_file = error.kind() == io::ErrorKind::NotFound && !path.exists();
        let is_known = self.recent_os_error(|last| last.error.raw_os_error() == error.raw_os_error()).is_some();
        if !is_known && !is_of_missing_file {
            tracing::warn!(%error, file = %path.display(), "SQLite cannot access a file");
        }
        *self.os_error.lock() = Some(OsError { error, at: Instant::now(), is_of_missing_file });
    }

    /// An error with its causes, including that of the operating system if the error is SQLite's.
    pub fn explain(&self, error: &(dyn StdError + 'static)) -> String {
        use ErrorCode::{CannotOpen, DiskFull, SystemIoFailure};
        let is_of_file = std::iter::successors(Some(error), |error| (*error).source()).any(|error| {
            let code = error.downcast_ref::<rusqlite::ffi::Error>().map(|error| error.code);
            matches!(code, Some(CannotOpen | DiskFull | SystemIoFailure))
        });
        match self.recent_os_error(|_| is_of_file) {
            Some(cause) => format!("{}: {cause}", chain(error)),
            None => chain(error),
        }
    }

    /// The failing actions, each with its cause.
    pub fn failures(&self) -> Vec<String> {
        let failing: Vec<_> = self.failing.lock().iter().map(|(action, cause)| format!("{action}: {cause}")).collect();
        let cause = self.recent_os_error(|last| failing.is_empty() && !last.is_of_missing_file);
        cause.map_or(failing, |cause| vec![format!("access its database files: {cause}")])
    }

    fn recent_os_error(&self, is_wanted: impl FnOnce(&OsError) -> bool) -> Option<String> {
        let last = self.os_error.lock();
        last.as_ref()
            .filter(|last| last.at.elapsed() < ERROR_LIFETIME && is_wanted(last))
            .map(|last| last.error.to_string())
    }

    /// Records whether a file of the log or the state has lost its name, so that a restart would not find it.
    pub(crate) fn set_lost_file(&self, reason: Option<String>) {
        *self.lost_file.lock() = reason;
    }

    pub(crate) fn lost_file(&self) -> Option<String> {
        self.lost_file.lock().clone()
    }
}
