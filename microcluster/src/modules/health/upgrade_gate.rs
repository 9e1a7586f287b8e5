//! The gate of a rolling upgrade: a member has finished its step once `status` finds no error in it.

use std::sync::Arc;

use axum::Extension;
use microcluster_client::{Timestamp, UpgradeReport, UpgradeRequest};

use super::Sources;
use super::diagnosis::{self, Problem, Survey};
use super::record::{self, Tests};
use crate::api::caller::Caller;
use crate::api::core_action::{CONTROL_BODY_MAX, Chapter, Route, VIEWERS, get, post};
use crate::api::envelope::ApiResponse;
use crate::api::extract::StrictBody;
use crate::error::Result;
use crate::membership::upgrade::Replica;
use crate::node::Node;
use crate::retries::routes::add_running_requests;
use crate::state::{Need, State};

pub(super) fn routes() -> Vec<Route> {
    Chapter::Cluster.routes([
        get("/core/1.0/upgrade", "Show the status of a rolling upgrade", upgrade_show)
            .need(Need::Member(Replica::Open))
            .proxy_target()
            .without_quorum()
            .reserved()
            .groups(&[VIEWERS])
            .details(
                "Shows which members are upgraded, which one is next, what blocks the upgrade, and the downtime that \
                 clients will notice.",
            ),
        post("/core/1.0/upgrade", "Continue an upgrade without unresponsive members", upgrade_continue)
            .body_limit(CONTROL_BODY_MAX)
            .details("They remain members, and serve requests again once they run the new version.")
            .fails(404, "There is no member of that name.")
            .fails(409, "The member is responding, or no member runs a newer version."),
    ])
}

async fn upgrade_show(
    state: State,
    sources: Extension<Arc<Sources>>,
    caller: Caller,
) -> Result<ApiResponse<UpgradeReport>> {
    let node = state.node()?;
    let mut report = node.upgrades.report().await?;
    if report.is_settled && report.error.is_none() {
        Box::pin(check_member(&mut report, &sources, &state, &node, &caller)).await;
    }
    add_running_requests(&mut report, &node, &caller).await;
    Ok(ApiResponse(report))
}

async fn upgrade_continue(
    state: State,
    sources: Extension<Arc<Sources>>,
    caller: Caller,
    StrictBody(request): StrictBody<UpgradeRequest>,
) -> Result<ApiResponse<UpgradeReport>> {
    state.node()?.upgrades.skip_members(&request.without).await?;
    upgrade_show(state, sources, caller).await
}

/// Adds this member's errors, and the work that has yet to show whether it fails.
async fn check_member(report: &mut UpgradeReport, sources: &Sources, state: &State, node: &Node, caller: &Caller) {
    let is_waiting = node.upgrades.check(Replica::Serving).is_err();
    if is_waiting {
        let work = "its jobs and tasks have not run, and its health checks do not count";
        report.untested.push(format!("the member waits for the others, so {work}"));
    } else {
        // Before the record is collected, so that the record has the failure of each run that counts as finished.
        sources.jobs.member_jobs.add_unproven(report, node.upgrades.coming().is_some());
    }
    let record = record::collect(sources, state, node, caller, Tests::None).await;
    let survey = Survey::of_record(node.name.clone(), node.address, record);
    let mut problems = diagnosis::of_contact(&survey, Timestamp::now());
    problems.retain(|problem| !matches!(problem, Problem::Waits { .. }));
    report.application_problems.extend(problems.iter().map(Problem::to_string));
    if !is_waiting && !survey.report.jobs.is_empty() {
        let jobs = survey.report.jobs.into_keys().collect::<Vec<_>>().join(", ");
        report.untested.push(format!("the jobs that run on only one member, which `microctl status` checks: {jobs}"));
    }
    report.is_settled = report.application_problems.is_empty();
}
