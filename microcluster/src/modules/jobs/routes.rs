//! Handlers for calls between members about jobs and presence.

use std::sync::Arc;

use axum::Extension;
use http::Method;

use super::Jobs;
use super::member_job::RunOutcome;
use super::member_job_wait::{RunRequest, wait_for_local_run};
use super::presence::{PresenceQuery, PresenceReport};
use super::progress::RunningJobs;
use crate::api::core_action::{Chapter, Route, core_action};
use crate::api::envelope::ApiResponse;
use crate::api::extract::Body;
use crate::error::Result;
use crate::state::State;

pub(crate) fn routes() -> Vec<Route> {
    Chapter::Internal.routes([
        core_action(Method::GET, "/core/internal/jobs", jobs_show),
        core_action(Method::POST, "/core/internal/member-jobs", member_job_wait).attached(),
        core_action(Method::POST, "/core/internal/presence", presence_show).unlogged().attached(),
    ])
}

/// The jobs that run on this member. The next job runner waits until they have stopped.
async fn jobs_show(jobs: Extension<Arc<Jobs>>) -> ApiResponse<RunningJobs> {
    ApiResponse(jobs.progress.running())
}

/// Waits until this member has run a job for a log index.
async fn member_job_wait(
    state: State,
    jobs: Extension<Arc<Jobs>>,
    Body(request): Body<RunRequest>,
) -> Result<ApiResponse<RunOutcome>> {
    Ok(ApiResponse(wait_for_local_run(&jobs, &state, &request).await?))
}

/// Asks which of the given names have recently sent this member a heartbeat, or passes a heartbeat to the leader.
async fn presence_show(
    state: State,
    jobs: Extension<Arc<Jobs>>,
    Body(query): Body<PresenceQuery>,
) -> Result<ApiResponse<PresenceReport>> {
    Ok(ApiResponse(jobs.heartbeats.respond(&state.node()?.system_db, &query).await))
}
