//! The readers' view of the Raft log: recent entries from memory, older ones through the index.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};

use openraft::EntryPayload;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use super::LogStats;
use super::error::LogError;
use super::files::Storage;
use super::format::{self, Record};
use super::index::{Discontinuity, Index, Purge, Segment};
use super::read::Located;
use crate::entry::{Entry, LogId, Vote};
use crate::support::disk_health::DiskHealth;
use crate::support::latencies::{self, RawHistogram};
use crate::support::pace::Pace;

/// The memory of a cached entry without its command.
const ENTRY_OVERHEAD_BYTES: u64 = 64;

/// What the handles, the readers and the writer thread share.
pub(super) struct SharedLog {
    storage: Box<dyn Storage>,
    state: Mutex<LogInMemory>,
    pub(super) disk: Arc<DiskHealth>,
    /// How long the syncs took.
    pub(super) sync_times: RawHistogram,
    /// See [`LogStore::stop_waiting`](super::LogStore::stop_waiting).
    pub(super) closing: CancellationToken,
    /// See [`LogStore::set_starting`](super::LogStore::set_starting).
    pub(super) is_starting: AtomicBool,
    /// Notified whenever a write finds the disk full.
    pub(super) needs_space: Notify,
    /// Notified after each group, and when the writer thread ends.
    pub(super) flushed: Notify,
    pub(super) pace: Arc<Pace>,
    /// See [`LogStore::committed`](super::LogStore::committed).
    pub(super) committed: AtomicU64,
    /// See [`LogStore::due_for_purge`](super::LogStore::due_for_purge).
    pub(super) due_for_purge: AtomicU64,
}

impl SharedLog {
    pub(super) fn new(storage: Box<dyn Storage>, index: Index, cache_bytes_max: u64) -> Self {
        let state = LogInMemory {
            purged: index.summary().purged,
            last: index.summary().last,
            cache: VecDeque::new(),
            cache_bytes: 0,
            cache_bytes_max,
            issued: 0,
            durable: 0,
            index,
            stopped: None,
            has_ended: false,
            fsyncs: 0,
            appended: 0,
        };
        Self {
            storage,
            state: Mutex::new(state),
            disk: Arc::default(),
            sync_times: latencies::times(),
            needs_space: Notify::new(),
            flushed: Notify::new(),
            closing: CancellationToken::new(),
            is_starting: AtomicBool::new(false),
            pace: Arc::default(),
            committed: AtomicU64::new(0),
            due_for_purge: AtomicU64::new(0),
        }
    }

    pub(super) fn storage(&self) -> &dyn Storage {
        &*self.storage
    }

    /// Locks the state. Callers do no I/O while they hold the lock.
    pub(super) fn lock(&self) -> MutexGuard<'_, LogInMemory> {
        self.state.lock()
    }
}

/// The log in memory.
///
/// Has a change as soon as it is queued. The index has it once it is on stable storage.
pub(super) struct LogInMemory {
    purged: Option<LogId>,
    last: Option<LogId>,
    /// The newest entries, without a gap up to `last`.
    cache: VecDeque<Cached>,
    cache_bytes: u64,
    cache_bytes_max: u64,
    /// The ticket of the last change queued.
    issued: u64,
    /// The ticket of the last change that is in the index.
    durable: u64,
    index: Index,
    stopped: Option<Arc<str>>,
    /// Whether the writer thread has ended.
    has_ended: bool,
    fsyncs: u64,
    appended: u64,
}

struct Cached {
    entry: Entry,
    bytes: u64,
    /// The ticket of the append. The cache must keep the entry until the index has it.
    ticket: u64,
}

impl LogInMemory {
    /// The last purged log id, and the last log id.
    pub(super) fn ends(&self) -> (Option<LogId>, Option<LogId>) {
        (self.purged, self.last)
    }

    /// The last vote that is on stable storage.
    pub(super) fn vote(&self) -> Option<Vote> {
        self.index.summary().vote
    }

    pub(super) fn index(&self) -> &Index {
        &self.index
    }

    pub(super) fn index_mut(&mut self) -> &mut Index {
        &mut self.index
    }

    /// Fails after a failed write.
    pub(super) fn check(&self) -> Result<(), LogError> {
        self.stopped.as_ref().map_or(Ok(()), |reason| Err(LogError::Stopped(Arc::clone(reason))))
    }

    /// From now on, [`LogInMemory::check`] fails.
    pub(super) fn stop(&mut self, reason: Arc<str>) {
        self.stopped.get_or_insert(reason);
    }

    /// Notes that no more changes will reach the disk.
    pub(super) fn end(&mut self) {
        self.has_ended = true;
    }

    /// A ticket for a change that is about to be queued.
    pub(super) fn ticket(&mut self) -> u64 {
        self.issued += 1;
        self.assert_invariants();
        self.issued
    }

    /// Appends entries and returns their ticket.
    ///
    /// Leaves out purged entries, because they are applied.
    pub(super) fn append(&mut self, entries: &mut Vec<Entry>) -> Result<u64, LogError> {
        if let Some(purged) = self.purged {
            entries.retain(|entry| entry.log_id.index > purged.index);
        }
        let mut expected = self.last.map(|last| last.index + 1);
        for entry in entries.iter() {
            let found = entry.log_id.index;
            if let Some(expected) = expected.filter(|&expected| expected != found) {
                return Err(LogError::NotConsecutive { expected, found });
            }
            if command_bytes(entry) > format::ENTRY_BYTES_MAX {
                return Err(LogError::TooLarge { bytes: command_bytes(entry), bytes_max: format::ENTRY_BYTES_MAX });
            }
            expected = Some(found + 1);
        }
        let ticket = self.ticket();
        for entry in entries {
            self.last = Some(entry.log_id);
            self.cache_push(entry.clone(), ticket);
        }
        self.assert_invariants();
        Ok(ticket)
    }

    /// Fills the empty cache with the newest entries from the disk.
    pub(super) fn warm(&mut self, entries: Vec<Entry>) {
        debug_assert!(self.cache.is_empty() && self.issued == 0, "the cache is filled before the first change");
        for entry in entries {
            self.cache_push(entry, 0);
        }
        self.assert_invariants();
    }

    /// Drops the entries from `since` on; `last` is the new last log id.
    pub(super) fn truncate(&mut self, since: u64, last: Option<LogId>) -> u64 {
        debug_assert!(self.purged.is_none_or(|purged| purged.index < since), "a purged entry is never truncated");
        debug_assert!(last.is_none_or(|last| last.index < since), "the log ends before the truncated entries");
        self.last = last;
        while self.cache.back().is_some_and(|cached| cached.entry.log_id.index >= since) {
            self.cache_bytes -= self.cache.pop_back().map_or(0, |cached| cached.bytes);
        }
        self.ticket()
    }

    /// Drops the entries up to `upto`; `None` if they were purged before.
    pub(super) fn purge(&mut self, upto: LogId) -> Option<u64> {
        match Purge::new(self.purged, self.last, upto) {
            Purge::Nothing => return None,
            Purge::Prefix => {
                while let Some(cached) = self.cache.pop_front_if(|cached| cached.entry.log_id.index <= upto.index) {
                    self.cache_bytes -= cached.bytes;
                }
            }
            Purge::All => {
                self.cache.clear();
                self.cache_bytes = 0;
                self.last = Some(upto);
            }
        }
        self.purged = Some(upto);
        Some(self.ticket())
    }

    /// Adds the records of a synced group to the index.
    pub(super) fn flushed(&mut self, records: &[Record]) -> Result<(), Discontinuity> {
        self.fsyncs += 1;
        for record in records {
            self.index.apply(record)?;
            self.appended += u64::from(matches!(record, Record::Entry(..)));
        }
        Ok(())
    }

    /// Notes that the index has all changes up to `ticket`, and shrinks the cache to its limit.
    pub(super) fn mark_durable(&mut self, ticket: u64) -> Result<(), LogError> {
        self.check()?;
        debug_assert!(self.durable <= ticket, "changes become durable in the order of their tickets");
        self.durable = ticket;
        while self.cache_bytes > self.cache_bytes_max
            && let Some(cached) = self.cache.pop_front_if(|cached| cached.ticket <= ticket)
        {
            self.cache_bytes -= cached.bytes;
        }
        self.assert_invariants();
        Ok(())
    }

    /// Whether all entries up to `index` that the log has are durable. Fails if they never will be.
    pub(super) fn is_synced(&self, index: u64) -> Result<bool, LogError> {
        let mut unsynced = self.cache.iter().rev().take_while(|cached| cached.ticket > self.durable);
        if unsynced.all(|cached| cached.entry.log_id.index > index) {
            return Ok(true);
        }
        self.check()?;
        if self.has_ended { Err(LogError::Closed) } else { Ok(false) }
    }

    /// Finds the entries in `range`, up to `bytes_max` in total, but at least one.
    pub(super) fn find(&self, storage: &dyn Storage, range: Range<u64>, bytes_max: u64) -> Located {
        let mut located = Located::default();
        let Some(last) = self.last else { return located };
        let start = self.purged.map_or(range.start, |purged| range.start.max(purged.index + 1));
        let end = range.end.min(last.index + 1);
        let cached_from = self.cache.front().map_or(last.index + 1, |cached| cached.entry.log_id.index);
        let mut bytes = 0;
        for index in start..end.min(cached_from) {
            let Some((segment, position)) = self.index.find(index) else {
                // The index is before the first entry of a log that did not start with 0.
                debug_assert!(located.is_empty(), "no hole at {index}");
                continue;
            };
            bytes += u64::from(position.len);
            if bytes > bytes_max && !located.is_empty() {
                return located;
            }
            located.push_stored(index, segment, position, storage);
        }
        let from = usize::try_from(start.saturating_sub(cached_from)).unwrap_or(usize::MAX);
        for cached in self.cache.iter().skip(from).take_while(|cached| cached.entry.log_id.index < end) {
            bytes += cached.bytes;
            if bytes > bytes_max && !located.is_empty() {
                return located;
            }
            located.push_cached(cached.entry.clone());
        }
        located
    }

    /// The newest entries that fit into the cache.
    pub(super) fn newest(&self) -> Range<u64> {
        let end = self.last.map_or(0, |last| last.index + 1);
        let purged = self.purged.map_or(0, |purged| purged.index + 1);
        let mut bytes = 0;
        let mut start = end;
        while start > purged {
            let Some((_, position)) = self.index.find(start - 1) else {
                break;
            };
            bytes += u64::from(position.len) + ENTRY_OVERHEAD_BYTES;
            if bytes > self.cache_bytes_max {
                break;
            }
            start -= 1;
        }
        start..end
    }

    pub(super) fn stats(&self) -> LogStats {
        let segments = self.index.segments();
        let first = self.purged.map_or_else(
            || segments.iter().find_map(Segment::first_live).or_else(|| self.first_cached()),
            |purged| Some(purged.index + 1),
        );
        let last_index = self.last.map(|last| last.index);
        LogStats {
            segments: segments.len(),
            bytes: segments.iter().map(|segment| segment.bytes).sum(),
            first_index: first.filter(|&first| last_index.is_some_and(|last| first <= last)),
            last_index,
            fsyncs: self.fsyncs,
            appended: self.appended,
        }
    }

    /// These hold after every change. Only debug builds check them, because all members append the same entries.
    fn assert_invariants(&self) {
        let index = |log_id: Option<LogId>| log_id.map(|log_id| log_id.index);
        debug_assert!(index(self.purged) <= index(self.last), "the log does not end before its purged part");
        debug_assert!(self.durable <= self.issued, "only a queued change becomes durable");
        if self.durable == self.issued {
            let durable = self.index.summary();
            debug_assert_eq!((durable.purged, durable.last), self.ends(), "an idle log is the same on disk");
        }
        debug_assert_eq!(self.cache.is_empty(), self.cache_bytes == 0, "the cache counts the bytes of its entries");
        if let Some((oldest, newest)) = self.cache.front().zip(self.cache.back()) {
            let (first, last) = (oldest.entry.log_id, newest.entry.log_id);
            debug_assert_eq!(index(self.last), Some(last.index), "the cache ends with the log");
            debug_assert_eq!(first.index + self.cache.len() as u64, last.index + 1, "the cache has no gap");
            debug_assert!(index(self.purged) < Some(first.index), "the cache has no purged entry");
            debug_assert!(oldest.ticket <= newest.ticket, "the entries that are not durable are the newest");
        }
    }

    fn first_cached(&self) -> Option<u64> {
        self.cache.front().map(|cached| cached.entry.log_id.index)
    }

    fn cache_push(&mut self, entry: Entry, ticket: u64) {
        let bytes = command_bytes(&entry) as u64 + ENTRY_OVERHEAD_BYTES;
        self.cache_bytes += bytes;
        self.cache.push_back(Cached { entry, bytes, ticket });
    }
}

fn command_bytes(entry: &Entry) -> usize {
    match &entry.payload {
        EntryPayload::Normal(command) => command.0.len(),
        EntryPayload::Blank | EntryPayload::Membership(_) => 0,
    }
}
