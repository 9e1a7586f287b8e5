//! Handlers that create, list and revoke join tokens.

use microcluster_client::{Empty, Secret, TokenRecord, TokenRequest};

use crate::api::envelope::{ApiResponse, EMPTY};
use crate::api::extract::{Body, PathName};
use crate::error::Error;
use crate::state::State;

/// GET `/core/control/tokens`
pub(in crate::api) async fn tokens_list(state: State) -> Result<ApiResponse<Vec<TokenRecord>>, Error> {
    Ok(ApiResponse(state.node()?.tokens.list().await?))
}

/// POST `/core/control/tokens`
pub(in crate::api) async fn token_add(
    state: State,
    Body(request): Body<TokenRequest>,
) -> Result<ApiResponse<Secret>, Error> {
    Ok(ApiResponse(state.node()?.tokens.add(request.name, request.expire_after).await?))
}

/// GET `/core/1.0/tokens`: the same, for members and admins over TLS.
pub(in crate::api) async fn join_tokens_list(state: State) -> Result<ApiResponse<Vec<TokenRecord>>, Error> {
    tokens_list(state).await
}

/// POST `/core/1.0/tokens`: the same, for members and admins over TLS.
pub(in crate::api) async fn join_token_add(
    state: State,
    request: Body<TokenRequest>,
) -> Result<ApiResponse<Secret>, Error> {
    token_add(state, request).await
}

/// DELETE `/core/1.0/tokens/{name}`
pub(in crate::api) async fn token_revoke(state: State, PathName(name): PathName) -> Result<ApiResponse<Empty>, Error> {
    state.node()?.tokens.revoke(name).await?;
    Ok(EMPTY)
}

/// DELETE `/core/control/tokens/{name}`: the same, on the path that the newest clients of the Go daemon use.
pub(in crate::api) async fn control_token_revoke(state: State, name: PathName) -> Result<ApiResponse<Empty>, Error> {
    token_revoke(state, name).await
}
