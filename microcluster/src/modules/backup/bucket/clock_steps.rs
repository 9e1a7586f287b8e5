//! Maps points in time to positions in the log, although the cluster's clock may have stepped.
//!
//! The names of the objects record the leader's clock in log order, so a listing shows each step that was in effect at
//! an upload, in the buckets of all versions. A shorter step shows only in the times of the entries.
//!
//! The backward steps cut the log into *stretches*, in each of which the time rises. A point in time belongs to the one
//! stretch that has passed it. It is ambiguous if several have, or if the clock was wrong then.
//!
//! A pause between two uploads looks like a forward step. It counts as one only if a backward step lands in it, or if
//! it regains the time from which the clock had stepped back. The clock has not passed the times that it jumped over.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};
use std::ops::{ControlFlow, RangeInclusive};

use super::BackupBucket;
use super::object_names::{Full, Part, Run, merge};
use crate::modules::backup::s3::S3Error;

/// A backward step up to this size is ignored. Two members can differ by 6 s without correcting their cluster time.
const TOLERANCE_MS: i64 = 10_000;
/// The clock of a running cluster may have passed a pause of this length, because an idle one uploads once a minute.
const PAUSE_MAX_MS: i64 = 150_000;

/// Times, in milliseconds since 1970, that do not identify one state.
pub(super) type Ambiguous = RangeInclusive<i64>;

/// Follows the times in the names of a bucket's objects.
#[derive(Debug, Default)]
pub(super) struct ClockSteps {
    /// After [`ClockSteps::finish`], in ascending order and without overlaps.
    pub ambiguous: Vec<Ambiguous>,
    /// The times that each stretch has passed.
    spans: Vec<Span>,
    /// The times that the clock has jumped over.
    jumps: Vec<RangeInclusive<i64>>,
    /// The name of the first segment of each stretch after the first.
    starts: Vec<String>,
    /// The number of the current stretch.
    stretch: usize,
    /// The last time of the current stretch.
    latest_ms: Option<i64>,
    /// The times from which the clock has stepped back, and which it has yet to regain.
    origins_ms: Vec<i64>,
    /// The segments whose entries may show that the clock has passed times that their names do not.
    doubtful: Vec<(Run, Part, RangeInclusive<i64>)>,
    /// The full backups that the log has not reached yet, in log order.
    coming: VecDeque<Full>,
    /// The stretch of each other full backup, and the time from which it serves restores.
    fulls: BTreeMap<FullKey, (usize, i64)>,
    /// The last entry of the previous segment. Names with the same one are not in the order of their uploads.
    position: Option<(Run, u64)>,
}

type FullKey = (Option<Run>, u64, i64);

#[derive(Debug)]
struct Span {
    times: RangeInclusive<i64>,
    stretch: usize,
    /// For the time between two uploads that are not close, the second one.
    after_pause: Option<(Run, Part)>,
}

/// A point in time, and the stretch of the log that has it.
#[derive(Clone, Debug, Default)]
pub(super) struct Target {
    pub at_ms: i64,
    stretch: usize,
    /// The name of the stretch's first segment. Names sort in log order.
    start: String,
}

impl Target {
    /// For the end of the log, or a log without steps.
    pub fn at(at_ms: i64) -> Target {
        Target { at_ms, ..Target::default() }
    }

    /// Whether the time of a segment can be compared with the target.
    pub fn is_comparable(&self, part: &Part) -> bool {
        part.object.name >= self.start
    }

    /// Whether all entries of a segment precede the target, whatever their own times are.
    pub fn follows(&self, part: &Part) -> bool {
        !self.is_comparable(part)
            || part.object.name == self.start && part.until_ms <= self.at_ms
            || part.until_ms > 0 && is_step(self.at_ms, part.until_ms)
    }
}

impl ClockSteps {
    pub fn new(fulls: &[Full]) -> ClockSteps {
        let mut coming: Vec<Full> = fulls.iter().filter(|full| full.run.is_some()).cloned().collect();
        coming.sort_by_key(key);
        ClockSteps { coming: coming.into(), ..ClockSteps::default() }
    }

    /// Takes the next segment in log order.
    pub fn add(&mut self, run: Run, part: &Part) {
        self.add_fulls(Some((run, part.last)));
        // A stopping member knows no time for a segment without writes.
        if part.until_ms == 0 {
            return;
        }
        let is_repeated = self.position.replace((run, part.last)) == Some((run, part.last)) && part.first <= part.last;
        match self.latest_ms {
            None => {
                let first_ms = self.fulls.values().map(|(_, time_ms)| *time_ms).fold(part.until_ms, i64::min);
                self.pass(first_ms..=part.until_ms, None);
            }
            Some(latest_ms) if is_step(latest_ms, part.until_ms) && !is_repeated => {
                self.doubtful.push((run, part.clone(), latest_ms + 1..=i64::MAX));
                self.step_back(latest_ms, part.until_ms);
            }
            Some(latest_ms) if part.until_ms > latest_ms => self.advance(latest_ms, run, part),
            Some(_) => {}
        }
        self.starts.resize(self.stretch, part.object.name.clone());
    }

    /// Takes the full backups that are ahead of the log, and finds the ambiguous times.
    pub fn finish(mut self) -> ClockSteps {
        self.add_fulls(None);
        // How the numbers of spans, jumps and known errors change at each time.
        let mut changes: BTreeMap<i64, [i32; 3]> = BTreeMap::new();
        let spans = self.spans.iter().map(|span| (0, &span.times));
        let doubts = self.jumps.iter().map(|times| (1, times)).chain(self.ambiguous.iter().map(|times| (2, times)));
        for (kind, times) in spans.chain(doubts).filter(|(_, times)| !times.is_empty()) {
            changes.entry(*times.start()).or_default()[kind] += 1;
            changes.entry(times.end().saturating_add(1)).or_default()[kind] -= 1;
        }
        self.ambiguous.clear();
        let mut counts = [0; 3];
        let mut start = None;
        for (time_ms, change) in changes {
            counts = [0, 1, 2].map(|kind| counts[kind] + change[kind]);
            let [spans, jumps, errors] = counts;
            if spans > 1 || errors > 0 || spans == 0 && jumps > 0 {
                start.get_or_insert(time_ms);
            } else {
                self.ambiguous.extend(start.take().map(|start| start..=time_ms - 1));
            }
        }
        self
    }

    /// Whether the clock has yet to regain a time from which it stepped back.
    pub fn is_behind(&self) -> bool {
        !self.origins_ms.is_empty()
    }

    /// Finds a point in time in the log, or returns the ambiguous times around it.
    pub fn locate(&self, at_ms: i64) -> Result<Target, Ambiguous> {
        if let Some(times) = self.ambiguous.iter().find(|times| times.contains(&at_ms)) {
            return Err(times.clone());
        }
        let span = self.spans.iter().find(|span| span.times.contains(&at_ms));
        // A time that no stretch has passed is still to come, or precedes the log.
        let nearest = if Some(at_ms) > self.latest_ms { self.stretch } else { 0 };
        let stretch = span.map_or(nearest, |span| span.stretch);
        // A stretch that has only a full backup starts after all names.
        let start = stretch.checked_sub(1).map_or("", |index| self.starts.get(index).map_or("~", String::as_str));
        Ok(Target { at_ms, stretch, start: start.to_owned() })
    }

    /// Whether a full backup has no entry after the target.
    pub fn precedes(&self, full: &Full, target: &Target) -> bool {
        let stretch = self.fulls.get(&key(full)).map_or(target.stretch, |(stretch, _)| *stretch);
        stretch < target.stretch || stretch == target.stretch && full.made_at_ms <= target.at_ms
    }

    /// The time of a full backup, or that of the clock's correction if it was behind then.
    pub fn corrected_time_ms(&self, full: &Full) -> i64 {
        self.fulls.get(&key(full)).map_or(full.made_at_ms, |(_, time_ms)| *time_ms)
    }

    /// The segments that a restore from this full backup has to pass to [`check_not_passed`].
    pub fn doubtful(&self, full: &Full, target: &Target) -> Vec<Part> {
        let of_run = self.doubtful.iter().filter(|(run, ..)| Some(*run) == full.run);
        let relevant = of_run.filter(|(_, part, times)| times.contains(&target.at_ms) && target.follows(part));
        relevant.map(|(_, part, _)| part.clone()).filter(|part| part.first <= part.last).collect()
    }

    /// A full backup is dated after its copy, which can take long. So it shows a step only by being too early.
    fn add_fulls(&mut self, until: Option<(Run, u64)>) {
        let is_reached = |full: &Full| until.is_none_or(|(run, index)| (full.run, full.index) <= (Some(run), index));
        while let Some(full) = self.coming.pop_front_if(|full| is_reached(full)) {
            if let Some(latest_ms) = self.latest_ms.filter(|latest_ms| is_step(*latest_ms, full.made_at_ms)) {
                self.step_back(latest_ms, full.made_at_ms);
            }
            self.fulls.insert(key(&full), (self.stretch, full.made_at_ms));
        }
    }

    fn step_back(&mut self, from_ms: i64, to_ms: i64) {
        for span in self.spans.iter_mut().filter(|span| span.times.contains(&to_ms)) {
            let Some((run, part)) = span.after_pause.take() else { continue };
            // The clock was probably ahead since the start of this pause.
            self.ambiguous.push(*span.times.start()..=to_ms - 1);
            if part.until_ms - span.times.start() > PAUSE_MAX_MS {
                let jump = std::mem::replace(&mut span.times, part.until_ms..=part.until_ms);
                self.doubtful.push((run, part, jump.clone()));
                self.jumps.push(jump);
            }
        }
        self.origins_ms.push(from_ms);
        self.stretch += 1;
        self.pass(to_ms..=to_ms, None);
    }

    fn advance(&mut self, from_ms: i64, run: Run, part: &Part) {
        let to_ms = part.until_ms;
        if !is_step(to_ms, from_ms) {
            self.origins_ms.retain(|origin_ms| *origin_ms > to_ms);
            return self.pass(from_ms + 1..=to_ms, None);
        }
        if self.origins_ms.iter().all(|origin_ms| is_step(*origin_ms, to_ms)) {
            return self.pass(from_ms + 1..=to_ms, Some((run, part.clone())));
        }
        self.origins_ms.retain(|origin_ms| is_step(*origin_ms, to_ms));
        // The clock was probably behind until this pause.
        if to_ms - from_ms > PAUSE_MAX_MS {
            self.jumps.push(from_ms + 1..=to_ms - 1);
        } else {
            self.ambiguous.push(from_ms + 1..=to_ms - 1);
        }
        for (_, time_ms) in self.fulls.values_mut().filter(|(stretch, _)| *stretch == self.stretch) {
            *time_ms = to_ms.max(*time_ms);
        }
        self.pass(to_ms..=to_ms, None);
    }

    fn pass(&mut self, times: RangeInclusive<i64>, after_pause: Option<(Run, Part)>) {
        self.latest_ms = Some(*times.end());
        let stretch = self.stretch;
        let is_adjacent = |last: &&mut Span| {
            last.stretch == stretch && last.after_pause.is_none() && last.times.end() + 1 == *times.start()
        };
        match self.spans.last_mut().filter(is_adjacent).filter(|_| after_pause.is_none()) {
            Some(last) => last.times = *last.times.start()..=*times.end(),
            None => self.spans.push(Span { times, stretch, after_pause }),
        }
    }
}

fn key(full: &Full) -> FullKey {
    (full.run, full.index, full.made_at_ms)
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

/// Checks that the clock did not pass `at_ms` during a segment that precedes it. A cluster that ships its log
/// logs every heartbeat.
pub(super) fn check_not_passed(_: &Part, times_ms: &[i64], at_ms: i64) -> Result<(), Ambiguous> {
    let soon = at_ms + 1..=at_ms.saturating_add(PAUSE_MAX_MS);
    times_ms.iter().filter(|time_ms| soon.contains(time_ms)).max().map_or(Ok(()), |time_ms| Err(at_ms..=*time_ms))
}

/// The last whole second before these times, and the first one after them.
pub(super) fn seconds_around(times: &Ambiguous) -> (i64, i64) {
    (times.start().saturating_sub(1) / 1000 * 1000, (times.end() / 1000).saturating_add(1).saturating_mul(1000))
}

/// Whether the second time is earlier than the first by more than the tolerance.
pub(super) fn is_step(from_ms: i64, to_ms: i64) -> bool {
    from_ms.saturating_sub(to_ms) > TOLERANCE_MS
}
