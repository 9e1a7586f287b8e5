//! The error type of the Raft log.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use thiserror::Error;

use super::format::FORMAT_VERSION;

/// Why the log could not be opened, read or written.
#[derive(Debug, Error)]
pub enum LogError {
    /// The operating system rejected an operation on the log's files.
    #[error("cannot {action} {}", file.display())]
    Io {
        /// Completes "cannot … FILE".
        action: &'static str,
        file: PathBuf,
        #[source]
        source: io::Error,
    },
    /// Data on stable storage is missing or changed.
    #[error("the Raft log is corrupt: {} at byte {offset}: {what}", file.display())]
    Corrupt { file: PathBuf, offset: u64, what: String },
    /// Another build wrote the file in another format.
    #[error(
        "{} at byte {offset} has log format version {found}, this build reads version {FORMAT_VERSION}",
        file.display()
    )]
    UnknownVersion { file: PathBuf, offset: u64, found: u32 },
    /// An append that does not continue the log.
    #[error("cannot append entry {found} to a log whose next entry is {expected}")]
    NotConsecutive { expected: u64, found: u64 },
    /// The entry is too large for a record.
    #[error("a log entry of {bytes} bytes is over the limit of {bytes_max}")]
    TooLarge { bytes: usize, bytes_max: usize },
    /// An earlier write failed. What is on the disk is unknown until the log is opened again.
    #[error("the Raft log stopped after an error: {0}")]
    Stopped(Arc<str>),
    /// The store was closed.
    #[error("the Raft log is closed")]
    Closed,
}

impl LogError {
    /// For `map_err` on an operation on a file.
    pub(super) fn io(action: &'static str, file: impl Into<PathBuf>) -> impl FnOnce(io::Error) -> Self {
        let file = file.into();
        move |source| Self::Io { action, file, source }
    }

    /// The error with its causes on one line, for callers that need a string.
    pub(super) fn with_causes(&self) -> String {
        match self {
            Self::Io { source, .. } => format!("{self}: {source}"),
            _ => self.to_string(),
        }
    }
}

impl From<LogError> for io::Error {
    fn from(error: LogError) -> io::Error {
        io::Error::other(error.with_causes())
    }
}
