//! The index of the durable part of the Raft log: its summary, its segments and the offset of each entry.
//!
//! Opening a log replays all records into the index. The writer thread adds new records after their sync.

use std::collections::VecDeque;
use std::sync::Arc;

use super::files::LogFile;
use super::format::{Mark, Position, Record, Summary};
use crate::entry::LogId;

#[derive(Default)]
pub(super) struct Index {
    summary: Summary,
    segments: VecDeque<Segment>,
    /// Entries up to this index were in segments that are gone, so they must be purged.
    missing: Option<u64>,
}

/// One file of the log, and its entries that are neither truncated nor purged.
pub(super) struct Segment {
    pub(super) sequence: u64,
    pub(super) file: Arc<dyn LogFile>,
    /// The used bytes.
    pub(super) bytes: u64,
    /// The index of the first live entry. Without live entries, at most that of the next segment.
    first: u64,
    /// The positions of the live entries from `first` on, 8 bytes each.
    positions: Vec<Position>,
}

impl Segment {
    /// The index of the first live entry.
    pub(super) fn first_live(&self) -> Option<u64> {
        (!self.positions.is_empty()).then_some(self.first)
    }
}

/// An entry that does not continue the log.
#[derive(Debug)]
pub(super) struct Discontinuity {
    pub(super) expected: u64,
    pub(super) found: u64,
}

impl Index {
    pub(super) fn summary(&self) -> &Summary {
        &self.summary
    }

    /// The segments, oldest first.
    pub(super) fn segments(&self) -> &VecDeque<Segment> {
        &self.segments
    }

    /// The newest segment, to which the writer thread writes.
    pub(super) fn newest_mut(&mut self) -> Option<&mut Segment> {
        self.segments.back_mut()
    }

    /// Adds a new, newest segment.
    pub(super) fn add_segment(&mut self, sequence: u64, file: Arc<dyn LogFile>) {
        let first = self.summary.last.map_or(0, |last| last.index + 1);
        debug_assert!(self.segments.back().is_none_or(|newest| newest.sequence < sequence), "segments are in order");
        self.segments.push_back(Segment { sequence, file, bytes: 0, first, positions: Vec::new() });
    }

    /// The last index of missing entries: they are neither purged nor in a segment.
    pub(super) fn missing(&self) -> Option<u64> {
        self.missing.filter(|&missing| self.summary.purged.is_none_or(|purged| purged.index < missing))
    }

    /// Adds one record. An entry belongs to the newest segment.
    pub(super) fn apply(&mut self, record: &Record) -> Result<(), Discontinuity> {
        match *record {
            Record::Entry(log_id, position) => return self.append(log_id, position),
            Record::Mark(Mark::Begin(summary)) => self.begin(summary),
            Record::Mark(Mark::Vote(vote)) => self.summary.vote = Some(vote),
            Record::Mark(Mark::Truncate { since, last }) => {
                self.drop_from(since);
                self.summary.last = last;
            }
            Record::Mark(Mark::Purge(upto)) => self.purge(upto),
        }
        Ok(())
    }

    /// The segment and the position of an entry.
    pub(super) fn find(&self, index: u64) -> Option<(&Segment, Position)> {
        let after = self.segments.partition_point(|segment| segment.first <= index);
        // Skips segments without live entries.
        self.segments.iter().take(after).rev().find_map(|segment| {
            let at = usize::try_from(index - segment.first).ok()?;
            segment.positions.get(at).map(|&position| (segment, position))
        })
    }

    /// Takes the oldest segments without live entries out of the index, and returns their numbers.
    pub(super) fn take_removable(&mut self) -> Vec<u64> {
        let mut removable = Vec::new();
        while self.segments.len() > 1 {
            let live = self.segments.front().is_some_and(|oldest| {
                let last = oldest.first + oldest.positions.len() as u64;
                !oldest.positions.is_empty() && self.summary.purged.is_none_or(|purged| purged.index + 1 < last)
            });
            if live {
                break;
            }
            removable.extend(self.segments.pop_front().map(|segment| segment.sequence));
        }
        removable
    }

    /// The summary of the oldest segment is new. Later ones repeat the known state.
    fn begin(&mut self, summary: Summary) {
        if self.summary != summary {
            self.summary = summary;
            self.missing = summary.last.map(|last| last.index);
        }
    }

    fn append(&mut self, log_id: LogId, position: Position) -> Result<(), Discontinuity> {
        if let Some(last) = self.summary.last
            && log_id.index != last.index + 1
        {
            return Err(Discontinuity { expected: last.index + 1, found: log_id.index });
        }
        debug_assert!(!self.segments.is_empty(), "an entry belongs to a segment");
        if let Some(newest) = self.segments.back_mut() {
            if newest.positions.is_empty() {
                newest.first = log_id.index;
            }
            newest.positions.push(position);
        }
        self.summary.last = Some(log_id);
        Ok(())
    }

    fn drop_from(&mut self, since: u64) {
        for segment in self.segments.iter_mut().rev() {
            let keep = since.saturating_sub(segment.first);
            segment.positions.truncate(usize::try_from(keep).unwrap_or(usize::MAX));
            if segment.positions.is_empty() {
                // `first` must not grow, because `find` needs the segments in order.
                segment.first = segment.first.min(since);
            }
        }
        if self.missing.is_some_and(|missing| missing >= since) {
            self.missing = since.checked_sub(1);
        }
    }

    fn purge(&mut self, upto: LogId) {
        match Purge::new(self.summary.purged, self.summary.last, upto) {
            Purge::Nothing => {}
            Purge::Prefix => self.summary.purged = Some(upto),
            Purge::All => {
                self.drop_from(0);
                self.summary.purged = Some(upto);
                self.summary.last = Some(upto);
            }
        }
    }
}

/// What a purge does to a log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Purge {
    /// The entries were purged before.
    Nothing,
    /// Some entries remain, and the log ends as before.
    Prefix,
    /// No entry remains, and the purged log id is the last one.
    All,
}

impl Purge {
    /// What purging up to `upto` does to a log that was purged up to `purged` and ends with `last`.
    ///
    /// Raft purges applied entries, so `upto` is committed. If the last log id is lower than `upto`, the log has no
    /// entry that continues `upto`, even at higher indices: a leader of an earlier term made those entries, and a
    /// snapshot replaced them.
    pub(super) fn new(purged: Option<LogId>, last: Option<LogId>, upto: LogId) -> Self {
        if purged.is_some_and(|purged| purged.index >= upto.index) {
            Self::Nothing
        } else if last < Some(upto) || last.is_some_and(|last| last.index <= upto.index) {
            Self::All
        } else {
            Self::Prefix
        }
    }
}
