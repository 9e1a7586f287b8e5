//! Runs the leader's heartbeat rounds, each followed by the `on_heartbeat` hook.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::runtime::Handle;

use super::calls::HookCalls;
use crate::error::{Error, chain};
use crate::membership::observation::liveness::Round;
use crate::supervisor::{Attempt, FirstRun, Period, Periodic, Schedule, Task};
use crate::tasks::Tasks;

/// Runs a round once per interval while this member leads, until the tasks are stopped. The hook runs on `app`.
pub(crate) async fn send_heartbeats(
    hooks: Arc<HookCalls>,
    interval: Duration,
    ships_log: bool,
    tasks: Tasks,
    app: Handle,
    task: Arc<Task>,
) {
    let round = if ships_log { Round::Shipped } else { Round::Periodic };
    task.repeat(HeartbeatRounds { hooks, interval, round, tasks, app, is_hook_running: Arc::default() }).await;
}

struct HeartbeatRounds {
    hooks: Arc<HookCalls>,
    interval: Duration,
    round: Round,
    tasks: Tasks,
    app: Handle,
    is_hook_running: Arc<AtomicBool>,
}

impl Periodic for HeartbeatRounds {
    const SCHEDULE: Schedule = Schedule { first_run: FirstRun::WhenDue, retries_early: false, ..Schedule::ESSENTIAL };

    fn period(&self) -> Period {
        Period::After(self.interval)
    }

    async fn run(&mut self) -> Attempt {
        let hooks = &self.hooks;
        if !hooks.system_db.status().is_leader() {
            hooks.liveness.forget_heartbeats();
            return Attempt::Succeeded;
        }
        let roles = match hooks.liveness.heartbeat(self.round).await {
            Ok(roles) => roles,
            Err(error) => return Attempt::Failed(chain(&error)),
        };
        // Rounds do not wait for a slow hook. While the hook runs, further rounds skip it.
        if !self.is_hook_running.swap(true, Ordering::AcqRel) {
            let (hooks, is_hook_running) = (hooks.clone(), self.is_hook_running.clone());
            self.tasks.spawn_on(&self.app, "on_heartbeat", async move {
                if let Err(e) = hooks.runner.heartbeat(roles).await {
                    tracing::warn!(error = %e, "a hook failed");
                }
                is_hook_running.store(false, Ordering::Release);
            });
        }
        Attempt::Succeeded
    }
}

impl HookCalls {
    /// Runs a round on request, and waits for its hook.
    pub async fn run_heartbeat(&self) -> Result<(), Error> {
        if !self.system_db.status().is_leader() {
            return Err(Error::unavailable("this member is not the leader: only the leader runs heartbeat rounds")
                .retry_after(1));
        }
        let roles = self.liveness.heartbeat(Round::Requested).await?;
        Ok(self.runner.heartbeat(roles).await?)
    }
}
