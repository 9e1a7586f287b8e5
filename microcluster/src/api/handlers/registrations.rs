//! Handlers that list, approve and reject registered machines, and that serve those machines' own requests.

use axum::extract::Path;
use microcluster_client::{Approval, Empty, Fingerprint, RegistrationRecord};

use crate::api::caller::Caller;
use crate::api::envelope::{ApiResponse, EMPTY};
use crate::api::extract::{Body, Flags, StrictBody};
use crate::cluster::fleet::filter::{Subject, matching};
use crate::cluster::fleet::registrations::{RegistrationRequest, RegistrationResponse};
use crate::error::{Error, Result};
use crate::state::State;

/// GET `/core/1.0/registrations`, with `?filter=EXPRESSION` only some of the machines.
pub async fn registrations_list(state: State, flags: Flags) -> Result<ApiResponse<Vec<RegistrationRecord>>> {
    let machines = state.node()?.fleet.registrations().await?;
    Ok(ApiResponse(match flags.text("filter") {
        Some(filter) => matching(Subject::Machine, filter, machines).await?,
        None => machines,
    }))
}

/// POST `/core/1.0/registrations/{fingerprint}`
pub async fn machine_approve(
    state: State,
    Path(machine): Path<String>,
    StrictBody(approval): StrictBody<Approval>,
) -> Result<ApiResponse<RegistrationRecord>> {
    Ok(ApiResponse(state.node()?.fleet.approve(fingerprint(&machine)?, approval).await?))
}

/// DELETE `/core/1.0/registrations/{fingerprint}`
pub async fn machine_refuse(state: State, Path(machine): Path<String>) -> Result<ApiResponse<Empty>> {
    state.node()?.fleet.reject(fingerprint(&machine)?).await?;
    Ok(EMPTY)
}

/// POST `/core/internal/registrations`: a machine registers with a ticket, or asks whether it is approved. Its
/// certificate is that of the connection.
pub async fn machine_register(
    state: State,
    caller: Caller,
    Body(request): Body<RegistrationRequest>,
) -> Result<ApiResponse<RegistrationResponse>> {
    let machine = match caller {
        Caller::Certificate(machine) => Some(machine),
        _ => None,
    };
    Ok(ApiResponse(state.node()?.fleet.register(machine, request).await?))
}

fn fingerprint(text: &str) -> Result<Fingerprint> {
    text.parse().map_err(|e: microcluster_client::FingerprintError| Error::bad_request(e.to_string()))
}
