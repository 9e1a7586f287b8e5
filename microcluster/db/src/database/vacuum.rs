//! Online vacuum: returns the space of deleted rows to the file system while writes continue.

use std::path::PathBuf;

use tokio::runtime::Handle;

use super::{Consistency, Database};
use crate::entry::{Error, IncomingSnapshot};
use crate::state::disk::deleted_rows::{can_overwrite, is_cleared};
use crate::state::disk::free_space::free_bytes;
use crate::state::vacuum::{CopyLost, ReadEntries, catch_up, copy_compactly, finish};
use crate::state::{Applier, Holder, Need, SnapshotError, WriterError, check_space_for_vacuum};
use crate::support::internal_handle::Internal;
use crate::support::tasks::{TaskLost, blocking};

/// Maximum number of entries that the copy may lack when it replaces the state. The writer thread applies them.
const ENTRIES_LEFT_MAX: u64 = 16;
/// How often the copy may catch up before it is given up.
const ROUNDS_MAX: usize = 100;

/// The size of the state file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub struct StateSize {
    pub bytes: u64,
    /// The bytes of deleted rows.
    pub unused: u64,
}

/// Why the state file is as large as before.
#[derive(Debug, thiserror::Error)]
pub enum ShrinkError {
    #[error("cannot copy the state file")]
    Copy(#[from] SnapshotError),
    #[error("copying the state file was aborted")]
    GivenUp(#[from] CopyLost),
    #[error("writes arrived faster than the compacted copy could catch up")]
    Busy,
    #[error("cannot replace the state file with the compacted copy")]
    Writer(#[from] WriterError),
    #[error(transparent)]
    Database(#[from] Error),
    #[error(transparent)]
    Lost(#[from] TaskLost),
}

impl ShrinkError {
    /// Whether a file operation has failed, as opposed to a vacuum that does not fit or was overtaken by writes.
    pub fn is_storage_error(&self) -> bool {
        Need::of(self).is_some()
    }
}

impl Database {
    fn entry_reader(&self) -> Box<ReadEntries> {
        let (log, runtime) = (self.inner.log.clone(), Handle::current());
        Box::new(move |range| runtime.block_on(log.entries(range)).map_err(std::io::Error::other))
    }
}

/// Measures and shrinks the database file.
impl Internal<Database> {
    /// The size of this member's state file.
    pub async fn state_size(&self) -> Result<StateSize, Error> {
        let sql = "SELECT page_count * page_size, freelist_count * page_size
            FROM pragma_page_count, pragma_page_size, pragma_freelist_count";
        let size = |row: &rusqlite::Row<'_>| {
            let (bytes, unused) = (row.get::<_, i64>(0)?, row.get::<_, i64>(1)?);
            Ok(StateSize { bytes: bytes.cast_unsigned(), unused: unused.cast_unsigned() })
        };
        let sizes = self.query_row(Consistency::Local, sql, (), size).await?;
        sizes.ok_or_else(|| Error::Fatal("cannot determine the size of the state file".to_owned()))
    }

    /// Whether the state file may contain deleted rows, and [`shrink`](Self::shrink) has the disk space to clear them
    /// permanently. `has_foreign_origin` says whether the cluster's data was ever in a file that keeps them.
    pub async fn needs_clearing(&self, has_foreign_origin: bool) -> bool {
        let (shared, dir) = (std::sync::Arc::clone(&self.inner.shared), self.state_dir());
        let check = move || {
            let bytes = shared.state_bytes();
            // With less, the copy itself would make deletions stop overwriting, and the next vacuum due.
            let has_space = free_bytes(&dir).is_ok_and(|free| can_overwrite(free.saturating_sub(bytes), bytes));
            has_space && !is_cleared(&shared.readers.path()).unwrap_or(!has_foreign_origin)
        };
        blocking("deleted rows", check).await.unwrap_or(false)
    }

    /// Replaces this member's state file by a copy without the space of deleted rows.
    pub async fn shrink(&self) -> Result<(), ShrinkError> {
        let size = self.state_size().await?;
        let (inner, dir) = (&self.inner, self.state_dir());
        // The copy needs the log since its beginning.
        let _log_is_kept = inner.consensus.transfers.begin();
        let mut read = self.entry_reader();
        let shared = std::sync::Arc::clone(&inner.shared);
        let used = size.bytes.saturating_sub(size.unused);
        let step = shared.steps.start("vacuuming its database", used);
        let meter = step.meter();
        let copy = move || -> Result<IncomingSnapshot, ShrinkError> {
            // The copy would get new checksums, and count as sound.
            shared.check_sound()?;
            let space = *shared.space.borrow();
            check_space_for_vacuum(&dir, used, space)?;
            let file = IncomingSnapshot::create(&dir).map_err(SnapshotError::from)?;
            let hold = shared.wal.hold(Holder::Vacuum);
            let advance = move |bytes| {
                meter.advance(bytes)?;
                // Writes and transfers may have taken the space meanwhile.
                if bytes == 0 { Ok(()) } else { check_space_for_vacuum(&dir, 0, space) }
            };
            copy_compactly(&shared.readers.path(), &file, advance)?;
            drop(hold);
            let mut copy = Applier::open(file.path()).map_err(CopyLost::from)?;
            for _ in 0..ROUNDS_MAX {
                let applied = *shared.applied.borrow();
                catch_up(&mut copy, applied, &mut *read)?;
                if *shared.applied.borrow() - applied <= ENTRIES_LEFT_MAX {
                    finish(copy)?;
                    return Ok(file);
                }
            }
            Err(ShrinkError::Busy)
        };
        let file = blocking("smaller copy of the state", copy).await??;
        Ok(inner.writer.exchange(PathBuf::from(file.path()), self.entry_reader()).await?)
    }
}
