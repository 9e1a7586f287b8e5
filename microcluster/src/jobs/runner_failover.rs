//! The background task that makes this member the job runner, and cancels its jobs when another member takes over.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::definition::{Job, JobKind};
use super::execution::GRACE;
use super::progress::{JobProgress, ask};
use super::runner_election::{ElectionStep, RunnerLease, TABLE, step};
use super::scheduler::Runs;
use crate::cluster::Node;
use crate::db;
use crate::state::State;
use crate::tasks::Tasks;

/// How long other members wait for a new leader to become the job runner, and how often they check that some member
/// runs the jobs while the leader does not.
const RUNNER_CHECK_INTERVAL: Duration = Duration::from_millis(300);
/// How often a runner that is not the leader confirms that it still reaches a quorum, and the timeout for that. Their
/// sum equals the time for which a leader continues without a quorum.
const CONFIRM_INTERVAL: Duration = Duration::from_millis(500);
const CONFIRM_TIMEOUT: Duration = Duration::from_millis(700);
/// Pause after a failure.
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// How long the previous runner may take to stop its jobs: a run's grace period, plus time to learn of the takeover.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);
const STOP_POLL_INTERVAL: Duration = Duration::from_millis(20);

struct JobRunner {
    jobs: Vec<Job>,
    state: State,
    node: Arc<Node>,
    progress: Arc<JobProgress>,
    tasks: Tasks,
    held: Option<RunnerRole>,
}

/// The job runner role, while this member has it.
struct RunnerRole {
    generation: u64,
    /// Cancels the jobs.
    cancelled: CancellationToken,
    runs: TaskTracker,
    /// When a quorum was last known to follow the same leader as this member.
    confirmed: Instant,
}

/// Runs the jobs whenever this member is the job runner, until its node drains.
pub(crate) async fn run_jobs(jobs: Vec<Job>, state: State, node: Arc<Node>, tasks: Tasks) {
    tokio::select! {
        () = tasks.stopping() => return,
        may_start = node.phase.wait_for(JobKind::Continuous.phases()) => if !may_start { return },
    }
    let progress = state.components().job_progress.clone();
    let mut runner = JobRunner { jobs, state, node: node.clone(), progress, tasks: tasks.clone(), held: None };
    tokio::select! {
        // Everything ends with the tasks.
        () = tasks.stopping() => return,
        () = node.phase.draining() => {}
        () = runner.follow_role() => {}
    }
    runner.end().await;
}

impl Drop for JobRunner {
    fn drop(&mut self) {
        if let Some(held) = &self.held {
            held.cancelled.cancel();
            self.progress.end();
        }
    }
}

impl JobRunner {
    /// Returns when the database is closed.
    async fn follow_role(&mut self) {
        let (mut raft, mut rows) = (self.node.system_db.status_watch(), self.node.system_db.watch([TABLE]));
        let mut is_due = false;
        loop {
            let status = raft.borrow_and_update().clone();
            let pause = match self.go_on(&status, is_due).await {
                Ok(pause) => pause,
                Err(e) => {
                    tracing::debug!(error = %e, "cannot read or acquire the job runner role");
                    Some(RETRY_PAUSE)
                }
            };
            is_due = false;
            tokio::select! {
                changed = raft.changed() => if changed.is_err() { return },
                changed = rows.changed() => if changed.is_err() { return },
                () = tokio::time::sleep(pause.unwrap_or_default()), if pause.is_some() => is_due = true,
            }
        }
    }

    /// Takes the next step, and returns after which time to look again without a change.
    async fn go_on(&mut self, raft: &db::Status, is_due: bool) -> Result<Option<Duration>, db::Error> {
        let part = RunnerLease::read(&self.node.system_db).await?;
        let next = step(part, self.held.as_ref().map(|held| held.generation), raft);
        if !matches!(next, ElectionStep::Run | ElectionStep::Record) {
            self.end().await;
        }
        match next {
            ElectionStep::Run if raft.is_leader() => Ok(None),
            ElectionStep::Run => Ok(Some(self.confirm().await)),
            ElectionStep::Record => part.record_term(&self.node.system_db, raft.term).await.map(|()| None),
            ElectionStep::Take => self.take(part, raft.term).await,
            // First the leader has its time.
            ElectionStep::TakeIfFree if !is_due => Ok(Some(RUNNER_CHECK_INTERVAL)),
            ElectionStep::TakeIfFree if self.runs_elsewhere(part).await => Ok(Some(RUNNER_CHECK_INTERVAL)),
            ElectionStep::TakeIfFree => self.take(part, 0).await,
            ElectionStep::Leave => Ok(None),
        }
    }

    /// Becomes the job runner, waits until the previous runner's jobs have stopped, and starts the jobs.
    async fn take(&mut self, part: RunnerLease, term: u64) -> Result<Option<Duration>, db::Error> {
        let Some(generation) = part.take(&self.node.system_db, self.node.id, term).await? else {
            // The row of the faster member wakes this one.
            return Ok(Some(RUNNER_CHECK_INTERVAL));
        };
        let has_ended = async {
            while self.runs_elsewhere(part).await {
                tokio::time::sleep(STOP_POLL_INTERVAL).await;
            }
        };
        if tokio::time::timeout(STOP_TIMEOUT, has_ended).await.is_err() {
            tracing::warn!(
                member = part.member,
                "the previous job runner has not stopped its jobs; their writes are rejected"
            );
        }
        self.begin(generation);
        // The state may have changed meanwhile.
        Ok(Some(Duration::ZERO))
    }

    /// Whether another member still runs the jobs of this generation.
    async fn runs_elsewhere(&self, part: RunnerLease) -> bool {
        if part.member == 0 || part.member == self.node.id {
            return false;
        }
        ask(&self.node, part.member).await.is_some_and(|running| running.generation == Some(part.generation))
    }

    fn begin(&mut self, generation: u64) {
        let (cancelled, runs) = (CancellationToken::new(), TaskTracker::new());
        tracing::info!(generation, jobs = self.jobs.len(), "this member is now the job runner");
        self.progress.begin(generation);
        for job in &self.jobs {
            let context =
                (job.clone(), self.state.clone(), self.node.clone(), cancelled.clone(), self.progress.clone());
            let run =
                self.state.supervisor().restarting(&format!("job {}", job.name), &context, move |context, task| {
                    let (job, state, node, cancelled, progress) = context;
                    Runs { job, state, node, generation, cancelled, progress, task }.run_on_schedule()
                });
            self.tasks.spawn("job", runs.track_future(run));
        }
        self.held = Some(RunnerRole { generation, cancelled, runs, confirmed: Instant::now() });
    }

    /// Cancels the jobs, if this member runs them, and waits for them to stop.
    async fn end(&mut self) {
        let Some(held) = &self.held else { return };
        held.cancelled.cancel();
        held.runs.close();
        let drain = if self.state.stopping().is_cancelled() { self.state.settings().drain_timeout } else { GRACE };
        // A job that blocks its thread cannot be dropped.
        if tokio::time::timeout(drain + GRACE, held.runs.wait()).await.is_err() {
            tracing::error!(
                jobs = held.runs.len(),
                "jobs did not stop because a thread is blocked; their writes are rejected"
            );
        }
        tracing::info!(generation = held.generation, "this member is no longer the job runner");
        self.held = None;
        self.progress.end();
    }

    /// Cancels the jobs unless a quorum responds. Heartbeats are not enough, because a follower also receives them from
    /// a leader that has lost its quorum. Returns when the next check is due.
    async fn confirm(&mut self) -> Duration {
        let Some(held) = &mut self.held else { return CONFIRM_INTERVAL };
        if held.confirmed.elapsed() >= CONFIRM_INTERVAL {
            let begun = Instant::now();
            match self.node.linearize_within(CONFIRM_TIMEOUT).await {
                Ok(Ok(())) => held.confirmed = begun,
                _ => {
                    self.end().await;
                    return RETRY_PAUSE;
                }
            }
        }
        self.held.as_ref().map_or(CONFIRM_INTERVAL, |held| CONFIRM_INTERVAL.saturating_sub(held.confirmed.elapsed()))
    }
}
