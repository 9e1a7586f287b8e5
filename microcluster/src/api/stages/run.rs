//! Runs the handler and its layers on this member.

use std::future::poll_fn;
use std::time::Duration;

use axum::response::{IntoResponse, Response};
use http::StatusCode;

use super::exchange::Call;
use crate::api::auth::revocation::Revocation;
use crate::api::caller::is_forwarded;
use crate::api::forwarding::read_forwarding::FromLeader;
use crate::api::limits::body_limits;
use crate::api::route::{Confirmation, Visibility};
use crate::api::streams::file_ranges::RangeRequest;
use crate::error::Error;

pub(super) async fn run(Call { route, state, mut request, revocation }: Call) -> Result<Response, Error> {
    let is_listed = route.visibility == Visibility::Listed && !request.method().is_safe();
    let daemon = is_listed.then(|| state.clone());
    let _listed = daemon.as_ref().and_then(|daemon| daemon.components().running_handlers.enter(&route, &request));
    let (route, access) = (&*route, revocation.as_ref());
    if let Some(access) = access {
        match route.confirmation {
            Confirmation::First => Box::pin(access.confirm()).await?,
            Confirmation::FirstIfQuorum => Box::pin(access.try_confirm()).await?,
            Confirmation::AlsoIfForwarded if is_forwarded(&request) => access.confirm_in_background(false),
            Confirmation::AlsoIfForwarded | Confirmation::WithData | Confirmation::WithDataOfUsers => {}
        }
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

    let may_be_stale =
        response.status() == StatusCode::FORBIDDEN && response.extensions().get::<FromLeader>().is_none();
    if let Some(access) = access.filter(|_| may_be_stale) {
        Box::pin(access.confirm_rejection()).await?;
    }
    if let Some(check) = access.filter(|_| may_use_cache).and_then(Revocation::check) {
        check.await?;
    }
    Ok(response)
}

async fn within(timeout: Option<Duration>, run: impl Future<Output = Response>) -> Response {
    let Some(timeout) = timeout else { return run.await };
    tokio::time::timeout(timeout, run).await.unwrap_or_else(|_| {
        let message = format!("the request timed out after {timeout:?} and was cancelled; its outcome is unknown");
        Error::timeout(message).into_response()
    })
}
