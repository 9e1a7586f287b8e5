//! The errors of applying entries, of the writer thread, and of copying the state.

use std::io;

use super::layout::FORMAT;
use super::unrepeatable_writes::UnrepeatableWrites;
use crate::entry::{DecodeError, Entry, LogId, PostcardReadError, PostcardWriteError};

/// Why entries could not be applied. The daemon stops after this error.
#[derive(Debug, thiserror::Error)]
pub enum ApplyError {
    #[error("the state file failed")]
    Sqlite(#[from] rusqlite::Error),
    #[error("cannot apply log entry {index}")]
    Entry { index: u64, source: DecodeError },
    #[error("cannot decode the log position in the state file")]
    Bookkeeping(#[from] PostcardReadError),
    #[error("cannot encode a log entry")]
    Encoding(#[from] PostcardWriteError),
    #[error("this member does not have the restore file for log entry {index}")]
    LacksFile { index: u64 },
    #[error("cannot copy the restore file")]
    Copy(#[source] io::Error),
    #[error("the daemon panicked over a request: {message}")]
    Panicked { message: String },
    #[error("the state file has format {found}, this version knows {FORMAT}: upgrade this member")]
    Format { found: i64 },
    #[error("{0}")]
    Diverged(Box<UnrepeatableWrites>),
    /// The only error that does not stop the daemon: the member waits before this entry.
    #[error("log entry {} fails with the installed release ({cause}) in: {statement}", log_id.index)]
    Waits { log_id: LogId, statement: String, cause: String },
}

/// Why the writer thread could not do a job.
#[derive(Debug, thiserror::Error)]
pub enum WriterError {
    #[error(transparent)]
    Apply(#[from] ApplyError),
    #[error("the state file failed")]
    Sqlite(#[from] rusqlite::Error),
    #[error("cannot replace or sync the state file")]
    Io(#[from] io::Error),
    #[error("cannot open the state file")]
    Damaged(#[source] io::Error),
    #[error("cannot read a page")]
    Unreadable(#[source] Box<dyn std::error::Error + Send + Sync>),
    #[error("the state file cannot grow")]
    Checkpoint(#[source] io::Error),
    /// The state is at the entry before these.
    #[error("this member does not have the restore file")]
    LacksFile { rest: Vec<Entry> },
    #[error(transparent)]
    CopyLost(#[from] CopyLost),
    #[error("the job was aborted")]
    Panicked(#[from] Panicked),
    #[error("the writer thread has stopped")]
    Ended,
    #[error("this member has diverged, and leaves the application's writes to the next leader")]
    Diverged,
}

/// A step has panicked, as rusqlite does after some failed allocations.
#[derive(Debug, thiserror::Error)]
#[error("the writer thread panicked: {0}")]
pub struct Panicked(pub String);

/// Why the copy did not take the place of the state.
#[derive(Debug, thiserror::Error)]
pub enum CopyLost {
    #[error("the log no longer has all entries since the copy was made")]
    Purged,
    #[error("the tables were restored in the meantime")]
    Restored,
    #[error("the copy cannot repeat a write of log entry {index}")]
    Diverged { index: u64 },
    #[error(transparent)]
    Apply(#[from] ApplyError),
    #[error("cannot read the log")]
    Log(#[from] io::Error),
}

/// Why a snapshot could not be taken or copied.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs)]
pub enum SnapshotError {
    #[error("cannot read the state")]
    Sqlite(#[from] rusqlite::Error),
    #[error("cannot read the log position of the state")]
    Position(#[from] ApplyError),
    #[error("cannot write the snapshot file")]
    Io(#[from] io::Error),
    #[error(
        "not enough disk space for a copy of the state: it needs {needed} bytes plus a reserve of 64 MiB, and the \
         disk has {free} free"
    )]
    DiskFull { needed: u64, free: u64 },
    #[error("the database that would be copied is corrupt: {reason}")]
    Damaged { reason: String },
    #[error("the database that would be copied has diverged: {reason}")]
    Diverged { reason: String },
    #[error("the schema changed just as the copy started")]
    SchemaChanged,
}
