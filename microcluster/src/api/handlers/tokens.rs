//! Handlers that create, list and revoke join tokens.

use microcluster_client::{Empty, Secret, TokenRecord, TokenRequest};

use crate::api::envelope::{ApiResponse, EMPTY};
use crate::api::extract::{Body, PathName, StrictBody};
use crate::error::Result;
use crate::state::State;

/// GET `/core/control/tokens`
pub async fn tokens_list(state: State) -> Result<ApiResponse<Vec<TokenRecord>>> {
    Ok(ApiResponse(state.node()?.tokens.list().await?))
}

/// POST `/core/control/tokens`
pub async fn token_add(state: State, Body(request): Body<TokenRequest>) -> Result<ApiResponse<Secret>> {
    Ok(ApiResponse(state.node()?.tokens.add(request.name, request.expire_after).await?))
}

/// GET `/core/1.0/tokens`: the same, for members and admins over TLS.
pub async fn join_tokens_list(state: State) -> Result<ApiResponse<Vec<TokenRecord>>> {
    tokens_list(state).await
}

/// POST `/core/1.0/tokens`: the same, for members and admins over TLS.
pub async fn join_token_add(
    state: State,
    StrictBody(request): StrictBody<TokenRequest>,
) -> Result<ApiResponse<Secret>> {
    token_add(state, Body(request)).await
}

/// DELETE `/core/1.0/tokens/{name}`
pub async fn token_revoke(state: State, PathName(name): PathName) -> Result<ApiResponse<Empty>> {
    state.node()?.tokens.revoke(name).await?;
    Ok(EMPTY)
}

/// DELETE `/core/control/tokens/{name}`: the same, on the path that the newest clients of the Go daemon use.
pub async fn control_token_revoke(state: State, name: PathName) -> Result<ApiResponse<Empty>> {
    token_revoke(state, name).await
}
