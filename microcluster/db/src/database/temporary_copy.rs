//! A snapshot of the live database, from which a backup is written.

use std::fmt;
use std::io::{self, Read};
use std::path::PathBuf;
use std::sync::Arc;

use rusqlite::Connection;
use tokio_util::sync::DropGuard;

use super::Database;
use crate::state::{Holder, PageReader, PageSource, PinnedPages, SnapshotError};
use crate::support::internal_handle::Internal;
use crate::support::state_files;
use crate::support::tasks::{TaskLost, blocking};

const ACTION: &str = "copying its database for a backup";

/// The database at one log index, which reads as a SQLite file. Reads block. Dropping it frees what it holds.
pub struct DatabaseCopy {
    pages: PageReader,
    /// The size of the SQLite file.
    pub bytes: u64,
    /// The term and the index of the last log entry in the copy.
    pub log: (u64, u64),
    /// Stops the task that watches the write-ahead log.
    _watch: DropGuard,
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

impl Read for DatabaseCopy {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.pages.read(buffer)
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
    /// Pins this replica as it is now, and reads from the same state. Writes continue meanwhile.
    pub async fn copy<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Connection) -> rusqlite::Result<T> + Send + 'static,
    ) -> Result<(DatabaseCopy, T), CopyError> {
        let (shared, dir) = (Arc::clone(&self.inner.shared), self.state_dir());
        let step = shared.steps.start(ACTION, shared.state_bytes());
        let meter = step.meter();
        let pin = move || -> Result<_, SnapshotError> {
            let (meta, view, read_value) = PinnedPages::take(&shared, Holder::Copy, read)?;
            Ok((meta, Arc::new(PageSource::new(shared, dir, view, &meter)?), read_value))
        };
        let (meta, source, read_value) = blocking("copy of the database", pin).await??;
        let (watched, stop) = (Arc::clone(&source), self.inner.cancelled.child_token());
        let _watch = stop.clone().drop_guard();
        self.inner.own_tasks.spawn(async move {
            if stop.run_until_cancelled(watched.release_for_wal(ACTION)).await.is_none() {
                watched.abandon("the member is stopping".to_owned());
            }
        });
        let log = meta.last_log_id.map_or((0, 0), |log_id| (log_id.leader_id.term, log_id.index));
        Ok((DatabaseCopy { bytes: source.bytes(), pages: source.reader(true), log, _watch }, read_value))
    }
}
