//! Per-request context that the daemon adds to the request's extensions.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{FromRequestParts, Request};
use futures_util::future::OptionFuture;
use http::header::USER_AGENT;
use http::request::Parts;
use http::{Extensions, HeaderValue, Method, Uri};
use microcluster_client::internal::CallScope;
use microcluster_client::{NOTIFICATION_USER_AGENT, Name};

use super::auth::access_checks::is_on_socket;
use super::auth::doubt::Doubt;
use super::auth::revocation::Revocation;
use super::caller::{Caller, ClientAddress, ClientCertificates, Notification};
use super::disconnect::Disconnect;
use super::origin_policy::OriginPolicy;
use super::release_signal::ReleaseSignal;
use super::route::{Connection, Peer};
use crate::error::Error;
use crate::membership::trust_store::TrustedAs;
use crate::readiness::ClientHandle;
use crate::state::State;
use crate::support::fair_share::ClientKey;
use crate::support::memory_budget::RequestMemory;
use crate::tasks::Tasks;
use crate::users::Credential;

#[derive(Clone)]
pub(crate) struct RequestContext {
    pub id: RequestId,
    pub connection: Arc<Connection>,
    pub state: State,
    /// Owns the background tasks that the request starts.
    pub tasks: Tasks,
    /// The serial number of the node that admits the request; 0 outside of a cluster.
    pub node: u64,
    /// The member or joiner that sent the request to this member.
    pub member: Option<(Name, TrustedAs)>,
    /// See [`RequestContext::disregard_connection`].
    pub is_connection_disregarded: bool,
    /// Set if the caller may be a member or a user, although it was not recognised.
    pub doubt: Option<Doubt>,
    /// Set where the route needs the caller, and where a member forwarded the request.
    pub caller: Option<Caller>,
    /// The credential of the user that sent the request to this member.
    pub user: Option<Arc<Credential>>,
    /// The client whose credentials the route's access check has accepted.
    pub accepted: Option<ClientKey>,
    pub origins: Option<Arc<OriginPolicy>>,
    /// Set for an application's request with a body.
    pub body_meter: Option<BodyMeter>,
    /// Whether the member that has forwarded the request understands `forwarding::chunk_framing`.
    pub wants_framed_chunks: bool,
    /// Set once the request has passed the access checks.
    pub revocation: Option<Revocation>,
    /// Counts the possible effects of an application's request that has passed the access checks.
    pub calls: Option<Arc<CallScope>>,
    /// Set for an application's handler that continues without its client.
    pub disconnect: Option<Disconnect>,
    pub body_max: BodySizeLimit,
    /// How long a body that is collected in memory may take, unless it keeps arriving.
    pub body_timeout: Duration,
    /// The URI before the prefix of a mounted service was removed.
    pub full_uri: Option<Arc<Uri>>,
    /// Set until a `Query` extractor has read the request's target.
    pub ignored_target: Option<Arc<IgnoredTarget>>,
    /// Whether the `Query` extractor rejects the parameters that its type lacks.
    pub has_strict_query: bool,
    /// Whether only the leader runs the route.
    pub is_for_leader: bool,
    /// How long another member may take to respond, if this one forwards the request.
    pub forward_timeout: Duration,
}

/// The maximum size of a request's body.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BodySizeLimit {
    pub bytes: usize,
    /// Whether an application has chosen this limit, or can do so.
    pub is_adjustable: bool,
}

/// How a request's body counts against the memory budget.
#[derive(Clone)]
pub(crate) struct BodyMeter {
    pub memory: RequestMemory,
    pub is_typed: bool,
    /// The length of the body that the client sends, if it is known.
    pub length: Option<u64>,
}

/// Names a request in its response and in the log.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RequestId {
    /// Random for each listener and start of the daemon.
    pub run: u32,
    pub number: u64,
}

/// Describes a request in the list of running statements. Formatted only for writes and slow reads.
pub(super) struct SqlClient {
    method: Method,
    uri: Uri,
    peer: Arc<str>,
    user: Option<Arc<Credential>>,
    /// The user of a request that another member has forwarded, or the member whose key the client has.
    other_caller: Option<String>,
}

/// A target that the route does not follow. The request fails unless one of the handler's `Query` types has that field.
pub(crate) struct IgnoredTarget {
    /// The type name of the extractor that has the last chance to read it.
    pub last_query: &'static str,
    pub rejection: String,
}

impl SqlClient {
    const PATH_BYTES_MAX: usize = 100;

    pub fn of(context: &RequestContext, request: &Request) -> SqlClient {
        let (peer, user) = (Arc::clone(&context.connection.peer_name), context.user.clone());
        let other_caller = match &context.caller {
            Some(Caller::User(caller)) if user.is_none() => Some(caller.full_name().to_owned()),
            Some(Caller::Member(name)) => Some(format!("member {name}")),
            _ => None,
        };
        SqlClient { method: request.method().clone(), uri: request.uri().clone(), peer, user, other_caller }
    }
}

impl fmt::Display for SqlClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let path = self.uri.path();
        let path = (0..=path.len().min(SqlClient::PATH_BYTES_MAX)).rev().find_map(|end| path.get(..end)).unwrap_or("");
        [self.method.as_str(), " ", path, " from ", &self.peer].into_iter().try_for_each(|part| f.write_str(part))?;
        let user = self.user.as_ref().map(|credential| credential.user.full_name()).or(self.other_caller.as_deref());
        user.map_or(Ok(()), |name| write!(f, " as {name}"))
    }
}

impl RequestContext {
    pub fn of(extensions: &Extensions) -> Result<&RequestContext, Error> {
        extensions.get().ok_or_else(RequestContext::missing)
    }

    /// Takes the context out of the request.
    pub(crate) fn take(request: &mut Request) -> Result<RequestContext, Error> {
        request.extensions_mut().remove().ok_or_else(RequestContext::missing)
    }

    fn missing() -> Error {
        Error::internal("the request did not come through a listener of the daemon")
    }

    /// The caller as it was authenticated. See [`RequestContext::confirm_caller`] before acting on an unknown one.
    pub fn caller(&self) -> Caller {
        self.caller.clone().unwrap_or_else(|| self.connected())
    }

    /// The client that sent the request to this member.
    pub fn connected(&self) -> Caller {
        match (&self.user, &self.member) {
            (Some(credential), _) => Caller::User(credential.user.clone()),
            // A joiner counts as a member only after its join.
            (None, Some((name, TrustedAs::Member))) => Caller::Member(name.clone()),
            _ if is_on_socket(self) => Caller::Socket,
            _ => self.connection.certificate.map_or(Caller::Anonymous, Caller::Certificate),
        }
    }

    /// Treats a request from a member or the control socket like one of a client without a certificate.
    pub(super) fn disregard_connection(&mut self) {
        (self.member, self.is_connection_disregarded) = (None, true);
        let connection = Arc::make_mut(&mut self.connection);
        // The connection's limits must not follow the credential of this one request.
        (connection.certificate, connection.chain, connection.user) = Default::default();
    }

    /// Whether the daemon or the application has accepted the caller's credentials.
    pub fn is_authenticated(&self) -> bool {
        self.accepted.is_some() || !matches!(self.caller(), Caller::Anonymous | Caller::Certificate(_))
    }

    /// Completes when an endless response to this request has to close.
    pub(super) fn streams_closing(&self) -> impl Future<Output = ()> + Send + use<> {
        let (tasks, revocation) = (self.tasks.clone(), self.revocation.clone());
        let mut release = ReleaseSignal::new(&self.state, &self.connection, ClientHandle::Stream);
        async move {
            tokio::select! {
                () = release.released() => {}
                () = tasks.stopping() => {}
                Some(()) = OptionFuture::from(revocation.as_ref().map(Revocation::revoked)) => {}
            }
        }
    }

    pub fn revocation(&self) -> Result<Revocation, Error> {
        self.revocation.clone().ok_or_else(RequestContext::missing)
    }
}

impl RequestId {
    /// A 32-bit and a 64-bit number in hexadecimal, with a separator between them.
    const LENGTH_MAX: usize = 8 + 1 + 16;

    pub fn header(self) -> HeaderValue {
        let mut text = [0; RequestId::LENGTH_MAX];
        // Hexadecimal digits are always valid in a header.
        let mut value = HeaderValue::from_bytes(self.write(&mut text)).unwrap_or(HeaderValue::from_static(""));
        // Keeps it out of HTTP/2's header table, where each ID would be compared with all earlier ones.
        value.set_sensitive(true);
        value
    }

    /// Writes the id into the end of `text`. It is formatted by hand for speed, because every response and span
    /// includes it.
    fn write(self, text: &mut [u8; RequestId::LENGTH_MAX]) -> &[u8] {
        let digit = |number: u64| b"0123456789abcdef"[(number & 15) as usize];
        let (mut at, mut number) = (text.len(), self.number);
        loop {
            at -= 1;
            text[at] = digit(number);
            number >>= 4;
            if number == 0 {
                break;
            }
        }
        at -= 1;
        text[at] = b'-';
        for place in 0..8 {
            at -= 1;
            text[at] = digit(u64::from(self.run) >> (4 * place));
        }
        &text[at..]
    }
}

impl fmt::Display for RequestId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(std::str::from_utf8(self.write(&mut [0; RequestId::LENGTH_MAX])).unwrap_or_default())
    }
}

impl Disconnect {
    /// The signal of a request. It never fires for a handler that a disconnect cancels.
    pub(crate) fn of(context: &RequestContext) -> Disconnect {
        context.disconnect.clone().unwrap_or_default()
    }
}

impl<S: Sync> FromRequestParts<S> for Disconnect {
    type Rejection = Error;

    async fn from_request_parts(parts: &mut Parts, _state: &S) -> Result<Disconnect, Error> {
        RequestContext::of(&parts.extensions).map(Disconnect::of)
    }
}

impl<S: Sync> FromRequestParts<S> for Caller {
    type Rejection = Error;

    async fn from_request_parts(parts: &mut Parts, _state: &S) -> Result<Caller, Error> {
        let context = RequestContext::of(&parts.extensions)?;
        context.confirm_caller().await?;
        Ok(context.caller())
    }
}

impl<S: Sync> FromRequestParts<S> for ClientAddress {
    type Rejection = Error;

    async fn from_request_parts(parts: &mut Parts, _state: &S) -> Result<ClientAddress, Error> {
        let context = RequestContext::of(&parts.extensions)?;
        Ok(ClientAddress(match context.connection.peer {
            Peer::Network(address) => Some(address),
            Peer::Process { .. } | Peer::Unknown => None,
        }))
    }
}

impl<S: Sync> FromRequestParts<S> for ClientCertificates {
    type Rejection = Error;

    async fn from_request_parts(parts: &mut Parts, _state: &S) -> Result<ClientCertificates, Error> {
        Ok(RequestContext::of(&parts.extensions)?.connection.chain.clone())
    }
}

impl<S: Sync> FromRequestParts<S> for Notification {
    type Rejection = Error;

    async fn from_request_parts(parts: &mut Parts, _state: &S) -> Result<Notification, Error> {
        let agent = parts.headers.get(USER_AGENT);
        Ok(Notification(agent.is_some_and(|agent| agent.as_bytes().starts_with(NOTIFICATION_USER_AGENT.as_bytes()))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_is_written_in_hexadecimal_digits() {
        for (run, number) in [(0, 0), (1, 15), (0x89ab_cdef, 16), (u32::MAX, u64::MAX)] {
            let id = RequestId { run, number };
            assert_eq!(id.to_string(), format!("{run:08x}-{number:x}"));
            assert_eq!(id.header(), id.to_string());
        }
    }
}
