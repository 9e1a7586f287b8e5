//! Runs a member task: work that keeps running on every member, and restarts after a failure.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::MemberJob;
use crate::membership::upgrade::Replica;
use crate::modules::jobs::retry_backoff::recovery_time;
use crate::node::Node;
use crate::state::State;
use crate::supervisor::Task;

/// Returns when the work has succeeded, or the node is draining.
pub(super) async fn keep_running(job: &MemberJob, state: &State, node: &Arc<Node>, task: &Task) {
    let mut last_run = Duration::ZERO;
    while let Some(phases) = job.wait_for_phase(node).await {
        let Some(index) = job.begin_run(node, &phases) else { continue };
        let (started_at, is_upgrading) = (Instant::now(), node.upgrades.coming().is_some());
        let ended = tokio::select! {
            ended = job.run_until_stop(state, node) => ended,
            never = recover(job, task, last_run) => match never {},
        };
        last_run = started_at.elapsed();
        let awaits_upgrade = is_upgrading && ended.as_ref().is_some_and(|ended| ended.awaits_upgrade);
        match job.end_run(index, ended).map(|outcome| outcome.error) {
            None => {}
            Some(Some(_)) if awaits_upgrade => {
                task.succeeded();
                node.upgrades.wait_for(Replica::Upgraded).await;
            }
            Some(Some(error)) => {
                task.failed(&error);
                task.retry_due().await;
            }
            Some(None) => {
                note_success(job, task);
                return tracing::info!("a member task has returned, and runs again after a restart");
            }
        }
    }
}

/// Clears the last failure while the work is running, because it may never return.
async fn recover(job: &MemberJob, task: &Task, failed_run: Duration) -> Infallible {
    sleep(recovery_time(failed_run)).await;
    note_success(job, task);
    std::future::pending().await
}

fn note_success(job: &MemberJob, task: &Task) {
    task.succeeded();
    job.progress.send_modify(|progress| progress.has_lasted = true);
}
