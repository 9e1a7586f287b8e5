//! Reads a pinned view of the state as a SQLite file, for a scrub, a backup or a snapshot.
//!
//! While a read transaction is open, SQLite changes neither the frames of the write-ahead log (WAL) that it sees, nor
//! the pages of the file that are in none of them. A page of the view is therefore its last such frame, or else the
//! page of the file.

use std::collections::HashMap;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use rusqlite::config::DbConfig;
use rusqlite::{Connection, ffi};

use super::consistent_snapshot::PinnedSnapshot;
use crate::entry::{SnapshotMeta, is_checksum_mismatch};
use crate::state::disk::free_space::{RESERVE_BYTES, free_bytes};
use crate::state::disk::page_checksums::{FRAME_HEADER_BYTES, WAL_HEADER_BYTES};
use crate::state::error::SnapshotError;
use crate::state::replica::Replica;
use crate::state::replica::wal_status::{Hold, Holder};
use crate::state::state_file;
use crate::state::work_unit::vfs::MainFile;
use crate::support::files::{File, with_suffix};

/// How often a view is pinned until no commit comes in between.
const ATTEMPTS_MAX: usize = 1_000;
/// The disk is checked after this many pages.
const PAGES_PER_CHECK: u64 = 256;
/// The WAL may grow by this much however full the disk is.
const GROWTH_BYTES_FREE: u64 = 8 << 20;

/// The pages of the state at one log index.
pub(crate) struct PinnedPages {
    view: Mutex<PinnedSnapshot>,
    dir: PathBuf,
    wal: File,
    /// The size of the WAL when the view was pinned.
    wal_bytes: u64,
    /// The offset in the WAL of each page that is there, by its number.
    frames: HashMap<u64, u64>,
    page_bytes: u64,
    pages: u64,
    _hold: Hold,
}

impl PinnedPages {
    /// Pins the present state, and reads from the same view.
    pub fn take<T>(
        shared: &Arc<Replica>,
        holder: Holder,
        read: impl FnOnce(&Connection) -> rusqlite::Result<T>,
    ) -> Result<(SnapshotMeta, PinnedPages, T), SnapshotError> {
        let pages = shared.readers.connect(|path| PinnedPages::open(path, shared.wal.hold(holder)))?;
        let view = pages.view.lock();
        let (meta, value) = (view.meta(), view.read(read)?);
        drop(view);
        Ok((meta, pages, value))
    }

    pub fn bytes(&self) -> u64 {
        self.pages * self.page_bytes
    }

    pub fn page_bytes(&self) -> u64 {
        self.page_bytes
    }

    fn open(path: &Path, hold: Hold) -> Result<PinnedPages, SnapshotError> {
        let (view, frame_count) = pin(path)?;
        let number = |pragma| view.read(|view| view.query_row(pragma, [], |row| row.get(0)).map(i64::cast_unsigned));
        let (page_bytes, pages) = (number("PRAGMA page_size")?, number("PRAGMA page_count")?);
        let (wal, mut frames) = (File::open(with_suffix(path, "-wal"))?, HashMap::new());
        let checksums = view.read(|view| Ok(MainFile::of(view)?.checksums()))?;
        let known = checksums.and_then(|checksums| checksums.frame_pages(frame_count as usize));
        for frame in 0..frame_count {
            let (offset, mut page) = (WAL_HEADER_BYTES + frame * (FRAME_HEADER_BYTES + page_bytes), [0; 4]);
            let number = match &known {
                Some(numbers) => numbers[frame as usize],
                None => wal.read_exact_at(&mut page, offset).map(|()| u32::from_be_bytes(page))?,
            };
            frames.insert(number.into(), offset + FRAME_HEADER_BYTES);
        }
        let (dir, wal_bytes) = (path.parent().unwrap_or(path).to_owned(), wal.metadata()?.len());
        Ok(PinnedPages { view: Mutex::new(view), dir, wal, wal_bytes, frames, page_bytes, pages, _hold: hold })
    }

    /// Reads all pages, also after a mismatch, so that each corrupt one is reported. Calls `visit` with each.
    pub fn verify(&self, mut visit: impl FnMut(&[u8]) -> Result<(), SnapshotError>) -> Result<(), SnapshotError> {
        let (mut page, mut result) = (vec![0; self.page_bytes as usize], Ok(()));
        for number in 1..=self.pages {
            match self.read_page(number, &mut page)? {
                Err(SnapshotError::Sqlite(error)) if is_checksum_mismatch(&error) => result = Err(error.into()),
                read => read?,
            }
            visit(&page)?;
        }
        result
    }

    /// Pages are numbered from 1 on. The outer error is a lack of disk space.
    pub fn read_page(&self, number: u64, page: &mut [u8]) -> io::Result<Result<(), SnapshotError>> {
        if number.is_multiple_of(PAGES_PER_CHECK) {
            self.check_growth()?;
        }
        Ok(self.view.lock().read(|view| match self.frames.get(&number) {
            Some(offset) => MainFile::of(view)?.wal()?.read(page, *offset),
            None => MainFile::of(view)?.read(page, (number - 1) * self.page_bytes),
        }))
    }

    /// The view keeps all later writes in the WAL, and their checkpoint may need as much space again. Returns
    /// their size.
    pub fn check_growth(&self) -> io::Result<u64> {
        let growth = self.wal.metadata()?.len().saturating_sub(self.wal_bytes);
        if growth > GROWTH_BYTES_FREE && free_bytes(&self.dir)? < growth + RESERVE_BYTES {
            let message = "concurrent writes need the free disk space; free some, or write less meanwhile";
            return Err(io::Error::new(io::ErrorKind::StorageFull, message));
        }
        Ok(growth)
    }
}

/// Pins a view, and returns how many frames of the WAL it needs.
fn pin(path: &Path) -> Result<(PinnedSnapshot, u64), SnapshotError> {
    // SQLite counts frames only outside of a transaction.
    let counter = state_file::connect(path)?;
    counter.set_db_config(DbConfig::SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, true)?;
    let commits = || counter.query_row("PRAGMA data_version", [], |row| row.get::<_, i64>(0));
    let mut view = PinnedSnapshot::open(path)?;
    for _ in 0..ATTEMPTS_MAX {
        let before = commits()?;
        view.renew()?;
        let counts = |row: &rusqlite::Row<'_>| Ok((row.get::<_, i64>(1)?, row.get::<_, i64>(2)?));
        let (frames, copied) = counter.query_row("PRAGMA wal_checkpoint(NOOP)", [], counts)?;
        if frames >= 0 && commits()? == before {
            // A WAL that is copied completely may be reset despite the view.
            return Ok((view, if copied < frames { frames.cast_unsigned() } else { 0 }));
        }
    }
    Err(rusqlite::Error::SqliteFailure(ffi::Error::new(ffi::SQLITE_BUSY), None).into())
}
