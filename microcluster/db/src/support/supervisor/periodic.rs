//! The one loop of all periodic tasks. A task declares when it runs and what one run does, and this loop waits, runs
//! it, and records the result:
//!
//! ```text
//! run → pause → period, trigger or retry, whichever comes first → delay → run
//! ```

use std::error::Error;
use std::future::pending;
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::time::sleep;

use super::task::{RetryPolicy, Task};
use crate::support::aligned_timers::due;
use crate::support::errors::chain;

/// A task that [`Task::repeat`] runs. Its value holds the state between two runs.
pub trait Periodic: Send {
    const SCHEDULE: Schedule;

    /// The longest wait for the next run. It may depend on the last one.
    fn period(&self) -> Period;

    /// Completes when a run is due before the period is over. Returns false if the source of the trigger has closed,
    /// which stops the task. Must be cancel safe.
    fn triggered(&mut self) -> impl Future<Output = bool> + Send {
        pending()
    }

    fn run(&mut self) -> impl Future<Output = Attempt> + Send;
}

/// The fixed part of a task's timing, and how its failures are reported.
pub struct Schedule {
    pub first_run: FirstRun,
    /// The time after each run in which nothing starts another.
    pub pause: Duration,
    /// The time from each wakeup to its run, so that one run covers a burst of triggers.
    pub delay: Duration,
    /// Whether a failed run is repeated after the policy's backoff, without waiting for the period.
    pub retries_early: bool,
    pub policy: RetryPolicy,
}

impl Schedule {
    /// For a task whose lasting failure is a problem.
    pub const ESSENTIAL: Schedule = Schedule {
        first_run: FirstRun::Immediately,
        pause: Duration::ZERO,
        delay: Duration::ZERO,
        retries_early: true,
        policy: RetryPolicy::DEFAULT,
    };

    /// For a task whose lasting failure is only a warning. Its next regular run is the retry.
    pub const HOUSEKEEPING: Schedule =
        Schedule { retries_early: false, policy: RetryPolicy::WARNING, ..Schedule::ESSENTIAL };
}

pub enum FirstRun {
    Immediately,
    After(Duration),
    /// After the period or a trigger, like the later runs.
    WhenDue,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Period {
    After(Duration),
    /// The next multiple of this interval, so that an idle process wakes once for several tasks.
    Aligned(Duration),
    /// Only the schedule's pause and delay separate the runs, so one of them must be set.
    Continuous,
    /// Only a trigger or a retry starts the next run.
    Never,
}

/// The result of one run.
#[must_use]
pub enum Attempt {
    Succeeded,
    Failed(String),
    /// The run has not tried the work, so an earlier failure still counts.
    Skipped,
    /// The task has nothing more to do, and stops.
    Finished,
}

impl<T, E: Error> From<Result<T, E>> for Attempt {
    fn from(result: Result<T, E>) -> Attempt {
        result.map_or_else(|error| Attempt::Failed(chain(&error)), |_| Attempt::Succeeded)
    }
}

impl Task {
    /// Runs `periodic` until it has finished or its trigger has closed.
    pub fn repeat<'a, P: Periodic + 'a>(&'a self, mut periodic: P) -> BoxFuture<'a, ()> {
        let Schedule { first_run, pause, delay, retries_early, policy } = P::SCHEDULE;
        self.set_policy(policy);
        Box::pin(async move {
            if let FirstRun::After(time) = first_run {
                sleep(time).await;
            }
            let mut waits = matches!(first_run, FirstRun::WhenDue);
            loop {
                if std::mem::replace(&mut waits, true) {
                    let period = periodic.period();
                    if period != Period::Continuous {
                        tokio::select! {
                            // The trigger is first, so that a short period or backoff cannot starve it.
                            biased;
                            is_open = periodic.triggered() => if !is_open { return },
                            () = self.retry_due(), if retries_early => {}
                            () = period.elapsed() => {}
                        }
                    }
                    sleep_unless_zero(delay).await;
                }
                match periodic.run().await {
                    Attempt::Succeeded => self.succeeded(),
                    Attempt::Failed(error) => self.failed(&error),
                    Attempt::Skipped => {}
                    Attempt::Finished => return,
                }
                sleep_unless_zero(pause).await;
            }
        })
    }

    /// Calls a check that cannot fail at each multiple of `interval`.
    pub fn every<'a>(&'a self, interval: Duration, check: impl FnMut() + Send + 'a) -> BoxFuture<'a, ()> {
        self.repeat(Check { interval, check: Box::new(check) })
    }
}

impl Period {
    async fn elapsed(self) {
        match self {
            Period::After(time) => sleep(time).await,
            Period::Aligned(interval) => due(interval).await,
            Period::Continuous => {}
            Period::Never => pending().await,
        }
    }
}

struct Check<'a> {
    interval: Duration,
    check: Box<dyn FnMut() + Send + 'a>,
}

impl Periodic for Check<'_> {
    const SCHEDULE: Schedule = Schedule { first_run: FirstRun::WhenDue, ..Schedule::HOUSEKEEPING };

    fn period(&self) -> Period {
        Period::Aligned(self.interval)
    }

    async fn run(&mut self) -> Attempt {
        (self.check)();
        Attempt::Succeeded
    }
}

/// Even a sleep of zero waits for the timer's next tick.
async fn sleep_unless_zero(time: Duration) {
    if !time.is_zero() {
        sleep(time).await;
    }
}
