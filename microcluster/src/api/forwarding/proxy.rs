//! Streams a request to another member, and its response back. That member applies the route's limits and timeouts.

use std::error::Error as _;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::{Body, Bytes, HttpBody};
use axum::extract::Request;
use axum::response::Response;
use futures_util::FutureExt;
use http::header::{AUTHORIZATION, CONNECTION, CONTENT_LENGTH, EXPECT, HOST, TRANSFER_ENCODING, UPGRADE};
use http::request::Parts;
use http::uri::{Authority, PathAndQuery, Scheme};
use http::{HeaderValue, Method, StatusCode, Uri, Version};
use hyper::body::{Frame, Incoming, SizeHint};
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use microcluster_client::internal::Effect;
use microcluster_client::{self as client, Address, Name, Server};
use tokio::time::Instant;

use super::disconnect_notice::DisconnectNotice;
use super::replay::Replay;
use super::{chunk_framing, origin};
use crate::api::auth::revocation::{ForwardedCredential, Revocation};
use crate::api::caller::PASSED_ON;
use crate::api::context::RequestContext;
use crate::api::limits::admission_control::client_key;
use crate::api::limits::body_limits;
use crate::api::route::Route;
use crate::api::streams::stream_shutdown::is_endless;
use crate::api::streams::websocket_close::{End, StreamOwner};
use crate::db::ResponseTimeout;
use crate::error::Error;
use crate::membership::local::proxy_pool::{Destination, SharedConnection};
use crate::node::Node;
use crate::support::fair_share::{FairShare, Share};
use crate::tasks::Tasks;

/// How long a request waits for its client's share of the proxy, and the longest pause between two tries.
const SHARE_TIMEOUT: Duration = Duration::from_secs(10);
const SHARE_PAUSE_MAX: Duration = Duration::from_millis(500);
/// How long another member may take for a request of the Core API, in addition to the time for hooks.
const CORE_TIMEOUT: Duration = Duration::from_mins(1);
/// Added to the timeout of a handler, for the round trip to the other member.
const TRANSIT_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum number of hooks that one request runs in sequence. A removal runs one before and one after.
const HOOKS_MAX: u32 = 2;
/// A forwarded request with a longer [`PASSED_ON`] header is sent without its bearer token.
const CALLER_WITH_TOKEN_BYTES_MAX: usize = 24 << 10;
/// What a forwarded request with a token may gain in headers.
pub(crate) const FORWARDING_HEADER_BYTES: usize = CALLER_WITH_TOKEN_BYTES_MAX + origin::CHAIN_BYTES_MAX;

/// Why a forwarded request has no response.
pub(crate) enum Failure {
    /// The member has not executed it.
    NotExecuted(Error),
    /// The member may have executed it.
    Unknown(Error),
    /// It cannot be sent again: its body has failed or is gone, or its client has too many requests.
    Final(Error),
}

/// A client's request, which may be sent several times.
pub(crate) struct Proxied<'a> {
    pub node: &'a Node,
    pub head: Parts,
    pub timeout: Duration,
    context: RequestContext,
    body: Replay,
    /// Set for a handler that continues without its client.
    notice: Option<DisconnectNotice>,
}

/// A response body that holds its request's stream or connection.
struct Relayed {
    body: Incoming,
    is_head: bool,
    _share: Share,
    _connection: Option<Arc<SharedConnection>>,
}

/// How long another member may take to respond to a request for this route: longer than the handler may take there.
pub(crate) fn timeout(route: &Route, hook_timeout: Duration) -> Duration {
    match (route.timeout, route.is_core()) {
        (Some(timeout), _) => timeout.saturating_add(TRANSIT_TIMEOUT),
        (None, true) => hook_timeout.saturating_mul(HOOKS_MAX).saturating_add(CORE_TIMEOUT),
        (None, false) => Duration::MAX,
    }
}

impl<'a> Proxied<'a> {
    /// Keeps up to `replay_bytes_max` of the body for a retry.
    pub fn new(node: &'a Node, request: Request, replay_bytes_max: usize) -> Result<Proxied<'a>, Error> {
        let (head, body) = request.into_parts();
        let context = RequestContext::of(&head.extensions)?.clone();
        let is_application_user = context.user.as_ref().is_some_and(|credential| credential.is_of_application());
        let revocation = context.revocation.as_ref().filter(|_| is_application_user).cloned();
        let notice = context.disconnect.clone().map(|it| DisconnectNotice::new(it, revocation));
        let body = Replay::new(body, replay_bytes_max);
        Ok(Proxied { node, head, timeout: context.forward_timeout, context, body, notice })
    }

    pub fn is_core(&self) -> bool {
        self.head.uri.path().starts_with("/core/")
    }

    /// The request for a handler of this member.
    pub fn local(&self) -> Result<Request, Failure> {
        Ok(Request::from_parts(self.head.clone(), self.whole_body()?))
    }

    /// Sends the request to a member, and returns once the head of its response has arrived.
    pub async fn send(&self, member: &Name, recorded: Address) -> Result<Response, Failure> {
        self.context.confirm_caller().await.map_err(Failure::Final)?;
        let address = self.node.peers.locations.address(member, recorded);
        let to = Destination { member: member.clone(), address, is_core: self.is_core() };
        let (share, is_dedicated) = self.admit().await?;
        let effect = Effect::of_call(&self.head.method);
        let sent = match is_dedicated {
            true => self.over_dedicated(&to, share).boxed(),
            false => self.over_shared(&to, share).boxed(),
        };
        let sent = async {
            let Some(notice) = &self.notice else { return sent.await };
            tokio::select! {
                biased;
                sent = sent => sent,
                never = notice.send_when_due(self.node, address) => match never {},
            }
        };
        let late = |_| client::Error::Timeout { server: Server::Tls(address), after: self.timeout };
        let sent = tokio::time::timeout(self.timeout, sent).await.map_err(|e| Failure::Unknown(late(e).into()))?;
        let sent = sent.and_then(|mut response| {
            let is_handled = response.headers_mut().remove(PASSED_ON).is_some();
            let is_misdirected = response.status() == StatusCode::MISDIRECTED_REQUEST && !is_handled;
            match is_misdirected && self.context.is_for_leader && !to.is_core {
                true => Err(Failure::NotExecuted(no_leader())),
                false => Ok(response),
            }
        });
        match &sent {
            // The other member turns a 408 into a 504 if the request has had an effect there.
            Ok(response) if response.status() == StatusCode::REQUEST_TIMEOUT => effect.withdraw(),
            Ok(response) => effect.responded(response.status()),
            Err(Failure::NotExecuted(_) | Failure::Final(_)) => effect.withdraw(),
            Err(Failure::Unknown(_)) => {}
        }
        let of_body = |error| Failure::Final(body_limits::rejection(error, self.context.body_max));
        sent.map_err(|failure| self.body.take_failure().map_or(failure, of_body))
    }

    /// Takes the client's share, and decides whether the request needs a connection of its own.
    async fn admit(&self) -> Result<(Share, bool), Failure> {
        let shares = self.node.peers.proxy.shares(self.context.state.budgets().memory.limit());
        if self.is_core() {
            let pool = if self.context.is_for_leader { &shares.core_for_leader } else { &shares.core_streams };
            return Ok((self.take(pool).await?, false));
        }
        if !self.is_upgrade() {
            return Ok((self.take(&shares.streams).await?, false));
        }
        Ok((self.take(&shares.dedicated).await?, true))
    }

    async fn take(&self, pool: &FairShare) -> Result<Share, Failure> {
        let (client, started) = (client_key(&self.context), Instant::now());
        loop {
            if let Some(share) = pool.take(client) {
                return Ok(share);
            }
            if started.elapsed() >= SHARE_TIMEOUT {
                return Err(Failure::Final(Error::throttled(
                    "this member is forwarding too many requests; try again, or use the member that runs the request",
                )));
            }
            let pause = started.elapsed().clamp(Duration::from_millis(10), SHARE_PAUSE_MAX);
            tokio::time::sleep(pause.mul_f64(rand::random())).await;
        }
    }

    async fn over_shared(&self, to: &Destination, share: Share) -> Result<Response, Failure> {
        let (peers, mut is_retry) = (&self.node.peers, false);
        loop {
            let connection = peers.proxy.connection(to);
            let sender = connection.sender(|| peers.dial_proxy(to, "h2").boxed()).await;
            let mut sender = sender.map_err(|e| unreachable(to, e))?;
            let error = match sender.try_send_request(self.outgoing(to, Some(&connection))?).await {
                Ok(response) => return Ok(self.relay(response, share, Some(connection))),
                Err(error) => error,
            };
            if error.message().is_none() && !is_unprocessed(error.error()) {
                return Err(interrupted(to, error.into_error()));
            }
            // The member has closed the connection, usually because it was idle.
            connection.retire();
            if std::mem::replace(&mut is_retry, true) {
                return Err(unreachable(to, io::Error::other(error.into_error())));
            }
        }
    }

    async fn over_dedicated(&self, to: &Destination, share: Share) -> Result<Response, Failure> {
        let (peers, tasks) = (&self.node.peers, &self.node.transports);
        let handshake = self.take(&peers.proxy.shares(self.context.state.budgets().memory.limit()).handshakes).await?;
        let stream = peers.dial_proxy(to, "http/1.1").await.map_err(|e| unreachable(to, e))?;
        drop(handshake);
        let opened = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await;
        let (mut sender, connection) = opened.map_err(|e| unreachable(to, io::Error::other(e)))?;
        // The request reports the connection's error.
        tasks.spawn("proxied connection", connection.with_upgrades().map(drop));
        let sent = sender.send_request(self.outgoing(to, None)?);
        // HTTP/1.1 has no pings.
        let mut response = tokio::select! {
            biased;
            response = sent => response.map_err(|e| interrupted(to, e))?,
            error = self.unresponsive(&to.member) => return Err(Failure::Unknown(error)),
        };
        let client = self.head.extensions.get::<OnUpgrade>().cloned();
        let Some(client) = client.filter(|_| response.status() == StatusCode::SWITCHING_PROTOCOLS) else {
            return Ok(self.relay(response, share, None));
        };
        let protocol = self.head.headers.get(UPGRADE).map(HeaderValue::as_bytes).unwrap_or_default();
        let tunnel = Tunnel {
            client,
            member: hyper::upgrade::on(&mut response),
            websocket: protocol
                .eq_ignore_ascii_case(b"websocket")
                .then(|| self.context.connection.stream_owner.clone()),
            revocation: self.context.revocation().map_err(Failure::Unknown)?,
        };
        tasks.spawn("proxied upgrade", tunnel.run(tasks.clone()).map(|()| drop(share)));
        Ok(response.map(|_| Body::empty()))
    }

    /// Completes with the request's error when the member stops responding.
    pub async fn unresponsive(&self, member: &Name) -> Error {
        self.node.peers.proxy.unresponsive(&self.node.system_db, member, ResponseTimeout::REQUEST).await;
        let message = format!("the member {member} does not respond");
        match self.head.method.is_safe() {
            true => Error::unavailable(message).retry_after(1),
            false => Error::timeout(format!("{message}; the outcome of the request is unknown")),
        }
    }

    /// The request as the other member receives it, over a shared connection or a dedicated one.
    fn outgoing(&self, to: &Destination, shared: Option<&SharedConnection>) -> Result<Request, Failure> {
        let Proxied { head, context, .. } = self;
        let mut headers = head.headers.clone();
        let is_upgrade = shared.is_none() && self.is_upgrade();
        for name in
            [TRANSFER_ENCODING, EXPECT].into_iter().chain([CONNECTION, UPGRADE].into_iter().filter(|_| !is_upgrade))
        {
            headers.remove(name);
        }
        // A handler may have replaced the body before it forwards the request.
        if let (Some(_), Some(length)) = (headers.remove(CONTENT_LENGTH), self.body.length()) {
            headers.insert(CONTENT_LENGTH, length.into());
        }
        let caller = context.caller().to_header();
        // The groups in an issuer's token are in both headers, which together could exceed the receiver's limit.
        if caller.len() > CALLER_WITH_TOKEN_BYTES_MAX {
            headers.remove(AUTHORIZATION);
        }
        headers.insert(PASSED_ON, caller);
        if !to.is_core
            && let Some(origin) = origin::describe(context.connection.peer, head.version, &head.uri)
        {
            headers.append(PASSED_ON, origin);
            headers.append(PASSED_ON, origin::describe_chain(&context.connection.chain));
        }
        ForwardedCredential::write(ForwardedCredential::of(context), &mut headers);
        DisconnectNotice::write(self.notice.as_ref(), &mut headers);
        self.node.peers.mark(&mut headers);
        if let Some(calls) = &context.calls {
            calls.share_locks(&mut headers);
        }

        let invalid =
            |e: http::Error| Failure::Final(Error::bad_request(format!("the request cannot be forwarded: {e}")));
        let path = context.full_uri.as_deref().unwrap_or(&head.uri).path_and_query().cloned();
        let mut uri = Uri::builder().path_and_query(path.unwrap_or_else(|| PathAndQuery::from_static("/")));
        let mut request = Request::new(self.whole_body()?);
        if let Some(shared) = shared {
            let authority = Authority::from_maybe_shared(shared.authority.clone()).map_err(|e| invalid(e.into()))?;
            uri = uri.scheme(Scheme::HTTPS).authority(authority);
            *request.version_mut() = Version::HTTP_2;
        } else if !headers.contains_key(HOST) {
            headers.insert(HOST, HeaderValue::try_from(to.address.to_string()).map_err(|e| invalid(e.into()))?);
        }
        *request.uri_mut() = uri.build().map_err(invalid)?;
        *request.method_mut() = head.method.clone();
        *request.headers_mut() = headers;
        Ok(request)
    }

    fn relay(
        &self,
        response: Response<Incoming>,
        _share: Share,
        _connection: Option<Arc<SharedConnection>>,
    ) -> Response {
        let (mut head, body) = response.into_parts();
        head.version = Version::default();
        head.headers.remove(CONNECTION);
        head.headers.remove(TRANSFER_ENCODING);
        let is_head = self.head.method == Method::HEAD;
        let response = Response::from_parts(head, Body::new(Relayed { body, is_head, _share, _connection }));
        if is_endless(&response) { chunk_framing::unframe(response) } else { response }
    }

    fn whole_body(&self) -> Result<Body, Failure> {
        let message = "the member that has to run the request became unavailable during the upload; send it again";
        self.body.read().ok_or_else(|| Failure::Final(Error::unavailable(message).retry_after(1)))
    }

    fn is_upgrade(&self) -> bool {
        self.head.extensions.get::<OnUpgrade>().is_some()
    }
}

impl From<Failure> for Error {
    fn from((Failure::NotExecuted(error) | Failure::Unknown(error) | Failure::Final(error)): Failure) -> Error {
        error
    }
}

pub(crate) fn no_leader() -> Error {
    Error::unavailable("the cluster has no leader at the moment").retry_after(1)
}

fn unreachable(to: &Destination, source: io::Error) -> Failure {
    Failure::NotExecuted(client::Error::Unreachable { server: Server::Tls(to.address), source }.into())
}

fn interrupted(to: &Destination, error: hyper::Error) -> Failure {
    Failure::Unknown(client::Error::Interrupted { server: Server::Tls(to.address), source: error.into() }.into())
}

/// Whether the member has refused the stream, or excluded it from a graceful shutdown (RFC 9113, 8.7).
fn is_unprocessed(error: &hyper::Error) -> bool {
    error.source().and_then(|cause| cause.downcast_ref::<h2::Error>()).is_some_and(|cause| {
        let reason = if cause.is_go_away() { h2::Reason::NO_ERROR } else { h2::Reason::REFUSED_STREAM };
        cause.is_remote() && cause.reason() == Some(reason)
    })
}

impl HttpBody for Relayed {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<hyper::Result<Frame<Bytes>>>> {
        Pin::new(&mut self.body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        // The router would announce the length 0 for a response whose length is unknown.
        if self.is_head { SizeHint::default() } else { self.body.size_hint() }
    }
}

/// Copies bytes between a client and another member, once that member has accepted a protocol upgrade.
struct Tunnel {
    client: OnUpgrade,
    member: OnUpgrade,
    /// Set for a WebSocket, whose client gets a close frame.
    websocket: Option<StreamOwner>,
    revocation: Revocation,
}

impl Tunnel {
    /// Runs until both connections are closed, the caller's access is revoked, or `tasks` stop.
    async fn run(self, tasks: Tasks) {
        let (mut client, mut member) = match tokio::try_join!(self.client, self.member) {
            Ok((client, member)) => (TokioIo::new(client), TokioIo::new(member)),
            Err(e) => return tracing::debug!(error = %e, "proxied upgrade did not complete"),
        };
        let closing = self.websocket.map(|owner| owner.begin_websocket());
        let end = tokio::select! {
            copied = tokio::io::copy_bidirectional(&mut client, &mut member) => {
                if let Err(e) = copied {
                    tracing::debug!(error = %e, "upgraded proxy connection closed unexpectedly");
                }
                // The other member has sent its own close frame, unless the connection broke.
                End::Stop
            },
            () = tasks.stopping() => End::Stop,
            end = self.revocation.ended() => end,
        };
        drop((client, member));
        if let Some(closing) = closing {
            closing.end(end).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::route::Owner;
    use crate::modules::route_table;

    #[test]
    fn forwarding_takes_longer_than_the_handler_may_take() {
        let hook_timeout = Duration::from_mins(15);
        for route in route_table().iter().filter(|route| route.placement.may_forward()) {
            let of_route = timeout(route, hook_timeout);
            assert!(of_route > HOOKS_MAX * hook_timeout, "{}: {of_route:?}", route.path);
            let action = |timeout| Route { owner: Owner::Application, timeout, ..route.clone() };
            let limit = Duration::from_hours(1);
            assert!(timeout(&action(Some(limit)), hook_timeout) > limit);
            assert_eq!(timeout(&action(None), hook_timeout), Duration::MAX);
        }
    }
}
