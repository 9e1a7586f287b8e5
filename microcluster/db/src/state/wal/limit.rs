//! Bounds SQLite's write-ahead log (WAL), and shrinks it again.
//!
//! SQLite can reset the WAL only at a moment when no read uses it. Without help, one long read or a series of
//! overlapping ones therefore makes it grow with every write. The writer thread escalates:
//!
//! 1. From half the limit on, idle read transactions lose their connections, and new slow reads wait while the running
//!    ones finish. Writes then wait for the brief reads, and the WAL is truncated. No request fails.
//! 2. Above the limit, the slow reads are stopped.
//!
//! Growth that is no client's fault does not count: the largest transaction, and all that is written during a copy of
//! the database. A dump or a streamed result may also use as much space as such a copy would. On a small disk, the
//! limit is lower.
//!
//! Truncating a large file stalls the disk. So while writes keep coming and the disk has space, the file shrinks in
//! steps after the reset.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use rusqlite::Connection;
use tokio::time::Instant;

use super::checkpoint::{Checkpointer, cut_unused, restart, truncate};
use crate::state::disk::corruption::means_corruption;
use crate::state::disk::free_space::{ENOUGH_BYTES, free_bytes};
use crate::state::error::WriterError;
use crate::state::replica::Replica;
use crate::state::replica::wal_status::{Holder, Oversize, READS_HELD_MAX, SLOW_READ};
use crate::state::state_file;
use crate::state::work_unit::Stopped;
use crate::support::errors::chain;
use crate::support::worker::wait_for_other_threads;

/// Writes may wait for a read of this length. It is never held back.
pub(crate) const BRIEF_READ: Duration = Duration::from_millis(100);
/// How long writes wait for a reset, not counting the checkpoint.
const WRITES_HELD_MAX: Duration = Duration::from_millis(300);
/// After a failed reset or checkpoint, writes are not held for this long.
const ATTEMPT_INTERVAL: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// The file is measured after a commit, but at most this often. Little can be written in that time.
const CHECK_INTERVAL: Duration = Duration::from_millis(5);
/// A full disk does not lower the limit below this.
const LIMIT_BYTES_MIN: u64 = 8 << 20;
/// From this size on, the unused end of the file is freed, however high the limit is.
const REUSED_BYTES_MAX: u64 = 64 << 20;
/// A larger file shrinks in steps, down to this size.
const GRADUAL_BYTES_MIN: u64 = 32 << 20;
/// One such step.
const CUT_BYTES: u64 = 1 << 20;
/// After this long without a commit, a stall is unlikely to delay a write.
const IDLE_TIME: Duration = Duration::from_millis(200);

/// Enforces the limit, on the writer thread.
pub(crate) struct WalLimit {
    shared: Arc<Replica>,
    checkpointer: Arc<Checkpointer>,
    checked_at: Instant,
    /// The size of the file at the last check.
    bytes: u64,
    /// The part of it that does not count against the limit.
    excused: u64,
    /// The size when reads were last held back.
    reads_held_at: u64,
    /// Whether the checkpoint thread has started since the last slow read finished.
    is_copying: bool,
    next_attempt: Instant,
    committed_at: Instant,
    /// Whether the WAL has been reset, and its file has yet to shrink.
    is_shrinking: bool,
}

impl WalLimit {
    pub fn new(shared: Arc<Replica>, checkpointer: Arc<Checkpointer>) -> WalLimit {
        WalLimit {
            shared,
            checkpointer,
            checked_at: Instant::now(),
            bytes: 0,
            excused: 0,
            reads_held_at: 0,
            is_copying: false,
            next_attempt: Instant::now(),
            committed_at: Instant::now(),
            is_shrinking: false,
        }
    }

    /// Whether the last commit calls for a [`WalLimit::check`]. A small file that is being reused needs none.
    pub fn is_due(&mut self, path: &Path) -> bool {
        self.committed_at = Instant::now();
        if self.committed_at - self.checked_at < CHECK_INTERVAL {
            return false;
        }
        self.checked_at = self.committed_at;
        self.bytes >= REUSED_BYTES_MAX
            || self.shared.wal.oversize.borrow().is_some()
            || state_file::wal_bytes(path) != self.bytes
    }

    /// Takes the next step towards a reset, if the WAL needs one. With `needs_space`, it does at any size. The caller
    /// has no transaction, and has paused the kept view.
    ///
    /// # Errors
    /// Only if the file is corrupt. Other failures are reported, and the next check tries again.
    pub fn check(&mut self, connection: &Connection, path: &Path, needs_space: bool) -> Result<(), WriterError> {
        self.checked_at = Instant::now();
        let mut bytes = state_file::wal_bytes(path);
        // `watch_space` logs if the free space is unknown.
        let free = path.parent().and_then(|dir| free_bytes(dir).ok()).unwrap_or(u64::MAX);
        let space = free.saturating_add(bytes).saturating_sub(ENOUGH_BYTES);
        let limit = self.shared.budgets.wal_bytes.min((space / 2).max(LIMIT_BYTES_MIN));
        let has_space = !needs_space && limit == self.shared.budgets.wal_bytes && free > bytes;
        let is_gradual = has_space && bytes > GRADUAL_BYTES_MIN && self.committed_at.elapsed() < IDLE_TIME;
        if self.is_shrinking || bytes >= REUSED_BYTES_MAX.min(limit / 2) || needs_space {
            let keep = |used| if is_gradual && used < limit / 2 { bytes - CUT_BYTES } else { 0 };
            let has_unused = cut_unused(connection, path, keep).unwrap_or_else(|error| {
                tracing::debug!(error = %chain(&error), "cannot shorten the write-ahead log yet");
                // A transaction may have the write lock.
                self.is_shrinking && is_gradual
            });
            bytes = state_file::wal_bytes(path);
            self.is_shrinking = has_unused && bytes > GRADUAL_BYTES_MIN;
            if self.is_shrinking {
                (self.bytes, self.excused) = (bytes, 0);
                self.keep_checking(limit);
                return Ok(());
            }
        }
        let grown = bytes.checked_sub(std::mem::replace(&mut self.bytes, bytes));
        self.excused = grown.map_or(0, |grown| self.excused.max(grown));
        if bytes == 0 || bytes < limit / 2 && !needs_space {
            self.relax();
            return Ok(());
        }
        self.update(limit, |_| ());
        self.shared.readers.unpin_all();

        let holders = self.shared.wal.holders.lock().clone();
        if holders.iter().any(|holder| *holder != Holder::Stream) {
            (self.excused, self.is_copying) = (bytes, false);
            return Ok(());
        }
        if !holders.is_empty() {
            self.excused = self.excused.max(bytes.min(state_file::bytes(path)));
        }
        let is_over = needs_space || bytes > limit.saturating_add(self.excused).min(limit.max(space / 4 * 3));
        if !is_over && self.shared.activity.oldest_read(SLOW_READ).is_some() {
            self.is_copying = false;
            // Each time costs latency, so only a WAL that keeps growing repeats it. A stream would outlast the wait.
            if holders.is_empty() && bytes >= self.reads_held_at + limit / 8 {
                self.reads_held_at = bytes;
                self.update(limit, |oversize| oversize.reads_held_until = Some(Instant::now() + READS_HELD_MAX));
            }
            return Ok(());
        }
        if !is_over && !self.is_mostly_copied(path) {
            return Ok(());
        }
        let copy_all = if is_gradual { restart } else { truncate };
        match self.reset(|| copy_all(connection, path), is_over.then_some(Stopped::WalLimit(limit))) {
            Ok(true) if is_gradual => self.keep_checking(limit),
            Ok(true) => {
                (self.bytes, self.excused) = (0, 0);
                self.relax();
            }
            Ok(false) => self.update(limit, |oversize| oversize.failure = None),
            Err(error) if means_corruption(&error) => return Err(error),
            Err(error) => self.update(limit, |oversize| oversize.failure = Some(chain(&error))),
        }
        Ok(())
    }

    /// Has the checkpoint thread copy the WAL while writes continue, and returns whether it has finished.
    fn is_mostly_copied(&mut self, path: &Path) -> bool {
        if !self.is_copying {
            self.is_copying = Instant::now() >= self.next_attempt && self.checkpointer.begin(path);
            return false;
        }
        self.is_copying = self.checkpointer.is_running();
        !self.is_copying
    }

    /// Holds writes back until `copy_all` succeeds, and returns whether it has. Stops slow reads for `reason`, if any.
    fn reset(
        &mut self,
        copy_all: impl Fn() -> Result<bool, WriterError>,
        reason: Option<Stopped>,
    ) -> Result<bool, WriterError> {
        let time_limit = if Instant::now() >= self.next_attempt { WRITES_HELD_MAX } else { Duration::ZERO };
        let mut deadline = Instant::now() + time_limit;
        let is_reset = loop {
            if self.checkpointer.is_running() {
                deadline = Instant::now() + time_limit;
            } else {
                match copy_all() {
                    Ok(false) => {}
                    done => break done,
                }
                if let Some(reason) = reason {
                    self.shared.activity.stop_reads(SLOW_READ, reason);
                }
                if Instant::now() >= deadline {
                    break Ok(false);
                }
            }
            if !wait_for_other_threads(POLL_INTERVAL) {
                break Ok(false);
            }
            self.shared.readers.unpin_all();
        };
        if !matches!(is_reset, Ok(true)) && !time_limit.is_zero() {
            self.next_attempt = Instant::now() + ATTEMPT_INTERVAL;
        }
        is_reset
    }

    fn update(&self, limit: u64, change: impl FnOnce(&mut Oversize)) {
        self.shared.wal.oversize.send_if_modified(|oversize| {
            let (is_new, bytes) = (oversize.is_none(), self.bytes);
            let new = || Oversize { since: Instant::now(), bytes, limit, reads_held_until: None, failure: None };
            let oversize = oversize.get_or_insert_with(new);
            (oversize.bytes, oversize.limit) = (bytes, limit);
            change(oversize);
            is_new
        });
    }

    /// Lets reads run again, but has the large file checked even without further commits.
    fn keep_checking(&mut self, limit: u64) {
        self.relax();
        self.update(limit, |_| ());
    }

    fn relax(&mut self) {
        (self.reads_held_at, self.is_copying) = (0, false);
        self.shared.wal.oversize.send_if_modified(|oversize| oversize.take().is_some());
    }
}
