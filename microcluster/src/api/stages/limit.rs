//! Limits the body, and takes the request's slot and memory. Only authorized callers can therefore hold them.

use std::sync::Arc;

use axum::body::HttpBody;
use http::StatusCode;
use http::header::CONTENT_LENGTH;
use parking_lot::Mutex;
use tokio::sync::OwnedSemaphorePermit;

use super::authorize::Authorized;
use super::exchange::{Call, Exchange};
use crate::api::auth::revocation::cut_off_request;
use crate::api::context::{BodySizeLimit, SqlClient};
use crate::api::forwarding::proxy;
use crate::api::limits::admission_control::{client_key, request_slot};
use crate::api::limits::body_limits;
use crate::api::limits::memory_metering::Metered;
use crate::api::request_scope::{Grant, RequestScope};
use crate::api::route::{Capacity, RouteAccess};
use crate::api::slots::RequestSlot;
use crate::db::Requester;
use crate::error::Error;

/// What a request holds until its handler returns.
pub(super) struct Allotment {
    pub scope: RequestScope,
    pub metered: Option<Metered>,
}

pub(super) async fn limit(exchange: &mut Exchange<'_>, access: &Authorized) -> Result<(Call, Allotment), Error> {
    limit_body(exchange, access)?;
    let slot = match exchange.route.access {
        RouteAccess::Token => RequestSlot::Token(Box::pin(token_slot(exchange)).await?),
        _ if exchange.route.capacity == Capacity::Shared => {
            RequestSlot::Share(request_slot(exchange.context, client_key(exchange.context))?)
        }
        _ => RequestSlot::Unlimited,
    };
    let Exchange { route, context, request, .. } = exchange;
    let key = slot.client();
    let metered = Metered::admit(route, context, key, request)?;
    let scope = RequestScope {
        requester: Requester {
            key,
            description: Some(Arc::new(SqlClient::of(context, request))),
            ..Requester::default()
        },
        calls: None,
        memory: metered.as_ref().map(|metered| metered.memory.clone()),
        grant: Grant { slot: Some(Arc::new(Mutex::new(slot))), revocation: None },
    };
    context.is_for_leader = route.placement.is_leader();
    context.forward_timeout = proxy::timeout(route, context.state.settings().hook_timeout);
    request.extensions_mut().insert(context.clone());
    let call = Call {
        route: Arc::clone(route),
        state: context.state.clone(),
        request: std::mem::take(request),
        revocation: access.enforced().cloned(),
    };
    Ok((call, Allotment { scope, metered }))
}

/// The member that runs the handler counts and times the bytes, so that a forwarded request fails as a direct one does.
fn limit_body(exchange: &mut Exchange<'_>, access: &Authorized) -> Result<(), Error> {
    let Exchange { route, context, request, unread, .. } = exchange;
    unread.lend(request, route.body.bytes_max);
    let length = if request.body().is_end_stream() { None } else { request.headers().get(CONTENT_LENGTH) };
    let length = length.and_then(|value| value.to_str().ok()?.parse::<usize>().ok());
    context.body_max = BodySizeLimit { bytes: route.body.bytes_max, is_adjustable: !route.is_core() };
    if length.is_some_and(|length| length > route.body.bytes_max) {
        return Err(body_limits::too_large(context.body_max));
    }
    context.body_timeout = route.body.timeout.unwrap_or(context.body_timeout);
    if access.is_revocable {
        cut_off_request(&access.revocation, request);
    }
    Ok(())
}

/// Reads the body before it takes a slot, so that slow clients do not occupy the slots.
async fn token_slot(exchange: &mut Exchange<'_>) -> Result<OwnedSemaphorePermit, Error> {
    let Exchange { context, request, token_slots, .. } = exchange;
    let body = std::mem::take(request.body_mut());
    *request.body_mut() = body_limits::read(context, body).await?.into();
    // A joiner waits longer for its admission after a 429. The other requests with a token are retried after a 503.
    let is_admission = request.uri().path() == "/core/internal/cluster";
    let status = if is_admission { StatusCode::TOO_MANY_REQUESTS } else { StatusCode::SERVICE_UNAVAILABLE };
    let slot = Arc::clone(token_slots).try_acquire_owned();
    slot.map_err(|_| Error::new(status, "too many concurrent join requests; try again").retry_after(1))
}
