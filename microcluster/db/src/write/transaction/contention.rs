//! The timeouts of an interactive transaction. They protect other writers, so by default they wait for one.

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::state::work_unit::{Stopped, WorkUnit};
use crate::timeouts::{UNCONTENDED_MAX, WriteTimeouts};

/// Since when another write has been waiting for the lock that this member holds.
#[derive(Default)]
pub(super) struct Contention(watch::Sender<Option<Instant>>);

impl Contention {
    /// The time after which a transaction is stopped in any case.
    pub fn absolute_limit(timeouts: &WriteTimeouts) -> Duration {
        if timeouts.is_execution_set { timeouts.execution } else { UNCONTENDED_MAX }
    }

    /// The write that has waited may be the one that starts now.
    pub fn reset(&self) {
        self.0.send_if_modified(|since| since.take().is_some());
    }

    pub fn note(&self, since: Instant) {
        if self.0.borrow().is_none() {
            self.0.send_replace(Some(since));
        }
    }

    /// Stops a transaction that has kept another write waiting for its execution timeout.
    pub fn check(&self, work_unit: &WorkUnit, timeouts: &WriteTimeouts) {
        if self.0.borrow().is_some_and(|since| since.elapsed().min(work_unit.elapsed()) > timeouts.execution) {
            work_unit.stop(Stopped::Contended(timeouts.execution));
        }
    }

    /// Completes when a transaction that is idle from now on has to be rolled back.
    pub async fn idle(&self, timeouts: &WriteTimeouts) -> Stopped {
        sleep(timeouts.idle).await;
        if !timeouts.is_idle_set {
            let mut changes = self.0.subscribe();
            let contended = async { *changes.wait_for(Option::is_some).await.ok()? };
            let Ok(Some(since)) = timeout(UNCONTENDED_MAX - timeouts.idle, contended).await else {
                return Stopped::Idle(UNCONTENDED_MAX);
            };
            sleep_until(since + timeouts.idle).await;
        }
        Stopped::Idle(timeouts.idle)
    }
}
