//! HTTP: the listeners, the stages of a request, access control, and the servers and actions of an application.
//!
//! - **Routes.** Each core route is an `Action` beside its handler, in the `routes` of its subject. The OpenAPI
//!   document is generated from them.
//! - **Memory.** `api/limits/memory_metering.rs` charges both bodies of every request to the budget. Code that expands
//!   data in between takes a `MemoryReservation` first.
//! - **Revocation.** Handlers, bodies and WebSockets all wait for the request's `Revocation`
//!   (`api/auth/revocation.rs`), also on a member that it is forwarded to. Its writes carry a tag by which the leader
//!   cancels them.
//! - **Authorization.** The caches that admit a request can be stale. The request's scope therefore carries what it
//!   was admitted by, and `db` confirms that on each state that the request reads or writes.

pub(crate) mod action;
pub(crate) mod auth;
mod behind_layers;
pub(crate) mod caller;
mod chapter;
mod connection_user;
pub(crate) mod context;
pub(crate) mod core_action;
mod cors;
pub(crate) mod description;
pub(crate) mod disconnect;
mod dispatch;
pub(crate) mod envelope;
pub(crate) mod extension;
pub(crate) mod extract;
pub(crate) mod forwarding;
pub(crate) mod health_checks;
mod lifecycle_checks;
pub(crate) mod limits;
pub(crate) mod listener;
pub(crate) mod metrics;
mod mounted_service;
pub(crate) mod openapi;
mod origin_policy;
pub(crate) mod rbac;
mod reader_pause;
mod release_signal;
pub(crate) mod request_scope;
pub(crate) mod route;
mod slots;
mod stages;
mod streams;
mod warning_limit;

pub(crate) use auth::custom_authenticator::Authenticator;
pub use auth::revocation::Revocation;
pub(crate) use behind_layers::behind_layers;
pub use caller::{Caller, ClientAddress, ClientCertificates, Notification};
pub(crate) use connection_user::ConnectionUser;
pub(crate) use context::RequestContext;
pub(crate) use cors::AllowedOrigin;
pub(crate) use description::Description;
pub use disconnect::Disconnect;
pub(crate) use dispatch::other_listeners::OtherListeners;
pub(crate) use dispatch::{Api, allow_header};
pub(crate) use envelope::{enveloped, fit_to_status};
pub(crate) use extract::parse_json;
pub(crate) use forwarding::disconnect_notice::ForwardedClients;
pub(crate) use forwarding::proxy::FORWARDING_HEADER_BYTES;
pub(crate) use limits::admission_control::{application_key, user_key};
pub(crate) use limits::backlog::Backlog;
pub(crate) use limits::body_limits::read_body;
pub(crate) use limits::memory_metering::meter_replaced_body;
pub(crate) use limits::unread_body::may_stay_unread;
pub(crate) use mounted_service::{ServiceUri, for_service, without_path};
#[cfg(test)]
pub(crate) use openapi::tests as openapi_rules;
pub use openapi::{Describe, IntoOperation};
pub(crate) use openapi::{OpenApiOperation, Success, Types};
pub(crate) use origin_policy::{ForeignOrigins, OriginPolicy};
pub(crate) use rbac::Users;
pub(crate) use reader_pause::ReaderPause;
#[cfg(feature = "internal")]
pub use reader_pause::WatchDeadline;
pub(crate) use release_signal::ReleaseSignal;
pub(crate) use request_scope::RequestScope;
pub(crate) use route::{
    AcceptedClient, AccessCheck, BodyRules, Capacity, Confirmation, Connection, Handler, Head, ListenerKind,
    OnDisconnect, OwnInputs, Owner, Peer, Placement, Route, RouteAccess, Tracking, Visibility, WhileStopping, erase,
    takes_raw_body,
};
pub(crate) use slots::{Admission, ConnectionSlot};
pub use stages::audit::OwnAuditLine;
pub(crate) use streams::file_ranges::ServedFile;
pub(crate) use streams::stream_shutdown::ENDLESS;
pub(crate) use streams::websocket_close::{ByteStream, End, OwnedStream, READ_BUFFER_BYTES, StreamOwner};
