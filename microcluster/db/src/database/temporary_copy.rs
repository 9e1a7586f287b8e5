//! A snapshot of the live database, from which a backup is written.

use std::fmt;
use std::io::{self, Read};
use std::path::PathBuf;
use std::sync::Arc;

use rusqlite::Connection;

use super::Database;
use crate::entry::IncomingSnapshot;
use crate::state::{Holder, OwnState, PinnedPages, SnapshotError, state_file};
use crate::support::files::File;
use crate::support::internal_handle::Internal;
use crate::support::state_files;
use crate::support::tasks::{TaskLost, blocking};

/// A copy of the database at one log index. Dropping it frees its disk space.
pub struct DatabaseCopy {
    content: Content,
    /// The size of the SQLite file.
    pub bytes: u64,
    /// The term and the index of the last log entry in the copy.
    pub log: (u64, u64),
}

enum Content {
    /// Lets SQLite reset its write-ahead log while a client reads slowly.
    File(IncomingSnapshot),
    /// Needs no disk space.
    Pages(Box<PinnedPages>),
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
    /// Reads the SQLite file from its start. Blocks.
    pub fn reader(&self) -> io::Result<Box<dyn Read + '_>> {
        Ok(match &self.content {
            Content::File(file) => Box::new(File::open(file.path())?),
            Content::Pages(pages) => Box::new(pages.reader()),
        })
    }
}

impl fmt::Debug for DatabaseCopy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DatabaseCopy").field("bytes", &self.bytes).field("log", &self.log).finish_non_exhaustive()
    }
}

impl Database {
    /// The folder of the state, on whose disk copies are made.
    pub(super) fn state_dir(&self) -> PathBuf {
        self.inner.service.dir.join(state_files::STATE)
    }
}

/// Copies the local replica.
impl Internal<Database> {
    /// Copies this replica as it is now, and reads from the same state. Writes continue meanwhile.
    pub async fn copy<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Connection) -> rusqlite::Result<T> + Send + 'static,
    ) -> Result<(DatabaseCopy, T), CopyError> {
        let (shared, dir) = (Arc::clone(&self.inner.shared), self.state_dir());
        let step = shared.steps.start("copying its database for a backup", shared.state_bytes());
        let meter = step.meter();
        let copy = move || -> Result<_, SnapshotError> {
            let state = OwnState::new(Arc::clone(&shared));
            let (meta, bytes, content, read_value) = if state.has_space_for_copy(&dir)? {
                let (meta, file, read_value) = state.copy(&dir, &meter, read)?;
                // A single file, that is read where nothing can be written.
                state_file::set_journal_mode(&state_file::connect(file.path())?, "delete")?;
                (meta, std::fs::metadata(file.path())?.len(), Content::File(file), read_value)
            } else {
                let (meta, pages, read_value) = PinnedPages::take(&shared, Holder::Copy, read)?;
                (meta, pages.bytes(), Content::Pages(Box::new(pages)), read_value)
            };
            let log = meta.last_log_id.map_or((0, 0), |log_id| (log_id.leader_id.term, log_id.index));
            Ok((DatabaseCopy { content, bytes, log }, read_value))
        };
        Ok(blocking("copy of the database", copy).await??)
    }
}
