//! Background checkpoints: a separate thread copies SQLite's write-ahead log (WAL) into the state file, so that writes
//! do not wait for it.
//!
//! SQLite resets the WAL only if all of it is copied when a transaction starts. This thread copies in ever shorter
//! rounds while the writer thread continues. If no round fits between two commits, the writer thread copies the last
//! few pages itself.
//!
//! A checkpoint starts after a random 3,000 to 6,000 pages. With the same number on all members, they would checkpoint
//! together, and every quorum would include a busy disk.
//!
//! Two small syncs stay on the writer thread when SQLite resets the WAL: those of the page checksums and of the WAL's
//! header. Both must be durable before the first new frame overwrites an old one.

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI32, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use rusqlite::{Connection, Transaction, TransactionBehavior};
use tokio::sync::{mpsc, oneshot};

use crate::state::disk::corruption::{Corruption, means_corruption};
use crate::state::disk::free_space::free_bytes;
use crate::state::disk::page_checksums::{FRAME_HEADER_BYTES, WAL_HEADER_BYTES};
use crate::state::error::WriterError;
use crate::state::state_file;
use crate::state::work_unit::vfs::MainFile;
use crate::support::disk_health::DiskHealth;
use crate::support::errors::chain;
use crate::support::worker::{Serve, Worker};

/// A checkpoint begins after a random number of new pages of 4 KiB. All members write the same pages, so with a fixed
/// number they would checkpoint together, and every quorum would include a busy disk.
const PAGES_PER_CHECKPOINT: Range<i32> = 3_000..6_000;
/// If a read keeps more pages than this from being copied, the writer thread is not asked to copy the rest.
const PAGES_PINNED_MAX: i32 = 500;
/// The writer thread's connection waits this long for a lock.
const BUSY_TIMEOUT: Duration = Duration::from_secs(5);
const JOBS_MAX: usize = 4;
/// The name of a checkpoint in [`DiskHealth`].
pub(crate) const CHECKPOINT: &str = "checkpoint its database";

enum CheckpointJob {
    Checkpoint { path: PathBuf },
    Sync { path: PathBuf, done: oneshot::Sender<Result<(), WriterError>> },
    Close,
}

/// The handle of the checkpoint thread. [`stop`](Self::stop) or dropping the handle ends and joins the thread.
pub(crate) struct Checkpointer {
    running: Mutex<Option<(mpsc::Sender<CheckpointJob>, Worker)>>,
    progress: Arc<Progress>,
    health: Arc<DiskHealth>,
}

/// Shared by the writer thread and the checkpoint thread.
#[derive(Default)]
struct Progress {
    /// The number of pages in the WAL after the last commit.
    pages: AtomicI32,
    /// The number of pages in the WAL when the last checkpoint began.
    begun_at: AtomicI32,
    /// The number of pages after which the next one begins.
    interval: AtomicI32,
    is_running: AtomicBool,
    /// The number of pages that a checkpoint has copied, if the writer thread should copy the rest. Otherwise 0.
    handed_over_at: AtomicI32,
}

impl Progress {
    fn count_from(&self, pages: i32) {
        self.begun_at.store(pages, Ordering::Relaxed);
        self.interval.store(rand::random_range(PAGES_PER_CHECKPOINT), Ordering::Relaxed);
    }
}

impl Checkpointer {
    /// Starts the thread, which reports a corrupt file to `corruption`, and other failures to `health`.
    pub fn start(corruption: Arc<Corruption>, health: Arc<DiskHealth>) -> io::Result<Checkpointer> {
        let (jobs, receiver) = mpsc::channel(JOBS_MAX);
        let progress = Arc::new(Progress::default());
        let thread = Thread { open: None, progress: Arc::clone(&progress), corruption, health: Arc::clone(&health) };
        let thread = Worker::spawn(thread, receiver)?;
        Ok(Checkpointer { running: Mutex::new(Some((jobs, thread))), progress, health })
    }

    /// Replaces SQLite's automatic checkpoints on the writer thread's connection.
    pub fn follow(&self, connection: &mut Connection) -> rusqlite::Result<()> {
        let progress = Arc::clone(&self.progress);
        progress.pages.store(0, Ordering::Relaxed);
        progress.count_from(0);
        connection.wal_hook(Some(move |_: &mut rusqlite::hooks::Wal, pages| {
            progress.pages.store(pages, Ordering::Relaxed);
            Ok(())
        }))
    }

    /// Called by the writer thread after each transaction, with its connection. Fails only if the file is corrupt.
    pub fn after_commit(&self, connection: &Connection, path: &Path) -> Result<(), WriterError> {
        let progress = &*self.progress;
        // If the WAL has fewer pages than were copied, this commit has already reset it, and nothing is left to do.
        if (1..=self.pages()).contains(&progress.handed_over_at.swap(0, Ordering::AcqRel)) {
            match checkpoint(connection, path) {
                Err(error) if means_corruption(&error) => return Err(error),
                copied => self.health.note(CHECKPOINT, &copied),
            }
            return Ok(());
        }
        let (pages, begun_at) = (self.pages(), progress.begun_at.load(Ordering::Relaxed));
        if pages < begun_at {
            // The WAL has begun again from its start.
            progress.begun_at.store(0, Ordering::Relaxed);
        } else if pages >= begun_at.saturating_add(progress.interval.load(Ordering::Relaxed)) {
            self.begin(path);
        }
        Ok(())
    }

    /// Starts a checkpoint. Returns `false` if one is running, or the thread is busy.
    pub fn begin(&self, path: &Path) -> bool {
        if self.progress.is_running.swap(true, Ordering::AcqRel) {
            return false;
        }
        self.progress.count_from(self.pages());
        // If the queue is full, the next attempt comes after the next interval.
        let is_sent = self.try_send(CheckpointJob::Checkpoint { path: path.to_owned() });
        if !is_sent {
            self.progress.is_running.store(false, Ordering::Release);
        }
        is_sent
    }

    pub fn is_running(&self) -> bool {
        self.progress.is_running.load(Ordering::Acquire)
            && self.running.lock().as_ref().is_some_and(|(jobs, _)| !jobs.is_closed())
    }

    /// The number of pages in the WAL after the last commit; 0 until the first commit of a new connection.
    fn pages(&self) -> i32 {
        self.progress.pages.load(Ordering::Relaxed)
    }

    /// Brings all committed transactions of the file at `path` onto stable storage.
    pub async fn sync(&self, path: PathBuf) -> Result<(), WriterError> {
        let (done, result) = oneshot::channel();
        let jobs = self.running.lock().as_ref().map(|(jobs, _)| jobs.clone()).ok_or(WriterError::Ended)?;
        jobs.send(CheckpointJob::Sync { path, done }).await.map_err(|_| WriterError::Ended)?;
        drop(jobs);
        result.await.map_err(|_| WriterError::Ended)?
    }

    /// Makes the thread close a file that a snapshot has replaced.
    pub fn close(&self) {
        // If the queue is full, the next job closes the file.
        self.try_send(CheckpointJob::Close);
    }

    /// Ends the thread and joins it, so that its file is closed.
    pub fn stop(&self) {
        let Some((jobs, mut thread)) = self.running.lock().take() else { return };
        // Closing the channel ends the thread after the waiting jobs.
        drop(jobs);
        thread.join();
    }

    fn try_send(&self, job: CheckpointJob) -> bool {
        self.running.lock().as_ref().is_some_and(|(jobs, _)| jobs.try_send(job).is_ok())
    }
}

impl Drop for Checkpointer {
    fn drop(&mut self) {
        self.stop();
    }
}

struct Thread {
    open: Option<Open>,
    progress: Arc<Progress>,
    corruption: Arc<Corruption>,
    health: Arc<DiskHealth>,
}

/// The open state file.
struct Open {
    path: PathBuf,
    connection: Connection,
}

impl Serve for Thread {
    type Job = CheckpointJob;
    const NAME: &'static str = "sqlite-checkpoint";

    fn serve(mut self: Box<Self>, job: CheckpointJob, _: &mut mpsc::Receiver<CheckpointJob>) -> Option<Box<Self>> {
        match job {
            CheckpointJob::Checkpoint { path } => {
                let copied = self.copy_most(&path);
                self.note(&copied);
                self.progress.is_running.store(false, Ordering::Release);
            }
            // The receiver is gone if the caller was cancelled.
            CheckpointJob::Sync { path, done } => drop(done.send(self.sync(&path))),
            CheckpointJob::Close => self.open = None,
        }
        Some(self)
    }
}

impl Thread {
    fn copy_most(&mut self, path: &Path) -> Result<(), WriterError> {
        let progress = Arc::clone(&self.progress);
        let connection = &self.open(path)?.connection;
        let (mut copied_before, mut pinned_before) = (0, i32::MAX);
        loop {
            let (pages, copied) = checkpoint(connection, path)?;
            // SQLite syncs the file only with the last page, which the writer thread may copy.
            MainFile::of(connection)?.sync()?;
            let is_pinned = pages - copied > PAGES_PINNED_MAX;
            if is_pinned && pages - copied >= pinned_before {
                // A later checkpoint continues.
                return Ok(());
            }
            let left = progress.pages.load(Ordering::Relaxed) - copied;
            if !is_pinned && (left <= 0 || left > (copied - copied_before) / 2) {
                // Hand over even if no page is left, because an open transaction may add some.
                progress.handed_over_at.store(copied, Ordering::Release);
                return Ok(());
            }
            (copied_before, pinned_before) = (copied, pages - copied);
        }
    }

    fn sync(&mut self, path: &Path) -> Result<(), WriterError> {
        let copied = self.open(path).and_then(|open| checkpoint(&open.connection, path)).map(drop);
        self.note(&copied);
        // What was not copied is in the WAL, and syncing that needs no space.
        Ok(state_file::sync(path, &self.health)?)
    }

    fn open(&mut self, path: &Path) -> Result<&Open, WriterError> {
        if self.open.as_ref().is_none_or(|open| open.path != path) {
            self.open = None;
            let connection = state_file::connect(path)?;
            connection.execute_batch("PRAGMA synchronous = NORMAL; PRAGMA wal_autocheckpoint = 0")?;
            self.open = Some(Open { path: path.to_owned(), connection });
        }
        self.open.as_ref().ok_or(WriterError::Ended)
    }

    fn note(&mut self, copied: &Result<(), WriterError>) {
        self.health.note(CHECKPOINT, copied);
        let Err(error) = copied else { return };
        if means_corruption(error) {
            self.corruption.report(chain(error));
        }
        // A connection that could open the wal-index only for reading would never recover.
        self.open = None;
    }
}

/// Copies the pages that no read needs in the WAL. Returns how many pages the WAL had, and how many of them are copied.
fn checkpoint(connection: &Connection, path: &Path) -> Result<(i32, i32), WriterError> {
    check_growth(connection, path)?;
    Ok(connection.query_row("PRAGMA wal_checkpoint(PASSIVE)", [], |row| Ok((row.get(1)?, row.get(2)?)))?)
}

/// Copies all pages and empties the WAL's file. Returns `false`, without waiting, if another connection prevents that.
pub(crate) fn truncate(connection: &Connection, path: &Path) -> Result<bool, WriterError> {
    copy_all(connection, path, "PRAGMA wal_checkpoint(TRUNCATE)")
}

/// Like [`truncate`], but the file keeps its size, and the next commit resets the WAL.
pub(crate) fn restart(connection: &Connection, path: &Path) -> Result<bool, WriterError> {
    copy_all(connection, path, "PRAGMA wal_checkpoint(RESTART)")
}

fn copy_all(connection: &Connection, path: &Path, pragma: &str) -> Result<bool, WriterError> {
    check_growth(connection, path)?;
    let is_busy = without_waiting(connection, || connection.query_row(pragma, [], |row| row.get::<_, bool>(0)));
    Ok(!is_busy?)
}

/// Frees the end of the WAL's file, behind its last commit. No read needs that, but SQLite keeps it. If a transaction
/// has filled the disk and rolled back, the next checkpoint needs the space. `keep` gets the bytes in use, and returns
/// the size below which the file is not cut this time. Returns whether unused bytes are left.
///
/// Only the writer thread commits, so only it may call this.
pub(crate) fn cut_unused(
    connection: &Connection,
    path: &Path,
    keep: impl FnOnce(u64) -> u64,
) -> Result<bool, WriterError> {
    let counts = |row: &rusqlite::Row<'_>| Ok((row.get::<_, bool>(0)?, row.get::<_, i64>(1)?));
    let (false, frames @ 0..) = connection.query_row("PRAGMA wal_checkpoint(NOOP)", [], counts)? else {
        return Ok(false);
    };
    let page_bytes: i64 = connection.query_row("PRAGMA page_size", [], |row| row.get(0))?;
    let used = WAL_HEADER_BYTES + frames.cast_unsigned() * (FRAME_HEADER_BYTES + page_bytes.cast_unsigned());
    let kept = keep(used).max(used);
    if state_file::wal_bytes(path) <= kept {
        return Ok(false);
    }
    // With the write lock, no other connection has uncommitted pages there.
    let lock = without_waiting(connection, || Transaction::new_unchecked(connection, TransactionBehavior::Immediate))?;
    state_file::cut_wal(path, kept)?;
    lock.rollback()?;
    Ok(kept > used)
}

fn without_waiting<T>(connection: &Connection, work: impl FnOnce() -> rusqlite::Result<T>) -> rusqlite::Result<T> {
    connection.busy_timeout(Duration::ZERO)?;
    let result = work();
    connection.busy_timeout(BUSY_TIMEOUT).and(result)
}

/// Fails if the disk has no space for the pages that a checkpoint would add to the state file. Such a checkpoint would
/// free nothing, and would take the space that the Raft log needs.
pub(crate) fn check_growth(connection: &Connection, path: &Path) -> Result<(), WriterError> {
    let number = |pragma| connection.query_row(pragma, [], |row| row.get(0)).map(i64::cast_unsigned);
    let growth = (number("PRAGMA page_count")? * number("PRAGMA page_size")?).saturating_sub(state_file::bytes(path));
    // If the free space is unknown, the checkpoint finds out.
    match path.parent().and_then(|dir| free_bytes(dir).ok()) {
        Some(free) if growth > free => {
            let message = format!("it needs {} MiB more disk space", (growth - free).div_ceil(1 << 20));
            Err(WriterError::Checkpoint(io::Error::new(io::ErrorKind::StorageFull, message)))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use crate::Consistency;
    use crate::harness::Cluster;

    /// More than twice the pages of a checkpoint.
    const ROWS: usize = 750;
    const ROW_BYTES: u64 = 80_000;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "slow"]
    async fn the_wal_stays_small_unless_a_read_pins_it() {
        let cluster = Cluster::new(1).await;
        let db = cluster.db(1);
        let wal_bytes = || cluster.state_bytes(1, ".db-wal");
        db.execute("CREATE TABLE t(a)", ()).await.unwrap();
        let fill = async || {
            for _ in 0..ROWS {
                db.execute("INSERT INTO t VALUES (zeroblob(?1))", [ROW_BYTES.cast_signed()]).await.unwrap();
            }
        };
        fill().await;
        assert!(wal_bytes() < ROWS as u64 * ROW_BYTES * 3 / 4, "{} bytes", wal_bytes());
        // A pinned view keeps all later pages in the WAL.
        let pinned = crate::state::snapshot::PinnedSnapshot::take(&db.inner.shared.readers).unwrap();
        fill().await;
        assert!(wal_bytes() > ROWS as u64 * ROW_BYTES, "{} bytes", wal_bytes());
        drop(pinned);
        // A snapshot that waits for an unresponsive member pins nothing.
        let _snapshot = db.inner.consensus.openraft().get_snapshot().await.unwrap().unwrap();
        for _ in 0..3 {
            fill().await;
        }
        let most = ROWS as u64 * ROW_BYTES * 5 / 2;
        assert!(wal_bytes() < most, "{} bytes", wal_bytes());
        let count = db.query_row(Consistency::Local, "SELECT count(*) FROM t", (), |row| row.get::<_, i64>(0)).await;
        assert_eq!(count.unwrap(), Some(5 * ROWS as i64));
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "slow"]
    async fn constant_reads_do_not_let_the_wal_grow() {
        let cluster = Cluster::new(1).await;
        let db = cluster.db(1);
        db.execute("CREATE TABLE t(a)", ()).await.unwrap();
        let done = AtomicBool::new(false);
        let read = async || {
            while !done.load(Ordering::Relaxed) {
                let read = db
                    .query_row(Consistency::Local, "SELECT max(rowid) FROM t", (), |row| row.get::<_, Option<i64>>(0));
                read.await.unwrap();
                tokio::task::yield_now().await;
            }
        };
        let write = async {
            for _ in 0..5 * ROWS {
                db.execute("INSERT INTO t VALUES (zeroblob(?1))", [ROW_BYTES.cast_signed()]).await.unwrap();
            }
            done.store(true, Ordering::Relaxed);
        };
        tokio::join!(write, read(), read());
        // A read at the wrong moment delays the new start of the WAL until the next checkpoint. A permanent view would
        // always prevent it.
        let (bytes, written) = (cluster.state_bytes(1, ".db-wal"), 5 * ROWS as u64 * ROW_BYTES);
        assert!(bytes < written / 2, "{bytes} bytes");
    }
}
