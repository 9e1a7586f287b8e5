//! Decides which member runs the handler, and forwards the request if that is another one.

use axum::response::Response;
use http::Method;

use super::exchange::Call;
use crate::api::context::RequestContext;
use crate::api::forwarding::leader_forwarding::to_leader;
use crate::api::forwarding::target_forwarding::{check_ignored, to_target};
use crate::api::route::{Outcome, Placement};
use crate::error::Error;

#[allow(clippy::large_enum_variant, reason = "it is matched immediately")]
pub(super) enum Placed {
    Here(Call),
    Elsewhere(Response),
}

pub(super) async fn place(mut call: Call) -> Result<Placed, Error> {
    check_ignored(&call.route, &call.state, &mut call.request)?;
    // A deletion would otherwise run without its misspelt filter or condition.
    if call.request.method() == Method::DELETE
        && let Some(context) = call.request.extensions_mut().get_mut::<RequestContext>()
    {
        context.has_strict_query = call.route.own_inputs.has_sole_query();
    }
    let forwarded = match call.route.placement {
        Placement::Leader(Some(forward)) => forward(&call.state, call.request),
        Placement::Leader(None) => Box::pin(to_leader(&call.state, call.request)),
        Placement::Target if call.request.uri().query().is_some() => Box::pin(to_target(&call.state, call.request)),
        Placement::Target | Placement::Here => return Ok(Placed::Here(call)),
    };
    Ok(match forwarded.await? {
        Outcome::Here(request) => Placed::Here(Call { request, ..call }),
        Outcome::Responded(response) => Placed::Elsewhere(response),
    })
}
