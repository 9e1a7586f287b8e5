//! Errors from repairing or recovering a stopped member.

use std::error::Error;
use std::io;
use std::path::PathBuf;

use super::RegenerateError;
use crate::db::offline_recovery::OfflineError;
use crate::repair::recovery_members::MembersError;
use crate::state_dir::{FileError, GO_ADVICE, OpenError};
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
