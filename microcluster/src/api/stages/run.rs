//! Runs the handler and its layers on this member.

use std::future::poll_fn;
use std::time::Duration;

use axum::response::{IntoResponse, Response};
use http::StatusCode;

use super::exchange::Call;
use crate::api::auth::revocation::Revocation;
use crate::api::forwarding::proxy::is_forwarded;
use crate::api::limits::body_limits;
use crate::api::route::Route;
use crate::api::streams::file_ranges::RangeRequest;
use crate::error::Error;

pub(super) async fn run(Call { route, state, mut request, revocation }: Call) -> Result<Response, Error> {
    // A tracked request is listed once it has its record, so that its repetitions are not.
    let is_listed = !route.is_core() && route.traced && !request.method().is_safe() && !route.tracking.is_tracked();
    let daemon = is_listed.then(|| state.clone());
    let _listed = daemon.as_ref().and_then(|daemon| daemon.components().running_handlers.enter(&route, &request));
    let (route, access) = (&*route, revocation.as_ref());
    if let Some(access) = access.filter(|_| route.is_operation() || route.detached && (route.leader || route.target)) {
        Box::pin(confirm_first(route, access, is_forwarded(&request))).await?;
    }
    let timeout = route.timeout.or(state.settings().request_timeout.filter(|_| !route.is_core()));
    let may_use_cache = !route.is_core() && request.method().is_safe();
    let expiry = body_limits::bound(route, &mut request);
    let range = RangeRequest::of(&request);
    let mut handler = (route.handler)(request, state);
    let handler = poll_fn(move |context| match &route.watched {
        Some(watched) => watched.poll(|| handler.as_mut().poll(context)),
        None => handler.as_mut().poll(context),
    });
    let response = within(timeout, handler).await;
    let response = match range {
        Some(range) => range.apply(response),
        None => expiry.explain(response),
    };

    if let Some(access) = access.filter(|_| response.status() == StatusCode::FORBIDDEN) {
        Box::pin(access.confirm_rejection()).await?;
    }
    if let Some(check) = access.filter(|_| may_use_cache).and_then(Revocation::check) {
        check.await?;
    }
    Ok(response)
}

/// An operation of the cluster has effects before its first write, so it starts with a read barrier.
async fn confirm_first(route: &Route, access: &Revocation, is_forwarded: bool) -> Result<(), Error> {
    if route.is_operation() {
        return if route.works_without_quorum { access.try_confirm().await } else { access.confirm().await };
    }
    if is_forwarded {
        // Once the access is confirmed, the handler may remove the member that forwarded the request.
        access.confirm_in_background(false);
    }
    Ok(())
}

async fn within(timeout: Option<Duration>, run: impl Future<Output = Response>) -> Response {
    let Some(timeout) = timeout else { return run.await };
    tokio::time::timeout(timeout, run).await.unwrap_or_else(|_| {
        let message = format!("the request timed out after {timeout:?} and was cancelled; its outcome is unknown");
        Error::timeout(message).into_response()
    })
}
