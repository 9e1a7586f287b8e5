//! Handlers that list, create and revoke tickets.

use microcluster_client::{Empty, Secret, TicketRecord, TicketRequest};

use crate::api::envelope::{ApiResponse, EMPTY};
use crate::api::extract::{PathName, StrictBody};
use crate::error::Result;
use crate::state::State;

/// GET `/core/1.0/tickets`
pub async fn tickets_list(state: State) -> Result<ApiResponse<Vec<TicketRecord>>> {
    Ok(ApiResponse(state.node()?.fleet.tickets().await?))
}

/// POST `/core/1.0/tickets`
pub async fn ticket_add(state: State, StrictBody(request): StrictBody<TicketRequest>) -> Result<ApiResponse<Secret>> {
    Ok(ApiResponse(state.node()?.fleet.add_ticket(request).await?))
}

/// DELETE `/core/1.0/tickets/{name}`
pub async fn ticket_revoke(state: State, PathName(name): PathName) -> Result<ApiResponse<Empty>> {
    state.node()?.fleet.revoke_ticket(name).await?;
    Ok(EMPTY)
}
