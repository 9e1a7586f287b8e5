//! Slows a member job that is expensive or may be triggering itself, and a cache whose tables change continuously.
//!
//! Idle time earns credit, and each run spends some. A change starts the next run once the last one is paid for.

use std::time::Duration;

use crate::supervisor::Task;

/// How long changes coalesce after a run, unless a caller waits for the next one.
const COALESCING_TIME: Duration = Duration::from_millis(50);
const THROTTLED_COALESCING_TIME: Duration = Duration::from_secs(1);
/// How many runs may follow each other quickly before the throttle starts.
const BURST_MAX: u32 = 20;
/// A job's run of up to this length needs no credit.
const FREE_RUN_TIME: Duration = Duration::from_millis(10);
/// The credit that the rest of a run needs, as a multiple of its duration.
const PAUSE_FACTOR: u32 = 100;
const PAUSE_MAX: Duration = Duration::from_secs(5);

pub(super) struct Throttle {
    is_cache: bool,
    credit: Duration,
    /// The credit that the last run needs.
    price: Duration,
    /// Counts the runs of a job during which its tables have changed.
    retriggers: u32,
    has_warned: bool,
}

impl Throttle {
    pub fn new(is_cache: bool) -> Throttle {
        Throttle { is_cache, credit: credit_max(is_cache), price: Duration::ZERO, retriggers: 0, has_warned: false }
    }

    /// The time after a run of this duration in which a change does not start the next one.
    pub fn pause_after(&mut self, run: Duration) -> Duration {
        self.price = match self.is_cache {
            // Requests read a cache, so a slow load must not make it staler.
            true => THROTTLED_COALESCING_TIME,
            false => run.saturating_sub(FREE_RUN_TIME).saturating_mul(PAUSE_FACTOR).min(PAUSE_MAX),
        };
        let shortest = if self.retriggers < BURST_MAX { COALESCING_TIME } else { THROTTLED_COALESCING_TIME };
        self.price.saturating_sub(self.credit).max(shortest)
    }

    /// Notes that the next run is due, `idle` after the end of the last one.
    pub fn note_idle(&mut self, idle: Duration) {
        self.credit = self.credit.saturating_add(idle).min(credit_max(self.is_cache)).saturating_sub(self.price);
    }

    /// Notes whether the tables have changed during the last run.
    pub fn note_retrigger(&mut self, is_retriggered: bool, task: &Task) {
        // One run without a change does not reset the count, because other writes can hide that of the job.
        self.retriggers = match is_retriggered && !self.is_cache {
            true => BURST_MAX.min(self.retriggers + 1),
            false => self.retriggers.saturating_sub(2),
        };
        if self.retriggers == BURST_MAX && !std::mem::replace(&mut self.has_warned, true) {
            task.warn(
                "the job's tables keep changing while it runs, so it is slowed to at most one run per second; if it \
                 triggers itself, make it write only when a row differs, or to a table that it does not watch",
            );
        }
    }
}

fn credit_max(is_cache: bool) -> Duration {
    if is_cache { THROTTLED_COALESCING_TIME * BURST_MAX } else { PAUSE_MAX * 2 }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The pauses after runs of `run_ms`, if the next change comes `change_ms` after each.
    fn pauses_ms(is_cache: bool, run_ms: u64, change_ms: u64) -> Vec<u128> {
        let mut throttle = Throttle::new(is_cache);
        let run = |_| {
            let pause = throttle.pause_after(Duration::from_millis(run_ms));
            throttle.note_idle(pause.max(Duration::from_millis(change_ms)));
            pause.as_millis()
        };
        (0..30).map(run).collect()
    }

    #[test]
    fn only_an_expensive_job_with_frequent_changes_pauses() {
        assert_eq!(pauses_ms(false, 10, 0), [50; 30]);
        assert_eq!(pauses_ms(false, 60_000, 5_000), [50; 30]);
        assert_eq!(pauses_ms(false, 15, 0)[29], 500);
        assert_eq!(pauses_ms(false, 60_000, 0)[..4], [50, 50, 4_950, 5_000]);
        assert_eq!(pauses_ms(false, 60_000, 0)[29], 5_000);
    }

    #[test]
    fn the_pause_of_a_cache_does_not_depend_on_its_load() {
        let pauses = pauses_ms(true, 60_000, 0);
        assert_eq!(pauses, pauses_ms(true, 1, 0));
        assert_eq!((pauses[19], pauses[29]), (50, 1_000));
    }
}
