//! Computes the recoverable time ranges of a bucket, and the objects that make up one point in time.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::time::Duration;

use microcluster_client::{BackupDescription, Timestamp};
use serde::Serialize;

use super::clock_steps::{ClockSteps, Target, is_step, seconds_around};
use super::object_names::{Full, Part, Run, milliseconds, timestamp};
use super::{BackupBucket, BucketError};
use crate::modules::backup::offline_check::BackupError;
use crate::modules::backup::s3::{Object, S3Error};

/// A full backup can be this far ahead of the newest log segment without a gap: the next segment is still to come.
const LOG_LAG_MAX: Duration = Duration::from_mins(2);

/// A time range in which every point in time can be restored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Restorable {
    /// The start of the range.
    pub from: Timestamp,
    /// The end of the range; equal to `from` for a full backup that no log follows.
    pub until: Timestamp,
    /// The number of full backups in the range.
    pub full_backups: usize,
}

/// What some full backups and their logs cover.
#[derive(Debug, Default)]
pub(in crate::modules::backup) struct Coverage {
    pub ranges: Vec<Restorable>,
    /// For each missing log segment, the index of its first entry and the last recoverable time before it.
    pub holes: BTreeMap<u64, Timestamp>,
    /// Whether the newest times are ambiguous, so that new segments do not extend the last range.
    pub is_clock_behind: bool,
}

/// A full backup, and the log segments that follow it without a gap.
#[derive(Clone, Debug)]
pub(super) struct Route {
    pub full: Full,
    /// Only segments with entries.
    pub parts: Vec<Part>,
    /// The last point in time that they cover.
    pub reached_ms: i64,
    /// The time of the last segment. It is earlier than `reached_ms` after a backward step of the clock.
    pub last_ms: i64,
    pub target: Target,
    /// Earlier segments during which the clock must not have passed the point in time.
    pub doubtful: Vec<Part>,
    /// The index of the first missing entry, if later ones exist.
    missing: Option<u64>,
}

impl Coverage {
    /// `fulls` is ordered by time.
    fn new(fulls: &[Full], logs: &BTreeMap<Run, Vec<Part>>) -> Coverage {
        let newest_run = logs.keys().next_back().copied();
        // Whether the last range ends with the newest log segment of the bucket.
        let (mut coverage, mut is_growing) = (Coverage::default(), false);
        for full in fulls {
            let log = full.run.and_then(|run| logs.get(&run)).map_or(&[][..], Vec::as_slice);
            let route = Route::new(full, log, &Target::at(i64::MAX));
            let (from, until) = (timestamp(full.made_at_ms), route.last_second());
            coverage.holes.extend(route.missing.map(|index| (index, until)));
            let lag = coverage.ranges.last().map(|range| from.since(range.until).unwrap_or_default());
            match (coverage.ranges.last_mut(), lag) {
                (Some(range), Some(Duration::ZERO)) => {
                    (range.until, range.full_backups) = (range.until.max(until), range.full_backups + 1);
                }
                (Some(range), Some(lag)) if is_growing && from == until && lag <= LOG_LAG_MAX => {
                    range.full_backups += 1
                }
                _ => {
                    coverage.ranges.push(Restorable { from, until, full_backups: 1 });
                    is_growing = false;
                }
            }
            if full.run.is_some() {
                is_growing = full.run == newest_run && route.missing.is_none();
            }
        }
        coverage
    }

    /// Removes the ambiguous times from the ranges.
    fn without(mut self, steps: &ClockSteps, fulls: &[Full]) -> Coverage {
        let chunk = |from_ms: i64, until_ms: i64| {
            let full_backups = fulls.iter().filter(|full| (from_ms..=until_ms).contains(&full.made_at_ms)).count();
            let (from, until) = (timestamp(from_ms), timestamp(until_ms));
            (from_ms <= until_ms).then_some(Restorable { from, until, full_backups })
        };
        for (last_ms, next_ms) in steps.ambiguous.iter().map(seconds_around) {
            let split = |range: Restorable| match (milliseconds(range.from), milliseconds(range.until)) {
                (from_ms, until_ms) if until_ms <= last_ms || from_ms >= next_ms => [Some(range), None],
                (from_ms, until_ms) => [chunk(from_ms, last_ms), chunk(next_ms, until_ms)],
            };
            self.ranges = self.ranges.into_iter().flat_map(split).flatten().collect();
        }
        Coverage { is_clock_behind: steps.is_behind(), ..self }
    }
}

impl Route {
    /// Follows the segments from a full backup up to the first one that reaches the target. Two leaders may both have
    /// written an entry, so segments can overlap.
    pub fn new(full: &Full, parts: &[Part], target: &Target) -> Route {
        let mut route = Route {
            full: full.clone(),
            parts: Vec::new(),
            // A clock that was ahead may have dated the backup.
            reached_ms: if full.made_at_ms <= target.at_ms { full.made_at_ms } else { 0 },
            last_ms: full.made_at_ms,
            target: target.clone(),
            doubtful: Vec::new(),
            missing: None,
        };
        let mut next = full.index + 1;
        for part in parts.iter().filter(|part| part.last >= full.index) {
            if part.first > next {
                route.missing = Some(next);
                continue;
            }
            if part.last >= next {
                route.parts.push(part.clone());
                (next, route.missing) = (part.last + 1, None);
            }
            if !target.is_comparable(part) {
                continue;
            }
            route.reached_ms = route.reached_ms.max(part.until_ms);
            if part.until_ms > 0 {
                let is_back = is_step(route.reached_ms, part.until_ms);
                route.last_ms = if is_back { part.until_ms } else { route.reached_ms };
            }
            if part.until_ms >= target.at_ms {
                break;
            }
        }
        route
    }

    /// The index of the last entry.
    pub fn last_index(&self) -> u64 {
        self.parts.last().map_or(self.full.index, |part| part.last)
    }

    /// The last whole second that can be restored.
    fn last_second(&self) -> Timestamp {
        timestamp(self.reached_ms / 1000 * 1000)
    }
}

impl BackupBucket {
    /// Returns the recoverable time ranges, oldest first. Reads only the names of the objects, so only
    /// [`BackupBucket::fetch`] proves that a time can be restored. The ranges omit the times that a backward step of
    /// the cluster's clock has made ambiguous.
    ///
    /// # Errors
    /// If S3 does not respond or rejects a request, or there is no backup at this address.
    pub async fn restorable(&self) -> Result<Vec<Restorable>, BackupError> {
        if self.is_file() {
            return Err(BucketError::OneFile { address: self.to_string() }.into());
        }
        let fulls = self.all_fulls().await.map_err(BucketError::from)?;
        if fulls.is_empty() {
            return Err(BucketError::Empty { address: self.to_string() }.into());
        }
        Ok(self.coverage(&fulls).await.map_err(BucketError::from)?.ranges)
    }

    /// Lists the log that follows these full backups.
    pub(in crate::modules::backup) async fn coverage(&self, fulls: &[Full]) -> Result<Coverage, S3Error> {
        let (logs, steps) = self.survey_log(fulls).await?;
        let mut fulls = fulls.to_vec();
        fulls.iter_mut().for_each(|full| full.made_at_ms = steps.corrected_time_ms(full));
        fulls.sort_by_key(|full| (full.made_at_ms, full.index));
        Ok(Coverage::new(&fulls, &logs).without(&steps, &fulls))
    }

    /// The objects for a point in time, or for the newest state.
    pub(super) async fn route(&self, at_ms: Option<i64>) -> Result<Route, BucketError> {
        self.route_without(at_ms, &[]).await
    }

    /// The same, as if the objects at these addresses were missing.
    pub(super) async fn route_without(&self, at_ms: Option<i64>, corrupt: &[String]) -> Result<Route, BucketError> {
        let is_usable = |object: &Object| corrupt.is_empty() || !corrupt.contains(&self.s3.address.url(&object.name));
        let (address, until_ms) = (self.to_string(), at_ms.unwrap_or(i64::MAX));
        let fulls = self.all_fulls().await?;
        // The clock may have stepped back over this time at any later point of the log.
        let steps = if at_ms.is_some() { self.survey_log(&fulls).await?.1 } else { ClockSteps::default() };
        let target = match at_ms.map(|at_ms| steps.locate(at_ms)) {
            Some(Err(times)) => return Err(BucketError::ambiguous(address, until_ms, &times)),
            Some(Ok(target)) => target,
            None => Target::at(until_ms),
        };
        let fulls = fulls.into_iter().filter(|full| is_usable(&full.object));
        let (earlier, later): (Vec<Full>, Vec<Full>) = fulls.partition(|it| steps.precedes(it, &target));
        let manual = earlier.iter().rfind(|full| full.run.is_none()).map(|full| Route::new(full, &[], &target));
        let logged = match newest_in_log(&earlier) {
            Some((run, full)) => {
                let route = Route::new(full, &self.parts(run, full.index, &target, is_usable).await?, &target);
                Some(Route { doubtful: steps.doubtful(full, &target), ..route })
            }
            None => None,
        };
        let best = match (manual, logged) {
            (Some(manual), Some(logged)) if at_ms.is_none() => Some(self.newer(manual, logged).await?),
            (manual, logged) => manual.into_iter().chain(logged).max_by_key(|route| route.reached_ms),
        };
        let next = later.iter().find(|full| full.made_at_ms > until_ms).map(|full| timestamp(full.made_at_ms));
        let reached = best.as_ref().map(Route::last_second);
        let nearest = match (best, next) {
            (Some(route), _) if route.reached_ms >= until_ms => return Ok(route),
            (Some(route @ Route { missing: Some(index), .. }), _) => {
                return Err(BucketError::LacksPart { address, index, reached: route.last_second() });
            }
            (Some(route), _) if at_ms.is_none() => return Ok(route),
            (Some(route), Some(next)) => format!("it has a gap between {} and {next}", route.last_second()),
            (Some(route), None) => format!("it ends at {}; omit --at to get the newest state", route.last_second()),
            (None, Some(next)) => format!("it starts at {next}"),
            (None, None) if later.is_empty() => return Err(BucketError::Empty { address }),
            (None, None) => "it has no full backup from before that time".to_owned(),
        };
        Err(BucketError::NotCovered { address, at: timestamp(until_ms), nearest, reached })
    }

    /// Chooses between a manual backup and the end of the log.
    async fn newer(&self, manual: Route, logged: Route) -> Result<Route, BucketError> {
        // The time of a manual backup is rounded up, so a log that ends within that second can have later writes.
        if manual.last_ms - 1000 <= logged.last_ms {
            return Ok(logged);
        }
        // A clock that was ahead may have dated the manual backup.
        let (of_manual, of_log) = (self.description(&manual.full).await?, self.description(&logged.full).await?);
        let is_in_log = of_manual.zip(of_log).is_some_and(|(of_manual, of_log)| {
            of_manual.owner.is_some() && of_manual.owner == of_log.owner && of_manual.log_index < logged.last_index()
        });
        Ok(if is_in_log { logged } else { manual })
    }

    pub(super) async fn description(&self, full: &Full) -> Result<Option<BackupDescription>, BucketError> {
        self.stored_description(&full.object, self.encryption_of(&full.object).await?).await
    }

    /// The usable segments of a run from this entry on, until one of them reaches the target without a gap.
    async fn parts(
        &self,
        run: Run,
        index: u64,
        target: &Target,
        is_usable: impl Fn(&Object) -> bool,
    ) -> Result<Vec<Part>, S3Error> {
        let (mut parts, mut next) = (Vec::new(), index + 1);
        let collect = |part: Part| {
            if !is_usable(&part.object) {
                return ControlFlow::Continue(());
            }
            let is_adjacent = part.first <= next;
            let is_last = is_adjacent && target.is_comparable(&part) && part.until_ms >= target.at_ms;
            next = if is_adjacent { next.max(part.last + 1) } else { next };
            parts.push(part);
            if is_last { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        };
        self.visit_parts(run, index, collect).await?;
        Ok(parts)
    }
}

/// The last of these full backups that a log follows. By run and index, because their times may be wrong.
pub(super) fn newest_in_log(fulls: &[Full]) -> Option<(Run, &Full)> {
    fulls.iter().filter_map(|full| Some((full.run?, full))).max_by_key(|(run, full)| (*run, full.index))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::modules::backup::bucket::object_names::merge;

    /// The last entries of the segments after a backup of entry 10, the time reached, and the missing entry.
    fn route(parts: &[(u64, u64, i64)], until_ms: i64) -> (Vec<u64>, i64, Option<u64>) {
        let (run, object) = (Run::new(1), |name| Object { name, bytes: 1 });
        let full = Full { object: object(String::new()), run: Some(run), index: 10, level: 0, made_at_ms: 100 };
        let part = |(first, last, until): &(u64, u64, i64)| object(Part::name(run, *first, *last, *until, 0));
        let parts: Vec<Part> = parts.iter().map(|numbers| Part::parse(part(numbers)).unwrap()).collect();
        let route = Route::new(&full, &parts, &Target::at(until_ms));
        (route.parts.iter().map(|part| part.last).collect(), route.reached_ms, route.missing)
    }

    /// The ranges and the missing entries for full backups `(index, second)` and segments `(first, last, second)`.
    /// Index 0 is a manual backup.
    fn coverage(fulls: &[(u64, i64)], parts: &[(u64, u64, i64)]) -> (Vec<(i64, i64, usize)>, Vec<u64>) {
        let (run, object, mut spans) = (Run::new(1), |name| Object { name, bytes: 1 }, Vec::new());
        let full = |&(index, second): &(u64, i64)| {
            let run = (index > 0).then_some(run);
            Full { object: object(String::new()), run, index, level: 0, made_at_ms: second * 1000 }
        };
        for &(first, last, second) in parts {
            merge(&mut spans, Part::parse(object(Part::name(run, first, last, second * 1000, 0))).unwrap());
        }
        let Coverage { ranges, holes, .. } =
            Coverage::new(&fulls.iter().map(full).collect::<Vec<_>>(), &[(run, spans)].into());
        let range = |range: &Restorable| (range.from.unix_seconds(), range.until.unix_seconds(), range.full_backups);
        (ranges.iter().map(range).collect(), holes.into_keys().collect())
    }

    #[test]
    fn only_a_missing_log_is_a_gap() {
        let log = [(11, 15, 20), (16, 20, 30)];
        assert_eq!(coverage(&[(10, 10), (22, 33)], &log), (vec![(10, 30, 2)], vec![]), "the next segment is due");
        assert_eq!(coverage(&[(10, 10), (0, 33)], &log), (vec![(10, 30, 2)], vec![]), "also for a manual backup");
        assert_eq!(coverage(&[(10, 10), (22, 900)], &log), (vec![(10, 30, 1), (900, 900, 1)], vec![]));
        let with_hole = [(11, 15, 20), (21, 25, 40)];
        assert_eq!(coverage(&[(10, 10), (22, 33)], &with_hole), (vec![(10, 20, 1), (33, 40, 1)], vec![16]));
        let of_two_leaders = [(8, 12, 20), (15, 18, 30), (13, 20, 40)];
        assert_eq!(coverage(&[(10, 10)], &of_two_leaders), (vec![(10, 40, 1)], vec![]));
    }

    #[test]
    fn a_route_follows_the_log_up_to_the_first_gap() {
        let parts = [(1, 7, 50), (8, 12, 200), (13, 12, 300), (13, 20, 400), (21, 30, 500)];
        assert_eq!(route(&parts, 250), (vec![12], 300, None));
        assert_eq!(route(&parts, i64::MAX), (vec![12, 20, 30], 500, None));
        assert_eq!(route(&[(8, 12, 200), (21, 30, 500)], i64::MAX), (vec![12], 200, Some(13)));
        assert_eq!(route(&[(8, 12, 200), (21, 20, 500)], i64::MAX), (vec![12], 200, Some(13)));
        let of_two_leaders = [(8, 12, 200), (15, 18, 300), (13, 20, 400)];
        assert_eq!(route(&of_two_leaders, i64::MAX), (vec![12, 20], 400, None));
    }
}
