//! Periodic timers that fire together, so that an idle process wakes once for all of them. A wakeup
//! costs more than the checks themselves.

use std::sync::LazyLock;
use std::time::Duration;

use tokio::time::Instant;

/// The moment from which all intervals count.
static BEGUN: LazyLock<Instant> = LazyLock::new(|| std::time::Instant::now().into());

/// Returns at the next multiple of `interval`, so after one `interval` at most.
pub async fn due(interval: Duration) {
    let begun = *BEGUN;
    #[cfg(test)]
    let begun = crate::tests::virtual_time::started().unwrap_or(begun);
    let due = begun + next_multiple(begun.elapsed(), interval);
    tokio::time::sleep_until(due).await;
}

/// The first multiple of `interval` after `elapsed`.
pub fn next_multiple(elapsed: Duration, interval: Duration) -> Duration {
    // The remainder is at most `elapsed`, and 64 bits hold 584 years.
    let remainder = Duration::from_nanos((elapsed.as_nanos() % interval.as_nanos()) as u64);
    (elapsed - remainder).saturating_add(interval)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timers_meet_at_common_multiples() {
        let (second, two) = (Duration::from_secs(1), Duration::from_secs(2));
        let at = |elapsed| {
            let elapsed = Duration::from_millis(elapsed);
            (next_multiple(elapsed, second).as_millis(), next_multiple(elapsed, two).as_millis())
        };
        assert_eq!(at(0), (1_000, 2_000));
        assert_eq!(at(1), (1_000, 2_000));
        assert_eq!(at(1_000), (2_000, 2_000));
        assert_eq!(at(1_999), (2_000, 2_000));
        assert_eq!(at(2_500), (3_000, 4_000));
    }

    #[test]
    fn a_short_interval_still_waits_after_years() {
        let (elapsed, interval) = (Duration::from_hours(1_000 * 24), Duration::from_millis(10));
        assert_eq!(next_multiple(elapsed, interval), elapsed + interval);
    }
}
