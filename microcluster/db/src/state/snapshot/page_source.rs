//! Supplies the pages of a backup or a snapshot at its receiver's pace, without letting the receiver hold the
//! write-ahead log (WAL).
//!
//! The pages come from a pinned view. Once the WAL has to be reset, the unread ones move to a temporary file, which
//! releases the view. If they do not fit on the disk, the view stays for as long as the disk has space for the WAL.
//! One event wakes all transfers, so they copy in turn.
//!
//! Without that file, the transfer fails if concurrent writes would use up the member's reserve. It starts with the
//! temporary file if the disk has space for that, but not also for a WAL at its limit.

use std::io::{self, BufWriter, Read, Write};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

use super::disk_space::check_space;
use super::pinned_pages::PinnedPages;
use crate::entry::IncomingSnapshot;
use crate::state::disk::free_space::HEADROOM_BYTES;
use crate::state::error::SnapshotError;
use crate::state::replica::Replica;
use crate::support::bulk_io::BulkWriter;
use crate::support::errors::chain;
use crate::support::files::File;
use crate::support::progress::Meter;
use crate::support::tasks::blocking;

/// How often a disk without space for the unread pages is checked.
const SPACE_INTERVAL: Duration = Duration::from_millis(250);
/// A copy checks the disk after this many pages.
const PAGES_PER_CHECK: u64 = 256;
const BUFFER_BYTES: usize = 64 << 10;
/// From SQLite's file format: these bytes of the first page are 2 in WAL mode, and otherwise 1.
const JOURNAL_MODE: std::ops::Range<usize> = 18..20;

/// The pages of the state at one log index, for one reader that reads them in order.
pub(crate) struct PageSource {
    shared: Arc<Replica>,
    dir: PathBuf,
    page_bytes: u64,
    pages: u64,
    /// How many pages the reader has got.
    read: AtomicU64,
    place: Mutex<Place>,
}

/// Reads a [`PageSource`] as a SQLite file. Reads block. Dropping it frees the view or the file.
pub(crate) struct PageReader {
    source: Arc<PageSource>,
    page: io::Cursor<Vec<u8>>,
    /// Whether the next page is the first one of a file that has to open without a WAL.
    leaves_wal_mode: bool,
}

/// Where the unread pages are.
#[derive(Clone)]
enum Place {
    View(Arc<PinnedPages>),
    File(Arc<Spill>),
    /// They were given up for this reason.
    Lost(String),
}

/// A temporary file with all pages but the first `skipped` ones.
struct Spill {
    file: File,
    skipped: u64,
    _name: IncomingSnapshot,
}

impl PageSource {
    /// `dir` takes the temporary file. Blocks.
    pub fn new(
        shared: Arc<Replica>,
        dir: PathBuf,
        view: PinnedPages,
        meter: &Meter,
    ) -> Result<PageSource, SnapshotError> {
        if shared.corruption.is_known() {
            // An error is clearer before the first byte than in the middle of a stream.
            view.verify(|page| Ok(meter.advance(page.len() as u64)?))?;
        }
        let (page_bytes, pages) = (view.page_bytes(), view.bytes() / view.page_bytes());
        let place = Mutex::new(Place::View(Arc::new(view)));
        let source = PageSource { shared, dir, page_bytes, pages, read: AtomicU64::new(0), place };
        // Otherwise the WAL could take the space that a slow receiver needs later.
        if !source.has_space(source.bytes().saturating_add(source.shared.budgets.wal_bytes))? {
            source.spill(meter)?;
        }
        Ok(source)
    }

    /// The size of all pages.
    pub fn bytes(&self) -> u64 {
        self.pages * self.page_bytes
    }

    /// With `leaves_wal_mode`, the file also opens on a read-only disk.
    pub fn reader(self: &Arc<Self>, leaves_wal_mode: bool) -> PageReader {
        PageReader { source: Arc::clone(self), page: io::Cursor::default(), leaves_wal_mode }
    }

    /// Returns the next page in `buffer`, which is empty after the last one. Blocks.
    fn next_page(&self, mut buffer: Vec<u8>) -> io::Result<Vec<u8>> {
        let read = self.read.load(Ordering::SeqCst);
        if read == self.pages {
            self.abandon("all pages were read".to_owned());
            return Ok(Vec::new());
        }
        buffer.resize(self.page_bytes as usize, 0);
        let place = self.place.lock().clone();
        match place {
            Place::View(view) => view.read_page(read + 1, &mut buffer)?.map_err(|error| {
                let cause = self.shared.corruption.of_state().unwrap_or_else(|| self.shared.disk.explain(&error));
                io::Error::other(format!("cannot read the database: {cause}"))
            })?,
            Place::File(spill) => spill.file.read_exact_at(&mut buffer, (read - spill.skipped) * self.page_bytes)?,
            Place::Lost(reason) => return Err(io::Error::other(reason)),
        }
        self.read.store(read + 1, Ordering::SeqCst);
        Ok(buffer)
    }

    /// Returns once the view is released, which it is when the WAL needs that. The reader need not make progress.
    /// A copy is listed as the step `action`.
    pub async fn release_for_wal(self: &Arc<Self>, action: &'static str) {
        loop {
            self.shared.wal.oversized().await;
            let step = self.shared.steps.start(action, 0);
            let (source, meter) = (Arc::clone(self), step.meter());
            let release = move || {
                source.spill(&meter).unwrap_or_else(|error| {
                    let cause = source.shared.disk.explain(&error);
                    source.abandon(format!("cannot copy the rest of the database: {cause}"));
                    true
                })
            };
            match blocking("copy of the database", release).await {
                Ok(true) => return,
                Ok(false) => drop(step),
                Err(error) => return self.abandon(chain(&error)),
            }
            tokio::time::sleep(SPACE_INTERVAL).await;
        }
    }

    /// Frees the view or the file, and makes the reader fail.
    pub fn abandon(&self, reason: String) {
        *self.place.lock() = Place::Lost(reason);
    }

    /// Moves the unread pages to a file while the reader continues. Returns false if they do not fit. Blocks.
    fn spill(&self, meter: &Meter) -> Result<bool, SnapshotError> {
        let _turn = self.shared.copy_turn.lock();
        let Place::View(view) = self.place.lock().clone() else { return Ok(true) };
        let skipped = self.read.load(Ordering::SeqCst);
        let needed = (self.pages - skipped) * self.page_bytes + view.check_growth()?;
        if self.shared.has_shortage() || !self.has_space(needed)? {
            return Ok(false);
        }
        let name = IncomingSnapshot::create(&self.dir)?;
        let mut writer = BufWriter::with_capacity(BUFFER_BYTES, BulkWriter::new(File::create(name.path())?));
        let mut page = vec![0; self.page_bytes as usize];
        for number in skipped + 1..=self.pages {
            // Writes and other files may have taken the space meanwhile.
            if number.is_multiple_of(PAGES_PER_CHECK) && !self.has_space((self.pages - number) * self.page_bytes)? {
                return Ok(false);
            }
            view.read_page(number, &mut page)??;
            writer.write_all(&page)?;
            meter.advance(self.page_bytes)?;
        }
        writer.flush()?;
        // Only a sync reports pages that the kernel has failed to write. They would be read back as zeros.
        writer.get_ref().file()?.sync_all()?;
        let spill = Spill { file: File::open(name.path())?, skipped, _name: name };
        *self.place.lock() = Place::File(Arc::new(spill));
        Ok(true)
    }

    /// The receiver decides how long a file lives, so the file has to leave the headroom free.
    fn has_space(&self, bytes: u64) -> Result<bool, SnapshotError> {
        match check_space(&self.dir, bytes.saturating_add(HEADROOM_BYTES)) {
            Err(SnapshotError::DiskFull { .. }) => Ok(false),
            checked => checked.map(|()| true),
        }
    }
}

impl Read for PageReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.page.position() == self.page.get_ref().len() as u64 {
            let mut page = self.source.next_page(std::mem::take(&mut self.page).into_inner())?;
            if std::mem::take(&mut self.leaves_wal_mode) {
                page[JOURNAL_MODE].fill(1);
            }
            self.page = io::Cursor::new(page);
        }
        self.page.read(buffer)
    }
}

impl Drop for PageReader {
    /// Closing a large file that was removed takes long, so a task on Raft's runtime must not be its last owner.
    fn drop(&mut self) {
        self.source.abandon("the transfer is closed".to_owned());
    }
}
