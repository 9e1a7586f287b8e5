//! Handlers that create, list and revoke join tokens.

use microcluster_client::{Empty, Secret, TokenRecord, TokenRequest};

use crate::api::core_action::{CONTROL_BODY_MAX, Chapter, Route, delete, get, post};
use crate::api::envelope::{ApiResponse, EMPTY};
use crate::api::extract::{Body, PathName, StrictBody};
use crate::error::Result;
use crate::state::State;

pub(crate) fn routes() -> Vec<Route> {
    Chapter::Tokens.routes([
        delete("/core/1.0/tokens/{name}", "Revoke a join token", token_revoke)
            .fails(404, "There is no token of that name."),
        get("/core/1.0/tokens", "List the join tokens over TLS", join_tokens_list)
            .with_secrets()
            .details("Like `GET /core/control/tokens`, for admins."),
        post("/core/1.0/tokens", "Create a join token over TLS", join_token_add)
            .body_limit(CONTROL_BODY_MAX)
            .details("Like `POST /core/control/tokens`, for admins.")
            .fails(409, "A token or member of that name already exists."),
        get("/core/control/tokens", "List the join tokens", tokens_list)
            .with_secrets()
            .on_socket()
            .details("Returns the unused tokens, sorted by name."),
        post("/core/control/tokens", "Create a join token", token_add)
            .on_socket()
            .body_limit(CONTROL_BODY_MAX)
            .details(
                "The token lets one machine join once, under this name. `expire_after` is in nanoseconds, and \
                 defaults to 3 hours; 0 means never.",
            )
            .fails(409, "A token or member of that name already exists."),
        delete("/core/control/tokens/{name}", "Revoke a join token over the control socket", control_token_revoke)
            .on_socket()
            .details("Equivalent to `DELETE /core/1.0/tokens/{name}`, for clients of the Go daemon.")
            .fails(404, "There is no token of that name."),
    ])
}

async fn tokens_list(state: State) -> Result<ApiResponse<Vec<TokenRecord>>> {
    Ok(ApiResponse(state.node()?.tokens.list().await?))
}

async fn token_add(state: State, Body(request): Body<TokenRequest>) -> Result<ApiResponse<Secret>> {
    Ok(ApiResponse(state.node()?.tokens.add(request.name, request.expire_after).await?))
}

async fn join_tokens_list(state: State) -> Result<ApiResponse<Vec<TokenRecord>>> {
    tokens_list(state).await
}

async fn join_token_add(state: State, StrictBody(request): StrictBody<TokenRequest>) -> Result<ApiResponse<Secret>> {
    token_add(state, Body(request)).await
}

async fn token_revoke(state: State, PathName(name): PathName) -> Result<ApiResponse<Empty>> {
    state.node()?.tokens.revoke(name).await?;
    Ok(EMPTY)
}

async fn control_token_revoke(state: State, name: PathName) -> Result<ApiResponse<Empty>> {
    token_revoke(state, name).await
}
