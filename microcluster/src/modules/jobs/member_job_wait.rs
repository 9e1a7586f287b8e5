//! Waits until every member has run a member job for all acknowledged writes.

use std::time::Duration;

use http::Method;
use microcluster_client::Name;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::Jobs;
use super::definition::JobKind;
use super::member_job::{CURRENT_JOB, MemberJob, RunOutcome};
use crate::db::{AsInternal, Consistency, ResponseTimeout};
use crate::error::{Error, Result};
use crate::membership::local::phase::Phase;
use crate::membership::tables::members::{self, MemberRow, RowRole};
use crate::membership::upgrade::Replica;
use crate::node::Node;
use crate::state::{Need, State, machine_name};
use crate::tasks::join_all;

const ROUTE: &str = "/core/internal/member-jobs";
/// How long a lagging member tries to learn of new members before it asks those that it knows.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);

/// Asks a member for a run that covers a log index.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct RunRequest {
    job: String,
    index: u64,
    timeout_ms: u32,
    /// When the wait started on this member.
    #[serde(skip, default = "Instant::now")]
    started_at: Instant,
}

/// The member that has called [`State::wait_for_job`].
#[derive(Clone, Copy, PartialEq, Eq)]
enum Waiter {
    ThisMember,
    OtherMember,
}

/// # Waiting for member jobs
impl State {
    /// Waits until every member has run a [member job](crate::Builder::member_job) that sees all writes that were
    /// acknowledged before the call. Returns the result of each member, including this one, sorted by name.
    ///
    /// ```
    /// use std::time::Duration;
    ///
    /// use microcluster::{Result, State};
    ///
    /// async fn host_add(state: &State, host: &str) -> Result<()> {
    ///     state.database()?.execute("INSERT INTO hosts (name) VALUES (?1)", (host,)).await?;
    ///     for (member, result) in state.wait_for_job("hosts", Duration::from_secs(10)).await {
    ///         println!("{member}: {result:?}");
    ///     }
    ///     Ok(())
    /// }
    /// ```
    ///
    /// | [`Error::status`] | meaning |
    /// |---|---|
    /// | 404 | The member has no such job, for example because it runs an earlier release. |
    /// | 500 | The run failed. |
    /// | 503 | There is no quorum, or the member is down, is being rebuilt or removed, or waits for an upgrade. |
    /// | 504 | The run did not finish within `timeout`. |
    ///
    /// A member that is being removed runs the job only for its own calls during
    /// [`pre_remove`](crate::Hooks::pre_remove).
    ///
    /// An error does not undo the write, and the member catches up by itself. The list is never empty: if this daemon
    /// is not a member, or if a job waits for itself, it has one error.
    ///
    /// A member that is unresponsive for 5 s counts as down.
    #[must_use = "the job can fail on each member"]
    pub async fn wait_for_job(&self, name: &str, timeout: Duration) -> Vec<(Name, Result<()>)> {
        wait_for_members(self, name, timeout).await.unwrap_or_else(|error| {
            let host = || machine_name().parse().or_else(|_| "localhost".parse()).ok();
            self.name().or_else(host).map(|name| (name, Err(error))).into_iter().collect()
        })
    }
}

/// Waits for the run on this member, on behalf of another one.
pub(crate) async fn wait_for_local_run(jobs: &Jobs, state: &State, request: &RunRequest) -> Result<RunOutcome> {
    wait_for_run(jobs, state, request, Waiter::OtherMember).await
}

async fn wait_for_run(jobs: &Jobs, state: &State, request: &RunRequest, waiter: Waiter) -> Result<RunOutcome> {
    let node = state.node()?;
    let jobs = &jobs.member_jobs.all;
    let Some(job) = jobs.iter().find(|job| *job.job.name == request.job && job.job.kind != JobKind::MemberTask) else {
        return Err(request.no_such_job(&node.name));
    };
    node.upgrades.check(Replica::Serving)?;
    let run = async {
        let applied = node.app_db.applied_index_watch().wait_for(|applied| *applied >= request.index).await.map(drop);
        applied.map_err(|_| crate::db::Error::ShuttingDown)?;
        run_in_phase(&node, job, request.index, waiter).await
    };
    let unavailable = || Error::unavailable("the member is joining, restarting or stopping");
    if state.member().is_err() {
        return Err(unavailable());
    }
    tokio::select! {
        biased;
        () = node.phase.draining() => Err(unavailable()),
        outcome = run => outcome,
        () = tokio::time::sleep_until(request.deadline()) => Err(match state.check(Need::Started).is_ok() {
            true => request.timed_out(&node.name),
            false => Error::timeout("member jobs start after the hook on_start, which has not returned"),
        }),
    }
}

/// Waits for a run that covers `index`, unless a removal holds the job.
async fn run_in_phase(node: &Node, job: &MemberJob, index: u64, waiter: Waiter) -> Result<RunOutcome> {
    loop {
        let mut changes = node.phase.changes();
        let phase = node.phase.get();
        let is_in_pre_remove = phase == Phase::PreRemove && waiter == Waiter::ThisMember;
        if phase <= *job.job.kind.phases().end() || is_in_pre_remove {
            tokio::select! {
                outcome = job.run_covering(index, is_in_pre_remove) => return Ok(outcome),
                () = changes.changed() => continue,
            }
        }
        if node.is_being_removed(Consistency::Local).await? {
            return Err(Error::unavailable("the member is being removed, and has stopped its member jobs"));
        }
        // The removal has just failed.
        changes.changed().await;
    }
}

async fn wait_for_members(state: &State, job: &str, timeout: Duration) -> Result<Vec<(Name, Result<()>)>> {
    if CURRENT_JOB.try_with(|current| **current == *job).unwrap_or(false) {
        let message = format!("the member job {job:?} cannot wait for itself; call `wait_for_job` from a handler");
        // Logged too, because callers often tolerate the errors of single members.
        tracing::error!("{message}");
        return Err(Error::internal(message));
    }
    let node = state.node()?;
    let timeout_ms = timeout.as_millis().try_into().unwrap_or(u32::MAX);
    let mut request = RunRequest { job: job.to_owned(), index: 0, timeout_ms, started_at: Instant::now() };
    match tokio::time::timeout_at(request.deadline(), node.system_db.internal().read_index()).await {
        Ok(Ok(index)) => request.index = index.max(node.app_db.seen_index()),
        failed => {
            let error = || match &failed {
                Ok(Err(error)) => Error::unavailable(format!("cannot wait for the member job {job:?}: {error}")),
                _ if node.system_db.status().has_quorum => {
                    Error::timeout(format!("the leader has not confirmed the latest write within {timeout:?}"))
                }
                _ => Error::unavailable(format!("cannot wait for the member job {job:?} without a quorum")),
            };
            return Ok(full_members(&node).await?.into_iter().map(|row| (row.identity.name, Err(error()))).collect());
        }
    }
    let mut applied = node.app_db.applied_index_watch();
    let caught_up = async { applied.wait_for(|applied| *applied >= request.index).await.is_ok() };
    tokio::time::timeout_at(request.started_at + CATCH_UP_TIMEOUT.min(timeout / 2), caught_up).await.ok();
    let rows = full_members(&node).await?;
    let results = join_all(rows.iter().map(|row| wait_for_member(state, &node, row, &request))).await;
    if results.iter().all(|result| result.as_ref().is_err_and(|error| error.status() == 404)) {
        tracing::error!(job, "no member has this job; pass a name from `member_job` to `wait_for_job`");
    }
    Ok(rows.into_iter().map(|row| row.identity.name).zip(results).collect())
}

/// This member and those that are neither joining nor leaving, sorted by name.
async fn full_members(node: &Node) -> Result<Vec<MemberRow>> {
    let mut rows = node.system_db.read(Consistency::Local, members::all).await?;
    rows.retain(|row| row.id == node.id || !matches!(row.role, RowRole::Pending | RowRole::Leaving));
    rows.sort_by(|one, other| one.identity.name.cmp(&other.identity.name));
    Ok(rows)
}

async fn wait_for_member(state: &State, node: &Node, member: &MemberRow, request: &RunRequest) -> Result<()> {
    let outcome = match member.id == node.id {
        true => wait_for_run(&state.built_in::<Jobs>(), state, request, Waiter::ThisMember).await?,
        false => wait_for_remote_run(node, member, request).await?,
    };
    let Some(cause) = outcome.error else { return Ok(()) };
    let (job, name) = (&request.job, &member.identity.name);
    let message = outcome.message.as_deref().unwrap_or("`microctl status` shows the cause");
    Err(Error::internal(format!("the member job {job:?} failed on {name}: {message}")).caused_by(cause))
}

async fn wait_for_remote_run(node: &Node, member: &MemberRow, request: &RunRequest) -> Result<RunOutcome> {
    let (name, peer) = (&member.identity.name, member.peer());
    let down = || Error::unavailable(format!("{name} is down or unreachable; it runs the job when it is back"));
    let client = node.peers.client_of(name, member.identity.address).timeout(request.timeout()).notification();
    let response = tokio::select! {
        biased;
        () = tokio::time::sleep_until(request.deadline()) => return Err(request.timed_out(name)),
        response = client.query(Method::POST, ROUTE, request) => response,
        () = node.system_db.internal().gone(member.id, &peer.address, ResponseTimeout::LONG_WORK) => return Err(down()),
    };
    response.map_err(|error| match error.code() {
        Some(404) => request.no_such_job(name),
        Some(504) => request.timed_out(name),
        Some(_) => Error::unavailable(format!("{name} cannot run the job now: {error}")),
        None => down().caused_by(error),
    })
}

impl RunRequest {
    fn timeout(&self) -> Duration {
        Duration::from_millis(self.timeout_ms.into())
    }

    fn deadline(&self) -> Instant {
        self.started_at + self.timeout()
    }

    fn no_such_job(&self, member: &Name) -> Error {
        Error::not_found(format!("{member} has no member job {:?}; check the name, or upgrade that member", self.job))
    }

    fn timed_out(&self, member: &Name) -> Error {
        Error::timeout(format!("{member} has not finished the member job {:?} within {:?}", self.job, self.timeout()))
    }
}
