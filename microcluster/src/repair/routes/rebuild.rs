//! The handler for members that need to be rebuilt.

use axum::extract::{FromRequest, Request};
use axum::response::{IntoResponse, Response};
use http::Method;

use crate::api::core_action::{Chapter, Route, TLS, core_action};
use crate::api::envelope::{ApiResponse, EMPTY};
use crate::api::extract::{Body, PathName};
use crate::api::forwarding::leader_forwarding::{self, Outcome};
use crate::error::Result;
use crate::repair::readmission::RebuildRequest;
use crate::state::State;

pub(crate) fn routes() -> Vec<Route> {
    Chapter::Internal
        .routes([core_action(Method::POST, "/core/internal/cluster/{name}/rebuild", member_readmit).on(TLS)])
}

/// A member with corrupt files rejoins. The request is noted before it is forwarded, because a majority without data
/// leaves no leader, and `status` has to say why.
async fn member_readmit(state: State, PathName(name): PathName, request: Request) -> Result<Response> {
    let node = state.node()?;
    node.liveness.record_rebuild_request(name.clone());
    let request = match leader_forwarding::to_leader(&state, request).await? {
        Outcome::Here(request) => request,
        Outcome::Responded(response) => return Ok(response),
    };
    let Body(request) = Body::<RebuildRequest>::from_request(request, &state).await?;
    if request.returns_permit {
        node.rebuild_permits.take_back(request.member_id).await;
        return Ok(EMPTY.into_response());
    }
    if request.asks_for_permit {
        node.rebuild_permits.grant(&request).await?;
        return Ok(EMPTY.into_response());
    }
    // The readmission cannot be undone, and this leader may share the member's fault.
    node.rebuild_permits.check_source(request.free_bytes).await?;
    Ok(ApiResponse(node.joins.readmit(name, request).await?).into_response())
}
