//! Registers jobs.

use crate::jobs::{run_jobs, spawn_member_jobs};
use crate::module::{Module, NodeContext, Start};

pub(super) fn module() -> Module {
    Module::built_in().node_task("jobs", Start::Listening, |it, _| spawn_jobs(it)).node_task(
        "presence",
        Start::Converted,
        |it, task| it.state.components().heartbeats.clone().track_uptime(it.node.system_db.clone(), task),
    )
}

/// Spawns the job runner and a task for each member job. They wait for the phases of the node.
async fn spawn_jobs(NodeContext { state, node, tasks }: NodeContext) {
    let jobs = state.components().runner_jobs.clone();
    if !jobs.is_empty() {
        // Critical, because nothing else would cancel the jobs when another member takes over.
        let runner = run_jobs(jobs, state.clone(), node.clone(), tasks.clone());
        tasks.spawn("job runner", state.supervisor().critical("job runner", Box::pin(runner)));
    }
    spawn_member_jobs(&state, &node, &tasks);
}
