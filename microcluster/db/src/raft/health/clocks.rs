//! Compares the members' clocks with their median. Pure.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use crate::entry::NodeId;

/// Clocks may differ by this many milliseconds.
const DIFFERENCE_MAX: i64 = 3_000;

/// The difference between another clock and this member's, from one response.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClockOffset {
    /// How many milliseconds the other clock is ahead; negative if it is behind.
    pub ahead_ms: i64,
    /// How many milliseconds this may be wrong, because the call and the response may have taken different times.
    pub error_ms: i64,
}

impl ClockOffset {
    /// `other_ms` came in a response that has just arrived, `way` after the call.
    pub fn new(now_ms: i64, other_ms: i64, way: Duration) -> ClockOffset {
        let half = i64::try_from(way.as_millis() / 2).unwrap_or(i64::MAX);
        let asked_between = now_ms.saturating_sub(half);
        ClockOffset { ahead_ms: other_ms.saturating_sub(asked_between), error_ms: half }
    }

    /// How many milliseconds the time of the cluster is ahead of this member's clock. `None` if too few of the voters
    /// respond, or if half of the clocks differ from the other half.
    pub fn of_cluster(offsets: &BTreeMap<NodeId, ClockOffset>, voters: usize) -> Option<i64> {
        let [low, high] = medians(offsets).filter(|_| 2 * offsets.len() > voters)?;
        if high.saturating_sub(low) > DIFFERENCE_MAX {
            return None;
        }
        let ahead_ms = if low.saturating_abs() < high.saturating_abs() { low } else { high };
        // A small difference may come from the network.
        Some(if ahead_ms.saturating_abs() > DIFFERENCE_MAX { ahead_ms } else { 0 })
    }
}

/// The difference of two clocks. `Display` gives it in words.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClockDifference {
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

/// The members whose clocks differ from the median. With two medians, the one that is closer to the offset of the
/// cluster time counts. That is this member's own clock, unless a majority has corrected it earlier.
pub(super) fn differences(
    offsets: &BTreeMap<NodeId, ClockOffset>,
    cluster_ms: i64,
) -> BTreeMap<NodeId, ClockDifference> {
    let usual = medians(offsets).and_then(|medians| medians.into_iter().min_by_key(|ms| ms.abs_diff(cluster_ms)));
    let difference = |offset: &ClockOffset| {
        let difference = ClockDifference::between(offset.ahead_ms, usual?)?;
        // The time that the request took may explain the difference.
        (difference.ahead_ms.saturating_abs() - offset.error_ms > DIFFERENCE_MAX).then_some(difference)
    };
    offsets.iter().filter_map(|(id, offset)| Some((*id, difference(offset)?))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ahead_ms(offsets: &[i64], voters: usize) -> Option<i64> {
        let offset = |ahead_ms: &i64| ClockOffset { ahead_ms: *ahead_ms, error_ms: 0 };
        ClockOffset::of_cluster(&(1..).zip(offsets.iter().map(offset)).collect(), voters)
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

    #[test]
    fn the_time_of_the_call_is_taken_into_account() {
        let offset = |now, other, way| {
            let ClockOffset { ahead_ms, error_ms } = ClockOffset::new(now, other, Duration::from_millis(way));
            (ahead_ms, error_ms)
        };
        assert_eq!(offset(10_000, 10_000, 0), (0, 0));
        assert_eq!(offset(10_000, 9_900, 200), (0, 100), "the other clock was read 100 ms ago");
        assert_eq!(offset(10_000, 5_000, 2_000), (-4_000, 1_000));
        assert_eq!(offset(10_000, i64::MAX, 10), (i64::MAX - 9_995, 5));
    }
}
