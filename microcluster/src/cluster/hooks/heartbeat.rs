//! Runs the leader's heartbeat rounds, each followed by the `on_heartbeat` hook.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::runtime::Handle;

use super::calls::{HookCalls, HookError};
use crate::db::{self, AsInternal, Level};
use crate::supervisor::Task;
use crate::tasks::Tasks;

/// Why a heartbeat round failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HeartbeatError {
    #[error("this member is not the leader: only the leader runs heartbeat rounds")]
    NotLeader,
    #[error("cannot record the heartbeats")]
    Database(#[from] db::Error),
    #[error(transparent)]
    Hook(#[from] HookError),
}

/// Runs a round once per interval while this member leads, until the tasks are stopped. The hook runs on `app`.
pub(crate) async fn send_heartbeats(
    hooks: Arc<HookCalls>,
    interval: Duration,
    tasks: Tasks,
    app: Handle,
    task: Arc<Task>,
) {
    let is_hook_running = Arc::new(AtomicBool::new(false));
    loop {
        tokio::time::sleep(interval).await;
        if !hooks.system_db.status().is_leader() || !hooks.system_db.internal().has_version(Level::FLOOR) {
            hooks.liveness.forget_heartbeats();
            task.succeeded();
            continue;
        }
        let Some(roles) = task.note(hooks.liveness.heartbeat(true).await) else { continue };
        // Rounds do not wait for a slow hook. While the hook runs, further rounds skip it.
        if !is_hook_running.swap(true, Ordering::AcqRel) {
            let (hooks, is_hook_running) = (hooks.clone(), is_hook_running.clone());
            tasks.spawn_on(&app, "on_heartbeat", async move {
                if let Err(e) = hooks.runner.heartbeat(roles).await {
                    tracing::warn!(error = %e, "a hook failed");
                }
                is_hook_running.store(false, Ordering::Release);
            });
        }
    }
}

impl HookCalls {
    /// Runs a round on request, and waits for its hook.
    pub async fn run_heartbeat(&self) -> Result<(), HeartbeatError> {
        if !self.system_db.status().is_leader() {
            return Err(HeartbeatError::NotLeader);
        }
        let roles = self.liveness.heartbeat(false).await?;
        Ok(self.runner.heartbeat(roles).await?)
    }
}
