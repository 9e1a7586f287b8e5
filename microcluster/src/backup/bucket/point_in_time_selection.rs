//! Computes the recoverable time ranges of a bucket, and the objects that make up one point in time.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::ControlFlow;
use std::time::Duration;

use microcluster_client::Timestamp;
use serde::Serialize;

use super::object_names::{Full, Part, Run, timestamp};
use super::{BackupBucket, BucketError};
use crate::backup::offline_check::BackupError;
use crate::s3::S3Error;

/// A full backup can be this far ahead of the newest log segment without a gap: the next segment is still to come.
const LOG_LAG_MAX: Duration = Duration::from_secs(120);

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
pub(in crate::backup) struct Coverage {
    pub ranges: Vec<Restorable>,
    /// For each missing log segment, the index of its first entry and the last recoverable time before it.
    pub holes: BTreeMap<u64, Timestamp>,
}

/// A full backup, and the log segments that follow it without a gap.
#[derive(Debug)]
pub(super) struct Route {
    pub full: Full,
    /// Only segments with entries.
    pub parts: Vec<Part>,
    /// The last point in time that they cover.
    pub reached_ms: i64,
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
            let route = Route::new(full, log, i64::MAX);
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
}

impl Route {
    /// Follows the segments from a full backup up to the first one that reaches `until_ms`. Two leaders may both have
    /// written an entry, so segments can overlap.
    fn new(full: &Full, parts: &[Part], until_ms: i64) -> Route {
        let mut route = Route { full: full.clone(), parts: Vec::new(), reached_ms: full.made_at_ms, missing: None };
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
            route.reached_ms = route.reached_ms.max(part.until_ms);
            if part.until_ms >= until_ms {
                break;
            }
        }
        route
    }

    /// The last whole second that can be restored.
    fn last_second(&self) -> Timestamp {
        timestamp(self.reached_ms / 1000 * 1000)
    }
}

impl BackupBucket {
    /// Returns the recoverable time ranges, oldest first. Reads only the names of the objects.
    ///
    /// # Errors
    /// If S3 does not respond or rejects a request, or there is no backup at this address.
    pub async fn restorable(&self) -> Result<Vec<Restorable>, BackupError> {
        if self.is_file() {
            return Err(BucketError::OneFile { address: self.to_string() }.into());
        }
        let fulls = self.all_fulls().await.map_err(BucketError::from)?;
        let Coverage { ranges, .. } = self.coverage(&fulls).await.map_err(BucketError::from)?;
        if ranges.is_empty() { Err(BucketError::Empty { address: self.to_string() }.into()) } else { Ok(ranges) }
    }

    /// Lists the log that follows these full backups.
    pub(in crate::backup) async fn coverage(&self, fulls: &[Full]) -> Result<Coverage, S3Error> {
        let (mut fulls, mut logs) = (fulls.to_vec(), BTreeMap::new());
        fulls.sort_by_key(|full| full.index);
        for (run, index) in fulls.iter().filter_map(|full| Some((full.run?, full.index))) {
            if let Entry::Vacant(log) = logs.entry(run) {
                log.insert(self.spans(run, index).await?);
            }
        }
        fulls.sort_by_key(|full| full.made_at_ms);
        Ok(Coverage::new(&fulls, &logs))
    }

    /// The objects for a point in time, or for the newest state.
    pub(super) async fn route(&self, at_ms: Option<i64>) -> Result<Route, BucketError> {
        let (address, until_ms) = (self.to_string(), at_ms.unwrap_or(i64::MAX));
        let fulls = self.all_fulls().await?;
        let (earlier, later) = fulls.split_at(fulls.partition_point(|full| full.made_at_ms <= until_ms));
        let manual = earlier.iter().rfind(|full| full.run.is_none()).map(|full| Route::new(full, &[], until_ms));
        // By run and index, because the clock of the cluster may have been wrong for a while.
        let newest =
            earlier.iter().filter_map(|full| Some((full.run?, full))).max_by_key(|(run, full)| (*run, full.index));
        let logged = match newest {
            Some((run, full)) => Some(Route::new(full, &self.parts(run, full.index, until_ms).await?, until_ms)),
            None => None,
        };
        // The time of a manual backup is rounded up, so a log that ends within that second can have later writes.
        let rounding_ms = |route: &Route| if at_ms.is_none() && route.full.run.is_none() { 1000 } else { 0 };
        let best = manual.into_iter().chain(logged).max_by_key(|route| route.reached_ms - rounding_ms(route));
        let next = later.first().map(|full| timestamp(full.made_at_ms));
        let nearest = match (best, next) {
            (Some(route), _) if route.reached_ms >= until_ms => return Ok(route),
            (Some(route @ Route { missing: Some(index), .. }), _) => {
                return Err(BucketError::LacksPart { address, index, reached: route.last_second() });
            }
            (Some(route), _) if at_ms.is_none() => return Ok(route),
            (Some(route), Some(next)) => format!("it has a gap between {} and {next}", route.last_second()),
            (Some(route), None) => format!("it ends at {}; omit --at to get the newest state", route.last_second()),
            (None, Some(next)) => format!("it starts at {next}"),
            (None, None) => return Err(BucketError::Empty { address }),
        };
        Err(BucketError::NotCovered { address, at: timestamp(until_ms), nearest })
    }

    /// The segments of a run from this entry on, until one of them reaches `until_ms` without a gap.
    async fn parts(&self, run: Run, index: u64, until_ms: i64) -> Result<Vec<Part>, S3Error> {
        let (mut parts, mut next) = (Vec::new(), index + 1);
        let collect = |part: Part| {
            let is_adjacent = part.first <= next;
            let is_last = is_adjacent && part.until_ms >= until_ms;
            next = if is_adjacent { next.max(part.last + 1) } else { next };
            parts.push(part);
            if is_last { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        };
        self.visit_parts(run, index, collect).await?;
        Ok(parts)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::backup::bucket::object_names::merge;
    use crate::s3::Object;

    /// The last entries of the segments after a backup of entry 10, the time reached, and the missing entry.
    fn route(parts: &[(u64, u64, i64)], until_ms: i64) -> (Vec<u64>, i64, Option<u64>) {
        let (run, object) = (Run::new(1), |name| Object { name, bytes: 1 });
        let full = Full { object: object(String::new()), run: Some(run), index: 10, level: 0, made_at_ms: 100 };
        let part = |(first, last, until): &(u64, u64, i64)| object(Part::name(run, *first, *last, *until, 0));
        let parts: Vec<Part> = parts.iter().map(|numbers| Part::parse(part(numbers)).unwrap()).collect();
        let route = Route::new(&full, &parts, until_ms);
        (route.parts.iter().map(|part| part.last).collect(), route.reached_ms, route.missing)
    }

    /// The ranges and the missing entries for full backups `(index, second)` and segments `(first, last, second)`.
    /// Index 0 is a manual backup.
    fn coverage(fulls: &[(u64, i64)], parts: &[(u64, u64, i64)]) -> (Vec<(i64, i64, usize)>, Vec<u64>) {
        let (run, object, mut spans) = (Run::new(1), |name| Object { name, bytes: 1 }, Vec::new());
        let full = |&(index, second): &(u64, i64)| {
            let run = Some(run).filter(|_| index > 0);
            Full { object: object(String::new()), run, index, level: 0, made_at_ms: second * 1000 }
        };
        for &(first, last, second) in parts {
            merge(&mut spans, Part::parse(object(Part::name(run, first, last, second * 1000, 0))).unwrap());
        }
        let Coverage { ranges, holes } =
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
