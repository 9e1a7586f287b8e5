//! The Core API: routes, access control and handlers.
//!
//! - **Routes.** Each core route is a row in `api/route_table`, from which the OpenAPI document is generated.
//! - **Memory.** `api/memory_metering.rs` charges both bodies of every request to the budget. Code that expands data in
//!   between takes a `MemoryReservation` first.
//! - **Revocation.** Handlers, bodies and WebSockets all wait for the request's `Revocation` (`api/revocation.rs`),
//!   also on a member that it is forwarded to. Its writes carry a tag by which the leader cancels them.
//! - **Authorization.** The caches that admit a request can be stale. The request's scope therefore carries what it
//!   was admitted by, and `db` confirms that on each state that the request reads or writes.

mod access_checks;
mod admission_control;
mod audited_requests;
mod body_limits;
mod caller;
mod context;
mod cors;
mod custom_authenticator;
mod dispatch;
mod envelope;
mod extract;
mod go_joiner;
mod handlers;
mod internal_error_mapping;
mod leader_forwarding;
mod lifecycle_checks;
mod member_authentication;
mod memory_metering;
mod mounted_service;
mod openapi;
mod permitted_routes;
mod rare_headers;
mod rbac;
mod release_signal;
mod request_metrics;
mod request_scope;
mod revocation;
mod route;
mod route_table;
mod server_sent_events;
mod session_cookies;
mod sql_access;
mod stream_shutdown;
mod target_proxy;
mod user_authentication;
mod websocket_close;
mod websocket_frames;

pub(crate) use admission_control::{Admission, ConnectionSlot, user_key};
pub use audited_requests::OwnAuditLine;
pub(crate) use body_limits::{BODY_MAX, read_body};
pub use caller::{Caller, ClientAddress, ClientCertificates, Notification};
pub(crate) use context::RequestContext;
pub(crate) use cors::{AllowedOrigin, OriginError};
pub(crate) use custom_authenticator::Authenticator;
pub(crate) use dispatch::{Api, allow_header};
pub(crate) use envelope::ApiResponse;
pub(crate) use extract::parse_json;
pub(crate) use handlers::metrics::metrics_show;
pub(crate) use handlers::sql::HeldSessions;
pub(crate) use mounted_service::{FullUri, for_service, without_path};
#[cfg(test)]
pub(crate) use openapi::tests as openapi_rules;
pub use openapi::{Describe, IntoOperation};
pub(crate) use openapi::{Description, Operation, Success, Types};
pub(crate) use rbac::Users;
pub(crate) use release_signal::ReleaseSignal;
pub(crate) use request_scope::RequestScope;
pub use revocation::Revocation;
pub(crate) use route::Access as CoreAccess;
pub(crate) use route::{
    AccessCheck, Connection, ErrorForm, Handler, Head, ListenerKind, Owner, Peer, Phase, Route, WhileStopping, erase,
};
#[cfg(any(test, feature = "test-util"))]
pub(crate) use route_table::table;
pub(crate) use server_sent_events::{ServerSent, begins_after, stream_events};
pub(crate) use stream_shutdown::ENDLESS;
pub(crate) use user_authentication::ConnectionUser;
pub(crate) use websocket_close::{ByteStream, End, OwnedStream, READ_BUFFER_BYTES, StreamOwner};
