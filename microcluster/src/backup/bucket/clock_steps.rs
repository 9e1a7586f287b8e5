//! Finds the points in time that a backward step of the cluster's clock has made ambiguous.
//!
//! The names of the objects record the leader's clock in log order, so a listing shows each step that was in effect at
//! an upload, in the buckets of all versions. A shorter step shows only in the times of the entries.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};
use std::ops::{ControlFlow, RangeInclusive};

use super::BackupBucket;
use super::object_names::{Full, Part, Run, merge};
use crate::s3::S3Error;

/// A backward step up to this size is ignored. Two members can differ by 6 s without correcting their cluster time.
const TOLERANCE_MS: i64 = 10_000;

/// Times, in milliseconds since 1970, that do not identify one state.
pub(super) type Ambiguous = RangeInclusive<i64>;

/// Follows the times in the names of a bucket's objects.
#[derive(Debug, Default)]
pub(super) struct ClockSteps {
    /// In ascending order, without overlaps.
    pub ambiguous: Vec<Ambiguous>,
    /// Whether the clock has yet to regain the time from which it stepped back.
    pub is_behind: bool,
    /// The first segment after each step. Its entries can precede the step, and then have later times than any name.
    after_steps: Vec<(Run, Part)>,
    /// The time of the previous segment.
    previous_ms: i64,
    /// The full backups that the log has not reached yet, in log order.
    fulls: VecDeque<((Run, u64), i64)>,
    /// The last entry of the current segment, and whether the segment is empty.
    position: Option<(Run, u64, bool)>,
    /// The latest time before that position. Names with the same position are not in the order of their uploads.
    latest_before_ms: i64,
    /// The latest time of all segments.
    latest_ms: i64,
    /// The times that the clock has skipped, because it stepped forward or nothing was uploaded.
    skipped: Vec<RangeInclusive<i64>>,
}

impl ClockSteps {
    pub fn new(fulls: &[Full]) -> ClockSteps {
        let mut fulls: Vec<_> =
            fulls.iter().filter_map(|full| Some(((full.run?, full.index), full.made_at_ms))).collect();
        fulls.sort_unstable();
        ClockSteps { fulls: fulls.into(), ..ClockSteps::default() }
    }

    /// Takes the next segment in log order.
    pub fn add(&mut self, run: Run, part: &Part) {
        let position = (run, part.last, part.first > part.last);
        self.add_fulls(Some((run, part.last)));
        // A stopping member knows no time for a segment without writes.
        if part.until_ms == 0 {
            return;
        }
        if self.position.replace(position) != Some(position) {
            self.latest_before_ms = self.latest_ms;
        }
        let previous_ms = std::mem::replace(&mut self.previous_ms, part.until_ms);
        if self.note(part.until_ms, self.latest_before_ms) {
            if is_step(previous_ms, part.until_ms) {
                self.after_steps.push((run, part.clone()));
            }
        } else if part.until_ms > self.latest_ms {
            if let Some(last) = self.ambiguous.last_mut().filter(|_| self.is_behind) {
                // A clock that was behind for a while has skipped these times when it was corrected.
                *last = *last.start()..=(part.until_ms - 1).max(*last.end());
            }
            if self.latest_ms > 0 && is_step(part.until_ms, self.latest_ms) {
                self.skipped.push(self.latest_ms + 1..=part.until_ms - 1);
            }
            (self.latest_ms, self.is_behind) = (part.until_ms, false);
        }
    }

    /// Takes the full backups that are ahead of the log.
    pub fn finish(mut self) -> ClockSteps {
        self.add_fulls(None);
        self
    }

    /// The ambiguous times around this one, if it is ambiguous.
    pub fn around(&self, at_ms: i64) -> Option<Ambiguous> {
        self.ambiguous.iter().find(|times| times.contains(&at_ms)).cloned()
    }

    /// The segments that start before a full backup of their run, and may have entries after `at_ms` nonetheless.
    pub fn doubtful(&self, full: &Full, at_ms: i64) -> Vec<Part> {
        let of_run = self.after_steps.iter().filter(|(run, _)| Some(*run) == full.run).map(|(_, part)| part);
        of_run.filter(|part| part.first <= part.last.min(full.index) && part.until_ms < at_ms).cloned().collect()
    }

    /// A full backup is dated after its copy, which can take long. So it shows a step only by being too early.
    fn add_fulls(&mut self, until: Option<(Run, u64)>) {
        while let Some(&(position, made_at_ms)) = self.fulls.front()
            && until.is_none_or(|until| position <= until)
        {
            self.fulls.pop_front();
            self.note(made_at_ms, self.latest_ms);
        }
    }

    /// Records a step from `from_ms` back to `time_ms`. Returns whether it is one.
    fn note(&mut self, time_ms: i64, from_ms: i64) -> bool {
        if !is_step(from_ms, time_ms) {
            return false;
        }
        // If the clock had skipped this time, it was probably ahead since then.
        let skipped = self.skipped.get(self.skipped.partition_point(|times| *times.end() < time_ms));
        let (mut start, mut end) = (skipped.map_or(time_ms, |times| time_ms.min(*times.start())), self.latest_ms);
        while let Some(overlapping) = self.ambiguous.pop_if(|times| *times.end() >= start) {
            (start, end) = (start.min(*overlapping.start()), end.max(*overlapping.end()));
        }
        self.ambiguous.push(start..=end);
        self.is_behind = true;
        true
    }
}

impl BackupBucket {
    /// Lists the log that follows these full backups. Returns the segments of each run, with adjacent ones merged, and
    /// the steps of the clock.
    pub(super) async fn survey_log(&self, fulls: &[Full]) -> Result<(BTreeMap<Run, Vec<Part>>, ClockSteps), S3Error> {
        let (mut logs, mut steps) = (BTreeMap::new(), ClockSteps::new(fulls));
        for (run, index) in first_indexes(fulls) {
            let spans = logs.entry(run).or_default();
            let visit = |part: Part| {
                steps.add(run, &part);
                merge(spans, part);
                ControlFlow::Continue(())
            };
            self.visit_parts(run, index, visit).await?;
        }
        Ok((logs, steps.finish()))
    }
}

/// The index of the first full backup of each run.
fn first_indexes(fulls: &[Full]) -> BTreeMap<Run, u64> {
    let mut indexes = BTreeMap::new();
    for (run, index) in fulls.iter().filter_map(|full| Some((full.run?, full.index))) {
        indexes.entry(run).and_modify(|first: &mut u64| *first = index.min(*first)).or_insert(index);
    }
    indexes
}

/// Checks that a segment can be cut before its first entry after `at_ms`. `times_ms` are the times of its entries, in
/// log order. The cut is ambiguous if the clock stepped back after that entry, before the segment was uploaded.
pub(super) fn check_cut(part: &Part, times_ms: &[i64], at_ms: i64) -> Result<(), Ambiguous> {
    let Some(cut) = times_ms.iter().position(|time_ms| *time_ms > at_ms) else { return Ok(()) };
    let (before, after) = times_ms.split_at(cut);
    let earliest_ms = after.iter().copied().fold(part.until_ms, i64::min);
    if !is_step(after[0], earliest_ms) {
        return Ok(());
    }
    let start = before.iter().copied().filter(|time_ms| *time_ms < earliest_ms).max().unwrap_or(earliest_ms);
    Err(start.min(at_ms)..=after.iter().copied().fold(at_ms, i64::max))
}

/// Checks that a segment before the full backup of a restore has no entry after `at_ms`.
pub(super) fn check_included(part: &Part, times_ms: &[i64], at_ms: i64) -> Result<(), Ambiguous> {
    match times_ms.iter().copied().max().filter(|latest_ms| *latest_ms > at_ms) {
        Some(latest_ms) => Err(part.until_ms..=latest_ms),
        None => Ok(()),
    }
}

/// The last whole second before these times, and the first one after them.
pub(super) fn seconds_around(times: &Ambiguous) -> (i64, i64) {
    (times.start().saturating_sub(1) / 1000 * 1000, (times.end() / 1000).saturating_add(1).saturating_mul(1000))
}

/// Whether the second time is earlier than the first by more than the tolerance.
pub(super) fn is_step(from_ms: i64, to_ms: i64) -> bool {
    from_ms.saturating_sub(to_ms) > TOLERANCE_MS
}
