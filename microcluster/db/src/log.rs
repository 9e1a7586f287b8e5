//! The durable Raft log.
//!
//! # Guarantees
//!
//! The log acknowledges an append, a vote or a truncation only after `fdatasync` has returned, so the change
//! survives any crash. A crash preserves a prefix of the unacknowledged changes. The log therefore never has a gap, and
//! the vote never regresses. Corruption of acknowledged changes is reported as an error with the file and offset.
//!
//! # Files
//!
//! The log is a directory of segments, `{sequence:020}.log`, of about 8 MiB each. A segment is written sequentially,
//! and deleted once all its entries are purged. The log is append-only: a truncation is a record, like an entry or a
//! vote, so all changes are totally ordered.
//!
//! ```text
//! segment  = prologue group* zeros
//! prologue = magic [8] | version u32 | sequence u64 | crc32c u32
//! group    = magic [4] | length u32 | number u64 | crc32c of the records u32
//!          | crc32c of this header u32 | record+
//! record   = length u32 | crc32c u32 | version u8 | kind u8 | payload
//! ```
//!
//! Record kinds are 1 (summary of the earlier segments), 2 (vote), 3 (entry), 4 (truncation) and 5 (purge).
//!
//! Integers are little-endian. The checksums of group headers and records cover the segment's sequence number and their
//! own offset, so stale or misplaced bytes never look valid. The first record of a segment summarises the log before
//! it: vote, last purged log id and last log id. This allows older segments to be deleted, and lets recovery detect
//! missing or swapped segments.
//!
//! Truncating a segment in place would be unsafe: a crash could preserve a later append, but lose the truncation before
//! it.
//!
//! # Torn writes and corruption
//!
//! A group is the unit of group commit: one write and one fsync, shared by all pending changes. Groups are numbered
//! consecutively across segments, and group *n + 1* is written only after the fsync of group *n* has returned. Recovery
//! therefore classifies the first invalid group as follows:
//!
//! - If there is a later segment, or a valid header of a later group in the same segment, the group was synced and may
//!   have been acknowledged. It is **corrupt**, and the log does not open.
//! - Otherwise it is the last group, and the crash happened before its fsync returned. It is a **torn write**. None of
//!   it was acknowledged, and all of it is truncated.
//!
//! Corruption within the last group is indistinguishable from a torn write. A segment whose first group is torn was
//! never used, and is removed.
//!
//! After a failed fsync, the last group may be in the page cache but not on disk. Recovery therefore rewrites and syncs
//! the last group before any vote or acknowledgement depends on it.
//!
//! # Threads
//!
//! openraft's task adds a change to the [`state`], where readers see it immediately, and queues it for the [`writer`]
//! thread. That thread writes and syncs the group, adds it to the [`index`] and notifies the waiting callers. Recent
//! entries are read from memory, older ones from their segment on a blocking thread. A read or a write that meets a
//! full disk or another transient error is repeated until it succeeds: the same bytes go to the same place, and no sync
//! has reported on them yet. After a failed fsync, also of the state, the contents of the disk are unknown, so the log
//! rejects all changes until it is reopened.

mod error;
mod files;
mod format;
mod index;
mod raft;
mod read;
mod read_only;
mod startup_scan;
mod state;
#[cfg(test)]
pub(crate) mod tests;
mod writer;

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot, watch};

pub(crate) use error::LogError;
#[cfg(test)]
pub(crate) use files::LogFile;
pub(crate) use files::Storage;
pub(crate) use read_only::LogView;
#[cfg(test)]
pub(crate) use tests::{Disk, FileOperation, Injection, StorageFault, open as open_on_disk};

use super::entry::{Entry, LogId, Vote};
use crate::support::disk_health::{DiskHealth, is_transient};
use crate::support::latencies::RawHistogram;
use crate::support::pace::Pace;
use crate::support::tasks;
use files::Directory;
use format::Mark;
use state::{LogInMemory, SharedLog};
use writer::{Change, Done, RETRY_BACKOFF, WriterRequest, WriterThread};

/// Size limits of the log. The defaults are suitable for production.
#[derive(Debug, Clone)]
pub(crate) struct LogOptions {
    /// The size at which the log rotates to a new segment. At most 1 GiB.
    pub(crate) segment_bytes: u64,
    /// Segments are preallocated with zeros in steps of this size, so that most fsyncs write only data and do not wait
    /// for the file system journal to record a new length.
    ///
    /// `fallocate` would leave unwritten extents that each write must convert. On an idle ext4, writing and syncing 4
    /// KiB took 205 µs with zeros, 240–320 µs with `fallocate` and 270–500 µs with neither. For 256 bytes, the times
    /// were 215, 165–200 and 240–260 µs.
    pub(crate) allocate_bytes: u64,
    /// How many bytes of recent entries are kept in memory.
    pub(crate) cache_bytes: u64,
    /// How many bytes of entries a replication task reads per batch. A single entry may be larger.
    pub(crate) read_bytes: u64,
}

impl Default for LogOptions {
    fn default() -> Self {
        Self { segment_bytes: 8 << 20, allocate_bytes: 256 << 10, cache_bytes: 4 << 20, read_bytes: 1 << 20 }
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct LogStats {
    pub(crate) segments: usize,
    /// The bytes in use across all segments.
    pub(crate) bytes: u64,
    /// The index of the first entry; `None` for a log without entries.
    pub(crate) first_index: Option<u64>,
    /// The index of the last entry, or of the last purged one.
    pub(crate) last_index: Option<u64>,
    /// Groups synced since the log was opened.
    pub(crate) fsyncs: u64,
    /// Entries appended since the log was opened.
    pub(crate) appended: u64,
}

/// A handle to the log; clones share it.
///
/// Dropping the last handle blocks until the writer thread has written all queued changes. To avoid that, call
/// [`close`](Self::close) first.
#[derive(Clone)]
pub(crate) struct LogStore {
    /// The last index that the state machine has applied, once [`follow`](Self::follow) was called.
    applied: Arc<OnceLock<watch::Receiver<u64>>>,
    owner: Arc<Owner>,
    reader: LogReader,
}

/// Reads entries. Cheap to clone, and does not keep the writer thread running.
#[derive(Clone)]
pub(crate) struct LogReader {
    shared: Arc<SharedLog>,
    read_bytes_max: u64,
}

/// Waits until a change is durable. `None` if nothing has changed.
struct Durable(Option<oneshot::Receiver<Result<(), LogError>>>);

impl Durable {
    async fn wait(self) -> Result<(), LogError> {
        let Some(receiver) = self.0 else { return Ok(()) };
        // The writer thread ended before it made the change durable.
        receiver.await.unwrap_or(Err(LogError::Closed))
    }
}

/// The writer thread and its queue.
struct Owner {
    // Dropped before the thread, because the thread ends when the queue closes.
    requests: mpsc::Sender<WriterRequest>,
    thread: Mutex<WriterThread>,
}

impl LogStore {
    /// Opens the log in `dir`, and creates the directory if it is missing. Blocks.
    ///
    /// # Errors
    ///
    /// [`LogError::Corrupt`] if acknowledged changes are missing or corrupt, [`LogError::UnknownVersion`] if another
    /// build wrote the log, [`LogError::Io`] if the directory cannot be read or written.
    pub(crate) fn open(dir: &Path, options: LogOptions) -> Result<Self, LogError> {
        #[cfg(test)]
        if let Some(disk) = crate::tests::power_loss::vfs::disk_in(dir) {
            let options = disk.log_options().unwrap_or(options);
            return Self::open_in(Box::new(disk), options);
        }
        let storage = Directory::open(dir).map_err(LogError::io("create", dir))?;
        Self::open_in(Box::new(storage), options)
    }

    fn open_in(storage: Box<dyn Storage>, options: LogOptions) -> Result<Self, LogError> {
        // Offsets in a segment have 32 bits, and the last group may exceed the limit.
        let segment_bytes = options.segment_bytes.min(1 << 30);
        let options = LogOptions { segment_bytes, ..options };
        let scanned = startup_scan::scan_log(&*storage)?;
        let shared = Arc::new(SharedLog::new(storage, scanned.index, options.cache_bytes));
        let reader = LogReader { shared: Arc::clone(&shared), read_bytes_max: options.read_bytes };
        let newest = {
            let state = shared.lock();
            state.find(shared.storage(), state.newest(), u64::MAX)
        };
        let newest = newest.read()?;
        shared.lock().warm(newest);
        let dir = shared.storage().path("");
        let (requests, thread) = writer::spawn(shared, options, scanned.tail, scanned.last_group, scanned.obsolete)
            .map_err(LogError::io("start the writer thread for", dir))?;
        let owner = Owner { requests, thread: Mutex::new(thread) };
        Ok(Self { applied: Arc::default(), owner: Arc::new(owner), reader })
    }

    /// Flushes all queued changes and stops the writer thread. The log then rejects changes, but remains readable.
    pub(crate) async fn close(&self) {
        self.stop_waiting();
        // Fails only if the writer thread has ended already.
        let _ = self.owner.requests.send(WriterRequest::Close).await;
        let owner = Arc::clone(&self.owner);
        let join = tasks::caught(move || owner.thread.lock().join());
        // Fails only if the runtime shuts down. Then dropping the owner joins the thread.
        let _ = join.await;
    }

    /// From now on, a change fails instead of waiting for disk space or for the state machine. Either wait may have
    /// no end, and would block a shutdown.
    pub(crate) fn stop_waiting(&self) {
        self.shared().closing.cancel();
    }

    /// Has the writer thread check the disk without a write. [`Self::pace`] and [`Self::disk`] show a fault.
    pub(crate) fn probe(&self) {
        // A full queue has writes, which check the disk too.
        let _ = self.owner.requests.try_send(WriterRequest::Probe);
    }

    /// While Raft starts, a failed read is not repeated. The member could not report the cause yet.
    pub(crate) fn set_starting(&self, is_starting: bool) {
        self.shared().is_starting.store(is_starting, Ordering::Relaxed);
    }

    /// Returns when a write has found the disk full, and waits for space.
    pub(crate) async fn needs_space(&self) {
        self.shared().needs_space.notified().await;
    }

    /// Makes every later purge wait until `applied`, the state machine's last applied index, covers the purged entries.
    pub(crate) fn follow(&self, applied: watch::Receiver<u64>) {
        // Only the first call counts: the state machine of a log does not change.
        let _ = self.applied.set(applied);
    }

    /// Waits until the state machine has applied the entries. Installing a large snapshot on a slow disk takes a long
    /// time, and an error here would stop the node.
    async fn wait_applied(&self, index: u64) -> Result<(), LogError> {
        let Some(applied) = self.applied.get() else { return Ok(()) };
        let mut applied = applied.clone();
        tokio::select! {
            biased;
            reached = applied.wait_for(|applied| *applied >= index) => reached.map(drop).map_err(|_| LogError::Closed),
            () = self.shared().closing.cancelled() => Err(LogError::Closed),
        }
    }

    /// The last durable vote.
    pub(crate) fn vote(&self) -> Option<Vote> {
        self.shared().lock().vote()
    }

    /// The last purged log id, and the last log id.
    pub(crate) fn ends(&self) -> (Option<LogId>, Option<LogId>) {
        self.shared().lock().ends()
    }

    /// Whether all entries up to `index` that the log has are durable.
    pub(crate) fn is_synced(&self, index: u64) -> bool {
        self.shared().lock().is_synced(index).unwrap_or(false)
    }

    pub(crate) fn stats(&self) -> LogStats {
        self.shared().lock().stats()
    }

    /// A histogram of fsync latency since the log was opened.
    pub(crate) fn sync_times(&self) -> &RawHistogram {
        &self.shared().sync_times
    }

    /// The condition of the disk, which the state shares.
    pub(crate) fn disk(&self) -> &Arc<DiskHealth> {
        &self.shared().disk
    }

    fn shared(&self) -> &SharedLog {
        &self.reader.shared
    }

    pub(crate) fn reader(&self) -> LogReader {
        self.reader.clone()
    }

    /// Updates the in-memory state and queues the change, in the same order as all other changes. Returns `false` if
    /// `make` finds nothing to change.
    async fn queue(
        &self,
        make: impl FnOnce(&mut LogInMemory) -> Result<Option<(Change, u64, Done)>, LogError>,
    ) -> Result<bool, LogError> {
        let slot = self.owner.requests.reserve().await;
        let mut state = self.shared().lock();
        state.check()?;
        let slot = slot.map_err(|_| LogError::Closed)?;
        let Some((change, ticket, done)) = make(&mut state)? else {
            return Ok(false);
        };
        slot.send(WriterRequest::Change(change, ticket, done));
        Ok(true)
    }

    /// Like [`queue`](Self::queue), but returns a [`Durable`] that waits until the change is durable.
    async fn queue_mark(
        &self,
        make: impl FnOnce(&mut LogInMemory) -> Result<Option<(Mark, u64)>, LogError>,
    ) -> Result<Durable, LogError> {
        let (sender, receiver) = oneshot::channel();
        let queued = self.queue(|state| {
            let made = make(state)?;
            Ok(made.map(|(mark, ticket)| (Change::Mark(mark), ticket, Done::Reply(sender))))
        });
        Ok(Durable(queued.await?.then_some(receiver)))
    }

    /// Makes a change and returns when it is durable.
    async fn change(
        &self,
        make: impl FnOnce(&mut LogInMemory) -> Result<Option<(Mark, u64)>, LogError>,
    ) -> Result<(), LogError> {
        self.queue_mark(make).await?.wait().await
    }

    /// Makes an empty log start after `log_id`, the last log id of an existing state file, and saves `vote`.
    pub(crate) async fn begin_behind(&self, vote: Vote, log_id: LogId) -> Result<(), LogError> {
        self.change(|state| Ok(Some((Mark::Vote(vote), state.ticket())))).await?;
        self.purge_upto(log_id).await
    }

    /// Drops the entries up to `log_id`, and returns when that is durable.
    pub(crate) async fn purge_upto(&self, log_id: LogId) -> Result<(), LogError> {
        self.queue_purge(log_id).await?.wait().await
    }

    async fn queue_purge(&self, log_id: LogId) -> Result<Durable, LogError> {
        // openraft may purge the log while a snapshot is still being installed. Without this wait, a crash could lose
        // both the entries and the state.
        self.wait_applied(log_id.index).await?;
        self.queue_mark(|state| Ok(state.purge(log_id).map(|ticket| (Mark::Purge(log_id), ticket)))).await
    }

    async fn truncate_since(&self, since: u64) -> Result<(), LogError> {
        let (purged, last) = self.shared().lock().ends();
        let since = purged.map_or(since, |purged| since.max(purged.index + 1));
        if last.is_none_or(|last| last.index < since) {
            return Ok(());
        }
        assert!(self.applied.get().is_none_or(|applied| *applied.borrow() < since), "an applied entry stays");
        let last = match since.checked_sub(1) {
            Some(before) => self.log_id(before).await?,
            None => purged,
        };
        self.change(|state| Ok(Some((Mark::Truncate { since, last }, state.truncate(since, last))))).await
    }

    /// Returns the entries in `range` that are in the log.
    pub(crate) async fn entries(&self, range: Range<u64>) -> Result<Vec<Entry>, LogError> {
        self.reader.entries(range, u64::MAX).await
    }

    /// Returns the entries in `range`, up to `bytes_max` in total, but at least one.
    pub(crate) async fn entries_within(&self, range: Range<u64>, bytes_max: u64) -> Result<Vec<Entry>, LogError> {
        self.reader.entries(range, bytes_max).await
    }

    /// The log id at `index`; `None` if the log has no such entry, or cannot be read.
    pub(crate) async fn id_at(&self, index: u64) -> Option<LogId> {
        self.log_id(index).await.ok().flatten()
    }

    /// The log id at `index`, which may be the last purged one; `None` if the log has no such entry.
    async fn log_id(&self, index: u64) -> Result<Option<LogId>, LogError> {
        if let Some(purged) = self.ends().0.filter(|purged| purged.index == index) {
            return Ok(Some(purged));
        }
        let entries = self.entries(index..index + 1).await?;
        Ok(entries.first().map(|entry| entry.log_id))
    }

    /// The index up to which Raft has sent, or is about to send, the entries to the state machine. Not stored.
    pub(crate) fn committed(&self) -> u64 {
        self.shared().committed.load(Ordering::Acquire)
    }

    fn note_committed(&self, index: u64) {
        self.shared().committed.store(index, Ordering::Release);
    }

    /// The index up to which Raft was asked to purge the log. Not stored.
    pub(crate) fn due_for_purge(&self) -> u64 {
        self.shared().due_for_purge.load(Ordering::Acquire)
    }

    pub(crate) fn note_due_for_purge(&self, index: u64) {
        self.shared().due_for_purge.fetch_max(index, Ordering::AcqRel);
    }

    pub(crate) fn pace(&self) -> &Pace {
        &self.shared().pace
    }
}

impl LogReader {
    /// Waits until the entries in `range` are durable, and returns them.
    async fn synced_entries(&self, range: Range<u64>) -> Result<Vec<Entry>, LogError> {
        loop {
            let flushed = self.shared.flushed.notified();
            if self.shared.lock().is_synced(range.end.saturating_sub(1))? {
                return self.entries(range, u64::MAX).await;
            }
            flushed.await;
        }
    }

    /// The entries in `range`, up to `bytes_max` in total, but at least one.
    async fn entries(&self, range: Range<u64>, bytes_max: u64) -> Result<Vec<Entry>, LogError> {
        const ACTION: &str = "read its Raft log";
        let (SharedLog { disk, closing, is_starting, .. }, mut backoff) = (&*self.shared, RETRY_BACKOFF);
        let may_wait = || !closing.is_cancelled() && !is_starting.load(Ordering::Relaxed);
        // Also when the caller gives up, because nothing else may read from the disk for a long time.
        let mut _reported = None;
        loop {
            let located = self.shared.lock().find(self.shared.storage(), range.clone(), bytes_max);
            if !located.needs_io() {
                return located.read();
            }
            // Fails only if the runtime shuts down.
            match tasks::caught(move || located.read()).await.map_err(|_| LogError::Closed)? {
                Err(ref error @ LogError::Io { ref source, .. }) if is_transient(source) && may_wait() => {
                    disk.note_failure(ACTION, error);
                    _reported.get_or_insert_with(|| disk.until_dropped(ACTION));
                }
                read => return read,
            }
            tokio::time::sleep(backoff.next_delay()).await;
        }
    }

    /// Reads everything that has been synced, and verifies its checksums. Blocks.
    pub(crate) fn verify(&self) -> Result<(), LogError> {
        let synced = |segment: &index::Segment| (segment.sequence, Arc::clone(&segment.file), segment.bytes);
        let segments: Vec<_> = self.shared.lock().index().segments().iter().map(synced).collect();
        segments
            .into_iter()
            .try_for_each(|(segment, file, bytes)| read::verify_segment(self.shared.storage(), segment, &*file, bytes))
    }

    /// A segment whose file is no longer in the directory. Blocks.
    pub(crate) fn missing_segment(&self) -> std::io::Result<Option<PathBuf>> {
        let segments = self.shared.lock().index().segments().iter().map(|segment| segment.sequence).collect::<Vec<_>>();
        let storage = self.shared.storage();
        let names = match storage.list() {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Vec::new(),
            names => names?,
        };
        let mut expected = segments.into_iter().map(startup_scan::segment_name);
        Ok(expected.find(|name| !names.contains(name)).map(|name| storage.path(&name)))
    }
}
