//! Errors from repairing or recovering a stopped member.

use std::error::Error;
use std::path::{Path, PathBuf};
use std::{fs, io};

use rustix::fs::Access;
use rustix::io::Errno;

use super::RegenerateError;
use crate::db::offline_recovery::OfflineError;
use crate::repair::recovery_members::MembersError;
use crate::state_dir::{FileError, GO_ADVICE, OpenError};
use crate::state_files;
use crate::tasks::TaskLost;

/// Why a recovery failed. Nothing was changed, except in the case of [`RecoverError::Unfinished`].
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RecoverError {
    /// The daemon is running.
    #[error("the daemon that uses {} is running; stop it first, and those of all other members", .path.display())]
    Held {
        /// The state directory.
        path: PathBuf,
    },
    /// The state directory does not belong to a member.
    #[error("{} is not the state directory of a member: {reason}", .path.display())]
    NotMember {
        /// The state directory.
        path: PathBuf,
        /// What is missing.
        reason: String,
    },
    /// The member list is invalid.
    #[error(transparent)]
    Members(#[from] MembersError),
    /// A file cannot be read or written.
    #[error("cannot {action} {}", .path.display())]
    File {
        /// The operation that failed, such as `read`.
        action: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
    /// The recovery is committed, but not all files were moved into place. The next start of the
    /// daemon, or the next recovery on this member, finishes it.
    #[error(
        "the recovery is committed, but cannot be finished: cannot {action} {}; start the daemon or run this \
         again to finish it",
        .path.display()
    )]
    Unfinished {
        /// The operation that failed, such as `read`.
        action: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
    /// The disk is full.
    #[error("not enough disk space, and nothing was changed; free some space and try again")]
    #[doc(alias = "DiskFull")]
    NoRoom {
        /// The failed write.
        source: Box<dyn Error + Send + Sync>,
    },
    /// The database cannot be used.
    #[error("the database of this member cannot be used")]
    Database {
        /// The underlying error.
        source: Box<dyn Error + Send + Sync>,
    },
    /// The caller lacks the permission for a file, which says nothing about the condition of the database.
    #[error(
        "permission denied for {}; run this as the daemon's user, who must own all files in the state directory",
        .path.display()
    )]
    PermissionDenied {
        /// The file or directory.
        path: PathBuf,
    },
    /// The caller is not the user that runs the daemon.
    #[error(
        "the database in {} belongs to the user with the id {owner}: run this as that user, or the daemon cannot \
         use the new files",
        .path.display()
    )]
    OtherUser {
        /// The state directory.
        path: PathBuf,
        /// The owner's user id.
        owner: u32,
    },
    /// The recovery panicked because of a bug.
    #[error("the recovery panicked because of a bug: {reason}")]
    Panicked {
        /// The panic message.
        reason: String,
    },
}

impl RecoverError {
    /// Blames the permissions instead of the database, if this user cannot read it. SQLite's errors do not show that.
    pub(crate) fn or_permission_denied(self, state_dir: &Path) -> RecoverError {
        let denied = match &self {
            RecoverError::File { path, source, .. } if source.kind() == io::ErrorKind::PermissionDenied => {
                Some(path.clone())
            }
            RecoverError::Database { .. } => first_unreadable(&state_dir.join(state_files::DATABASE)),
            _ => None,
        };
        denied.map_or(self, |path| RecoverError::PermissionDenied { path })
    }
}

/// The outermost part of a database that this user may not read.
fn first_unreadable(database: &Path) -> Option<PathBuf> {
    let parts = [state_files::LOG, state_files::STATE].map(|part| database.join(part));
    let files = parts.iter().filter_map(|part| fs::read_dir(part).ok()).flatten().flatten().map(|file| file.path());
    let mut paths = std::iter::once(database.to_owned()).chain(parts.clone()).chain(files);
    paths.find(|path| rustix::fs::access(path, Access::READ_OK) == Err(Errno::ACCESS))
}

impl From<OpenError> for RecoverError {
    fn from(error: OpenError) -> Self {
        match error {
            OpenError::Held { path } => RecoverError::Held { path },
            OpenError::OfGoDaemon { path } => RecoverError::NotMember { path, reason: GO_ADVICE.to_owned() },
            OpenError::Io { path, source } => RecoverError::File { action: "use the state directory", path, source },
        }
    }
}

impl From<FileError> for RecoverError {
    fn from(error: FileError) -> Self {
        if error.is_disk_full() {
            return RecoverError::NoRoom { source: error.into() };
        }
        let FileError { action, path, source } = error;
        RecoverError::File { action, path, source }
    }
}

impl From<OfflineError> for RecoverError {
    fn from(error: OfflineError) -> Self {
        match error.is_disk_full() {
            true => RecoverError::NoRoom { source: error.into() },
            false => RecoverError::Database { source: error.into() },
        }
    }
}

impl From<RegenerateError> for RecoverError {
    fn from(error: RegenerateError) -> Self {
        match error {
            RegenerateError::File(e) => e.into(),
            e @ RegenerateError::Database { .. } => RecoverError::Database { source: e.into() },
        }
    }
}

impl From<TaskLost> for RecoverError {
    fn from(error: TaskLost) -> Self {
        RecoverError::Panicked { reason: error.to_string() }
    }
}
