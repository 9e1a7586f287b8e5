//! Jobs: application work that runs on one cluster member at a time, or on every member (`member_job`, which also
//! runs each `member_task` and `cache`).
//!
//! A replicated row records which member is the job runner. The leader takes that role if it is serving requests;
//! otherwise another serving member does (`runner_election`). Each takeover is a log entry with a new generation. A
//! job's writes carry its generation as a fencing token, and every member rejects writes from an older generation when
//! it applies them (`db::Fence`). A former runner that has not yet learned of its successor therefore cannot write.
//!
//! A member that never leads takes the role only after it has been vacant for a while, and any other member takes it
//! from such a member.
//!
//! A job that the runner lacks runs on one of the members that have it, under the same generation (`deputy`).

mod active_jobs;
mod cache;
mod cache_contact;
mod cache_sources;
mod declarations;
mod definition;
mod deputy;
mod execution;
mod last_success;
mod member_job;
mod member_job_set;
mod member_job_wait;
pub(crate) mod presence;
mod progress;
mod retry_backoff;
mod routes;
mod runner_election;
mod runner_failover;
mod scheduler;
mod tenure;

use std::sync::Arc;

use crate::application::Application;
use crate::membership::upgrade::Replica;
use crate::module::{Module, NodeContext};
use crate::state::{Need, StopStep};
use definition::Job;
use member_job_set::MemberJobs;
use presence::RecentHeartbeats;
use progress::JobProgress;

pub(crate) use last_success::last_successes;
pub(crate) use progress::report;

/// The jobs, caches and presence groups of a daemon.
pub(crate) struct Jobs {
    /// The jobs that one member runs at a time.
    runner_jobs: Vec<Job>,
    /// Those of them that are running on this member.
    pub progress: Arc<JobProgress>,
    /// The member jobs, member tasks and caches, which run on every member.
    pub member_jobs: MemberJobs,
    /// The latest heartbeats of the presence groups.
    heartbeats: Arc<RecentHeartbeats>,
}

pub(super) fn module(jobs: Arc<Jobs>) -> Module {
    Module::built_in()
        .core_routes_with(jobs.clone(), routes::routes)
        .node_task_with(jobs.clone(), "jobs", Need::Node(Replica::Open), |jobs, it, _| jobs.spawn(it))
        .node_task_with(jobs.heartbeats.clone(), "presence", Need::Node(Replica::Converted), |heartbeats, it, task| {
            heartbeats.track_uptime(it.node.system_db.clone(), task)
        })
        .before_stop(jobs.clone(), Jobs::finish_before)
        .shared(jobs)
}

impl Jobs {
    pub fn declared(application: &Application) -> Result<Jobs, String> {
        let jobs = application.declared::<Job>();
        definition::check(&jobs)?;
        let (member_jobs, runner_jobs) = MemberJobs::split_off(jobs);
        let presence_groups = runner_jobs.iter().filter_map(Job::presence_group).map(str::to_owned);
        let heartbeats = Arc::new(RecentHeartbeats::new(presence_groups));
        Ok(Jobs { progress: Arc::new(JobProgress::new(&runner_jobs)), heartbeats, runner_jobs, member_jobs })
    }

    /// Spawns the job runner and a task for each member job. They wait for the phases of the node.
    async fn spawn(self: Arc<Self>, NodeContext { state, node, tasks }: NodeContext) {
        if !self.runner_jobs.is_empty() {
            let progress = self.progress.clone();
            let host =
                active_jobs::JobHost { state: state.clone(), node: node.clone(), progress, tasks: tasks.clone() };
            let runner = runner_failover::run_jobs(self.runner_jobs.clone(), host);
            // Critical, because nothing else would cancel the jobs when another member takes over.
            tasks.spawn("job runner", state.supervisor().critical("job runner", Box::pin(runner)));
        }
        member_job_set::spawn_member_jobs(&self, &state, &node, &tasks);
    }

    /// Waits for the jobs that run on this member, which return by themselves when its node drains.
    async fn finish_before(self: Arc<Self>, step: StopStep) {
        let limit = match step {
            StopStep::Hook(hook) => return self.member_jobs.finish_before(hook).await,
            // The jobs are cancelled by now, and drop themselves after their grace period.
            StopStep::StopMember => execution::GRACE * 2,
            // The next job runner starts the jobs once they have stopped here.
            StopStep::Drain(limit) => limit,
            StopStep::StepDown(_) | StopStep::CloseDatabase { .. } | StopStep::Exit => return,
        };
        let idle = async { tokio::join!(self.progress.has_ended(), self.member_jobs.are_idle()) };
        tokio::time::timeout(limit, idle).await.ok();
    }
}
