//! Leader-only requests: runs them locally on the leader, or forwards them to it once.

mod removal;

use std::error::Error as _;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use http::header::RETRY_AFTER;
use http::{HeaderValue, Method, StatusCode};
use tokio::sync::watch;
use tokio::time::Instant;

pub(crate) use self::removal::MaybeBegun;
use self::removal::{has_left, is_for_survivor, removed_by, with_member_id};
pub(crate) use super::proxy::Outcome;
use super::proxy::{Failure, Proxied, is_forwarded, no_leader};
use crate::api::caller::PASSED_ON;
use crate::api::envelope::EMPTY;
use crate::cluster::{Node, QUEUE_TIMEOUT};
use crate::db::{Attempt, LeaderCall, NoResponse, ResponseTimeout, Status, call_leader};
use crate::error::Error;
use crate::state::State;

/// How long a request waits for the election of a leader.
const LEADER_WAIT: Duration = Duration::from_secs(5);
/// How long a forwarded request waits for this member to become the leader, because the sender may learn of the
/// election first.
const LEAD_WAIT: Duration = Duration::from_millis(500);
/// A request with a longer body is not retried once it has started.
const REPLAY_BYTES_MAX: usize = 1 << 20;
/// The maximum number of retries after a leader was lost while it was handling the request.
const UNKNOWN_MAX: u32 = 2;
/// How long a former leader has to respond to a core request with "not the leader".
const GRACE: Duration = Duration::from_secs(1);
/// How often a removal is sent again after a leader has given it back, and the pause before each time.
const REMOVAL_RETRIES_MAX: u32 = 30;
const REMOVAL_PAUSE: Duration = Duration::from_millis(100);

/// The cause of the daemon's own 421.
#[derive(Debug, thiserror::Error)]
#[error("the forwarding member has to retry")]
struct NotLeader;

/// Forwards a request to the leader, unless this member leads.
pub(crate) async fn to_leader(state: &State, request: Request) -> Result<Outcome, Error> {
    let node = state.node()?;
    if !is_forwarded(&request) {
        let request = with_member_id(&node, request).await?;
        return to_any_leader(&node, request).await;
    }
    // The sender believed that this member leads. If it does not, the sender has to retry, because a request is
    // forwarded at most once.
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
    // The body is not read until there is a leader, and is copied only if that is another member.
    let Some(status) = wait_until(node, deadline, |status| status.leader.is_some()).await else {
        return if is_for_survivor(node, &request) { Ok(Outcome::Here(request)) } else { Err(no_leader()) };
    };
    if status.is_leader() {
        return Ok(Outcome::Here(request));
    }
    let is_for_survivor = is_for_survivor(node, &request);
    let mut request = Proxied::new(node, request, REPLAY_BYTES_MAX)?;
    let local_request = is_for_survivor.then(|| Request::from_parts(request.head.clone(), Body::empty()));
    let is_repeatable = request.head.method.is_safe() || request.is_core();
    let removal_retries = removed_by(&request.head.method, &request.head.uri).map(|_| REMOVAL_RETRIES_MAX);
    if removal_retries.is_some() {
        // A removal waits for other removals, and each of them can change the leader.
        request.timeout = request.timeout.saturating_add(QUEUE_TIMEOUT);
    }
    let retries = removal_retries.unwrap_or(if is_repeatable { UNKNOWN_MAX } else { 0 });
    let forwarded = Forwarded { request, begun: Instant::now(), retries, removal_retries, unavailable_since: None };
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
    request: Proxied<'a>,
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
            self.request.head.extensions.insert(MaybeBegun);
        }
        let sent = match leader.is_leader() {
            true => self.request.local().map(Outcome::Here),
            false => self.send(&leader, status).await.map(Outcome::Responded),
        };
        match sent {
            Ok(Outcome::Responded(response)) => match response.status() {
                StatusCode::NOT_FOUND if maybe_done && self.request.head.method == Method::DELETE => {
                    Attempt::Responded(Err(unknown()))
                }
                _ if self.removal_retries.is_some() => self.after_removal(response).await,
                StatusCode::MISDIRECTED_REQUEST if self.request.is_core() => Attempt::NotDone(no_leader()),
                _ => Attempt::Responded(Ok(Outcome::Responded(response))),
            },
            Ok(here) => Attempt::Responded(Ok(here)),
            Err(Failure::NotExecuted(error)) => Attempt::NotDone(error),
            Err(Failure::Unknown(error)) if self.retries > 0 && self.begun.elapsed() < self.request.timeout => {
                self.retries -= 1;
                // The lost leader may have used up the time, so the wait for the next one restarts.
                Attempt::MaybeDone { error, deadline: Instant::now() + LEADER_WAIT }
            }
            Err(Failure::Final(_)) if maybe_done => Attempt::Responded(Err(unknown())),
            Err(failure) => Attempt::Responded(Err(failure.into())),
        }
    }
}

impl Forwarded<'_> {
    /// Repeats a removal that a leader has given back, or cannot handle at the moment.
    async fn after_removal(&mut self, response: Response) -> Attempt<Result<Outcome, Error>, Error> {
        let is_given_back = response.status() == StatusCode::MISDIRECTED_REQUEST;
        let is_early =
            response.status() == StatusCode::SERVICE_UNAVAILABLE && response.headers().contains_key(RETRY_AFTER);
        let maybe_begun = is_given_back || self.request.head.extensions.get::<MaybeBegun>().is_some();
        let left = self.removal_retries.and_then(|left| left.checked_sub(1));
        self.unavailable_since = is_early.then(|| self.unavailable_since.unwrap_or_else(Instant::now));
        let elapsed = self.unavailable_since.unwrap_or(self.begun).elapsed() + REMOVAL_PAUSE * 2;
        let retries = left.is_some() && elapsed < if is_given_back { self.request.timeout } else { LEADER_WAIT };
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

    /// Sends the request to this leader. Once another member leads, a core request is retried there. An application's
    /// request waits for as long as the former leader responds, because its handler continues there.
    async fn send(&self, leader: &Status, status: &mut watch::Receiver<Status>) -> Result<Response, Failure> {
        let (request, node) = (&self.request, self.request.node);
        let peer = leader.leader_peer().filter(|_| leader.leader != Some(node.id));
        let peer = peer.and_then(|peer| Some((peer.name.parse().ok()?, peer.address.parse().ok()?)));
        let (name, address) = peer.ok_or_else(|| Failure::NotExecuted(no_leader()))?;
        let lost = async {
            drop(status.wait_for(|now| now.leader.is_some_and(|other| Some(other) != leader.leader)).await);
            if request.is_core() || self.retries > 0 {
                let unresponsive = node.peers.proxy.unresponsive(&node.system_db, &name, ResponseTimeout::BEST_EFFORT);
                if tokio::time::timeout(GRACE, unresponsive).await.is_ok() || request.is_core() {
                    return;
                }
            }
            request.unresponsive(&name).await;
        };
        node.reached("passing on");
        tokio::select! {
            biased;
            sent = request.send(&name, address) => {
                node.reached("passed on");
                sent
            }
            () = lost => Err(Failure::Unknown(unknown())),
        }
    }
}

/// Marks a handler's own 421, which the forwarding member would otherwise mistake for "not the leader", and retry.
pub(crate) fn mark_handled(response: &mut Response) {
    let cause = || response.extensions().get::<Arc<Error>>()?.source()?.downcast_ref::<NotLeader>();
    if response.status() == StatusCode::MISDIRECTED_REQUEST && cause().is_none() {
        response.headers_mut().insert(PASSED_ON, HeaderValue::from_static("handled"));
    }
}

/// The first status for which the condition holds, or `None` at the deadline.
async fn wait_until(node: &Node, deadline: Instant, condition: impl Fn(&Status) -> bool) -> Option<Status> {
    let mut watch = node.system_db.status_watch();
    let wait = async { watch.wait_for(|status| condition(status)).await.map(|status| status.clone()) };
    tokio::time::timeout_at(deadline, wait).await.ok()?.ok()
}

fn unknown() -> Error {
    Error::timeout("lost contact with the leader while it was handling the request; the outcome is unknown")
}

fn misdirected() -> Error {
    Error::new(StatusCode::MISDIRECTED_REQUEST, "this member is not the leader").caused_by(NotLeader)
}
