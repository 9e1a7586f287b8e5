//! Runs the jobs that this member has and the job runner lacks, as in an upgrade or with a module that a flag enables.
//!
//! The members that have such a job race to claim it. The others then ask the winner regularly, and claim the job again
//! once it no longer runs there. If all members have the same jobs, the only cost is one request per takeover.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use super::active_jobs::{ActiveJobs, JobHost};
use super::definition::Job;
use super::progress::{RunningJobs, ask};
use super::runner_election::{CHECK_INTERVAL, LAST_RESORT_DELAY, RunnerLease, last_resorts};
use super::tenure::Claim;
use crate::db::{Consistency, Error, NodeId};
use crate::tasks::join_all;

/// This member as a deputy of one job runner.
pub(super) struct Deputy {
    host: JobHost,
    runner: RunnerLease,
    /// The jobs that the runner lacks, once it has responded.
    lacking: Option<Vec<Job>>,
    active: BTreeMap<String, ActiveJobs>,
    /// The claims at the previous check. A newer one is not doubted yet, because its member may be about to start.
    claims: BTreeMap<String, Claim>,
    /// Since when all checks have found a job vacant.
    vacant_since: BTreeMap<String, Instant>,
    next_check: Instant,
}

impl Deputy {
    pub fn new(host: JobHost, runner: RunnerLease) -> Deputy {
        let (active, claims, vacant_since) = Default::default();
        Deputy { host, runner, lacking: None, active, claims, vacant_since, next_check: Instant::now() }
    }

    /// The generation of the runner.
    pub fn generation(&self) -> u64 {
        self.runner.generation
    }

    /// Starts and stops those of `jobs` that the runner lacks. Returns after which time to call it again.
    pub async fn check(&mut self, jobs: &[Job]) -> Result<Option<Duration>, Error> {
        if self.lacking.as_ref().is_some_and(Vec::is_empty) {
            return Ok(None);
        }
        if Instant::now() >= self.next_check {
            if self.lacking.is_none() {
                self.lacking = self.ask_runner(jobs).await;
            }
            self.follow_claims().await?;
            self.next_check = Instant::now() + CHECK_INTERVAL;
        }
        Ok(Some(self.next_check.saturating_duration_since(Instant::now())))
    }

    /// Cancels the jobs, and waits for them to stop.
    pub async fn stop(&mut self) {
        join_all(self.active.values().map(ActiveJobs::stop)).await;
        self.active.clear();
    }

    /// The runner reports its generation only after the jobs of its predecessor, and of those deputies, have stopped.
    async fn ask_runner(&self, jobs: &[Job]) -> Option<Vec<Job>> {
        let running = ask(&self.host.node, self.runner.member).await?;
        let lacking = jobs.iter().filter(|job| !running.jobs.contains_key(&*job.name));
        (running.generation == Some(self.runner.generation)).then(|| lacking.cloned().collect())
    }

    async fn follow_claims(&mut self) -> Result<(), Error> {
        let Some(lacking) = self.lacking.clone().filter(|jobs| !jobs.is_empty()) else { return Ok(()) };
        // One confirmation serves all jobs.
        if let Some(active) = self.active.values_mut().next()
            && active.confirm().await.is_none()
        {
            self.stop().await;
            return Ok(());
        }
        let (node, mut responses) = (self.host.node.clone(), BTreeMap::new());
        // At least as new as this member's own claims.
        let claims = Claim::all(&node.system_db, Consistency::AtLeast(node.system_db.seen_index())).await?;
        let is_last_resort = last_resorts(&node.system_db).await?.contains(&node.id);
        for job in lacking {
            let vacant_since = self.vacant_since.remove(&*job.name).unwrap_or_else(Instant::now);
            let name = job.name.to_string();
            let claim = claims.get(&name).copied().unwrap_or_default();
            if let Some(active) = self.active.get(&name) {
                if active.tenure.claim != Some(claim.number) {
                    active.stop().await;
                    self.active.remove(&name);
                    tracing::info!(job = name, "another member has taken over a job");
                }
            } else if self.is_vacant(&name, claim, &mut responses).await {
                if is_last_resort && vacant_since.elapsed() < LAST_RESORT_DELAY {
                    self.vacant_since.insert(name, vacant_since);
                } else if let Some(tenure) = claim.take(&node.system_db, &name, node.id, self.runner.generation).await?
                {
                    tracing::info!(job = name, "this member runs a job that the job runner lacks");
                    self.active.insert(name, ActiveJobs::start(&self.host, tenure, vec![job]));
                }
            }
        }
        self.claims = claims;
        Ok(())
    }

    /// Whether no other member runs a job. `responses` has those of the members that this check has already asked.
    async fn is_vacant(&self, job: &str, claim: Claim, responses: &mut BTreeMap<NodeId, RunningJobs>) -> bool {
        let node = &self.host.node;
        if claim.generation != self.runner.generation || claim.member == node.id {
            return true;
        }
        if self.claims.get(job) != Some(&claim) {
            return false;
        }
        let running = match responses.remove(&claim.member) {
            Some(running) => running,
            None => ask(node, claim.member).await.unwrap_or_default(),
        };
        let is_vacant = !running.has_claim(job, claim);
        responses.insert(claim.member, running);
        is_vacant
    }
}
