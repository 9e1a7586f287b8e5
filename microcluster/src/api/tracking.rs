//! Requests that outlive their connection: the list of running handlers, and the records that make a retry safe.
//! `doc/retries.md` has the promises, and `doc/request-path.md` the design.

mod canonical_json;
mod executions;
pub(super) mod key;
pub(super) mod limits;
pub(super) mod locks;
mod obstacles;
mod once;
pub(super) mod owner;
mod replay;
mod routes;
mod running;
mod tracked;

use std::sync::Arc;

use axum::response::IntoResponse;

pub(crate) use self::executions::{Executions, close_records, expire_records};
pub use self::once::Once;
pub(crate) use self::once::OnceEvidence;
pub(super) use self::replay::undone;
pub(crate) use self::routes::KeyedRoutes;
pub(crate) use self::running::RunningHandlers;
use super::route::{Handler, Tracking};

/// Wraps a handler so that it honours idempotency keys. The application's layers run outside this wrapper, so they can
/// reject a replay, and a request that they reject leaves no record.
pub(crate) fn with_tracking(tracking: &Tracking, handler: Handler) -> Handler {
    match tracking {
        Tracking::None | Tracking::Sql => handler,
        Tracking::InTransaction => Arc::new(move |request, state| {
            let response = once::run(handler.clone(), request, state);
            Box::pin(async { response.await.into_response() })
        }),
        Tracking::Tracked { .. } => Arc::new(move |request, state| {
            let response = tracked::run(handler.clone(), request, state);
            Box::pin(async { response.await.into_response() })
        }),
    }
}
