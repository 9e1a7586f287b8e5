//! Reads the request's idempotency key, and rejects a request whose key or lock would not be honoured.

use microcluster_client::internal::key_headers::{KEY, LOCK_GROUP, REQUIRE_KEY, require_key};
use microcluster_client::internal::{PeerCall, QueryString};

use super::exchange::Call;
use crate::api::caller::is_forwarded;
use crate::api::context::RequestContext;
use crate::api::route::{Placement, Tracking};
use crate::error::Error;
use crate::retries::key::RequestKey;
use crate::retries::locks::HeldLocks;

/// Whether a request still needs its member.
#[derive(PartialEq, Eq)]
pub(super) enum Identified {
    MayRun,
    /// The key has a record. Any member can respond from it, even if the member that ran the request is down or
    /// removed.
    Repetition,
}

pub(super) async fn identify(call: &mut Call) -> Result<Identified, Error> {
    if call.request.headers().contains_key(LOCK_GROUP) {
        inherit_locks(call)?;
    }
    if call.route.tracking.has_records() {
        return Box::pin(read_key(call)).await;
    }
    let Call { route, request, .. } = call;
    if request.method().is_safe() || route.is_idempotent {
        return Ok(Identified::MayRun);
    }
    let has_key = request.headers().contains_key(KEY);
    // The client says that it means the daemon's guarantee, and not one that the handler may give.
    let is_required = request.headers().contains_key(REQUIRE_KEY);
    if route.tracking == Tracking::Sql {
        return if is_required && !has_key { Err(key_missing()) } else { Ok(Identified::MayRun) };
    }
    if !is_required && (!has_key || route.own_inputs.reads_key) {
        return Ok(Identified::MayRun);
    }
    Err(if is_required && is_forwarded(request) {
        Error::unavailable("the member that has to run the request does not track this route yet; upgrade it")
    } else {
        Error::bad_request(format!(
            "this route is not tracked, so a repetition could run twice; send the request without an Idempotency-Key{}",
            if route.is_core() {
                ""
            } else {
                ", or give the route `tracked()` or the extractor `Once`, or `idempotent()` if its handler requires \
                 and honours the key itself"
            }
        ))
    })
}

/// Lets the handler's peer calls share its caller's locks. A tracked request does this later, after it has added its
/// own lock.
fn inherit_locks(Call { route, request, .. }: &mut Call) -> Result<(), Error> {
    let context = RequestContext::of(request.extensions())?.clone();
    let locks = HeldLocks::of_caller(&context, request.headers_mut());
    if locks.has_names() && !route.tracking.is_tracked() {
        locks.pass_on(&context);
    }
    Ok(())
}

fn key_missing() -> Error {
    Error::bad_request(format!("a request with {REQUIRE_KEY} needs an Idempotency-Key"))
}

async fn read_key(Call { route, state, request, .. }: &mut Call) -> Result<Identified, Error> {
    let mut key = RequestKey::read(route, request).await?;
    if key.key.is_none() && request.headers().contains_key(REQUIRE_KEY) && !is_forwarded(request) {
        return Err(key_missing());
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
    let is_for_receiver = match route.placement {
        Placement::Here => true,
        Placement::Target => QueryString::of(request.uri()).value("target").is_none(),
        Placement::Leader(_) => false,
    };
    key.is_for_each_member =
        is_for_receiver && !is_forwarded(request) && PeerCall::of(request.headers()) == Some(PeerCall::FanOut);
    key.is_repetition =
        may_be_forwarded && route.tracking != Tracking::InTransaction && key.find(state).await?.is_some();
    let identified = if key.is_repetition { Identified::Repetition } else { Identified::MayRun };
    request.extensions_mut().insert(key);
    Ok(identified)
}
