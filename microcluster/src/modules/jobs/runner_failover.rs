//! The background task that makes this member the job runner, and cancels its jobs when another member takes over.

use std::time::Duration;

use tokio::time::Instant;

use super::active_jobs::{ActiveJobs, JobHost};
use super::definition::{Job, JobKind};
use super::deputy::Deputy;
use super::progress::{ask, of_deputies};
use super::runner_election::{CHECK_INTERVAL, ElectionStep, LAST_RESORT_DELAY, RunnerLease, TABLE, last_resorts, step};
use super::tenure::Tenure;
use crate::db;

/// Pause after a failure.
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// How long the previous runner may take to stop its jobs: a run's grace period, plus time to learn of the takeover.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);
const STOP_POLL_INTERVAL: Duration = Duration::from_millis(20);

struct JobRunner {
    jobs: Vec<Job>,
    host: JobHost,
    /// The jobs, while this member is the job runner.
    held: Option<ActiveJobs>,
    /// While another member is.
    deputy: Option<Deputy>,
    /// Since when all checks have found the role vacant.
    vacant_since: Option<Instant>,
}

/// Runs the jobs whenever this member is the job runner or a deputy, until its node drains.
pub(crate) async fn run_jobs(jobs: Vec<Job>, host: JobHost) {
    let (node, tasks) = (host.node.clone(), host.tasks.clone());
    tokio::select! {
        () = tasks.stopping() => return,
        may_start = node.phase.wait_for(JobKind::Continuous.phases()) => if !may_start { return },
    }
    let mut runner = JobRunner { jobs, host, held: None, deputy: None, vacant_since: None };
    tokio::select! {
        // Everything ends with the tasks.
        () = tasks.stopping() => return,
        () = node.phase.draining() => {}
        () = runner.follow_role() => {}
    }
    runner.end().await;
    runner.end_deputy().await;
}

impl JobRunner {
    /// Returns when the database is closed.
    async fn follow_role(&mut self) {
        // Deputies depend on the cluster's level.
        let mut rows = self.host.node.system_db.watch_rows([TABLE, "core_schema"]);
        let mut raft = self.host.node.system_db.status_watch();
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
        let part = RunnerLease::read(&self.host.node.system_db).await?;
        let last_resorts = last_resorts(&self.host.node.system_db).await?;
        let next = step(part, self.held.as_ref().map(|held| held.tenure.generation), raft, &last_resorts);
        let is_last_resort = last_resorts.contains(&raft.node_id);
        let relieves = !is_last_resort && last_resorts.contains(&part.member);
        let vacant_since = self.vacant_since.take().unwrap_or_else(Instant::now);
        if !matches!(next, ElectionStep::Run | ElectionStep::Record) {
            self.end().await;
        }
        if !raft.has_quorum || self.deputy.as_ref().is_some_and(|deputy| deputy.generation() != part.generation) {
            self.end_deputy().await;
        }
        match next {
            ElectionStep::Run if raft.is_leader() => Ok(None),
            ElectionStep::Run => Ok(Some(self.confirm().await)),
            ElectionStep::Record => part.record_term(&self.host.node.system_db, raft.term).await.map(|()| None),
            ElectionStep::Take => self.take(part, raft.term).await,
            // First the leader has its time.
            ElectionStep::TakeIfFree if !is_due => Ok(Some(CHECK_INTERVAL)),
            ElectionStep::TakeIfFree if !relieves && self.runs_elsewhere(part).await => {
                self.deputise(part).await.map(|_| Some(CHECK_INTERVAL))
            }
            ElectionStep::TakeIfFree if is_last_resort && vacant_since.elapsed() < LAST_RESORT_DELAY => {
                self.vacant_since = Some(vacant_since);
                Ok(Some(CHECK_INTERVAL))
            }
            ElectionStep::TakeIfFree => self.take(part, 0).await,
            ElectionStep::Leave if raft.has_quorum => self.deputise(part).await,
            ElectionStep::Leave => Ok(None),
        }
    }

    /// Becomes the job runner, waits until the jobs have stopped on the other members, and starts them.
    async fn take(&mut self, part: RunnerLease, term: u64) -> Result<Option<Duration>, db::Error> {
        self.end_deputy().await;
        let Some(generation) = part.take(&self.host.node.system_db, self.host.node.id, term).await? else {
            // The row of the faster member wakes this one.
            return Ok(Some(CHECK_INTERVAL));
        };
        let has_ended = async {
            while self.runs_elsewhere(part).await || self.has_deputies(part).await {
                tokio::time::sleep(STOP_POLL_INTERVAL).await;
            }
        };
        if tokio::time::timeout(STOP_TIMEOUT, has_ended).await.is_err() {
            tracing::warn!(
                member = part.member,
                "the previous job runner has not stopped its jobs; their writes are rejected"
            );
        }
        tracing::info!(generation, jobs = self.jobs.len(), "this member is now the job runner");
        self.held = Some(ActiveJobs::start(&self.host, Tenure { generation, claim: None }, self.jobs.clone()));
        // The state may have changed meanwhile.
        Ok(Some(Duration::ZERO))
    }

    /// Whether another member still runs the jobs of this generation.
    async fn runs_elsewhere(&self, part: RunnerLease) -> bool {
        if part.member == 0 || part.member == self.host.node.id {
            return false;
        }
        ask(&self.host.node, part.member).await.is_some_and(|running| running.generation == Some(part.generation))
    }

    /// Whether a deputy of this runner still runs a job.
    async fn has_deputies(&self, part: RunnerLease) -> bool {
        of_deputies(&self.host.node, &self.host.progress, part.generation).await.is_ok_and(|jobs| !jobs.is_empty())
    }

    /// Runs the jobs that another member lacks as the job runner.
    async fn deputise(&mut self, part: RunnerLease) -> Result<Option<Duration>, db::Error> {
        self.deputy.get_or_insert_with(|| Deputy::new(self.host.clone(), part)).check(&self.jobs).await
    }

    /// Stops the jobs that this member runs as the job runner.
    async fn end(&mut self) {
        let Some(held) = &self.held else { return };
        held.stop().await;
        tracing::info!(generation = held.tenure.generation, "this member is no longer the job runner");
        self.held = None;
    }

    /// Stops the jobs that this member runs as a deputy.
    async fn end_deputy(&mut self) {
        if let Some(deputy) = &mut self.deputy {
            deputy.stop().await;
        }
        self.deputy = None;
    }

    /// Stops the jobs unless a quorum responds. Returns when the next check is due.
    async fn confirm(&mut self) -> Duration {
        if let Some(held) = &mut self.held
            && let Some(pause) = held.confirm().await
        {
            return pause;
        }
        self.end().await;
        RETRY_PAUSE
    }
}
