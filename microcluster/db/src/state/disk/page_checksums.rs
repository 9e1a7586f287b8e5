//! A CRC-32C for every page of the state file and of its write-ahead log (WAL), which the VFS verifies on each read.
//!
//! The checksums are derived from what SQLite writes to the WAL, so a checkpoint by another program cannot outdate
//! them. Before the WAL is reset, its committed frames are *folded* into the table of pages, and the changes are synced
//! to a file next to the database. SQLite has synced the database by then.
//!
//! A false alarm could hit all members together. So whenever it is uncertain whether the stored checksums belong to the
//! files, they are discarded, and *learned* again from the pages as they are. Pages that are known to be corrupt
//! keep theirs, which the [`CorruptionVerdict`] has.
//!
//! A mismatch stops the work unit like an I/O error, so it never becomes a write's outcome. The checksums take about
//! 2,000 instructions for each page that SQLite writes, or reads from outside its cache.
//!
//! The checksums are learned again if their file is missing or invalid, if a full disk has kept it from being updated,
//! or if another program has emptied the WAL that a crash has left. The member serves requests meanwhile, and an
//! integrity check follows.

mod sidecar;
mod table;
mod wal_format;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use super::corruption::{Corruption, CorruptionVerdict, FileKind};
use crate::support::disk_health::DiskHealth;
use sidecar::{Origin, Sidecar};
use table::{Table, UNKNOWN, checksum};
use wal_format::{Header, Part};

pub(crate) use sidecar::path_of as sidecar_of;
pub(crate) use wal_format::{FRAME_HEADER_BYTES, WAL_HEADER_BYTES};

/// SQLite reads this much of the file without a lock, as a hint. It reads the whole first page before it relies on it.
const FILE_HEADER_BYTES: u64 = 100;

/// By the canonical path of the state file. A VFS is global, and a process may run several members.
static REGISTRY: Mutex<BTreeMap<PathBuf, Weak<PageChecksums>>> = Mutex::new(BTreeMap::new());

/// The checksums of one state file.
pub(crate) struct PageChecksums {
    path: PathBuf,
    table: Mutex<Table>,
    /// Locked before `table`, and held during syncs, for which reads must not wait. `None` if nothing may be stored.
    sidecar: Mutex<Option<Sidecar>>,
    corruption: Arc<Corruption>,
    is_attached: AtomicBool,
    origin: Origin,
}

/// While this lives, new connections to the file verify its pages, and mismatches are reported.
pub(crate) struct Attached(Arc<PageChecksums>);

impl PageChecksums {
    /// Loads the checksums and the verdict of a state file, before any connection opens it. Changes no file.
    pub fn attach(path: &Path, corruption: &Arc<Corruption>) -> io::Result<Attached> {
        let path = path.canonicalize()?;
        let earlier = REGISTRY.lock().remove(&path);
        if let Some(earlier) = earlier.as_ref().and_then(Weak::upgrade) {
            *earlier.sidecar.lock() = None;
        }
        Ok(PageChecksums::load(path, corruption)?.register(&mut REGISTRY.lock()))
    }

    /// Like [`PageChecksums::attach`], unless this process already verifies the file.
    pub fn attach_as_guest(path: &Path, corruption: &Arc<Corruption>) -> io::Result<Option<Attached>> {
        let loaded = PageChecksums::load(path.canonicalize()?, corruption)?;
        let mut registry = REGISTRY.lock();
        let has_owner = registry.get(&loaded.path).and_then(Weak::upgrade).is_some_and(|owner| owner.is_attached());
        Ok((!has_owner).then(|| loaded.register(&mut registry)))
    }

    /// Attaches the checksums that [`PageChecksums::store_final`] has stored in `sums`.
    pub fn attach_final(path: &Path, sums: &Path, corruption: &Arc<Corruption>) -> io::Result<Attached> {
        let table = sidecar::load_final(path, sums)?;
        Ok(PageChecksums::new(path.canonicalize()?, table, Origin::Current, corruption).register(&mut REGISTRY.lock()))
    }

    /// Stores the checksums of a file that is no longer the state, but is kept.
    pub fn store_final(&self, sums: &Path, health: &Arc<DiskHealth>) -> io::Result<()> {
        let table = self.table.lock().clone();
        sidecar::store_final(table, sums, Arc::clone(health))
    }

    fn load(path: PathBuf, corruption: &Arc<Corruption>) -> io::Result<PageChecksums> {
        let (mut table, origin) = sidecar::load(&path)?;
        if let Some(verdict) = CorruptionVerdict::load(&path)? {
            if verdict.needs_checksums && matches!(origin, Origin::Missing | Origin::Discarded(_)) {
                let reason = format!("{}, and the checksums that tell the intact pages apart are lost", verdict.reason);
                return Err(io::Error::new(io::ErrorKind::InvalidData, reason));
            }
            table.corrupt.clone_from(&verdict.pages);
            corruption.adopt(verdict);
        }
        Ok(PageChecksums::new(path, table, origin, corruption))
    }

    fn new(path: PathBuf, table: Table, origin: Origin, corruption: &Arc<Corruption>) -> PageChecksums {
        let (table, sidecar, corruption) = (Mutex::new(table), Mutex::default(), Arc::clone(corruption));
        PageChecksums { path, table, sidecar, corruption, is_attached: AtomicBool::new(true), origin }
    }

    fn register(self, registry: &mut BTreeMap<PathBuf, Weak<PageChecksums>>) -> Attached {
        let checksums = Arc::new(self);
        registry.retain(|_, checksums| checksums.strong_count() > 0);
        registry.insert(checksums.path.clone(), Arc::downgrade(&checksums));
        Attached(checksums)
    }

    /// The checksums that are attached to a canonical path.
    pub fn of(path: &Path) -> Option<Arc<PageChecksums>> {
        REGISTRY.lock().get(path)?.upgrade().filter(|checksums| checksums.is_attached())
    }

    /// Whether the file is still the state of a running member.
    pub fn is_attached(&self) -> bool {
        self.is_attached.load(Ordering::Relaxed)
    }

    /// Stores the checksums from now on. Call it once the WAL is durable, and before the first write.
    pub fn start_storing(&self, health: &Arc<DiskHealth>) -> io::Result<()> {
        match self.origin {
            Origin::Current | Origin::Outdated => {}
            Origin::Missing => tracing::info!("the database file has no stored page checksums; computing them"),
            Origin::Discarded(reason) => {
                tracing::warn!(reason, "discarding the page checksums, and computing them from the file as it is");
            }
        }
        let valid_for = (self.origin == Origin::Current).then(|| self.table.lock().salt);
        *self.sidecar.lock() = Some(Sidecar::new(sidecar_of(&self.path), Arc::clone(health), valid_for));
        self.store()
    }

    /// Whether all pages have checksums, and the file has passed an integrity check since they were learned.
    pub fn is_checked(&self) -> bool {
        self.table.lock().is_checked
    }

    /// Durably sets [`PageChecksums::is_checked`].
    pub fn set_checked(&self, is_checked: bool) -> io::Result<()> {
        let was_checked = std::mem::replace(&mut self.table.lock().is_checked, is_checked);
        if was_checked == is_checked { Ok(()) } else { self.store() }
    }

    /// Records the missing checksums. `read` fills a page from an offset of the file, without verifying it.
    ///
    /// A checkpoint may write a page while it is read. That page has a frame, which takes precedence.
    pub fn learn<E: From<io::Error>>(
        &self,
        page_bytes: u32,
        mut read: impl FnMut(&mut [u8], u64) -> Result<(), E>,
    ) -> Result<(), E> {
        let count = self.path.metadata()?.len() / u64::from(page_bytes);
        let unknown = self.table.lock().unknown_pages(page_bytes, count as usize);
        let mut page = vec![0; page_bytes as usize];
        for &number in &unknown {
            read(&mut page, u64::from(number - 1) * u64::from(page_bytes))?;
            let sum = checksum(&page);
            self.table.lock().learn(number, sum);
        }
        if unknown.is_empty() { Ok(()) } else { Ok(self.store()?) }
    }

    /// The page numbers of the first `count` frames of the WAL, if they are known.
    pub fn frame_pages(&self, count: usize) -> Option<Vec<u32>> {
        let table = self.table.lock();
        Some(table.frames.get(..count).filter(|_| !table.is_suspended)?.iter().map(|frame| frame.page).collect())
    }

    /// Calls `read` like [`PageChecksums::learn`], for each page that is not in the WAL.
    pub fn read_file<E>(&self, mut read: impl FnMut(&mut [u8], u64) -> Result<(), E>) -> Result<(), E> {
        let Table { page_bytes, pages, frames, .. } = self.table.lock().clone();
        let in_wal: BTreeSet<u32> = frames.iter().map(|frame| frame.page).collect();
        let mut page = vec![0; page_bytes as usize];
        let mut numbers = (1..=pages.len() as u32).filter(|number| !in_wal.contains(number));
        numbers.try_for_each(|number| read(&mut page, u64::from(number - 1) * u64::from(page_bytes)))
    }

    fn store(&self) -> io::Result<()> {
        self.sidecar.lock().as_mut().map_or(Ok(()), |sidecar| sidecar.store(&self.table, None))
    }
}

/// The calls of the VFS.
impl PageChecksums {
    /// Whether `bytes` are what a read at `offset` should have returned.
    pub fn matches(&self, file: FileKind, bytes: &[u8], offset: u64) -> bool {
        if file == FileKind::Database {
            let sum = checksum(bytes);
            return offset + bytes.len() as u64 <= FILE_HEADER_BYTES
                || self.table.lock().matches_page(offset, bytes.len(), sum);
        }
        let page_bytes = self.table.lock().page_bytes;
        let (index, header, page) = match Part::of(offset, bytes, page_bytes) {
            Part::Page(index) => (index, None, bytes),
            Part::Frame(index, header) => (index, Some(header), &bytes[FRAME_HEADER_BYTES as usize..]),
            Part::FrameHeader(..) | Part::Other => return true,
        };
        let sum = checksum(page);
        // SQLite's recovery reads beyond the committed frames, and rejects those by itself.
        self.table.lock().frames.get(index).is_none_or(|frame| {
            frame.sum == UNKNOWN || frame.sum == sum && header.is_none_or(|it| it == (frame.page, frame.commit_pages))
        })
    }

    /// Reports that the read of `length` bytes at `offset` does not match.
    pub fn report(&self, file: FileKind, offset: u64, length: usize) {
        let sum = self.table.lock().final_sum(offset, length).filter(|_| file == FileKind::Database);
        let reason = format!("{} does not match its checksum", self.name_of(file, offset));
        self.corruption.report_mismatch(reason, (file, offset), sum, || self.is_attached());
    }

    /// Called when the operating system has failed a read.
    #[cold]
    pub fn note_read_error(&self, file: FileKind, offset: u64) {
        if self.is_attached() {
            self.corruption.note_read_error((file, offset));
        }
    }

    /// The page or the frame at `offset`, for a message.
    pub fn name_of(&self, file: FileKind, offset: u64) -> String {
        let page_bytes = u64::from(self.table.lock().page_bytes);
        let name = self.path.file_name().unwrap_or_default().display();
        match file {
            _ if page_bytes == 0 => format!("a page of {name}"),
            FileKind::Database => format!("page {} of {name}", offset / page_bytes + 1),
            FileKind::Wal => format!("frame {} of {name}-wal", offset / (page_bytes + FRAME_HEADER_BYTES) + 1),
        }
    }

    /// Called before SQLite writes the `header` of the WAL. After an error, it must not.
    pub fn begin_wal(&self, header: &[u8]) -> io::Result<()> {
        self.fold(Header::parse(header).map(|header| (header.salt, header.page_bytes)))
    }

    /// Called when SQLite has checkpointed the whole WAL, and is about to empty or delete it.
    pub fn end_wal(&self, is_deleted: bool) {
        let page_bytes = self.table.lock().page_bytes;
        if let Err(error) = self.fold((!is_deleted).then(|| (sidecar::salt_of_empty_wal(&self.path), page_bytes))) {
            tracing::warn!(%error, "cannot store the page checksums; the next start computes them again");
        }
    }

    /// Called after any other write.
    #[inline]
    pub fn note_write(&self, file: FileKind, bytes: &[u8], offset: u64, has_succeeded: bool) {
        let sum = if has_succeeded && bytes.len() as u64 > FRAME_HEADER_BYTES { checksum(bytes) } else { UNKNOWN };
        let mut table = self.table.lock();
        if file == FileKind::Database {
            return table.note_checkpointed(offset, bytes.len(), sum);
        }
        let noted = match Part::of(offset, bytes, table.page_bytes) {
            Part::FrameHeader(index, header) => table.open_frame(index).map(|it| (it.page, it.commit_pages) = header),
            Part::Page(index) => table.open_frame(index).map(|frame| frame.sum = sum),
            Part::Frame(..) | Part::Other => None,
        };
        drop(table);
        if noted.is_none() {
            self.suspend();
        }
    }

    /// Called with the wal-index's count of frames before the write lock is released. The headers of the frames do not
    /// show which are committed, because a failed commit can leave its mark there.
    #[inline]
    pub fn end_transaction(&self, committed_frames: u32) {
        let is_known = self.table.lock().commit(committed_frames as usize);
        if !is_known {
            self.suspend();
        }
    }

    fn fold(&self, next: Option<(u64, u32)>) -> io::Result<()> {
        let mut sidecar = self.sidecar.lock();
        let changed = self.table.lock().fold(next);
        sidecar.as_mut().map_or(Ok(()), |sidecar| sidecar.store(&self.table, changed))
    }

    /// Stops verifying, because the WAL has frames that did not pass through this VFS.
    #[cold]
    fn suspend(&self) {
        let mut sidecar = self.sidecar.lock();
        let suspended = Table::suspended(self.corruption.corrupt_pages());
        let before = std::mem::replace(&mut *self.table.lock(), suspended);
        if let Some(sidecar) = sidecar.as_mut().filter(|_| !before.is_suspended) {
            sidecar.report_suspension();
            // The next reset of the WAL repeats a failed removal.
            drop(sidecar.store(&self.table, None));
        }
    }
}

impl Attached {
    /// Deletes the checksums of a file that is no longer the state.
    pub fn discard(self) -> io::Result<()> {
        self.0.sidecar.lock().take().map_or(Ok(()), Sidecar::discard)
    }
}

impl Deref for Attached {
    type Target = PageChecksums;

    fn deref(&self) -> &PageChecksums {
        &self.0
    }
}

impl Drop for Attached {
    fn drop(&mut self) {
        self.0.is_attached.store(false, Ordering::Relaxed);
    }
}
