//! Runs the member jobs: at the start, after changes of their tables or the members, and once per interval.
//!
//! Each run first notes the applied log index, and so covers all writes up to it. The result stays in memory.
//! Caches use the same loop, and member tasks the same runs.

mod member_task;

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join;
use microcluster_client::{Backoff, Timestamp};
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use tracing::Instrument;

use super::definition::{Job, JobKind};
use super::execution::{Ended, run_once};
use crate::aligned_timers::due;
use crate::cluster::Node;
use crate::cluster::members::{self, MemberRow};
use crate::db::{Consistency, Watch, WatchingJob};
use crate::state::{Lifecycle, LoadedValue, PreviousRun, State};
use crate::supervisor::{RetryPolicy, Task};
use crate::tasks::Tasks;

const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));
/// How long changes coalesce after a run, unless a caller waits for the next one.
const COALESCING_TIME: Duration = Duration::from_millis(50);
/// A job may be triggering itself if its tables keep changing during its runs. After this many, it is throttled.
const RETRIGGERS_MAX: u32 = 20;
const THROTTLED_COALESCING_TIME: Duration = Duration::from_secs(1);
/// How long a starting member looks for a quorum before it loads the caches that allow stale values.
const QUORUM_WAIT: Duration = Duration::from_secs(1);

tokio::task_local! {
    /// The name of the member job that the current task runs.
    pub(super) static CURRENT_JOB: Arc<str>;
}

/// The member jobs, member tasks and caches of a daemon.
#[derive(Default)]
pub(crate) struct MemberJobs(pub(super) Vec<Arc<MemberJob>>);

pub(super) struct MemberJob {
    pub job: Job,
    pub phase: watch::Sender<RunProgress>,
    /// Notified by callers that need another run.
    requested: Notify,
}

#[derive(Default)]
pub(super) struct RunProgress {
    is_running: bool,
    /// The last finished run, with the log index that it covers.
    pub last_run: Option<(u64, RunOutcome)>,
    /// The result of a cache's last successful run.
    pub value: Option<LoadedValue>,
    /// A cache has had a run for all writes since the member last gained a quorum, and the quorum still holds.
    pub has_caught_up: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct RunOutcome {
    /// Why the run failed, with all causes.
    pub error: Option<String>,
    /// The part of the error that the application's clients may see.
    pub message: Option<String>,
}

/// Starts the member jobs. They stop with `node`, and start again with its successor after a rebuild or a move.
pub(crate) fn spawn_member_jobs(state: &State, node: &Arc<Node>, tasks: &Tasks) {
    for job in &state.components().member_jobs.0 {
        let (name, context) = (format!("{} {}", job.noun(), job.job.name), (job.clone(), state.clone(), node.clone()));
        state.supervisor().spawn(tasks, &name, &context, |(job, state, node), task| async move {
            let span = tracing::info_span!("job", job = &*job.job.name, member = node.name.as_str());
            job.supervise(&state, &node, &task).instrument(span).await;
        });
    }
}

impl MemberJobs {
    /// Separates the member jobs from those of the job runner.
    pub fn split_off(jobs: Vec<Job>) -> (MemberJobs, Vec<Job>) {
        let (member_jobs, others): (Vec<_>, _) = jobs.into_iter().partition(|job| job.member_noun().is_some());
        let new = |job| Arc::new(MemberJob { job, phase: watch::Sender::default(), requested: Notify::new() });
        (MemberJobs(member_jobs.into_iter().map(new).collect()), others)
    }

    /// Waits for the current runs.
    pub async fn are_idle(&self) {
        for job in &self.0 {
            job.phase.subscribe().wait_for(|phase| !phase.is_running).await.ok();
        }
    }
}

impl MemberJob {
    /// Waits for a run that covers `index`, and requests one if necessary. The replica must have applied that index.
    pub async fn run_covering(&self, index: u64) -> RunOutcome {
        let mut phases = self.phase.subscribe();
        loop {
            match &*phases.borrow_and_update() {
                RunProgress { last_run: Some((covered, outcome)), .. } if *covered >= index => return outcome.clone(),
                RunProgress { is_running: false, .. } => self.requested.notify_one(),
                RunProgress { is_running: true, .. } => {}
            }
            // The sender lives as long as `self`.
            phases.changed().await.ok();
        }
    }

    async fn supervise(&self, state: &State, node: &Arc<Node>, task: &Task) {
        let _reset = ResetOnDrop(&self.phase);
        task.set_policy(RetryPolicy::strict(BACKOFF));
        if self.job.kind == JobKind::MemberTask {
            return member_task::keep_running(self, state, node, task).await;
        }
        self.wait_for_start(state, node).await;
        tokio::select! {
            () = self.repeat(state, node, task) => {}
            never = self.track_quorum(node), if self.job.cache().is_some() && !self.allows_stale() => match never {},
        }
    }

    async fn wait_for_start(&self, state: &State, node: &Arc<Node>) {
        // The hook `on_start` may use the caches, and does not run without a quorum.
        if self.job.cache().is_none() {
            state.has_started().await;
        }
        state.until(|now| is_member_as(now, node)).await;
        let is_alone = async {
            sleep(QUORUM_WAIT).await;
            node.system_db.status_watch().wait_for(|status| !status.has_quorum).await.is_ok()
        };
        tokio::select! {
            // A member that was down must not apply outdated rows to its machine.
            () = node.upgrades.wait_until_usable() => {}
            true = is_alone, if self.allows_stale() => {}
        }
    }

    async fn wait_until_serving(&self, node: &Node) {
        if self.allows_stale() {
            node.upgrades.wait_until_serving_locally().await;
        } else if node.upgrades.check_serving().is_err() {
            node.upgrades.wait_until_serving().await;
        }
    }

    async fn repeat(&self, state: &State, node: &Arc<Node>, task: &Task) {
        let (mut throttle, mut is_periodic) = (Throttle::default(), false);
        let (interval, follows_members) = (self.job.interval(), self.job.cache().is_none());
        loop {
            self.wait_until_serving(node).await;
            // All subscriptions precede the run, so that it misses no change.
            let members = if follows_members { member_rows(node).await } else { None };
            state.until(|now| is_member_as(now, node)).await;
            let (mut tables, mut trusted) = (self.watch_tables(node), node.trust.watch());
            let is_upgrading = node.upgrades.coming().is_some();
            let Some(index) = self.begin_run(state, node) else { return };
            let watch = self.watch_run(state, node, task, std::mem::take(&mut is_periodic), members.clone());
            let ended = tokio::select! {
                biased;
                never = watch => match never {},
                ended = self.run(state, node, is_upgrading) => ended,
            };
            let error = ended.as_ref().map(|ended| ended.error.as_deref());
            let has_succeeded = error == Some(None);
            match error {
                // The cache's table does not exist before the upgrade, so this is no failure that needs an operator.
                Some(Some(error)) if is_upgrading && !follows_members && self.check_tables(node).await.is_err() => {
                    tracing::debug!(error, "a cache waits for the upgrade");
                }
                Some(Some(error)) => task.failed(error),
                Some(None) => task.succeeded(),
                None => {}
            }
            let (mut is_retriggered, end_index) = (tables.changed().now_or_never().is_some(), node.app_db.seen_index());
            if self.end_run(index, ended).is_none() {
                continue;
            }
            let changed = async {
                if is_retriggered {
                    return;
                }
                tokio::select! {
                    // A write of the run may have returned before this replica has applied it.
                    changed = tables.changed() => is_retriggered = changed.is_ok_and(|index| index <= end_index),
                    () = members_differ(node, members), if follows_members => {}
                    // `State::trusted_members` follows the table with a delay.
                    Ok(()) = trusted.changed(), if follows_members => {}
                    () = node.upgrades.wait_until_upgraded(), if is_upgrading => {}
                }
            };
            tokio::select! {
                _ = join(changed, sleep(throttle.coalescing_time())) => {}
                () = self.requested.notified() => {}
                () = task.retry_due() => {}
                () = due(interval.unwrap_or_default()), if has_succeeded && interval.is_some() => is_periodic = true,
            }
            throttle.note(is_retriggered, task);
        }
    }

    /// Returns the log index that the run covers, or `None` if the daemon stops.
    fn begin_run(&self, state: &State, node: &Node) -> Option<u64> {
        self.phase.send_modify(|phase| phase.is_running = true);
        if state.stopping().is_cancelled() {
            return None;
        }
        // This run serves the requests so far.
        self.requested.notified().now_or_never();
        Some(*node.app_db.applied_index_watch().borrow())
    }

    /// Publishes the result of a run. One that was cancelled has none.
    fn end_run(&self, index: u64, ended: Option<Ended>) -> Option<RunOutcome> {
        let Some(Ended { error, message, mut loaded, .. }) = ended else {
            self.phase.send_modify(|phase| (phase.is_running, phase.last_run) = (false, None));
            return None;
        };
        let outcome = RunOutcome { error, message };
        self.phase.send_modify(|phase| {
            (phase.is_running, phase.last_run) = (false, Some((index, outcome.clone())));
            // The previous value may be large, so it is dropped outside the lock.
            if loaded.is_some() {
                std::mem::swap(&mut phase.value, &mut loaded);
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
            let mut tables = self.watch_tables(node);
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
        let watching = WatchingJob { kind: self.noun(), name: self.job.name.clone(), tables: self.job.tables.clone() };
        watching.scope(CURRENT_JOB.scope(self.job.name.clone(), self.run_until_stop(state, node))).await
    }

    /// Runs the job once. Returns `None` if the run was cancelled, because it may then have skipped its work.
    async fn run_until_stop(&self, state: &State, node: &Arc<Node>) -> Option<Ended> {
        let cancelled = CancellationToken::new();
        let _cancel = cancelled.clone().drop_guard();
        let previous = match &self.phase.borrow().last_run {
            Some((_, RunOutcome { error: None, .. })) => PreviousRun::Succeeded,
            Some(_) => PreviousRun::Failed,
            None => PreviousRun::Unknown,
        };
        let mut run = std::pin::pin!(run_once(&self.job, state, node, cancelled.clone(), None, previous));
        tokio::select! {
            biased;
            () = stops_serving(state, node) => {}
            ended = &mut run => return Some(ended),
        }
        cancelled.cancel();
        run.await;
        None
    }

    fn watch_tables(&self, node: &Node) -> Watch {
        match self.job.cache() {
            Some(_) => node.app_db.watch_rows(&self.job.tables),
            None => node.app_db.watch(&self.job.tables),
        }
    }

    fn noun(&self) -> &'static str {
        self.job.member_noun().unwrap_or("job")
    }

    fn allows_stale(&self) -> bool {
        self.job.cache().is_some_and(|cache| cache.allows_stale)
    }

    async fn check_tables(&self, node: &Node) -> Result<(), String> {
        let sql = "SELECT 1 FROM sqlite_schema WHERE type = 'table' AND name = ?1 COLLATE NOCASE";
        for table in &self.job.tables {
            let found = node.system_db.query_row(Consistency::Local, sql, (table.as_str(),), |_| Ok(())).await;
            found.map_err(|error| error.to_string())?.ok_or_else(|| {
                format!(
                    "it watches {table:?}, which is not a table; correct the name, add the migration, \
                     or list the tables behind a view"
                )
            })?;
        }
        Ok(())
    }
}

/// Completes when the member shuts down, moves, leaves or is rebuilt.
pub(super) async fn stops_serving(state: &State, node: &Arc<Node>) {
    state.stopping().run_until_cancelled(state.until(|now| !is_member_as(now, node))).await;
}

fn is_member_as(lifecycle: &Lifecycle, node: &Arc<Node>) -> bool {
    matches!(lifecycle, Lifecycle::Member(current) if Arc::ptr_eq(current, node))
}

/// The member table without its heartbeats; `None` if it is unreadable, which the task "trust store" reports.
async fn member_rows(node: &Node) -> Option<Vec<MemberRow>> {
    let mut rows = node.system_db.read(Consistency::Local, members::all).await.ok()?;
    rows.iter_mut().for_each(|row| row.last_heartbeat = Timestamp::default());
    Some(rows)
}

async fn members_differ(node: &Node, known: Option<Vec<MemberRow>>) {
    let mut changes = node.system_db.watch(["core_cluster_members"]);
    while member_rows(node).await == known && changes.changed().await.is_ok() {}
}

/// Slows a job whose tables keep changing while it runs.
#[derive(Default)]
struct Throttle {
    retriggers: u32,
    has_warned: bool,
}

impl Throttle {
    fn note(&mut self, is_retriggered: bool, task: &Task) {
        // One run without a change does not reset the count, because other writes can hide that of the job.
        self.retriggers =
            if is_retriggered { RETRIGGERS_MAX.min(self.retriggers + 1) } else { self.retriggers.saturating_sub(2) };
        if self.retriggers == RETRIGGERS_MAX && !std::mem::replace(&mut self.has_warned, true) {
            task.warn(
                "the job's tables keep changing while it runs, so it is slowed to one run per second; if it triggers \
                 itself, make it write only when a row differs, or to a table that it does not watch",
            );
        }
    }

    fn coalescing_time(&self) -> Duration {
        if self.retriggers < RETRIGGERS_MAX { COALESCING_TIME } else { THROTTLED_COALESCING_TIME }
    }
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
