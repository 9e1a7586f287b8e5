//! Tracks the jobs running on this member, for status reports and for the next runner, which waits for them to stop.

use std::collections::BTreeMap;
use std::time::Duration;

use http::Method;
use microcluster_client::{JobStatus, Name, Timestamp};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::cluster::Node;
use crate::db::{AsInternal, Consistency, Database, Error, NodeId, ResponseTimeout};

/// The route at which members ask each other.
const ROUTE: &str = "/core/internal/jobs";
/// How long a member may take to respond.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

/// The jobs that run on one member.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RunningJobs {
    /// This member's generation as the job runner; `None` if it runs no jobs.
    pub generation: Option<u64>,
    #[serde(default)]
    pub jobs: BTreeMap<String, JobStatus>,
}

/// The jobs that run on this member.
#[derive(Debug, Default)]
pub(crate) struct JobProgress {
    jobs: Mutex<BTreeMap<String, JobStatus>>,
    generation: watch::Sender<Option<u64>>,
}

impl JobProgress {
    /// What this member reports.
    pub fn running(&self) -> RunningJobs {
        let generation = *self.generation.borrow();
        RunningJobs { generation, jobs: generation.map(|_| self.jobs.lock().clone()).unwrap_or_default() }
    }

    /// Waits until this member runs no jobs.
    pub async fn has_ended(&self) {
        // The sender lives as long as this does.
        let _ = self.generation.subscribe().wait_for(Option::is_none).await;
    }

    /// This member runs the jobs from now on.
    pub(super) fn begin(&self, generation: u64) {
        self.jobs.lock().clear();
        self.generation.send_replace(Some(generation));
    }

    /// All jobs on this member have stopped.
    pub(super) fn end(&self) {
        self.generation.send_replace(None);
    }

    /// Changes what is known of one job.
    pub(super) fn change(&self, job: &str, change: impl FnOnce(&mut JobStatus)) {
        change(self.jobs.lock().entry(job.to_owned()).or_default());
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

/// The jobs of the cluster for the status of a member.
pub(crate) async fn report(node: &Node, progress: &JobProgress) -> Result<BTreeMap<String, JobStatus>, Error> {
    if node.upgrades.check_serving().is_err() {
        // The tables may be missing until the upgrade.
        return Ok(BTreeMap::new());
    }
    let part = super::runner_election::RunnerLease::read(&node.system_db).await?;
    if part.generation == 0 {
        return Ok(BTreeMap::new());
    }
    let mut jobs = recorded(&node.system_db).await?;
    let running = if part.member == node.id { Some(progress.running()) } else { ask(node, part.member).await };
    let name = node.system_db.status().nodes.get(&part.member).and_then(|peer| peer.name.parse::<Name>().ok());
    if let Some(running) = running.filter(|running| running.generation == Some(part.generation)) {
        jobs = running.jobs;
        jobs.values_mut().for_each(|job| job.member.clone_from(&name));
    }
    Ok(jobs)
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
