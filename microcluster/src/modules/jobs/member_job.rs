//! Runs the member jobs: at the start, after changes of their tables or the members, and once per interval.
//!
//! Each run first notes the applied log index, and so covers all writes up to it. The result stays in memory.
//! Caches use the same loop, and member tasks the same runs.

mod member_task;
mod throttle;

use std::convert::Infallible;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join;
use microcluster_client::{Backoff, Timestamp};
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use self::throttle::Throttle;
use super::Jobs;
use super::definition::{Job, JobKind};
use super::execution::{Ended, run_once};
use crate::aligned_timers::due;
use crate::db::{AsInternal, Consistency};
use crate::membership::local::phase::Phase;
use crate::membership::tables::members::{self, MemberRow};
use crate::membership::upgrade::Replica;
use crate::node::Node;
use crate::state::{LoadedValue, PreviousRun, State};
use crate::supervisor::{RetryPolicy, Task};

const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_mins(1));

tokio::task_local! {
    /// The name of the member job that the current task runs.
    pub(super) static CURRENT_JOB: Arc<str>;
}

pub(super) struct MemberJob {
    pub job: Job,
    pub progress: watch::Sender<RunProgress>,
    /// Notified by callers that need another run.
    requested: Notify,
    /// Also notified if that run may start during `pre_remove`.
    requested_in_pre_remove: Notify,
    /// A cache that the job reads has a new value, although its tables have not changed.
    has_recovered_source: AtomicBool,
}

#[derive(Default)]
pub(super) struct RunProgress {
    pub is_running: bool,
    /// The last finished run, with the applied log index at its start.
    pub last_run: Option<(u64, RunOutcome)>,
    /// That run has failed only because it needs the pending upgrade.
    pub awaits_upgrade: bool,
    /// A member task has returned, or has run long enough to count as working.
    pub has_lasted: bool,
    /// The log index up to which the tables are known to be as that run has seen them.
    pub covers: u64,
    /// The result of a cache's last successful run.
    pub value: Option<LoadedValue>,
    /// Another run was due, but the node is draining.
    pub is_outdated: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct RunOutcome {
    /// Why the run failed, with all causes.
    pub error: Option<String>,
    /// The part of the error that the application's clients may see.
    pub message: Option<String>,
}

impl RunProgress {
    pub fn run_index(&self) -> Option<u64> {
        self.last_run.as_ref().map(|(index, _)| *index)
    }
}

impl MemberJob {
    pub fn new(job: Job) -> MemberJob {
        let tables_read = (job.kind != JobKind::MemberTask).then(Arc::default);
        MemberJob {
            job: Job { tables_read, ..job },
            progress: watch::Sender::default(),
            requested: Notify::new(),
            requested_in_pre_remove: Notify::new(),
            has_recovered_source: AtomicBool::new(false),
        }
    }

    /// Waits for a run that covers `index`, and requests one if necessary. The replica must have applied that index.
    pub async fn run_covering(&self, index: u64, is_in_pre_remove: bool) -> RunOutcome {
        let mut progress = self.progress.subscribe();
        loop {
            match &*progress.borrow_and_update() {
                RunProgress { last_run: Some((covered, outcome)), .. } if *covered >= index => return outcome.clone(),
                RunProgress { is_running: false, .. } => {
                    if is_in_pre_remove {
                        self.requested_in_pre_remove.notify_one();
                    }
                    self.request_run();
                }
                RunProgress { is_running: true, .. } => {}
            }
            // The sender lives as long as `self`.
            progress.changed().await.ok();
        }
    }

    /// Starts another run as soon as the phase permits it, even if the job is throttled.
    pub fn request_run(&self) {
        self.requested.notify_one();
    }

    /// Requests a run, because a cache that this job reads has recovered from a failure.
    pub fn note_recovered_source(&self) {
        self.has_recovered_source.store(true, Ordering::Relaxed);
        self.request_run();
    }

    pub async fn is_idle(&self) {
        // The sender lives as long as `self`.
        self.progress.subscribe().wait_for(|progress| !progress.is_running).await.ok();
    }

    pub async fn supervise(&self, jobs: &Jobs, state: &State, node: &Arc<Node>, task: &Task) {
        let _reset = ResetOnDrop(&self.progress);
        task.set_policy(RetryPolicy::strict(BACKOFF));
        if self.job.kind == JobKind::MemberTask {
            return member_task::keep_running(self, state, node, task).await;
        }
        self.repeat(jobs, state, node, task).await;
        // `on_stop` and the readers of a stale cache still get the last value.
        self.progress.send_modify(|progress| progress.is_outdated = true);
        std::future::pending().await
    }

    /// Waits until a run may start, and returns the phases in which it may. `None` if the node is draining.
    async fn wait_for_phase(&self, node: &Node) -> Option<RangeInclusive<Phase>> {
        let phases = self.job.kind.phases();
        let last = tokio::select! {
            biased;
            may_start = node.phase.wait_for(phases.clone()) => may_start.then_some(*phases.end())?,
            () = self.requested_in_pre_remove.notified() => Phase::PreRemove.max(*phases.end()),
        };
        // The restore of an older backup makes a running member wait for its migrations again. Its tables can wake the
        // job before the member has compared the versions.
        if self.check_tables(node).await.is_err() {
            node.upgrades.refresh().await.ok();
        }
        if self.job.allows_stale() {
            node.upgrades.wait_for(Replica::Serving).await;
        } else if node.upgrades.check(Replica::Serving).is_err() {
            node.upgrades.wait_for(Replica::Connected).await;
        }
        Some(*phases.start()..=last)
    }

    /// Returns when a run is due while the node is draining.
    async fn repeat(&self, jobs: &Jobs, state: &State, node: &Arc<Node>, task: &Task) {
        let interval = self.job.interval();
        let is_cache = self.job.cache().is_some();
        let mut throttle = Throttle::new(is_cache);
        let mut is_periodic = false;
        let mut members = None;
        while let Some(phases) = self.wait_for_phase(node).await {
            if !is_cache && std::mem::replace(&mut members, member_rows(node).await) != members {
                // `State::trusted_members` would follow the table with a delay.
                node.trust_refresher.refresh().await.ok();
            }
            // All subscriptions precede the run, so that it misses no change.
            let mut tables = node.app_db.internal().watch_unchecked(&self.job.tables);
            let mut trusted = node.trust.watch();
            let mut phase = node.phase.changes();
            let is_upgrading = node.upgrades.coming().is_some();
            let Some(index) = self.begin_run(node, &phases) else { continue };
            let follows_failure =
                self.has_recovered_source.swap(false, Ordering::Relaxed) || self.previous_run() == PreviousRun::Failed;
            let watch = self.watch_run(state, node, task, std::mem::take(&mut is_periodic), members.clone());
            let started_at = Instant::now();
            let ended = tokio::select! {
                biased;
                never = watch => match never {},
                ended = self.run(state, node, is_upgrading) => ended,
            };
            let error = ended.as_ref().map(|ended| ended.error.as_deref());
            let has_succeeded = error == Some(None);
            let awaits_upgrade = ended.as_ref().is_some_and(|ended| ended.awaits_upgrade);
            let is_scheduled = interval.is_some() && (has_succeeded || awaits_upgrade);
            match error {
                Some(Some(error)) if !awaits_upgrade => task.failed(error),
                Some(_) => task.succeeded(),
                None => {}
            }
            let mut detected = node.app_db.internal().watch_rows_since(self.job.detected_tables(), index);
            let mut is_retriggered =
                tables.changed().now_or_never().is_some() || detected.changed().now_or_never().is_some();
            let end_index = node.app_db.seen_index();
            if self.end_run(index, ended).is_none() {
                return;
            }
            if has_succeeded && follows_failure {
                jobs.member_jobs.rerun_readers(self);
            }
            let changed = async {
                if is_retriggered {
                    return;
                }
                let mut sources = node.app_db.internal().watch_rows_since(jobs.member_jobs.source_tables(self), index);
                tokio::select! {
                    // A write of the run may have returned before this replica has applied it.
                    changed = tables.changed() => is_retriggered = changed.is_ok_and(|index| index <= end_index),
                    _ = detected.changed() => {}
                    _ = sources.changed() => {}
                    () = members_differ(node, members.clone()), if !is_cache => {}
                    Ok(()) = trusted.changed(), if !is_cache => {}
                    // After a failed removal, the job restores what `pre_remove` has removed.
                    () = phase.changed(), if !is_cache => {}
                    () = node.upgrades.wait_for(Replica::Upgraded), if is_upgrading => {}
                }
            };
            let idle_since = Instant::now();
            tokio::select! {
                _ = join(changed, sleep(throttle.pause_after(idle_since - started_at))) => {}
                () = self.requested.notified() => {}
                () = task.retry_due() => {}
                () = due(interval.unwrap_or_default()), if is_scheduled => is_periodic = true,
            }
            throttle.note_idle(idle_since.elapsed());
            throttle.note_retrigger(is_retriggered, task);
        }
    }

    /// Returns the log index that the run covers, or `None` if the node has left these phases.
    fn begin_run(&self, node: &Node, phases: &RangeInclusive<Phase>) -> Option<u64> {
        // Checked under the lock, so that whoever changes the phase and then waits for the runs sees this one.
        let has_begun = self.progress.send_if_modified(|progress| {
            progress.is_running = phases.contains(&node.phase.get());
            progress.is_running
        });
        has_begun.then(|| {
            // This run serves the requests so far.
            self.requested.notified().now_or_never();
            self.requested_in_pre_remove.notified().now_or_never();
            *node.app_db.applied_index_watch().borrow()
        })
    }

    /// Publishes the result of a run. One that was cancelled has none.
    fn end_run(&self, index: u64, ended: Option<Ended>) -> Option<RunOutcome> {
        let Some(Ended { error, message, awaits_upgrade, mut loaded, .. }) = ended else {
            self.progress.send_modify(|progress| progress.is_running = false);
            return None;
        };
        let outcome = RunOutcome { error, message };
        self.progress.send_modify(|progress| {
            progress.is_running = false;
            progress.last_run = Some((index, outcome.clone()));
            progress.awaits_upgrade = awaits_upgrade;
            progress.covers = index;
            // The previous value may be large, so it is dropped outside the lock.
            if loaded.is_some() {
                std::mem::swap(&mut progress.value, &mut loaded);
            }
        });
        Some(outcome)
    }

    /// Makes `status` report the current run once a change has waited for it for longer than the hook timeout. For a
    /// periodic run, that time starts with the first change during the run.
    async fn watch_run(
        &self,
        state: &State,
        node: &Node,
        task: &Task,
        is_periodic: bool,
        members: Option<Vec<MemberRow>>,
    ) -> Infallible {
        let (started_at, timeout) = (Instant::now(), state.settings().hook_timeout);
        let _attempt = EndAttemptOnDrop(task);
        if is_periodic {
            task.set_running_attempt(Some((started_at, timeout.max(self.job.interval().unwrap_or_default()))));
            let mut tables = node.app_db.internal().watch_unchecked(&self.job.tables);
            tokio::select! {
                _ = tables.changed() => {}
                () = members_differ(node, members) => {}
            }
        }
        task.set_running_attempt(Some((started_at, started_at.elapsed().saturating_add(timeout))));
        std::future::pending().await
    }

    async fn run(&self, state: &State, node: &Arc<Node>, is_upgrading: bool) -> Option<Ended> {
        // A pending migration may create the tables.
        if !is_upgrading && let Err(error) = self.check_tables(node).await {
            return Some(Ended { error: Some(error), ..Ended::default() });
        }
        let mut ended = CURRENT_JOB.scope(self.job.name.clone(), self.run_until_stop(state, node)).await?;
        // A cache needs no declaration for a table that the upgrade creates.
        if is_upgrading && ended.error.is_some() && self.job.cache().is_some() {
            ended.awaits_upgrade |= self.check_tables(node).await.is_err();
        }
        // Without a pending upgrade, only the retry of a failure would start another run.
        ended.awaits_upgrade &= is_upgrading;
        Some(ended)
    }

    fn previous_run(&self) -> PreviousRun {
        match &self.progress.borrow().last_run {
            Some((_, RunOutcome { error: None, .. })) => PreviousRun::Succeeded,
            Some(_) => PreviousRun::Failed,
            None => PreviousRun::Unknown,
        }
    }

    /// Runs the job once. Returns `None` if the run was cancelled, because it may then have skipped its work.
    async fn run_until_stop(&self, state: &State, node: &Arc<Node>) -> Option<Ended> {
        let cancelled = CancellationToken::new();
        let _cancel = cancelled.clone().drop_guard();
        let mut run = std::pin::pin!(run_once(&self.job, state, node, cancelled.clone(), None, self.previous_run()));
        tokio::select! {
            biased;
            () = node.phase.draining() => {}
            ended = &mut run => return Some(ended),
        }
        cancelled.cancel();
        run.await;
        None
    }

    async fn check_tables(&self, node: &Node) -> Result<(), String> {
        let sql = "SELECT 1 FROM sqlite_schema WHERE type IN ('table', 'view') AND name = ?1 COLLATE NOCASE";
        for table in &self.job.tables {
            let found = node.system_db.query_row(Consistency::Local, sql, (table.as_str(),), |_| Ok(())).await;
            found.map_err(|error| error.to_string())?.ok_or_else(|| {
                format!("it watches {table:?}, which is not a table or view; correct the name, or add the migration")
            })?;
        }
        Ok(())
    }
}

/// The member table without its heartbeats; `None` if it is unreadable, which the task "trust store" reports.
async fn member_rows(node: &Node) -> Option<Vec<MemberRow>> {
    let mut rows = node.system_db.read(Consistency::Local, members::all).await.ok()?;
    rows.iter_mut().for_each(|row| row.last_heartbeat = Timestamp::default());
    Some(rows)
}

async fn members_differ(node: &Node, known: Option<Vec<MemberRow>>) {
    let mut changes = node.system_db.watch_rows(["core_cluster_members"]);
    while member_rows(node).await == known && changes.changed().await.is_ok() {}
}

struct EndAttemptOnDrop<'a>(&'a Task);

impl Drop for EndAttemptOnDrop<'_> {
    fn drop(&mut self) {
        self.0.set_running_attempt(None);
    }
}

/// Forgets the runs of a node, because the next one may belong to another cluster.
struct ResetOnDrop<'a>(&'a watch::Sender<RunProgress>);

impl Drop for ResetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.send_replace(RunProgress::default());
    }
}
