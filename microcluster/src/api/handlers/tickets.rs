//! Handlers that list, create and revoke tickets.

use microcluster_client::{Empty, Secret, TicketRecord, TicketRequest};

use crate::api::envelope::{ApiResponse, EMPTY};
use crate::api::extract::{Body, PathName};
use crate::error::Error;
use crate::state::State;

/// GET `/core/1.0/tickets`
pub(in crate::api) async fn tickets_list(state: State) -> Result<ApiResponse<Vec<TicketRecord>>, Error> {
    Ok(ApiResponse(state.node()?.fleet.tickets().await?))
}

/// POST `/core/1.0/tickets`
pub(in crate::api) async fn ticket_add(
    state: State,
    Body(request): Body<TicketRequest>,
) -> Result<ApiResponse<Secret>, Error> {
    Ok(ApiResponse(state.node()?.fleet.add_ticket(request).await?))
}

/// DELETE `/core/1.0/tickets/{name}`
pub(in crate::api) async fn ticket_revoke(state: State, PathName(name): PathName) -> Result<ApiResponse<Empty>, Error> {
    state.node()?.fleet.revoke_ticket(name).await?;
    Ok(EMPTY)
}
