//! Audit log entries: one for each request that is mutating, downloads secrets or is rejected.

use std::time::Instant;

use axum::response::Response;
use http::Method;
use microcluster_client::Timestamp;
use microcluster_client::internal::QueryString;
use serde::Serialize;

use super::exchange::Exchange;
use crate::api::auth::doubt::Doubt;
use crate::api::caller::{Caller, PASSED_ON};
use crate::api::route::{Peer, Route};
use crate::support::audit::AuditLog;

/// A response extension that suppresses the daemon's audit log entry for the request. Use it if the application writes
/// an entry in its own format with [`State::write_audit_line`](crate::State::write_audit_line).
#[derive(Clone, Copy, Debug)]
pub struct OwnAuditLine;

/// The prefix of calls between members. The member that received the client's request writes the audit entry.
const BETWEEN_MEMBERS: &str = "/core/internal/";
/// Longest path in a line, in characters.
const PATH_MAX: usize = 1_000;

/// The audit entry of a request whose outcome is not known yet. If the client disconnects first, the entry says so.
pub(crate) struct Audited {
    log: AuditLog,
    line: Line,
    /// Whether the request is logged even if it is not rejected.
    is_sensitive: bool,
    is_unauthenticated: bool,
    begun: Instant,
    /// The application writes its own line.
    is_suppressed: bool,
}

#[derive(Debug, Serialize)]
struct Line {
    time: Timestamp,
    /// The id that the response has in `x-request-id`.
    request: String,
    /// The member that received the client's request.
    #[serde(skip_serializing_if = "Option::is_none")]
    member: Option<String>,
    /// `socket`, `user`, `member`, `certificate` or `anonymous`.
    caller: &'static str,
    /// The name of the user or the member, or the fingerprint of the certificate.
    #[serde(skip_serializing_if = "Option::is_none")]
    name: Option<String>,
    /// Whether the member could not evaluate the request's credential, so that the caller may be someone else.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    unconfirmed: bool,
    /// The user and the process at the control socket, as the system knows them.
    #[serde(skip_serializing_if = "Option::is_none")]
    user_id: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    process: Option<i32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    address: Option<String>,
    method: String,
    path: String,
    /// The HTTP status; missing if the client has hung up. The request may still have been executed.
    #[serde(skip_serializing_if = "Option::is_none")]
    status: Option<u16>,
    took_ms: u64,
    /// How many rejected requests from unknown clients were omitted from the log before this one.
    #[serde(skip_serializing_if = "is_zero")]
    left_out: u64,
}

#[allow(clippy::trivially_copy_pass_by_ref)]
fn is_zero(number: &u64) -> bool {
    *number == 0
}

/// Begins the line of a request whose caller is known. `None` without an audit log, and for calls between members.
pub(super) fn audit(Exchange { route, context, request, .. }: &Exchange<'_>) -> Option<Box<Audited>> {
    let log = context.state.audit()?.clone();
    let caller = context.caller();
    // The documented routes below that prefix run SQL for clients, which may have a member's certificate.
    let is_internal = route.path.starts_with(BETWEEN_MEMBERS) && route.openapi.is_none();
    let is_between_members = is_internal && matches!(caller, Caller::Member(_));
    if is_between_members || request.headers().contains_key(PASSED_ON) {
        return None;
    }
    let (user_id, process, address) = match context.connection.peer {
        Peer::Process { user, process } => (Some(user), process, None),
        Peer::Network(address) => (None, None, Some(address.to_string())),
        Peer::Unknown => (None, None, None),
    };
    let is_unauthenticated = matches!(caller, Caller::Certificate(_) | Caller::Anonymous);
    let (caller, name) = match caller {
        Caller::Socket => ("socket", None),
        Caller::Member(name) => ("member", Some(name.to_string())),
        Caller::User(user) => ("user", Some(user.full_name().to_owned())),
        Caller::Certificate(fingerprint) => ("certificate", Some(fingerprint.to_string())),
        Caller::Anonymous => ("anonymous", None),
    };
    let query = known_query(route, request.uri().query().unwrap_or_default());
    let path = request.uri().path().chars().chain(query.chars()).take(PATH_MAX).collect();
    let line = Line {
        time: Timestamp::now(),
        request: context.id.to_string(),
        member: context.state.name().map(|name| name.to_string()),
        caller,
        name,
        unconfirmed: matches!(context.doubt, Some(Doubt::Unknown(_))),
        user_id,
        process,
        address,
        method: request.method().to_string(),
        path,
        status: None,
        took_ms: 0,
        left_out: 0,
    };
    let is_sensitive = route.has_secrets || !matches!(*request.method(), Method::GET | Method::HEAD);
    Some(Box::new(Audited { log, line, is_sensitive, is_unauthenticated, begun: Instant::now(), is_suppressed: false }))
}

impl Audited {
    /// Writes the line, if the request is sensitive or was rejected.
    pub fn end(mut self: Box<Self>, response: &Response) {
        self.line.status = Some(response.status().as_u16());
        self.is_suppressed = response.extensions().get::<OwnAuditLine>().is_some();
    }
}

impl Drop for Audited {
    fn drop(&mut self) {
        let is_rejected = matches!(self.line.status, Some(401 | 403));
        if self.is_suppressed || !(self.is_sensitive || is_rejected) {
            return;
        }
        if self.is_unauthenticated && self.line.status.is_none_or(|status| status >= 400) {
            let Some(left_out) = self.log.admit_unauthenticated() else { return };
            self.line.left_out = left_out;
        }
        self.line.took_ms = u64::try_from(self.begun.elapsed().as_millis()).unwrap_or(u64::MAX);
        self.log.write(&self.line);
    }
}

/// The query with its `?`, reduced to the parameters that a core route declares. A client may have put a token into any
/// other, and an application may have secrets in its own.
fn known_query(route: &Route, query: &str) -> String {
    let Some(operation) = route.openapi.as_ref().filter(|_| route.is_core()) else { return String::new() };
    let is_known = |name: &str| name == "target" || operation.parameters.iter().any(|parameter| parameter.name == name);
    let known = QueryString(query).select(is_known).join("&");
    if known.is_empty() { known } else { format!("?{known}") }
}
