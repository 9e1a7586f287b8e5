//! Decides where and for how long an admitted request runs: on this member or another, and with or without its client.

use std::any::Any;
use std::future::poll_fn;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use futures_util::FutureExt;
use http::StatusCode;
use parking_lot::Mutex;
use tracing::{Instrument, Span};

use crate::api::auth::revocation::{NoteDisconnect, Revocation};
use crate::api::context::{RequestContext, SqlClient};
use crate::api::forwarding::proxy::{Outcome, is_forwarded};
use crate::api::forwarding::{leader_forwarding, target_forwarding};
use crate::api::limits::body_limits;
use crate::api::limits::memory_metering::Metered;
use crate::api::request_scope::{Grant, RequestScope};
use crate::api::route::Route;
use crate::api::slots::Admitted;
use crate::api::streams::file_ranges::RangeRequest;
use crate::db::Requester;
use crate::error::Error;
use crate::runtimes::WatchedHandler;
use crate::state::State;
use crate::tasks::panic_message;

/// Runs the handler of the route, or forwards the request to the leader or to its target. Its writes fail after the
/// `revocation`.
pub(super) async fn run(
    route: &Route,
    context: &RequestContext,
    request: &mut Request,
    slot: Admitted,
    revocation: Option<&Revocation>,
) -> Response {
    let key = slot.client();
    let metered = match Metered::admit(route, context, key, request) {
        Ok(metered) => metered,
        Err(e) => return e.into_response(),
    };
    let mut scope = RequestScope {
        requester: Requester {
            key,
            description: Some(Arc::new(SqlClient::of(context, request))),
            ..Requester::default()
        },
        calls: None,
        memory: metered.as_ref().map(|metered| metered.memory.clone()),
        grant: Grant { slot: Some(Arc::new(Mutex::new(slot))), revocation: None },
    };
    if let Some(revocation) = revocation {
        // The caches follow the replica with a delay. Other errors are left to the handler's own reads and writes.
        if let Some(check) = revocation.check()
            && check.await.is_err()
            && let Err(e) = revocation.verdict()
        {
            return e.into_response();
        }
        revocation.count_against(key);
        scope = if route.is_operation() { scope.authorized_by(revocation) } else { scope.revoked_by(revocation) };
    }
    if route.detached {
        let (route, state, span) = (route.clone(), context.state.clone(), Span::current());
        let (on_disconnect, access) = (NoteDisconnect(revocation), revocation.cloned());
        let (mut request, revocation) = (std::mem::take(request), revocation.filter(|_| !route.is_core()).cloned());
        let run = Box::pin(scope.enter(async move {
            let unfinished = Unfinished(&route);
            let done = AssertUnwindSafe(forward_or_handle(&route, state, metered, access.as_ref(), &mut request))
                .catch_unwind()
                .await;
            std::mem::forget(unfinished);
            done.unwrap_or_else(|panic| panicked(&route, &*panic))
        }));
        let run = async move {
            match revocation {
                Some(revocation) => revocation.finish(run).await,
                None => run.await,
            }
        };
        let done = context.tasks.detached("request", run.instrument(span)).await;
        on_disconnect.disarm();
        return done.unwrap_or_else(|lost| Error::from(lost).into_response());
    }
    // Pinned first, because each wrapper would copy this large future.
    let run = std::pin::pin!(forward_or_handle(route, context.state.clone(), metered, revocation, request));
    // A panic drops all that the handler held, so no half-changed value remains.
    let run = std::pin::pin!(AssertUnwindSafe(scope.enter(run)).catch_unwind());
    let done = if route.traced {
        match context.tasks.counted("request", run).await {
            Ok(done) => done,
            Err(lost) => {
                log_dropped(route);
                return Error::from(lost).into_response();
            }
        }
    } else {
        run.await
    };
    done.unwrap_or_else(|panic| panicked(route, &*panic))
}

/// Logs the panic at once, because the client of a detached handler may have left.
fn panicked(route: &Route, panic: &(dyn Any + Send)) -> Response {
    tracing::error!(path = &*route.path, panic = panic_message(panic), "a handler panicked");
    Error::hidden(format!("the handler panicked: {}", panic_message(panic))).into_response()
}

/// Makes the log name an application's handler that blocks its thread.
pub(super) fn watched(mut route: Route) -> Route {
    if !route.is_core() {
        let method = route.method.as_ref().map_or("*", http::Method::as_str);
        route.watched = Some(WatchedHandler::new(format!("{method} {}", route.path)));
    }
    route
}

/// Logs a detached handler that a shutdown drops. Its client may have left, so nobody else would learn of it.
struct Unfinished<'a>(&'a Route);

impl Drop for Unfinished<'_> {
    fn drop(&mut self) {
        log_dropped(self.0);
    }
}

fn log_dropped(route: &Route) {
    tracing::warn!(
        method = route.method.as_ref().map(http::Method::as_str),
        route = &*route.path,
        "a handler was dropped because it outlasted the drain timeout of a shutdown; its work may be incomplete"
    );
}

async fn forward_or_handle(
    route: &Route,
    state: State,
    metered: Option<Metered>,
    access: Option<&Revocation>,
    request: &mut Request,
) -> Response {
    let response = 'response: {
        if let Err(e) = target_forwarding::check_ignored(route, &state, request) {
            break 'response e.into_response();
        }
        if route.leader || route.target && request.uri().query().is_some() {
            match Box::pin(forward(route, &state, std::mem::take(request))).await {
                Ok(Outcome::Here(own)) => *request = own,
                Ok(Outcome::Responded(response)) => break 'response response,
                Err(e) => break 'response e.into_response(),
            }
        }
        if let Some(access) =
            access.filter(|_| route.is_operation() || route.detached && (route.leader || route.target))
            && let Err(e) = Box::pin(confirm_first(route, access, is_forwarded(request))).await
        {
            break 'response e.into_response();
        }
        let usual = state.settings().request_timeout.filter(|_| !route.is_core());
        let may_use_cache = !route.is_core() && request.method().is_safe();
        let (expiry, range) = (body_limits::bound(route, request), RangeRequest::of(request));
        let mut handler = (route.handler)(std::mem::take(request), state);
        let handler = poll_fn(move |context| match &route.watched {
            Some(watched) => watched.poll(|| handler.as_mut().poll(context)),
            None => handler.as_mut().poll(context),
        });
        let response = within(route.timeout.or(usual), handler).await;
        let response = match range {
            Some(range) => range.apply(response),
            None => expiry.explain(response),
        };
        if let Some(access) = access.filter(|_| response.status() == StatusCode::FORBIDDEN)
            && let Err(e) = Box::pin(access.confirm_rejection()).await
        {
            break 'response e.into_response();
        }
        match access.filter(|_| may_use_cache).and_then(Revocation::check) {
            Some(check) => check.await.map_or_else(|e| Error::from(e).into_response(), |()| response),
            None => response,
        }
    };
    match metered {
        Some(metered) => metered.respond(response),
        None => response,
    }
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

async fn forward(route: &Route, state: &State, request: Request) -> Result<Outcome, Error> {
    if route.leader {
        leader_forwarding::to_leader(state, request).await
    } else {
        target_forwarding::to_target(state, request).await
    }
}

async fn within(timeout: Option<Duration>, run: impl Future<Output = Response>) -> Response {
    let Some(timeout) = timeout else { return run.await };
    tokio::time::timeout(timeout, run).await.unwrap_or_else(|_| {
        let message = format!("the request timed out after {timeout:?} and was cancelled; its outcome is unknown");
        Error::timeout(message).into_response()
    })
}
