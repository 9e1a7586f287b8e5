//! A view of the state that a read transaction pins, and that can be copied page by page while writes continue.

use std::path::Path;

use rusqlite::Connection;
use rusqlite::backup::{Backup, StepResult};

use crate::entry::{IncomingSnapshot, SnapshotMeta};
use crate::state::error::SnapshotError;
use crate::state::position::{Position, read_position};
use crate::state::reads::reader_pool::{Readers, open_read_only};
use crate::state::state_file;
use crate::support::files::File;

/// The number of pages in one step of the copy: 1 MiB.
const PAGES_PER_STEP: i32 = 256;

/// A view of the state at one log index, held by an open read transaction.
#[derive(Debug)]
pub(crate) struct PinnedSnapshot {
    connection: Connection,
    position: Position,
}

impl PinnedSnapshot {
    /// Pins the present state.
    pub fn take(readers: &Readers) -> Result<PinnedSnapshot, SnapshotError> {
        readers.connect(PinnedSnapshot::open)
    }

    pub(super) fn open(path: &Path) -> Result<PinnedSnapshot, SnapshotError> {
        let connection = open_read_only(path)?;
        connection.execute_batch("BEGIN")?;
        let position = read_position(&connection)?;
        Ok(PinnedSnapshot { connection, position })
    }

    /// Moves the view to the present state.
    pub(super) fn renew(&mut self) -> Result<(), SnapshotError> {
        self.connection.execute_batch("ROLLBACK; BEGIN")?;
        self.position = read_position(&self.connection)?;
        Ok(())
    }

    pub(super) fn bytes(&self) -> Result<u64, SnapshotError> {
        let size = "SELECT page_count * page_size FROM pragma_page_count, pragma_page_size";
        self.read(|connection| connection.query_row(size, [], |row| row.get(0)).map(i64::cast_unsigned))
    }

    /// openraft's description of the snapshot.
    pub fn meta(&self) -> SnapshotMeta {
        SnapshotMeta { last_log_id: self.position.last_applied, last_membership: (*self.position.membership).clone() }
    }

    /// For installing hooks.
    pub fn connection_mut(&mut self) -> &mut Connection {
        &mut self.connection
    }

    /// Reads from the view.
    pub fn read<T>(&self, read: impl FnOnce(&Connection) -> rusqlite::Result<T>) -> Result<T, SnapshotError> {
        Ok(read(&self.connection)?)
    }

    /// Copies the view into a new, synced file in `dir`. Writes continue meanwhile. Calls `advance` with the bytes of
    /// each step.
    pub fn copy_to(
        &self,
        dir: &Path,
        advance: impl Fn(u64) -> Result<(), SnapshotError>,
    ) -> Result<IncomingSnapshot, SnapshotError> {
        let copy = IncomingSnapshot::create(dir)?;
        let mut target = state_file::connect(copy.path())?;
        target.execute_batch("PRAGMA synchronous = OFF; PRAGMA journal_mode = OFF")?;
        let page_bytes: u32 = self.connection.query_row("PRAGMA page_size", [], |row| row.get(0))?;
        let backup = Backup::new(&self.connection, &mut target)?;
        let file = File::open(copy.path())?;
        while backup.step(PAGES_PER_STEP)? == StepResult::More {
            advance(u64::from(page_bytes * PAGES_PER_STEP.cast_unsigned()))?;
        }
        drop(backup);
        target.close().map_err(|(_, error)| error)?;
        // Only a sync reports pages that the kernel has failed to write. They would be read back as zeros.
        file.sync_all()?;
        Ok(copy)
    }
}
