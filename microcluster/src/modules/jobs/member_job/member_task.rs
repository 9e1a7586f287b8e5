//! Runs a member task: work that keeps running on every member, and restarts after a failure.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::MemberJob;
use crate::modules::jobs::retry_backoff::recovery_time;
use crate::node::Node;
use crate::state::State;
use crate::supervisor::Task;

/// Returns when the work has succeeded, or the node is draining.
pub(super) async fn keep_running(job: &MemberJob, state: &State, node: &Arc<Node>, task: &Task) {
    let mut last_run = Duration::ZERO;
    while let Some(phases) = job.wait_for_phase(node).await {
        let Some(index) = job.begin_run(node, &phases) else { continue };
        let started_at = Instant::now();
        let ended = tokio::select! {
            ended = job.run_until_stop(state, node) => ended,
            never = recover(task, last_run) => match never {},
        };
        last_run = started_at.elapsed();
        match job.end_run(index, ended).map(|outcome| outcome.error) {
            None => {}
            Some(Some(error)) => {
                task.failed(&error);
                task.retry_due().await;
            }
            Some(None) => {
                task.succeeded();
                return tracing::info!("a member task has returned, and runs again after a restart");
            }
        }
    }
}

/// Clears the last failure while the work is running, because it may never return.
async fn recover(task: &Task, failed_run: Duration) -> Infallible {
    sleep(recovery_time(failed_run)).await;
    task.succeeded();
    std::future::pending().await
}
