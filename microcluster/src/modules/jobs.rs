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

use crate::membership::upgrade::Replica;
use crate::module::{Module, NodeContext};
use crate::state::Need;

pub(crate) use cache::cache_job;
pub(crate) use definition::{Job, JobKind, check};
pub(crate) use execution::GRACE;
pub(crate) use last_success::last_successes;
pub(crate) use member_job::RunOutcome;
pub(crate) use member_job_set::MemberJobs;
pub(crate) use member_job_wait::{RunRequest, wait_for_local_run};
pub(crate) use progress::{JobProgress, RunningJobs, report};

pub(super) fn module() -> Module {
    Module::built_in()
        .core_routes(routes::routes)
        .node_task("jobs", Need::Node(Replica::Open), |it, _| spawn_jobs(it))
        .node_task("presence", Need::Node(Replica::Converted), |it, task| {
            it.state.components().heartbeats.clone().track_uptime(it.node.system_db.clone(), task)
        })
}

/// Spawns the job runner and a task for each member job. They wait for the phases of the node.
async fn spawn_jobs(NodeContext { state, node, tasks }: NodeContext) {
    let jobs = state.components().runner_jobs.clone();
    if !jobs.is_empty() {
        // Critical, because nothing else would cancel the jobs when another member takes over.
        let runner = runner_failover::run_jobs(jobs, state.clone(), node.clone(), tasks.clone());
        tasks.spawn("job runner", state.supervisor().critical("job runner", Box::pin(runner)));
    }
    member_job_set::spawn_member_jobs(&state, &node, &tasks);
}
