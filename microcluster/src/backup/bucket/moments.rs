//! Which moments a bucket has, and which objects make the state of one.

use std::collections::BTreeMap;

use microcluster_client::Timestamp;
use serde::Serialize;

use super::names::{Full, Part, timestamp};
use super::{BackupBucket, BucketError};
use crate::backup::check::BackupError;
use crate::s3::S3Error;

/// A time in which the state of every moment can be restored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Restorable {
    /// The first moment.
    pub from: Timestamp,
    /// The last moment; the same as the first for a full backup that no log follows.
    pub until: Timestamp,
    /// How many full backups were made in this time.
    pub full_backups: usize,
}

/// A full backup, and the parts of the log that follow it without a gap.
#[derive(Debug)]
pub(super) struct Route {
    pub full: Full,
    /// Only those with entries.
    pub parts: Vec<Part>,
    /// The last moment that they have.
    pub reached_ms: i64,
    /// The index of the first missing entry, if later ones exist.
    missing: Option<u64>,
}

impl Route {
    /// Follows the parts from a full backup up to the first one that reaches `until_ms`. Two leaders may both have
    /// written an entry, so parts can overlap.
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
    /// The times that can be restored, oldest first. Reads the names of the objects, and not their content.
    ///
    /// # Errors
    /// When S3 does not answer or refuses, or has no backup at this address.
    pub async fn restorable(&self) -> Result<Vec<Restorable>, BackupError> {
        if self.is_file() {
            return Err(BucketError::OneFile { address: self.to_string() }.into());
        }
        let (mut times, mut logs) = (Vec::<Restorable>::new(), BTreeMap::new());
        for full in self.all_fulls().await.map_err(BucketError::from)? {
            if let Some(run) = full.run.filter(|run| !logs.contains_key(&Some(*run))) {
                logs.insert(full.run, self.parts(run, 0, i64::MAX).await.map_err(BucketError::from)?);
            }
            let route = Route::new(&full, logs.get(&full.run).map_or(&[], Vec::as_slice), i64::MAX);
            let (from, until) = (timestamp(full.made_at_ms), route.last_second());
            match times.last_mut().filter(|time| time.until >= from) {
                Some(time) => (time.until, time.full_backups) = (time.until.max(until), time.full_backups + 1),
                None => times.push(Restorable { from, until, full_backups: 1 }),
            }
        }
        if times.is_empty() { Err(BucketError::Empty { address: self.to_string() }.into()) } else { Ok(times) }
    }

    /// The last moment before a missing part of the log that follows a full backup; `None` if that log is whole.
    pub(in crate::backup) async fn missing_after(&self, full: &Full) -> Result<Option<Timestamp>, S3Error> {
        let Some(run) = full.run else { return Ok(None) };
        let route = Route::new(full, &self.parts(run, full.index, i64::MAX).await?, i64::MAX);
        Ok(route.missing.map(|_| route.last_second()))
    }

    /// The objects for the state at a moment, or for the newest state.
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
        let best = manual.into_iter().chain(logged).max_by_key(|route| route.reached_ms);
        let next = later.first().map(|full| timestamp(full.made_at_ms));
        let nearest = match (best, next) {
            (Some(route), _) if route.reached_ms >= until_ms => return Ok(route),
            (Some(route @ Route { missing: Some(index), .. }), _) => {
                return Err(BucketError::LacksPart { address, index, reached: route.last_second() });
            }
            (Some(route), _) if at_ms.is_none() => return Ok(route),
            (Some(route), Some(next)) => format!("it has a gap between {} and {next}", route.last_second()),
            (Some(route), None) => format!("its last moment is {}, which you get without --at", route.last_second()),
            (None, Some(next)) => format!("its first moment is {next}"),
            (None, None) => return Err(BucketError::Empty { address }),
        };
        Err(BucketError::NoMoment { address, at: timestamp(until_ms), nearest })
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::backup::bucket::Run;
    use crate::s3::Object;

    /// The last entries of the parts on the way from a backup of entry 10, the time reached, and the missing entry.
    fn route(parts: &[(u64, u64, i64)], until_ms: i64) -> (Vec<u64>, i64, Option<u64>) {
        let (run, object) = (Run::after(None), |name| Object { name, bytes: 1 });
        let full = Full { object: object(String::new()), run: Some(run), index: 10, level: 0, made_at_ms: 100 };
        let part = |(first, last, until): &(u64, u64, i64)| object(Part::name(run, *first, *last, *until, 0));
        let parts: Vec<Part> = parts.iter().map(|numbers| Part::parse(part(numbers)).unwrap()).collect();
        let route = Route::new(&full, &parts, until_ms);
        (route.parts.iter().map(|part| part.last).collect(), route.reached_ms, route.missing)
    }

    #[test]
    fn a_route_follows_the_log_as_far_as_it_is_whole() {
        let parts = [(1, 7, 50), (8, 12, 200), (13, 12, 300), (13, 20, 400), (21, 30, 500)];
        assert_eq!(route(&parts, 250), (vec![12], 300, None));
        assert_eq!(route(&parts, i64::MAX), (vec![12, 20, 30], 500, None));
        assert_eq!(route(&[(8, 12, 200), (21, 30, 500)], i64::MAX), (vec![12], 200, Some(13)));
        assert_eq!(route(&[(8, 12, 200), (21, 20, 500)], i64::MAX), (vec![12], 200, Some(13)));
        let of_two_leaders = [(8, 12, 200), (15, 18, 300), (13, 20, 400)];
        assert_eq!(route(&of_two_leaders, i64::MAX), (vec![12, 20], 400, None));
    }
}
