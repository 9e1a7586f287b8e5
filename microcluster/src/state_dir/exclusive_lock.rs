//! One process at a time uses a state directory: a daemon, or an offline recovery or repair.

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::StateDir;
use super::files::{MODE_SECRET, create_directory, remove_temporary_files};
use crate::state_files;

/// Files that only dqlite creates in the directory of the database.
const DQLITE_FILES: [&str; 4] = ["info.yaml", "cluster.yaml", "dqlite-lock", "metadata1"];
/// What to do with the state directory of a Go daemon.
pub(crate) const GO_ADVICE: &str = "it belongs to a Go microcluster daemon, whose dqlite database this daemon cannot \
    read. Nothing was changed. Use a new state directory, and import the data as doc/from-go.md describes";

/// Why a state directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum OpenError {
    #[error(
        "the state directory {} is in use by another daemon; stop that one or choose another --state-dir",
        .path.display()
    )]
    Held { path: PathBuf },
    #[error("{} cannot be used: {GO_ADVICE}", .path.display())]
    OfGoDaemon { path: PathBuf },
    #[error("cannot use the state directory {}", .path.display())]
    Io { path: PathBuf, source: io::Error },
}

/// The two locked descriptors. Closing them releases the state directory.
#[derive(Debug)]
pub(super) struct Lock {
    file: File,
    _directory: File,
}

impl StateDir {
    /// Creates the directory if it is missing, locks it, and removes files that a crash has left half written.
    pub fn open(path: &Path) -> Result<StateDir, OpenError> {
        reject_go_directory(path)?;
        let io = |source| OpenError::Io { path: path.into(), source };
        create_directory(path).map_err(io)?;
        // Absolute, because the working directory may change.
        let path = fs::canonicalize(path).map_err(io)?;
        let io = |source| OpenError::Io { path: path.clone(), source };
        // The lock file can be deleted while it is held, and the directory cannot. Some network file systems cannot
        // lock a directory, so other errors leave the decision to the file.
        let directory = File::open(&path).map_err(io)?;
        if let Err(TryLockError::WouldBlock) = directory.try_lock() {
            return Err(OpenError::Held { path });
        }
        let lock = OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(false)
            .mode(MODE_SECRET)
            .open(path.join(state_files::LOCK))
            .map_err(io)?;
        match lock.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => return Err(OpenError::Held { path }),
            Err(TryLockError::Error(error)) => return Err(io(error)),
        }
        let directories = ["truststore", "certificates"].map(|name| path.join(name));
        for directory in &directories {
            create_directory(directory).map_err(io)?;
        }
        for directory in directories.iter().chain([&path]) {
            remove_temporary_files(directory).map_err(io)?;
        }
        let lock = Arc::new(Lock { file: lock, _directory: directory });
        Ok(StateDir { path: Arc::new(path), lock, key_pairs: Arc::default() })
    }

    /// Records whether a daemon is running, and returns the previous mark. The mark is the length of the lock file,
    /// which needs no disk space.
    pub fn mark_running(&self, is_running: bool) -> io::Result<bool> {
        let was_running = self.lock.file.metadata()?.len() > 0;
        self.lock.file.set_len(is_running.into())?;
        Ok(was_running)
    }
}

/// Whether the process that holds a state directory is a daemon that has started, and has not been asked to stop.
/// Without the lock file, nothing shows that it will stop.
pub(crate) fn is_marked_running(path: &Path) -> bool {
    fs::metadata(path.join(state_files::LOCK)).ok().is_none_or(|lock| lock.len() > 0)
}

/// Fails for the state directory of a Go daemon. Its keys have the same file names, so a reset would delete them.
pub(crate) fn reject_go_directory(path: &Path) -> Result<(), OpenError> {
    let has = |name: &str| path.join(state_files::DATABASE).join(name).exists();
    if DQLITE_FILES.into_iter().any(has) && !has("log") {
        return Err(OpenError::OfGoDaemon { path: path.into() });
    }
    Ok(())
}
