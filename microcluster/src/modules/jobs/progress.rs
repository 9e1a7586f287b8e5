//! Tracks the jobs running on this member, for status reports and for the next runner, which waits for them to stop.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use http::Method;
use microcluster_client::{JobStatus, Name, Timestamp};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use super::definition::Job;
use super::tenure::{Claim, Tenure};
use crate::db::{AsInternal, Consistency, Database, Error, NodeId, ResponseTimeout};
use crate::membership::upgrade::Replica;
use crate::node::Node;
use crate::tasks::join_all;

/// The route at which members ask each other.
const ROUTE: &str = "/core/internal/jobs";
/// How long a member may take to respond.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

/// The jobs that run on one member.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RunningJobs {
    /// This member's generation as the job runner; `None` if it is not the runner.
    pub generation: Option<u64>,
    #[serde(default)]
    pub jobs: BTreeMap<String, JobStatus>,
    /// The numbers of its claims, for the jobs that it runs as a deputy.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    claims: BTreeMap<String, u64>,
}

/// The jobs that run on this member.
#[derive(Debug, Default)]
pub(crate) struct JobProgress {
    /// The names of the application's jobs, wherever they run.
    declared: Vec<String>,
    running: watch::Sender<RunningJobs>,
}

impl RunningJobs {
    /// Whether the member runs a job under this claim.
    pub(super) fn has_claim(&self, job: &str, claim: Claim) -> bool {
        self.claims.get(job) == Some(&claim.number)
    }
}

impl JobProgress {
    pub fn new(declared: &[Job]) -> JobProgress {
        JobProgress { declared: declared.iter().map(|job| job.name.to_string()).collect(), ..JobProgress::default() }
    }

    /// What this member reports.
    pub fn running(&self) -> RunningJobs {
        self.running.borrow().clone()
    }

    /// Waits until this member runs no jobs.
    pub async fn has_ended(&self) {
        // The sender lives as long as this does.
        let _ = self.running.subscribe().wait_for(|running| running.jobs.is_empty()).await;
    }

    /// This member runs these jobs from now on. They are listed immediately, because others run any that it lacks.
    pub(super) fn begin(&self, tenure: Tenure, jobs: &[Job]) {
        self.running.send_modify(|running| {
            let names = jobs.iter().map(|job| job.name.to_string());
            running.jobs.extend(names.clone().map(|name| (name, JobStatus::default())));
            match tenure.claim {
                Some(number) => running.claims.extend(names.map(|name| (name, number))),
                None => running.generation = Some(tenure.generation),
            }
        });
    }

    /// These jobs have stopped.
    pub(super) fn end(&self, tenure: Tenure, jobs: &[Job]) {
        self.running.send_modify(|running| {
            for job in jobs {
                running.jobs.remove(&*job.name);
                running.claims.remove(&*job.name);
            }
            if tenure.claim.is_none() {
                running.generation = None;
            }
        });
    }

    /// Changes what is known of one job, unless it has stopped.
    pub(super) fn change(&self, job: &str, change: impl FnOnce(&mut JobStatus)) {
        self.running.send_if_modified(|running| running.jobs.get_mut(job).map(change).is_some());
    }
}

/// Asks another member what it runs. Returns `None` if the member does not respond.
pub(super) async fn ask(node: &Node, member: NodeId) -> Option<RunningJobs> {
    let status = node.system_db.status();
    let peer = status.nodes.get(&member)?;
    let client = node.peers.client_of_peer(peer)?.timeout(RESPONSE_TIMEOUT).notification();
    tokio::select! {
        response = client.query::<RunningJobs>(Method::GET, ROUTE, ()) => response.ok(),
        () = node.system_db.internal().gone(member, &peer.address, ResponseTimeout::BEST_EFFORT) => None,
    }
}

/// The jobs of the cluster for the status of a member. A job that no member reports is listed without a member.
pub(crate) async fn report(node: &Node, progress: &JobProgress) -> Result<BTreeMap<String, JobStatus>, Error> {
    let declared = progress.declared.iter().map(|name| (name.clone(), JobStatus::default()));
    let mut jobs: BTreeMap<_, _> = declared.collect();
    jobs.extend(reported(node, progress).await?);
    Ok(jobs)
}

/// The jobs that a member runs, or whose failure is recorded.
async fn reported(node: &Node, progress: &JobProgress) -> Result<BTreeMap<String, JobStatus>, Error> {
    if node.upgrades.check(Replica::Serving).is_err() {
        // The tables may be missing until the upgrade.
        return Ok(BTreeMap::new());
    }
    let part = super::runner_election::RunnerLease::read(&node.system_db).await?;
    if part.generation == 0 {
        return Ok(BTreeMap::new());
    }
    let mut jobs = recorded(&node.system_db).await?;
    // Nothing clears the failure of a job that a release has removed.
    jobs.retain(|name, _| progress.declared.contains(name));
    let running = running_on(node, progress, part.member).await;
    if running.generation == Some(part.generation) {
        jobs = running.jobs;
    }
    jobs.extend(of_deputies(node, progress, part.generation).await?);
    Ok(jobs)
}

/// The jobs that the deputies of this generation's runner are running.
pub(super) async fn of_deputies(
    node: &Node,
    progress: &JobProgress,
    generation: u64,
) -> Result<BTreeMap<String, JobStatus>, Error> {
    // The status must not need a quorum.
    let mut claims = Claim::all(&node.system_db, Consistency::Local).await?;
    claims.retain(|_, claim| claim.generation == generation);
    let members: BTreeSet<NodeId> = claims.values().map(|claim| claim.member).collect();
    let mut jobs = BTreeMap::new();
    for running in join_all(members.into_iter().map(|member| running_on(node, progress, member))).await {
        let claimed = claims.iter().filter(|(job, claim)| running.has_claim(job, **claim));
        jobs.extend(claimed.filter_map(|(job, _)| Some((job.clone(), running.jobs.get(job)?.clone()))));
    }
    Ok(jobs)
}

/// The jobs of this or another member, each with that member's name. Empty if the member does not respond.
async fn running_on(node: &Node, progress: &JobProgress, member: NodeId) -> RunningJobs {
    let mut running = if member == node.id { progress.running() } else { ask(node, member).await.unwrap_or_default() };
    let name = node.system_db.status().nodes.get(&member).and_then(|peer| peer.name.parse::<Name>().ok());
    running.jobs.values_mut().for_each(|job| job.member.clone_from(&name));
    running
}

/// The failing jobs in the replicated state.
async fn recorded(db: &Database) -> Result<BTreeMap<String, JobStatus>, Error> {
    let sql = "SELECT name, failing_since, error FROM core_cluster_jobs WHERE error IS NOT NULL";
    let rows = db.query(Consistency::Local, sql, (), |row| {
        let mut job = JobStatus::default();
        job.failing_since = row.get::<_, Option<String>>(1)?.and_then(|time| time.parse::<Timestamp>().ok());
        job.error = row.get(2)?;
        Ok((row.get::<_, String>(0)?, job))
    });
    Ok(rows.await?.into_iter().collect())
}
