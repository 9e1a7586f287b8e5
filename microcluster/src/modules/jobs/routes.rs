//! Handlers for calls between members about jobs and presence.

use http::Method;

use crate::api::core_action::{Chapter, Route, core_action};
use crate::api::envelope::ApiResponse;
use crate::api::extract::Body;
use crate::error::Result;
use crate::modules::jobs::presence::{PresenceQuery, PresenceReport};
use crate::modules::jobs::{RunOutcome, RunRequest, RunningJobs, wait_for_local_run};
use crate::state::State;

pub(crate) fn routes() -> Vec<Route> {
    Chapter::Internal.routes([
        core_action(Method::GET, "/core/internal/jobs", jobs_show),
        core_action(Method::POST, "/core/internal/member-jobs", member_job_wait).attached(),
        core_action(Method::POST, "/core/internal/presence", presence_show).unlogged().attached(),
    ])
}

/// The jobs that run on this member. The next job runner waits until they have stopped.
async fn jobs_show(state: State) -> ApiResponse<RunningJobs> {
    ApiResponse(state.components().job_progress.running())
}

/// Waits until this member has run a job for a log index.
async fn member_job_wait(state: State, Body(request): Body<RunRequest>) -> Result<ApiResponse<RunOutcome>> {
    Ok(ApiResponse(wait_for_local_run(&state, &request).await?))
}

/// Asks which of the given names have recently sent this member a heartbeat, or passes a heartbeat to the leader.
async fn presence_show(state: State, Body(query): Body<PresenceQuery>) -> Result<ApiResponse<PresenceReport>> {
    Ok(ApiResponse(state.components().heartbeats.respond(&state.node()?.system_db, &query).await))
}
