//! Reads the request's idempotency key, and rejects a request whose key or lock would not be honoured.

use microcluster_client::internal::key_headers::{REQUIRE_KEY, require_key};

use super::exchange::Call;
use crate::api::forwarding::proxy::is_forwarded;
use crate::api::rare_headers;
use crate::api::route::{Placement, Tracking};
use crate::api::tracking::key::RequestKey;
use crate::error::Error;

/// Whether a request still needs its member.
#[derive(PartialEq, Eq)]
pub(super) enum Identified {
    MayRun,
    /// Any member can respond from the record, also if the one that has run the request is down or removed.
    Repetition,
}

pub(super) async fn identify(call: &mut Call) -> Result<Identified, Error> {
    if call.route.tracking != Tracking::None {
        return Box::pin(read_key(call)).await;
    }
    if call.request.method().is_safe() || !rare_headers::contains(call.request.headers(), &REQUIRE_KEY) {
        return Ok(Identified::MayRun);
    }
    Err(match is_forwarded(&call.request) {
        true => Error::unavailable("the member that has to run the request does not track this route yet; upgrade it"),
        false => Error::bad_request(
            "this route is not tracked, so a repetition could run twice; send a plain request, or give the route \
             `tracked()` or the extractor `Once`",
        ),
    })
}

async fn read_key(Call { route, state, request, .. }: &mut Call) -> Result<Identified, Error> {
    let mut key = RequestKey::read(route, request).await?;
    if key.key.is_none() && request.headers().contains_key(REQUIRE_KEY) && !is_forwarded(request) {
        return Err(Error::bad_request(format!("a request with {REQUIRE_KEY} needs an Idempotency-Key")));
    }
    if key.key.is_some() || route.tracking.lock().is_some() {
        // The member that this one forwards to may run another release.
        require_key(request.headers_mut());
    }
    let may_be_forwarded = match route.placement {
        Placement::Here => false,
        Placement::Target => request.uri().query().is_some() && !is_forwarded(request),
        Placement::Leader(_) => !is_forwarded(request),
    };
    key.is_repetition =
        may_be_forwarded && route.tracking != Tracking::InTransaction && key.find(state).await?.is_some();
    let identified = if key.is_repetition { Identified::Repetition } else { Identified::MayRun };
    request.extensions_mut().insert(key);
    Ok(identified)
}
