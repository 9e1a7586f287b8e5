//! Why the state cannot be copied.

use std::io;

use crate::state::apply::ApplyError;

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
}
