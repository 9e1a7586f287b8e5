//! Requests that outlive their connection: the list of running handlers, and the records that make a retry safe.
//! `doc/retries.md` has the promises, and `doc/request-path.md` the design.

mod canonical_json;
mod executions;
pub(crate) mod idempotency_key;
pub(crate) mod key;
mod keyed_routes;
pub(crate) mod limits;
pub(crate) mod locks;
mod obstacles;
mod once;
pub(crate) mod owner;
mod replay;
pub(crate) mod routes;
mod running;
mod tracked;
pub(crate) mod unknown_outcome;

use std::sync::Arc;

use axum::response::IntoResponse;

pub(crate) use self::executions::{Executions, close_records, expire_records};
pub(crate) use self::keyed_routes::KeyedRoutes;
pub use self::once::Once;
pub(crate) use self::once::OnceEvidence;
pub(crate) use self::replay::undone;
pub(crate) use self::running::RunningHandlers;
use crate::api::route::{Handler, Tracking};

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
