//! A temporary file with a snapshot of the live database, from which a backup is written.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use rusqlite::Connection;

use super::Database;
use crate::entry::IncomingSnapshot;
use crate::state::{OwnState, SnapshotError};
use crate::support::tasks::{TaskLost, blocking};

/// A copy of the database at one log index. Dropping it removes the file.
#[derive(Debug)]
pub struct DatabaseCopy {
    file: IncomingSnapshot,
    /// The term and the index of the last log entry in the copy.
    pub log: (u64, u64),
}

/// Why the database was not copied.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs)]
pub enum CopyError {
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
    #[error(transparent)]
    Lost(#[from] TaskLost),
}

impl DatabaseCopy {
    /// The SQLite file.
    pub fn path(&self) -> &Path {
        self.file.path()
    }
}

impl Database {
    /// Copies this replica as it is now, and reads from the same state. Writes go on meanwhile.
    #[doc(hidden)]
    pub async fn copy<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Connection) -> rusqlite::Result<T> + Send + 'static,
    ) -> Result<(DatabaseCopy, T), CopyError> {
        let (shared, dir) = (Arc::clone(&self.inner.shared), self.state_dir());
        let step = shared.steps.start("copying its database for a backup", shared.state_bytes());
        let meter = step.meter();
        let copy = move || -> Result<_, SnapshotError> {
            let (meta, file, read_value) = OwnState::new(shared).copy(&dir, &meter, read)?;
            // A single file, that is read where nothing can be written.
            Connection::open(file.path())?.execute_batch("PRAGMA journal_mode = DELETE")?;
            let log = meta.last_log_id.map_or((0, 0), |log_id| (log_id.leader_id.term, log_id.index));
            Ok((DatabaseCopy { file, log }, read_value))
        };
        Ok(blocking("copy of the database", copy).await??)
    }

    /// The folder of the state, on whose disk copies are made.
    pub(super) fn state_dir(&self) -> PathBuf {
        self.inner.service.dir.join("state")
    }
}
