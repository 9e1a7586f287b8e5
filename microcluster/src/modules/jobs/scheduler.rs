//! Runs one job on the job runner or a deputy: scheduling, and recording the outcome.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use microcluster_client::Timestamp;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;
use tracing::Instrument;

use super::definition::{Job, JobKind};
use super::execution::{Ended, GRACE, run_once};
use super::last_success;
use super::progress::JobProgress;
use super::retry_backoff::{pause, recovery_time};
use super::tenure::Tenure;
use crate::aligned_timers::next_multiple;
use crate::db::{AsInternal, Consistency, Database, Error};
use crate::node::Node;
use crate::state::{PreviousRun, State};
use crate::supervisor::Task;

/// How often a waiting persistent job reads the cluster time, which can jump, unlike a timer.
const CLOCK_CHECK_INTERVAL: Duration = Duration::from_mins(1);
/// For how long a member may assume that it is still the job runner. No election is faster.
const CONFIRMATION_AGE_MAX: Duration = Duration::from_millis(500);

/// One job on the member that runs it.
pub(super) struct Runs {
    pub job: Job,
    pub state: State,
    pub node: Arc<Node>,
    pub tenure: Tenure,
    /// Cancelled when the member has to stop its jobs.
    pub cancelled: CancellationToken,
    pub progress: Arc<JobProgress>,
    pub task: Arc<Task>,
}

/// What the replicated state says of a job. It has no row before the first failure.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct JobRecord {
    cut_off: u64,
    failing_since: Option<Timestamp>,
}

impl Runs {
    /// Runs the job until the member has to stop it.
    pub async fn run_on_schedule(self) {
        let span = tracing::info_span!("job", job = &*self.job.name, member = self.node.name.as_str());
        self.repeat().instrument(span).await;
    }

    /// Returns `None` when the member has to stop the job.
    async fn repeat(&self) -> Option<()> {
        let (mut record, error) = self.retry(|| JobRecord::read(&self.node.system_db, &self.job.name)).await?;
        self.progress.change(&self.job.name, |job| job.error = error);
        let (mut failures, mut last_run, mut previous) = (0, Duration::ZERO, PreviousRun::Unknown);
        // The start of the first of the consecutive successful runs. Counting from it avoids drift.
        let mut schedule_start = None;
        let mut confirmed_at = Instant::now();
        loop {
            if let (JobKind::Persistent(interval), None) = (self.job.kind, record.failing_since) {
                self.wait_until_due(interval).await?;
            }
            // After a pause of the process, the timer fires before the member learns of its successor.
            if confirmed_at.elapsed() > CONFIRMATION_AGE_MAX {
                confirmed_at = Instant::now();
                self.retry(|| self.tenure.is_current(&self.node.system_db, &self.job.name)).await?.then_some(())?;
            }
            self.progress.change(&self.job.name, |job| {
                (job.running_since, job.failing_since, job.due_at) = (Some(now()), record.failing_since, None);
            });
            let (started_at, cluster_time, cancelled) = (Instant::now(), self.node.now(), self.cancelled.child_token());
            let fence = self.tenure.fence_of_run(&self.job.name, record.cut_off);
            let mut is_record_stale = false;
            let Ended { error, is_cut_off, is_complete, .. } = tokio::select! {
                ended = run_once(&self.job, &self.state, &self.node, cancelled, Some(fence), previous) => ended,
                never = self.clear_failure(&record, last_run, &mut is_record_stale) => match never {},
            };
            last_run = started_at.elapsed();
            if is_record_stale {
                (record.failing_since, failures) = (None, 0);
            }
            if is_complete && matches!(self.job.kind, JobKind::Persistent(_)) {
                self.store_success(cluster_time).await;
                record.failing_since = None;
            }
            if self.cancelled.is_cancelled() {
                if is_cut_off {
                    tracing::warn!(job = &*self.job.name, "job did not return after cancellation and was dropped");
                }
                return None;
            }
            (failures, previous) =
                if error.is_some() { (failures + 1, PreviousRun::Failed) } else { (0, PreviousRun::Succeeded) };
            let ended_at = now();
            let next = JobRecord {
                cut_off: record.cut_off + u64::from(is_cut_off),
                failing_since: error.as_ref().map(|_| record.failing_since.unwrap_or(ended_at)),
            };
            self.progress.change(&self.job.name, |job| {
                (job.running_since, job.ended_at) = (None, Some(ended_at));
                (job.failing_since, job.error) = (next.failing_since, error.clone());
            });
            // Before the next run, which must not begin while a write of a dropped one can still be applied.
            if next != record || is_record_stale {
                self.retry(|| next.write(&self.node.system_db, self.tenure, &self.job.name, error.as_deref())).await?;
            }
            record = next;
            match (error, self.job.kind) {
                (Some(error), kind) => {
                    schedule_start = None;
                    let shortest = if let JobKind::Interval(interval) = kind { interval } else { Duration::ZERO };
                    let pause = pause(shortest, failures);
                    tracing::warn!(job = &*self.job.name, error, failures, again_in = ?pause, "a job failed");
                    self.unless_cancelled(sleep(pause)).await?;
                }
                (None, JobKind::Interval(interval)) => {
                    let start = *schedule_start.get_or_insert(started_at);
                    self.unless_cancelled(sleep_until(start + next_multiple(start.elapsed(), interval))).await?;
                }
                (None, JobKind::Persistent(_)) => {}
                (None, _) => {
                    tracing::info!(
                        job = &*self.job.name,
                        "a leader task has returned, and runs again after a failover"
                    );
                    self.unless_cancelled(std::future::pending::<()>()).await?;
                }
            }
        }
    }

    /// Waits until the last success of a persistent job is one interval old.
    async fn wait_until_due(&self, interval: Duration) -> Option<()> {
        let (db, name) = (&self.node.system_db, &*self.job.name);
        let Some(mut last) = self.retry(|| last_success::read(db, name)).await? else { return Some(()) };
        loop {
            let now = self.node.now();
            if last > now {
                // A clock that was ahead must not suspend the job until that time.
                self.retry(|| last_success::store(db, name, now)).await?;
                last = now;
            }
            let remaining = interval.saturating_sub(now.since(last).unwrap_or_default());
            if remaining.is_zero() {
                return Some(());
            }
            self.progress.change(name, |job| job.due_at = last.checked_add(interval).map(whole_seconds));
            self.unless_cancelled(sleep(remaining.min(CLOCK_CHECK_INTERVAL))).await?;
        }
    }

    /// Stores the success of a persistent job, even if the member has to stop the job meanwhile.
    async fn store_success(&self, started_at: Timestamp) {
        let store = || last_success::store(&self.node.system_db, &self.job.name, started_at);
        if self.retry(store).await.is_none() && !matches!(tokio::time::timeout(GRACE, store()).await, Ok(Ok(()))) {
            tracing::warn!(job = &*self.job.name, "cannot store the job's success, so the next runner may repeat it");
        }
    }

    /// Clears the failure of a job that keeps running, because such a run may never return. Sets `is_cleared` before it
    /// writes, since the caller may drop it at any time.
    async fn clear_failure(&self, record: &JobRecord, last_run: Duration, is_cleared: &mut bool) -> Infallible {
        if record.failing_since.is_some() && self.job.interval().is_none() {
            sleep(recovery_time(last_run)).await;
            *is_cleared = true;
            self.progress.change(&self.job.name, |job| (job.failing_since, job.error) = (None, None));
            tracing::info!(job = &*self.job.name, "a job has recovered");
            self.retry(|| record.clear(&self.node.system_db, self.tenure, &self.job.name)).await;
        }
        std::future::pending().await
    }

    /// Retries until it succeeds. Returns `None` when the member has to stop the job.
    async fn retry<T, R: Future<Output = Result<T, Error>>>(&self, work: impl Fn() -> R) -> Option<T> {
        loop {
            match self.unless_cancelled(work()).await? {
                Err(Error::Fenced { .. }) => return None,
                result => {
                    if let Some(done) = self.task.note(result) {
                        return Some(done);
                    }
                }
            }
            self.unless_cancelled(self.task.retry_due()).await?;
        }
    }

    async fn unless_cancelled<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        self.cancelled.run_until_cancelled(work).await
    }
}

impl JobRecord {
    /// Also returns the error of a failing job.
    async fn read(db: &Database, job: &str) -> Result<(JobRecord, Option<String>), Error> {
        let sql = "SELECT cut_off, failing_since, error FROM core_cluster_jobs WHERE name = ?1";
        // At least as new as the entry with which this member became the job runner.
        let row = db.query_row(Consistency::AtLeast(db.seen_index()), sql, (job,), |row| {
            let since: Option<String> = row.get(1)?;
            let failing_since = since.and_then(|time| time.parse().ok());
            Ok((JobRecord { cut_off: row.get::<_, i64>(0)?.cast_unsigned(), failing_since }, row.get(2)?))
        });
        Ok(row.await?.unwrap_or_default())
    }

    async fn write(&self, db: &Database, tenure: Tenure, job: &str, error: Option<&str>) -> Result<(), Error> {
        let sql = "INSERT INTO core_cluster_jobs (name, cut_off, failing_since, error) VALUES (?1, ?2, ?3, ?4)
            ON CONFLICT (name) DO UPDATE
            SET cut_off = excluded.cut_off, failing_since = excluded.failing_since, error = excluded.error";
        let since = self.failing_since.map(|time| time.to_string());
        let values = (job, self.cut_off.cast_signed(), since, error);
        db.internal().fenced(tenure.fence(job)).execute(sql, values).await.map(drop)
    }

    /// Clears the failure, unless a later one was recorded first. It never lowers `cut_off`, which fences writes.
    async fn clear(&self, db: &Database, tenure: Tenure, job: &str) -> Result<(), Error> {
        let sql =
            "UPDATE core_cluster_jobs SET failing_since = NULL, error = NULL WHERE name = ?1 AND failing_since = ?2";
        let since = self.failing_since.map(|time| time.to_string());
        db.internal().fenced(tenure.fence(job)).execute(sql, (job, since)).await.map(drop)
    }
}

/// The time in whole seconds, for people.
fn now() -> Timestamp {
    whole_seconds(Timestamp::now())
}

fn whole_seconds(time: Timestamp) -> Timestamp {
    Timestamp::from_unix_seconds(time.unix_seconds()).unwrap_or_default()
}
