//! The handler at which the two sides of a recovery from quorum loss meet.

use axum::Extension;
use axum::response::{IntoResponse, Response};
use http::{HeaderMap, Method};

use crate::api::context::RequestContext;
use crate::api::core_action::{Chapter, Route, RouteAccess, TLS, core_action};
use crate::api::envelope::ApiResponse;
use crate::error::{Error, Result};
use crate::membership::observation::liveness::Introduction;
use crate::membership::routes;
use crate::membership::upgrade::Replica;
use crate::state::{Need, State};

pub(crate) fn routes() -> Vec<Route> {
    Chapter::Internal.routes([
        // Open, because removed members and the other side of a recovery ask here. The handler checks the certificate.
        core_action(Method::GET, "/core/internal/membership", side_show)
            .need(Need::Member(Replica::Open))
            .on(TLS)
            .callers(RouteAccess::Open),
    ])
}

/// A caller that introduces itself in a header receives this member's introduction. Any other learns whether it is a
/// member.
async fn side_show(state: State, context: Extension<RequestContext>, headers: HeaderMap) -> Result<Response> {
    let Some((header, certificate)) = headers.get(Introduction::HEADER).zip(context.connection.certificate) else {
        return Ok(routes::membership_show(state, context).await?.into_response());
    };
    let other = serde_json::from_slice(header.as_bytes())
        .map_err(|error| Error::bad_request(format!("the header {} is invalid: {error}", Introduction::HEADER)))?;
    let own = state.node()?.liveness.welcome(certificate, &other).await?;
    let own = own.ok_or_else(|| Error::forbidden("only daemons of this cluster may introduce themselves"))?;
    Ok(ApiResponse(own).into_response())
}
