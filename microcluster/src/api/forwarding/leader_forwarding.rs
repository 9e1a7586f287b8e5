//! Leader-only requests: runs them locally on the leader, or forwards them to it once.

mod removal;

use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use http::header::{AUTHORIZATION, CONNECTION, CONTENT_LENGTH, EXPECT, RETRY_AFTER, TRANSFER_ENCODING, UPGRADE};
use http::request::Parts;
use http::{HeaderMap, Method, StatusCode};
use microcluster_client::Client;
use tokio::sync::watch;
use tokio::time::Instant;

pub(crate) use self::removal::MaybeBegun;
use self::removal::{has_left, is_for_survivor, removed_by, with_member_id};
use crate::api::auth::revocation::ForwardedCredential;
use crate::api::caller::{Caller, PASSED_ON};
use crate::api::context::RequestContext;
use crate::api::envelope::EMPTY;
use crate::api::limits::body_limits;
use crate::api::route::Route;
use crate::cluster::{Node, QUEUE_TIMEOUT};
use crate::db::{self, AsInternal, Attempt, LeaderCall, NoResponse, Status, call_leader};
use crate::error::Error;
use crate::state::State;

/// How long a request waits for the election of a leader.
const LEADER_WAIT: Duration = Duration::from_secs(5);
/// How long a forwarded request waits until this member leads, because it may learn later than others that it does.
const LEAD_WAIT: Duration = Duration::from_millis(500);
/// How long another member may take for a request of the Core API, in addition to the time for hooks.
const CORE_TIMEOUT: Duration = Duration::from_secs(60);
/// Added to the timeout of a handler, for the way to the other member and back.
const WAY_TIMEOUT: Duration = Duration::from_secs(10);
/// Most hooks that one request runs one after the other: a removal runs one before it and one after it.
const HOOKS_MAX: u32 = 2;
/// How long another member may take for an application's action that has no timeout.
const ACTION_TIMEOUT: Duration = Duration::from_secs(600);
/// The longest timeout of an action that counts, so that sums of timeouts do not overflow.
const ACTION_TIMEOUT_MAX: Duration = Duration::from_secs(365 * 24 * 3600);
/// A forwarded request with a longer [`PASSED_ON`] header loses its bearer token.
const CALLER_WITH_TOKEN_BYTES_MAX: usize = 24 << 10;
/// Most retries after a leader was lost while it had the request.
const UNKNOWN_MAX: u32 = 2;
/// How long a former leader may take to reply that it does not lead.
const GRACE: Duration = Duration::from_secs(1);
/// When a former leader that does not respond counts as lost.
const LOST: db::ResponseTimeout =
    db::ResponseTimeout { silence: Duration::from_millis(300), least: Duration::from_millis(100) };
/// How often a removal is sent again after a leader has given it back, and the pause before each time.
const REMOVAL_RETRIES_MAX: u32 = 30;
const REMOVAL_PAUSE: Duration = Duration::from_millis(100);

/// What became of a request.
pub(crate) enum Outcome {
    /// This member has to run the request.
    Here(Request),
    /// Another member has responded.
    Responded(Response),
}

/// How long another member may take to respond to a request for this route: longer than the handler may take there.
pub(crate) fn timeout(route: &Route, hook_timeout: Duration) -> Duration {
    match (route.timeout, route.is_core()) {
        (Some(timeout), _) => timeout.min(ACTION_TIMEOUT_MAX).saturating_add(WAY_TIMEOUT),
        (None, true) => hook_timeout.saturating_mul(HOOKS_MAX).saturating_add(CORE_TIMEOUT),
        (None, false) => ACTION_TIMEOUT,
    }
}

/// Forwards a request to the leader, unless this member leads.
pub(crate) async fn to_leader(state: &State, request: Request) -> Result<Outcome, Error> {
    let node = state.node()?;
    if !is_forwarded(&request) {
        let request = with_member_id(&node, request).await?;
        return to_any_leader(&node, request).await;
    }
    // The sender took this member for the leader. If it does not lead, the sender has to retry: one hop, never two.
    match wait_until(&node, Instant::now() + LEAD_WAIT, Status::is_leader).await {
        Some(_) => Ok(Outcome::Here(request)),
        None => Err(misdirected()),
    }
}

/// Sends an interrupted removal to the present leader, which may be this member again. If another member forwarded it
/// here, that member has to retry.
pub(crate) async fn follow_leader(node: &Node, mut request: Request) -> Result<Outcome, Error> {
    if is_forwarded(&request) {
        return Err(misdirected());
    }
    request.extensions_mut().insert(MaybeBegun);
    to_any_leader(node, request).await
}

/// Forwards the request to the first leader that responds.
async fn to_any_leader(node: &Node, request: Request) -> Result<Outcome, Error> {
    let removes_this = removed_by(request.method(), request.uri()).is_some_and(|name| name == node.name);
    let maybe_begun = request.extensions().get::<MaybeBegun>().is_some();
    let outcome = call_any_leader(node, request).await.map_err(|error| if maybe_begun { unknown() } else { error });
    let is_unknown = outcome.as_ref().is_err_and(|error| error.status() == StatusCode::GATEWAY_TIMEOUT);
    if removes_this && is_unknown && has_left(node).await {
        return Ok(Outcome::Responded(EMPTY.into_response()));
    }
    outcome
}

async fn call_any_leader(node: &Node, request: Request) -> Result<Outcome, Error> {
    let deadline = Instant::now() + LEADER_WAIT;
    // Without a leader the request is not read, and without another one it is not copied.
    let Some(status) = wait_until(node, deadline, |status| status.leader.is_some()).await else {
        return if is_for_survivor(node, &request) { Ok(Outcome::Here(request)) } else { Err(no_leader()) };
    };
    if status.is_leader() {
        return Ok(Outcome::Here(request));
    }
    let is_for_survivor = is_for_survivor(node, &request);
    let (head, body, timeout) = buffered(request).await?;
    let local_request = is_for_survivor.then(|| http::Request::from_parts(head.clone(), Body::empty()));
    let is_repeatable = head.method.is_safe() || head.uri.path().starts_with("/core/");
    let removal_retries = removed_by(&head.method, &head.uri).map(|_| REMOVAL_RETRIES_MAX);
    let (retries, timeout) = match removal_retries {
        // A removal waits for the others, and each of them can change the leader.
        Some(retries) => (retries, timeout.saturating_add(QUEUE_TIMEOUT)),
        None => (if is_repeatable { UNKNOWN_MAX } else { 0 }, timeout),
    };
    let forwarded = Forwarded {
        node,
        head,
        body,
        timeout,
        begun: Instant::now(),
        retries,
        removal_retries,
        unavailable_since: None,
    };
    let outcome = match call_leader(forwarded, node.system_db.status_watch(), deadline).await {
        Ok(response) => response,
        Err(NoResponse::Late { maybe_done: true, .. } | NoResponse::ShutDown { maybe_done: true }) => Err(unknown()),
        Err(NoResponse::Late { error, .. }) => Err(error.unwrap_or_else(no_leader)),
        Err(NoResponse::ShutDown { .. }) => Err(no_leader()),
    };
    match (outcome, local_request) {
        (Err(error), Some(mut request)) => {
            if error.status() == StatusCode::GATEWAY_TIMEOUT {
                request.extensions_mut().insert(MaybeBegun);
            }
            Ok(Outcome::Here(request))
        }
        (outcome, _) => outcome,
    }
}

/// A request on its way to the leader.
///
/// A request that a lost leader may have run is repeated only if that is safe. Requests of the Core API are idempotent,
/// except that a second removal does not find the member.
struct Forwarded<'a> {
    node: &'a Node,
    head: Parts,
    body: Bytes,
    timeout: Duration,
    begun: Instant,
    /// How often the request may be repeated after a leader was lost while it had the request.
    retries: u32,
    /// For a removal, how often it may be repeated after a leader has given it back.
    removal_retries: Option<u32>,
    /// Since when the leader has been unable to handle a removal.
    unavailable_since: Option<Instant>,
}

impl LeaderCall for Forwarded<'_> {
    type Leader = Status;
    type Response = Result<Outcome, Error>;
    type Error = Error;

    const PAUSE: Duration = Duration::from_millis(50);

    fn leader(&self, status: &Status) -> Option<Status> {
        status.leader.is_some().then(|| status.clone())
    }

    async fn attempt(
        &mut self,
        leader: Status,
        status: &mut watch::Receiver<Status>,
        maybe_done: bool,
    ) -> Attempt<Self::Response, Error> {
        if maybe_done && self.removal_retries.is_some() {
            self.head.extensions.insert(MaybeBegun);
        }
        let request = http::Request::from_parts(self.head.clone(), self.body.clone());
        if leader.is_leader() {
            return Attempt::Responded(Ok(Outcome::Here(request.map(Body::from))));
        }
        match self.ask(&leader, status, request).await {
            Attempt::Responded(response)
                if maybe_done && self.head.method == Method::DELETE && response.status() == StatusCode::NOT_FOUND =>
            {
                Attempt::Responded(Err(unknown()))
            }
            Attempt::Responded(response) if self.removal_retries.is_some() => self.after_removal(response).await,
            Attempt::Responded(response) if response.status() == StatusCode::MISDIRECTED_REQUEST => {
                Attempt::NotDone(no_leader())
            }
            Attempt::Responded(response) => Attempt::Responded(Ok(Outcome::Responded(response))),
            Attempt::NotDone(error) => Attempt::NotDone(error),
            Attempt::MaybeDone { error, .. } if self.retries == 0 || self.begun.elapsed() >= self.timeout => {
                Attempt::Responded(Err(error))
            }
            Attempt::MaybeDone { error, deadline } => {
                self.retries -= 1;
                Attempt::MaybeDone { error, deadline }
            }
        }
    }
}

impl Forwarded<'_> {
    /// Repeats a removal that a leader has given back, or cannot handle at the moment.
    async fn after_removal(&mut self, response: Response) -> Attempt<Result<Outcome, Error>, Error> {
        let is_given_back = response.status() == StatusCode::MISDIRECTED_REQUEST;
        let is_early =
            response.status() == StatusCode::SERVICE_UNAVAILABLE && response.headers().contains_key(RETRY_AFTER);
        let maybe_begun = is_given_back || self.head.extensions.get::<MaybeBegun>().is_some();
        let left = self.removal_retries.and_then(|left| left.checked_sub(1));
        self.unavailable_since = is_early.then(|| self.unavailable_since.unwrap_or_else(Instant::now));
        let elapsed = self.unavailable_since.unwrap_or(self.begun).elapsed() + REMOVAL_PAUSE * 2;
        let retries = left.is_some() && elapsed < if is_given_back { self.timeout } else { LEADER_WAIT };
        if !is_given_back && !is_early || !retries && !maybe_begun {
            return Attempt::Responded(Ok(Outcome::Responded(response)));
        }
        if !retries {
            return Attempt::Responded(Err(unknown()));
        }
        self.removal_retries = left;
        tokio::time::sleep(REMOVAL_PAUSE).await;
        match maybe_begun {
            true => Attempt::MaybeDone { error: unknown(), deadline: Instant::now() + LEADER_WAIT },
            false => Attempt::NotDone(no_leader()),
        }
    }

    /// Sends the request to this leader, and stops waiting soon after another member leads.
    async fn ask(
        &self,
        leader: &Status,
        status: &mut watch::Receiver<Status>,
        request: http::Request<Bytes>,
    ) -> Attempt<Response, Error> {
        let Forwarded { node, timeout, .. } = *self;
        let Some(client) = node.leader_client(leader) else { return Attempt::NotDone(no_leader()) };
        let other_leads = |now: &Status| now.leader.is_some_and(|other| Some(other) != leader.leader);
        let lost = async {
            if tokio::time::timeout(timeout, status.wait_for(other_leads)).await.is_err() {
                // `send` has the same timeout, and says how the request ended.
                std::future::pending::<()>().await;
            }
            tokio::select! {
                () = tokio::time::sleep(GRACE) => {}
                () = gone(node, leader) => {}
            }
        };
        node.reached("passing on");
        let sent = async {
            let reply = send(&client, request, timeout).await;
            node.reached("passed on");
            reply
        };
        // The lost leader may have used up the time, so the wait for the next one begins again.
        let maybe_done = |error| Attempt::MaybeDone { error, deadline: Instant::now() + LEADER_WAIT };
        tokio::select! {
            reply = sent => match reply {
                Ok(response) => Attempt::Responded(response),
                Err(e) if e.outcome_unknown() => maybe_done(e.into()),
                Err(e) => Attempt::NotDone(e.into()),
            },
            () = lost => maybe_done(unknown()),
        }
    }
}

/// Completes when the leader in this status stops responding.
async fn gone(node: &Node, status: &Status) {
    match status.leader.zip(status.leader_peer()) {
        Some((id, peer)) => node.system_db.internal().gone(id, &peer.address, LOST).await,
        None => std::future::pending().await,
    }
}

/// Whether another member has forwarded the request to this one.
pub(crate) fn is_forwarded(request: &Request) -> bool {
    request.headers().contains_key(PASSED_ON)
}

/// The first status for which the condition holds, or `None` at the deadline.
async fn wait_until(node: &Node, deadline: Instant, condition: impl Fn(&Status) -> bool) -> Option<Status> {
    let mut watch = node.system_db.status_watch();
    let wait = async { watch.wait_for(|status| condition(status)).await.map(|status| status.clone()) };
    tokio::time::timeout_at(deadline, wait).await.ok()?.ok()
}

/// Forwards a request to another member and returns its response.
pub(crate) async fn pass_on(client: &Client, request: Request) -> Result<Response, Error> {
    let (head, body, timeout) = buffered(request).await?;
    Ok(send(client, http::Request::from_parts(head, body), timeout).await?)
}

/// The whole request, and how long another member may take for it.
async fn buffered(request: Request) -> Result<(Parts, Bytes, Duration), Error> {
    let (mut head, body) = request.into_parts();
    let context = RequestContext::of(&head.extensions)?;
    let (body, timeout) = (body_limits::read(context, body).await?, context.forward_timeout);
    // The client sets the length again.
    head.headers.remove(CONTENT_LENGTH);
    Ok((head, body, timeout))
}

async fn send(
    client: &Client,
    mut request: http::Request<Bytes>,
    timeout: Duration,
) -> Result<Response, microcluster_client::Error> {
    keep_end_to_end(request.headers_mut());
    mark(&mut request);
    let reply = client.timeout(timeout).forward(request).await?;
    let mut response = reply.map(Body::new);
    keep_end_to_end(response.headers_mut());
    Ok(response)
}

/// Marks a request as forwarded, and names the caller.
pub(crate) fn mark<B>(request: &mut http::Request<B>) {
    let context = RequestContext::of(request.extensions()).ok();
    let caller = context.map_or(Caller::Anonymous, RequestContext::caller);
    let credential = context.and_then(ForwardedCredential::of);
    let (headers, caller) = (request.headers_mut(), caller.to_header());
    // The groups in an issuer's token are in both headers, which together could exceed the receiver's limit.
    if caller.len() > CALLER_WITH_TOKEN_BYTES_MAX {
        headers.remove(AUTHORIZATION);
    }
    headers.insert(PASSED_ON, caller);
    ForwardedCredential::write(credential, headers);
}

/// Removes the headers that are for one connection alone.
fn keep_end_to_end(headers: &mut HeaderMap) {
    for name in [CONNECTION, TRANSFER_ENCODING, UPGRADE, EXPECT] {
        headers.remove(name);
    }
}

fn unknown() -> Error {
    Error::timeout("lost contact with the leader while it was handling the request; the outcome is unknown")
}

fn misdirected() -> Error {
    Error::new(StatusCode::MISDIRECTED_REQUEST, "this member is not the leader")
}

fn no_leader() -> Error {
    Error::unavailable("the cluster has no leader at the moment").retry_after(1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::route::Owner;
    use crate::api::route_table::table;

    #[test]
    fn forwarding_takes_longer_than_the_handler_may_take() {
        let hook_timeout = Duration::from_secs(900);
        for route in table().iter().filter(|route| route.leader || route.target) {
            let of_route = timeout(route, hook_timeout);
            assert!(of_route > HOOKS_MAX * hook_timeout, "{}: {of_route:?}", route.path);
            let action = |timeout| Route { owner: Owner::Application, timeout, ..route.clone() };
            let limit = Duration::from_secs(3600);
            assert!(timeout(&action(Some(limit)), hook_timeout) > limit);
            assert_eq!(timeout(&action(None), hook_timeout), ACTION_TIMEOUT);
        }
    }
}
