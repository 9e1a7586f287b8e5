//! Starts and stops the jobs that this member runs as the job runner or as a deputy.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::definition::Job;
use super::execution::GRACE;
use super::progress::JobProgress;
use super::scheduler::Runs;
use super::tenure::Tenure;
use crate::node::Node;
use crate::state::State;
use crate::tasks::Tasks;

/// How often a member that is not the leader confirms that it still reaches a quorum, and the timeout for that. Their
/// sum equals the time for which a leader continues without a quorum.
const CONFIRM_INTERVAL: Duration = Duration::from_millis(500);
const CONFIRM_TIMEOUT: Duration = Duration::from_millis(700);

/// What jobs need of their member.
#[derive(Clone)]
pub(super) struct JobHost {
    pub state: State,
    pub node: Arc<Node>,
    pub progress: Arc<JobProgress>,
    pub tasks: Tasks,
}

/// The jobs that this member runs under one tenure. Dropping it cancels them.
pub(super) struct ActiveJobs {
    pub tenure: Tenure,
    host: JobHost,
    jobs: Vec<Job>,
    cancelled: CancellationToken,
    runs: TaskTracker,
    /// When a quorum was last known to follow the same leader as this member.
    confirmed_at: Instant,
}

impl ActiveJobs {
    pub fn start(host: &JobHost, tenure: Tenure, jobs: Vec<Job>) -> ActiveJobs {
        let (cancelled, runs) = (CancellationToken::new(), TaskTracker::new());
        host.progress.begin(tenure, &jobs);
        for job in &jobs {
            let context = (job.clone(), host.clone(), cancelled.clone());
            let run =
                host.state.supervisor().restarting(&format!("job {}", job.name), &context, move |context, task| {
                    let (job, JobHost { state, node, progress, .. }, cancelled) = context;
                    Runs { job, state, node, tenure, cancelled, progress, task }.run_on_schedule()
                });
            host.tasks.spawn("job", runs.track_future(run));
        }
        ActiveJobs { tenure, host: host.clone(), jobs, cancelled, runs, confirmed_at: Instant::now() }
    }

    /// Cancels the jobs, and waits for them to stop.
    pub async fn stop(&self) {
        self.cancelled.cancel();
        self.runs.close();
        let state = &self.host.state;
        let drain = if state.stopping().is_cancelled() { state.settings().drain_timeout } else { GRACE };
        // A job that blocks its thread cannot be dropped.
        if tokio::time::timeout(drain + GRACE, self.runs.wait()).await.is_err() {
            tracing::error!(
                jobs = self.runs.len(),
                "jobs did not stop because a thread is blocked; their writes are rejected"
            );
        }
    }

    /// Checks that a quorum responds, if that is due. Heartbeats are not enough, because a follower also receives them
    /// from a leader that has lost its quorum. Returns when the next check is due, or `None` if the jobs have to stop.
    pub async fn confirm(&mut self) -> Option<Duration> {
        if self.confirmed_at.elapsed() >= CONFIRM_INTERVAL {
            let started_at = Instant::now();
            self.host.node.linearize_within(CONFIRM_TIMEOUT).await.ok()?.ok()?;
            self.confirmed_at = started_at;
        }
        Some(CONFIRM_INTERVAL.saturating_sub(self.confirmed_at.elapsed()))
    }
}

impl Drop for ActiveJobs {
    fn drop(&mut self) {
        self.cancelled.cancel();
        self.host.progress.end(self.tenure, &self.jobs);
    }
}
