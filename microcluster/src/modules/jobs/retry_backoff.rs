//! How long a failed job waits before it runs again, and when it counts as recovered.

use std::time::Duration;

use microcluster_client::Backoff;

/// The initial backoff, which doubles with each further failure, and its maximum.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_mins(1);
const RECOVERY_TIME_MIN: Duration = Duration::from_secs(5);
const RECOVERY_TIME_MAX: Duration = Duration::from_mins(1);

/// The backoff after this many consecutive failures. Jitter does not shorten it below the first delay.
pub(super) fn pause(interval: Duration, failures: u32) -> Duration {
    let first = interval.max(PAUSE_MIN);
    let mut backoff = Backoff::new(first, PAUSE_MAX.max(interval));
    (0..failures.min(16)).fold(first, |_, _| backoff.next_delay().max(first))
}

/// How long a job that keeps running has to run before its last failure is cleared.
pub(super) fn recovery_time(failed_run: Duration) -> Duration {
    failed_run.saturating_mul(2).clamp(RECOVERY_TIME_MIN, RECOVERY_TIME_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failing_job_pauses_twice_as_long_each_time() {
        let seconds = |interval, failures| pause(Duration::from_secs_f64(interval), failures).as_secs();
        for (failures, range) in [(1, 1..=1), (2, 1..=2), (3, 2..=4), (6, 16..=32), (7, 30..=60), (100, 30..=60)] {
            assert!(range.contains(&seconds(0.1, failures)), "{failures}");
        }
        for (failures, range) in [(1, 20..=20), (2, 20..=40), (3, 30..=60)] {
            assert!(range.contains(&seconds(20.0, failures)), "{failures}");
        }
        assert_eq!([1, 2, 3].map(|failures| seconds(3_600.0, failures)), [3_600; 3], "never less than its interval");
    }
}
