//! The Core API: routes, access control and handlers.

mod admission;
mod audited;
mod authenticator;
mod body;
mod caller;
mod checks;
mod closing;
mod context;
mod cors;
mod dispatch;
mod endless;
mod envelope;
mod errors;
mod extract;
mod forward;
mod frames;
mod groups;
mod handlers;
mod meter;
mod mounted;
mod openapi;
mod other_program;
mod permitted;
mod proxy;
mod revocation;
mod routes;
mod server_sent;
mod sign_in;
mod sql_access;
mod table;

pub(crate) use admission::{Admission, ConnectionSlot, user_key};
pub use audited::OwnAuditLine;
pub(crate) use authenticator::Authenticator;
pub(crate) use body::read_body;
pub use caller::{Caller, ClientAddress, ClientCertificates, Notification};
pub(crate) use closing::{ByteStream, End, OwnedStream, StreamOwner};
pub(crate) use context::RequestContext;
pub(crate) use cors::{AllowedOrigin, OriginError};
pub(crate) use dispatch::Api;
pub(crate) use endless::ENDLESS;
pub(crate) use envelope::Answer;
pub(crate) use extract::parse_json;
pub(crate) use groups::Users;
pub(crate) use handlers::metrics::metrics_show;
pub(crate) use mounted::{FullUri, for_service, without_path};
#[cfg(test)]
pub(crate) use openapi::tests as openapi_rules;
pub use openapi::{Describe, IntoOperation};
pub(crate) use openapi::{Description, Operation, Success, Types};
pub use revocation::Revocation;
pub(crate) use routes::Access as CoreAccess;
pub(crate) use routes::{
    AccessCheck, BODY_MAX, Connection, ErrorForm, Handler, Head, ListenerKind, Owner, Peer, Phase, Route,
    WhileStopping, erase,
};
pub(crate) use server_sent::{ServerSent, answer_events, begins_after};
pub(crate) use sign_in::ConnectionUser;
#[cfg(any(test, feature = "test-util"))]
pub(crate) use table::table;
