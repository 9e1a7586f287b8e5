//! Handlers that list, create and revoke tickets.

use microcluster_client::{Empty, Secret, TicketRecord, TicketRequest};

use crate::api::core_action::{CONTROL_BODY_MAX, Chapter, Route, delete, get, post};
use crate::api::envelope::{ApiResponse, EMPTY};
use crate::api::extract::{PathName, StrictBody};
use crate::error::Result;
use crate::modules::fleet::Fleet;
use crate::state::State;

pub(crate) fn routes() -> Vec<Route> {
    Chapter::Fleet.routes([
        get("/core/1.0/tickets", "List the tickets", tickets_list).details("Sorted by name, without their secrets."),
        post("/core/1.0/tickets", "Create a ticket", ticket_add)
            .body_limit(CONTROL_BODY_MAX)
            .details(
                "Machines register with the ticket and wait for approval. The ticket is shown only once. \
                 `expire_after` is in nanoseconds, and defaults to 30 days; 0 means never.",
            )
            .fails(400, "A ticket with automatic approval needs an expiry and a maximum number of uses.")
            .fails(409, "A ticket of that name already exists."),
        delete("/core/1.0/tickets/{name}", "Revoke a ticket", ticket_revoke)
            .details("Pending registrations with this ticket are deleted. Approved machines still join.")
            .fails(404, "There is no ticket of that name."),
    ])
}

async fn tickets_list(state: State) -> Result<ApiResponse<Vec<TicketRecord>>> {
    Ok(ApiResponse(Fleet::of(&state)?.tickets().await?))
}

async fn ticket_add(state: State, StrictBody(request): StrictBody<TicketRequest>) -> Result<ApiResponse<Secret>> {
    Ok(ApiResponse(Fleet::of(&state)?.add_ticket(request).await?))
}

async fn ticket_revoke(state: State, PathName(name): PathName) -> Result<ApiResponse<Empty>> {
    Fleet::of(&state)?.revoke_ticket(name).await?;
    Ok(EMPTY)
}
