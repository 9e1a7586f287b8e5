//! Handlers that list, approve and reject registered machines, and that serve those machines' own requests.

use std::sync::Arc;

use axum::Extension;
use axum::extract::Path;
use http::Method;
use microcluster_client::{Approval, Empty, Fingerprint, RegistrationRecord};

use crate::api::caller::Caller;
use crate::api::core_action::{
    APPROVERS, CONTROL_BODY_MAX, Chapter, FILTER_ERRORS, Route, RouteAccess, TLS, VIEWERS, core_action, delete, get,
    post,
};
use crate::api::envelope::{ApiResponse, EMPTY};
use crate::api::extract::{Body, Flags, StrictBody};
use crate::error::{Error, Result};
use crate::membership::filter::{Subject, matching};
use crate::modules::fleet::Fleet;
use crate::modules::fleet::registrations::{Polls, RegistrationRequest, RegistrationResponse};
use crate::state::State;

pub(crate) fn routes() -> Vec<Route> {
    Chapter::Fleet.routes([
        get("/core/1.0/registrations", "List the registered machines", registrations_list)
            .groups(&[VIEWERS, APPROVERS])
            .details("Returns those that are not members yet, oldest first.")
            .query(
                "filter",
                "A CEL expression, such as `machine.ticket == 'rack-a'`. `machine` has the fields of the response.",
            )
            .fails_with(FILTER_ERRORS),
        post("/core/1.0/registrations/{fingerprint}", "Approve a machine", machine_approve)
            .groups(&[APPROVERS])
            .body_limit(CONTROL_BODY_MAX)
            .details("The machine then joins. The call is idempotent.")
            .fails(404, "No such machine has registered.")
            .fails(409, "A member, a token or another machine already has the name."),
        delete("/core/1.0/registrations/{fingerprint}", "Reject a machine", machine_refuse)
            .groups(&[APPROVERS])
            .details("The machine stays rejected until it is approved or has not polled for a day.")
            .fails(404, "No such machine has registered.")
            .fails(409, "The machine is already a member."),
        // Only the leader records the machines' polls.
        core_action(Method::POST, "/core/internal/registrations", machine_register)
            .callers(RouteAccess::Token)
            .leader_only()
            .body_limit(CONTROL_BODY_MAX)
            .on(TLS)
            .unlogged(),
    ])
}

async fn registrations_list(state: State, flags: Flags) -> Result<ApiResponse<Vec<RegistrationRecord>>> {
    let machines = Fleet::of(&state)?.registrations().await?;
    Ok(ApiResponse(match flags.text("filter") {
        Some(filter) => matching(Subject::Machine, filter, machines).await?,
        None => machines,
    }))
}

async fn machine_approve(
    state: State,
    Path(machine): Path<String>,
    StrictBody(approval): StrictBody<Approval>,
) -> Result<ApiResponse<RegistrationRecord>> {
    Ok(ApiResponse(Fleet::of(&state)?.approve(fingerprint(&machine)?, approval).await?))
}

async fn machine_refuse(state: State, Path(machine): Path<String>) -> Result<ApiResponse<Empty>> {
    Fleet::of(&state)?.reject(fingerprint(&machine)?).await?;
    Ok(EMPTY)
}

/// A machine registers with a ticket, or asks whether it is approved. Its certificate is that of the connection.
async fn machine_register(
    state: State,
    caller: Caller,
    Extension(polls): Extension<Arc<Polls>>,
    Body(request): Body<RegistrationRequest>,
) -> Result<ApiResponse<RegistrationResponse>> {
    let machine = match caller {
        Caller::Certificate(machine) => Some(machine),
        _ => None,
    };
    Ok(ApiResponse(Fleet::of(&state)?.register(&polls, machine, request).await?))
}

fn fingerprint(text: &str) -> Result<Fingerprint> {
    text.parse().map_err(|e: microcluster_client::FingerprintError| Error::bad_request(e.to_string()))
}
