//! Leader-only requests: runs them locally on the leader, or forwards them to it once.

use std::error::Error as _;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::Request;
use axum::response::Response;
use http::{HeaderValue, Method, StatusCode};
use tokio::sync::watch;
use tokio::time::Instant;

use super::proxy::{Failure, Proxied, no_leader};
use crate::api::caller::{PASSED_ON, is_forwarded};
pub(crate) use crate::api::route::Outcome;
use crate::db::{Attempt, LeaderCall, NoResponse, ResponseTimeout, Status, call_leader};
use crate::error::Error;
use crate::node::Node;
use crate::state::State;

/// How long a request waits for the election of a leader.
pub(crate) const LEADER_WAIT: Duration = Duration::from_secs(5);
/// How long a forwarded request waits for this member to become the leader, because the sender may learn of the
/// election first.
const LEAD_WAIT: Duration = Duration::from_millis(500);
const _: () = assert!(LEAD_WAIT.as_millis() < LEADER_WAIT.as_millis());
/// A request with a longer body is not retried once it has started.
const REPLAY_BYTES_MAX: usize = 1 << 20;
/// The maximum number of retries after a leader was lost while it was handling the request.
const UNKNOWN_MAX: u32 = 2;
/// How long a former leader has to respond to a core request with "not the leader".
const GRACE: Duration = Duration::from_secs(1);

pub(crate) type Tried = Attempt<Result<Outcome, Error>, Error>;

/// The cause of the daemon's own 421.
#[derive(Debug, thiserror::Error)]
#[error("the forwarding member has to retry")]
struct NotLeader;

/// Forwards a request to the leader, unless this member leads.
pub(crate) async fn to_leader(state: &State, request: Request) -> Result<Outcome, Error> {
    let node = state.node()?;
    if !is_forwarded(&request) {
        let deadline = Instant::now() + LEADER_WAIT;
        // The body is not read until there is a leader, and is copied only if that is another member.
        if wait_for_leader(&node, deadline).await.ok_or_else(no_leader)?.is_leader() {
            return Ok(Outcome::Here(request));
        }
        return call(&node, Forwarded::new(&node, request)?, deadline).await;
    }
    // The sender believed that this member leads. If it does not, the sender has to retry, because a request is
    // forwarded at most once.
    match wait_until(&node, Instant::now() + LEAD_WAIT, Status::is_leader).await {
        Some(_) => Ok(Outcome::Here(request)),
        None => Err(misdirected()),
    }
}

pub(crate) async fn wait_for_leader(node: &Node, deadline: Instant) -> Option<Status> {
    wait_until(node, deadline, |status| status.leader.is_some()).await
}

/// Sends a request to the first leader that responds.
pub(crate) async fn call(
    node: &Node,
    request: impl LeaderCall<Leader = Status, Response = Result<Outcome, Error>, Error = Error>,
    deadline: Instant,
) -> Result<Outcome, Error> {
    match call_leader(request, node.system_db.status_watch(), deadline).await {
        Ok(response) => response,
        Err(NoResponse::Late { maybe_done: true, .. } | NoResponse::ShutDown { maybe_done: true }) => Err(unknown()),
        Err(NoResponse::Late { error, .. }) => Err(error.unwrap_or_else(no_leader)),
        Err(NoResponse::ShutDown { .. }) => Err(no_leader()),
    }
}

/// A request on its way to the leader.
///
/// A request that a lost leader may have run is repeated only if that is safe. Requests of the Core API are idempotent,
/// except that a second DELETE finds nothing.
pub(crate) struct Forwarded<'a> {
    pub request: Proxied<'a>,
    pub begun: Instant,
    /// How often the request may be repeated after a leader was lost while it had the request.
    pub retries: u32,
}

impl LeaderCall for Forwarded<'_> {
    type Leader = Status;
    type Response = Result<Outcome, Error>;
    type Error = Error;

    const PAUSE: Duration = Duration::from_millis(50);

    fn leader(&self, status: &Status) -> Option<Status> {
        status.leader.is_some().then(|| status.clone())
    }

    async fn attempt(&mut self, leader: Status, status: &mut watch::Receiver<Status>, maybe_done: bool) -> Tried {
        match self.try_once(leader, status, maybe_done).await {
            Attempt::Responded(Ok(Outcome::Responded(response)))
                if response.status() == StatusCode::MISDIRECTED_REQUEST && self.request.is_core() =>
            {
                Attempt::NotDone(no_leader())
            }
            other => other,
        }
    }
}

impl<'a> Forwarded<'a> {
    pub fn new(node: &'a Node, request: Request) -> Result<Self, Error> {
        let request = Proxied::new(node, request, REPLAY_BYTES_MAX)?;
        let retries = if request.head.method.is_safe() || request.is_core() { UNKNOWN_MAX } else { 0 };
        Ok(Forwarded { request, begun: Instant::now(), retries })
    }

    pub async fn try_once(&mut self, leader: Status, status: &mut watch::Receiver<Status>, maybe_done: bool) -> Tried {
        let sent = match leader.is_leader() {
            true => self.request.local().map(Outcome::Here),
            false => self.send(&leader, status).await.map(Outcome::Responded),
        };
        match sent {
            Ok(Outcome::Responded(response)) => match response.status() {
                StatusCode::NOT_FOUND if maybe_done && self.request.head.method == Method::DELETE => {
                    Attempt::Responded(Err(unknown()))
                }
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

pub(crate) fn unknown() -> Error {
    Error::timeout("lost contact with the leader while it was handling the request; the outcome is unknown")
}

pub(crate) fn misdirected() -> Error {
    Error::new(StatusCode::MISDIRECTED_REQUEST, "this member is not the leader").caused_by(NotLeader)
}
