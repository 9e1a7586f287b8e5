//! Slows a member job that may be triggering itself, and a cache whose tables change continuously.

use std::time::Duration;

use crate::modules::jobs::definition::Job;
use crate::supervisor::Task;

/// How long changes coalesce after a run, unless a caller waits for the next one.
const COALESCING_TIME: Duration = Duration::from_millis(50);
const THROTTLED_COALESCING_TIME: Duration = Duration::from_secs(1);
/// How many runs may follow each other quickly before the throttle starts.
const BURST_MAX: u32 = 20;

pub(super) enum Throttle {
    /// Counts the runs during which the job's tables have changed.
    Job { retriggers: u32, has_warned: bool },
    /// A token bucket. Idle time fills it, and each load takes a second from it.
    Cache { credit: Duration },
}

impl Throttle {
    pub fn of(job: &Job) -> Throttle {
        match job.cache() {
            Some(_) => Throttle::Cache { credit: THROTTLED_COALESCING_TIME * BURST_MAX },
            None => Throttle::Job { retriggers: 0, has_warned: false },
        }
    }

    /// The time after a run in which a change does not start the next one.
    pub fn coalescing_time(&self) -> Duration {
        match self {
            Throttle::Job { retriggers, .. } if *retriggers < BURST_MAX => COALESCING_TIME,
            Throttle::Job { .. } => THROTTLED_COALESCING_TIME,
            Throttle::Cache { credit } => THROTTLED_COALESCING_TIME.saturating_sub(*credit).max(COALESCING_TIME),
        }
    }

    /// Notes that the next run is due, `idle` after the end of the last one.
    pub fn note(&mut self, is_retriggered: bool, idle: Duration, task: &Task) {
        match self {
            Throttle::Cache { credit } => {
                let filled = credit.saturating_add(idle).min(THROTTLED_COALESCING_TIME * BURST_MAX);
                *credit = filled.saturating_sub(THROTTLED_COALESCING_TIME);
            }
            Throttle::Job { retriggers, has_warned } => {
                // One run without a change does not reset the count, because other writes can hide that of the job.
                *retriggers =
                    if is_retriggered { BURST_MAX.min(*retriggers + 1) } else { retriggers.saturating_sub(2) };
                if *retriggers == BURST_MAX && !std::mem::replace(has_warned, true) {
                    task.warn(
                        "the job's tables keep changing while it runs, so it is slowed to one run per second; if it \
                         triggers itself, make it write only when a row differs, or to a table that it does not watch",
                    );
                }
            }
        }
    }
}
