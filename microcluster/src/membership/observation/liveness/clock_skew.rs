//! Measures clock skew between members, for cluster time, log warnings and the member list.
//!
//! Cluster time is the median of the voters' clocks. It timestamps writes and decides what has expired,
//! so a single wrong clock affects neither, even on the leader.
//!
//! Each member samples the clocks every 10 s, and before its first write or linearizable read. If half of them disagree
//! with the other half, it advances its previous cluster time with its monotonic clock. After a restart, it begins with
//! its own clock.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use tokio::sync::watch;

use crate::db::{self, AsInternal, ClockOffset, Consistency, NodeId, ResponseTimeout};
use crate::membership::observation::fan_out;
use crate::membership::observation::liveness::Liveness;
use crate::membership::tables::members::{self, MemberRow};
use crate::supervisor::{Attempt, Period, Periodic, Schedule, Task};

/// Clocks may differ by this many milliseconds.
const DIFFERENCE_MAX: i64 = 3_000;
/// How often a member compares its clock with those of the voters.
const INTERVAL: Duration = Duration::from_secs(10);

/// The difference of two clocks. `Display` gives it in words.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ClockDifference {
    /// Negative when the clock is behind.
    pub ahead_ms: i64,
}

impl ClockDifference {
    /// The difference of two clocks, if it is too large.
    pub fn between(clock_ms: i64, other_ms: i64) -> Option<ClockDifference> {
        let ahead_ms = clock_ms.saturating_sub(other_ms);
        (ahead_ms.saturating_abs() > DIFFERENCE_MAX).then_some(ClockDifference { ahead_ms })
    }
}

impl fmt::Display for ClockDifference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let side = if self.ahead_ms < 0 { "behind" } else { "ahead of" };
        write!(f, "{} s {side}", (self.ahead_ms.unsigned_abs() + 500) / 1_000)
    }
}

/// The two medians of the clocks, the lower one first; with an odd number of clocks they are the same.
fn medians(offsets: &BTreeMap<NodeId, ClockOffset>) -> Option<[i64; 2]> {
    let mut sorted: Vec<i64> = offsets.values().map(|offset| offset.ahead_ms).collect();
    sorted.sort_unstable();
    Some([*sorted.get(sorted.len().checked_sub(1)? / 2)?, *sorted.get(sorted.len() / 2)?])
}

/// How many milliseconds the time of the cluster is ahead of this member's clock. `None` if too few of the voters
/// respond, or if half of the clocks differ from the other half.
fn cluster_ahead_ms(offsets: &BTreeMap<NodeId, ClockOffset>, voters: usize) -> Option<i64> {
    let [low, high] = medians(offsets).filter(|_| 2 * offsets.len() > voters)?;
    if high.saturating_sub(low) > DIFFERENCE_MAX {
        return None;
    }
    let ahead_ms = if low.saturating_abs() < high.saturating_abs() { low } else { high };
    // A small difference may come from the network.
    Some(if ahead_ms.saturating_abs() > DIFFERENCE_MAX { ahead_ms } else { 0 })
}

/// The members whose clocks differ from the median. With two medians, the one that is closer to the offset of the
/// cluster time counts. That is this member's own clock, unless a majority has corrected it earlier.
fn differences(offsets: &BTreeMap<NodeId, ClockOffset>, cluster_ms: i64) -> BTreeMap<NodeId, ClockDifference> {
    let usual = medians(offsets).and_then(|medians| medians.into_iter().min_by_key(|ms| ms.abs_diff(cluster_ms)));
    let difference = |offset: &ClockOffset| {
        let difference = ClockDifference::between(offset.ahead_ms, usual?)?;
        // The time that the request took may explain the difference.
        (difference.ahead_ms.saturating_abs() - offset.error_ms > DIFFERENCE_MAX).then_some(difference)
    };
    offsets.iter().filter_map(|(id, offset)| Some((*id, difference(offset)?))).collect()
}

impl Liveness {
    /// Compares the clocks of the voters, and corrects the time of the cluster on this member.
    async fn sync_time(&self) -> Result<(), db::Error> {
        let db::Status { voters, leader, .. } = self.system_db.status();
        let mut rows = self.system_db.read(Consistency::Local, members::all).await?;
        rows.retain(|row| voters.contains(&row.id));
        let offsets = self.clock_offsets(&rows, ResponseTimeout::LIVENESS).await;
        let ahead_ms = cluster_ahead_ms(&offsets, voters.len());
        if let Some(ahead_ms) = ahead_ms {
            let changed_ms = self.system_db.internal().correct_time(ahead_ms);
            if changed_ms.saturating_abs() > DIFFERENCE_MAX {
                tracing::warn!(changed_ms, "this machine's clock was wrong or was adjusted; using the cluster time");
                self.time_changed.notify_one();
            }
        }
        // With a leader and the voters' rows, another attempt would have the same result.
        if ahead_ms.is_some() || leader.is_some() && 2 * rows.len() > voters.len() {
            self.system_db.internal().set_clock_compared(true);
        }
        Ok(())
    }

    /// Asks all members for the time, and returns those with wrong clocks.
    pub async fn clock_differences(
        &self,
        rows: &[MemberRow],
        time_limit: ResponseTimeout,
    ) -> BTreeMap<NodeId, ClockDifference> {
        self.wrong_among(&self.clock_offsets(rows, time_limit).await)
    }

    /// Logs once when the clock of a member is wrong, and once when it is right again. Ignores members that do not
    /// respond.
    pub async fn compare_clocks(&self, rows: &[MemberRow], time_limit: ResponseTimeout) {
        let offsets = self.clock_offsets(rows, time_limit).await;
        let differing = self.wrong_among(&offsets);
        let members = self.system_db.status().nodes;
        let mut known = self.wrong_clocks.lock();
        known.retain(|id| members.contains_key(id) || offsets.contains_key(id));
        for row in rows.iter().filter(|row| offsets.contains_key(&row.id)) {
            let (id, name) = (&row.id, &row.identity.name);
            match differing.get(id) {
                Some(difference) if known.insert(*id) => tracing::warn!(
                    ahead_ms = difference.ahead_ms,
                    "the clock of {name} is {difference} the clocks of the other members: synchronise it, for \
                     example with NTP"
                ),
                None if known.remove(id) => tracing::warn!("the clock of {name} is correct again"),
                _ => {}
            }
        }
    }

    fn wrong_among(&self, offsets: &BTreeMap<NodeId, ClockOffset>) -> BTreeMap<NodeId, ClockDifference> {
        let cluster_ms = match self.system_db.now().duration_since(SystemTime::now()) {
            Ok(ahead) => i64::try_from(ahead.as_millis()).unwrap_or(i64::MAX),
            Err(behind) => i64::try_from(behind.duration().as_millis()).map_or(i64::MIN, |ms| -ms),
        };
        differences(offsets, cluster_ms)
    }

    async fn clock_offsets(&self, rows: &[MemberRow], time_limit: ResponseTimeout) -> BTreeMap<NodeId, ClockOffset> {
        let offset = async |row: &MemberRow| {
            self.system_db.internal().clock_offset(row.id, &row.identity.address.to_string(), time_limit).await
        };
        fan_out::each(rows, offset).await
    }
}

/// Keeps this member's estimate of cluster time correct.
pub(crate) async fn correct_clock_skew(liveness: Arc<Liveness>, task: Arc<Task>) {
    let status = liveness.system_db.status_watch();
    let applied = liveness.system_db.applied_index_watch();
    task.repeat(TimeSync { liveness, status, applied }).await;
}

struct TimeSync {
    liveness: Arc<Liveness>,
    status: watch::Receiver<db::Status>,
    applied: watch::Receiver<u64>,
}

impl Periodic for TimeSync {
    const SCHEDULE: Schedule = Schedule::ESSENTIAL;

    fn period(&self) -> Period {
        Period::Aligned(INTERVAL)
    }

    /// Compares again when the voters become known or the leader changes, because the leader timestamps entries.
    async fn triggered(&mut self) -> bool {
        // A joiner learns of the voters before it has their rows.
        let is_first = !self.liveness.system_db.internal().is_clock_compared();
        tokio::select! {
            changed = self.status.changed() => changed.is_ok(),
            changed = self.applied.changed(), if is_first => changed.is_ok(),
        }
    }

    async fn run(&mut self) -> Attempt {
        self.liveness.sync_time().await.into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ahead_ms(offsets: &[i64], voters: usize) -> Option<i64> {
        let offset = |ahead_ms: &i64| ClockOffset { ahead_ms: *ahead_ms, error_ms: 0 };
        cluster_ahead_ms(&(1..).zip(offsets.iter().map(offset)).collect(), voters)
    }

    #[test]
    fn the_time_of_the_cluster_is_that_of_most_voters() {
        const YEAR: i64 = 365 * 86_400_000;
        assert_eq!(ahead_ms(&[0, 100, 2 * YEAR], 3), Some(0), "another clock is ahead");
        assert_eq!(ahead_ms(&[0, 100, -2 * YEAR], 3), Some(0), "another clock is behind");
        assert_eq!(ahead_ms(&[0, -YEAR, 10 - YEAR], 3), Some(10 - YEAR), "this clock is ahead");
        assert_eq!(ahead_ms(&[0, YEAR, YEAR + 10], 3), Some(YEAR), "this clock is behind");
        assert_eq!(ahead_ms(&[YEAR, YEAR, YEAR], 3), Some(YEAR), "this member does not vote");
        assert_eq!(ahead_ms(&[0], 1), Some(0));
        assert_eq!(ahead_ms(&[0, 50], 2), Some(0));
        assert_eq!(ahead_ms(&[0, YEAR], 2), None, "no clock is known to be right");
        assert_eq!(ahead_ms(&[0, YEAR], 3), None);
        assert_eq!(ahead_ms(&[0], 3), None, "too few voters answer");
        assert_eq!(ahead_ms(&[], 0), None);
    }

    fn differing(offsets: &[(i64, i64)]) -> Vec<(NodeId, i64)> {
        let offset = |(ahead_ms, error_ms): &(i64, i64)| ClockOffset { ahead_ms: *ahead_ms, error_ms: *error_ms };
        let offsets = (1..).zip(offsets.iter().map(offset)).collect();
        differences(&offsets, 0).into_iter().map(|(id, difference)| (id, difference.ahead_ms)).collect()
    }

    #[test]
    fn the_median_of_the_clocks_is_right() {
        assert_eq!(differing(&[]), []);
        assert_eq!(differing(&[(0, 0), (900, 10), (-800, 10)]), []);
        assert_eq!(differing(&[(0, 0), (60_000, 10), (100, 10)]), [(2, 59_900)]);
        assert_eq!(
            differing(&[(0, 0), (60_000, 10), (60_100, 10)]),
            [(1, -60_000)],
            "this member's own clock is wrong"
        );
        assert_eq!(differing(&[(0, 0), (-60_000, 10)]), [(2, -60_000)], "with two clocks this member's own is right");
        assert_eq!(differing(&[(0, 0), (1, 0), (60_000, 10), (60_001, 10)]), [(3, 59_999), (4, 60_000)]);
    }

    #[test]
    fn of_two_clocks_the_one_with_the_cluster_time_is_right() {
        let offsets = [(1, 0), (2, -60_000)].map(|(id, ahead_ms)| (id, ClockOffset { ahead_ms, error_ms: 0 }));
        assert_eq!(differences(&offsets.into(), -59_000), [(1, ClockDifference { ahead_ms: 60_000 })].into());
    }

    #[test]
    fn the_duration_of_the_request_is_no_difference() {
        assert_eq!(differing(&[(0, 0), (5_000, 2_500), (0, 0)]), []);
        assert_eq!(differing(&[(0, 0), (5_000, 500), (0, 0)]), [(2, 5_000)]);
    }

    #[test]
    fn a_difference_has_a_text() {
        let text = |clock, other| ClockDifference::between(clock, other).map(|difference| difference.to_string());
        assert_eq!(text(3_600_000, 0).as_deref(), Some("3600 s ahead of"));
        assert_eq!(text(0, 7_500).as_deref(), Some("8 s behind"));
        assert_eq!(text(0, DIFFERENCE_MAX), None);
    }
}
