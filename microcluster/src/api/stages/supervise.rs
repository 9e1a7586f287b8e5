//! Surrounds `place` and `run`: gives them the request's scope, catches their panics, and decides whether they continue
//! after a disconnect, a revocation or a shutdown.

use std::any::Any;
use std::future::poll_fn;
use std::mem::DropGuard;
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::Arc;

use axum::response::{IntoResponse, Response};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tracing::Instrument;

use super::authorize::Authorized;
use super::exchange::{Call, Exchange};
use super::limit::Allotment;
use crate::api::auth::revocation::{CancelOnDisconnect, Revocation, while_valid};
use crate::api::disconnect::SignalOnDrop;
use crate::api::forwarding::disconnect_notice::ListedClient;
use crate::api::route::{OnDisconnect, Route, Visibility};
use crate::error::Error;
use crate::tasks::{Tasks, panic_message};

type Work = BoxFuture<'static, Result<Response, Error>>;

pub(super) fn supervise(
    exchange: &Exchange<'_>,
    access: &Authorized,
    held: Allotment,
    work: Work,
) -> impl Future<Output = Response> {
    // The exchange itself cannot be shared between threads.
    let (route, tasks, disconnect) = (exchange.route, &exchange.context.tasks, exchange.context.disconnect.as_ref());
    let unread = exchange.unread.hiding_disconnect();
    async move {
        let signal = SignalOnDrop(disconnect);
        let on_disconnect = CancelOnDisconnect(access.cancels_on_disconnect.then_some(&access.revocation));
        let mut scoped = pin!(in_scope(route, tasks, access.enforced(), held, work));
        let scoped = pin!(poll_fn(|context| {
            let response = scoped.as_mut().poll(context);
            if response.is_pending() && unread.is_some_and(|body| body.poll_discard(context).is_ready()) {
                disconnect.inspect(|disconnect| disconnect.signal());
            }
            response
        }));
        let response = match access.enforced() {
            Some(revocation) => while_valid(revocation, route.on_disconnect, scoped).await,
            None => scoped.await,
        };
        on_disconnect.disarm();
        signal.disarm();
        response
    }
}

/// Lets the member that has forwarded the request report its client's disconnect, until the result is dropped.
pub(super) fn list_forwarded_client<'a>(exchange: &'a Exchange<'_>, call: &Call) -> Option<ListedClient<'a>> {
    let context = &*exchange.context;
    let clients = &context.state.components().forwarded_clients;
    clients.add(call.request.headers(), context.disconnect.as_ref()?, call.revocation.as_ref())
}

async fn in_scope(
    route: &Arc<Route>,
    tasks: &Tasks,
    revocation: Option<&Revocation>,
    Allotment { mut scope, metered }: Allotment,
    work: Work,
) -> Response {
    if let Some(revocation) = revocation {
        // The caches follow the replica with a delay. Other errors are left to the handler's own reads and writes.
        if let Some(check) = revocation.check()
            && check.await.is_err()
            && let Err(e) = revocation.verdict()
        {
            return e.into_response();
        }
        revocation.guarded_work().count_against(scope.requester.key);
        scope = match route.on_disconnect {
            OnDisconnect::Complete => scope.authorized_by(revocation),
            OnDisconnect::Cancel | OnDisconnect::Continue => scope.revoked_by(revocation),
        };
    }
    let own_route = Arc::clone(route);
    let work = async move {
        let response = work.await.unwrap_or_else(IntoResponse::into_response);
        match metered {
            Some(metered) => metered.respond(response),
            None => response,
        }
    };
    // A panic drops all that the handler held, so no half-changed value remains.
    let work = AssertUnwindSafe(scope.enter(work)).catch_unwind();
    let work = work.map(move |done| done.unwrap_or_else(|panic| panicked(&own_route, &*panic)));
    match route.on_disconnect {
        OnDisconnect::Complete => detached(route, tasks, None, work.boxed()).await,
        OnDisconnect::Continue => detached(route, tasks, revocation.cloned(), work.boxed()).await,
        OnDisconnect::Cancel if route.visibility == Visibility::Hidden => work.await,
        OnDisconnect::Cancel => tasks.counted("request", pin!(work)).await.unwrap_or_else(|lost| {
            log_dropped(route);
            Error::from(lost).into_response()
        }),
    }
}

/// Runs `work` in a task that continues without the client, and that watches for the `revocation`.
async fn detached(
    route: &Arc<Route>,
    tasks: &Tasks,
    revocation: Option<Revocation>,
    work: BoxFuture<'static, Response>,
) -> Response {
    let route = Arc::clone(route);
    let task = async move {
        // The client may have left, so nobody else would learn that a shutdown drops the handler.
        let unfinished = DropGuard::new(&*route, log_dropped);
        let response = match revocation {
            Some(revocation) => revocation.finish(work).await,
            None => work.await,
        };
        DropGuard::dismiss(unfinished);
        response
    };
    let done = tasks.detached("request", task.in_current_span()).await;
    done.unwrap_or_else(|lost| Error::from(lost).into_response())
}

/// Logs the panic at once, because the client of a detached handler may have left.
fn panicked(route: &Route, panic: &(dyn Any + Send)) -> Response {
    tracing::error!(path = &*route.path, panic = panic_message(panic), "a handler panicked");
    Error::hidden(format!("the handler panicked: {}", panic_message(panic))).into_response()
}

fn log_dropped(route: &Route) {
    tracing::warn!(
        method = route.method.as_ref().map(http::Method::as_str),
        route = &*route.path,
        "a handler was dropped because it outlasted the drain timeout of a shutdown; its work may be incomplete"
    );
}
