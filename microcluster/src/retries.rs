//! Requests that outlive their connection: the list of running handlers, and the records that make a retry safe.
//! `doc/retries.md` has the promises, and `doc/design.md` the design.
//!
//! This module runs between the application's layers and the handler, so that the layers can reject a replay, or encode
//! it for the client that has asked for it. It inserts a record as the *epilogue* of a transaction: one statement that
//! follows the application's in the log entry, and is free of their restrictions.
//!
//! If a database call fails because the caller has lost its access, the record becomes interrupted, whatever the
//! handler returns. The handler's status cannot show that, because a handler may ignore the error of a write.
//!
//! A client does not check the daemon's version before it sends a key, because the check could reach another member
//! than the request does.
//!
//! # Owners
//!
//! The keys of a user of the cluster are valid with any of its credentials, but not for a later user with the same
//! name. Those of a user from OIDC or `Builder::authenticate`, or of a client that an access check has named, belong to
//! the name, which must therefore never be reassigned. Anonymous requests share one limit of records.
//!
//! # Running requests
//!
//! `microctl status` and `microctl cluster upgrade` list the application's mutating requests that are older than 10 s,
//! tracked or not, and a shutdown logs those that it waits for. After `pre_remove`, a removal waits for them up to the
//! member's drain timeout, and those that remain can no longer use the database. A forced removal never waits, and no
//! removal waits for a handler that is itself removing a member.
//!
//! # Cost
//!
//! | a handler that inserts one row | log entries | median latency | CPU time of all members |
//! |---|---|---|---|
//! | plain write | 1 | 1 | 1 |
//! | `Once` without a key | 1 | 1.1 | 1.2 |
//! | `Once` with a key | 1 | 1.6 | 1.4 |
//! | plain write, `tracked()` | 3 | 3.5 | 3.3 |
//!
//! The times are relative to the plain write. `tests/large/keyed_cost.py target/debug` measured them with one client,
//! and three members of a debug build that shared two cores and kept their files in memory.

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
