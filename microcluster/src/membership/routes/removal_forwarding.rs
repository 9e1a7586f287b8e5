//! Forwards the removal of a member (`DELETE /core/1.0/cluster/NAME`) to the leader. It differs from other forwarded
//! requests in three ways:
//!
//! - A leader that is being removed first transfers leadership, and responds with 421. The request is then sent again,
//!   to the new leader.
//! - Another machine may join under the same name between two attempts, so the request gets the member's ID.
//! - It may remove the member that forwards it, which then gets no response, and has to ask the others.

use std::time::Duration;

use axum::body::Body;
use axum::extract::Request;
use axum::response::Response;
use futures_util::future::BoxFuture;
use http::header::RETRY_AFTER;
use http::{HeaderName, HeaderValue, Method, StatusCode, Uri};
use microcluster_client::Name;
use microcluster_client::internal::QueryString;
use tokio::sync::watch;
use tokio::time::Instant;

use super::removal_response;
use crate::api::caller::is_forwarded;
use crate::api::forwarding::leader_forwarding::{self, Forwarded, LEADER_WAIT, Tried, misdirected, unknown};
use crate::api::forwarding::proxy::no_leader;
use crate::api::route::Outcome;
use crate::db::{Attempt, LeaderCall, Status};
use crate::error::Error;
use crate::membership::changes::{DeletionReport, QUEUE_TIMEOUT};
use crate::membership::observation::trust::was_removed;
use crate::node::Node;
use crate::state::State;

/// Only for 0.2.0: replaces the parameter `keep-rows`, which such a leader would reject. It deletes no rows anyway.
pub(super) const KEEP_ROWS: HeaderName = HeaderName::from_static("microcluster-keep-rows");
/// How often a removal is sent again after a 421 or a 503, and the pause before each time.
const REMOVAL_RETRIES_MAX: u32 = 30;
const REMOVAL_PAUSE: Duration = Duration::from_millis(100);
/// The path prefix that a member's name follows.
const MEMBER_PATH: &str = "/core/1.0/cluster/";
/// How long this member waits for the latest entries before it looks up the ID. After that, as without a quorum, it
/// uses what its replica has.
const CATCH_UP_TIMEOUT: Duration = Duration::from_millis(900);
/// How often a member asks whether its own removal has completed, and the pause in between.
const OWN_REMOVAL_CHECKS: u32 = 5;
const OWN_REMOVAL_PAUSE: Duration = Duration::from_millis(200);

/// Marks a removal that an earlier leader may have begun.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MaybeBegun;

/// A removal on its way to the leader.
struct ForwardedRemoval<'a> {
    forwarded: Forwarded<'a>,
    /// How often it may still be repeated after a 421 or a 503.
    retries_left: u32,
    /// Since when the leader has been unable to handle it.
    unavailable_since: Option<Instant>,
}

pub(crate) fn to_leader(state: &State, request: Request) -> BoxFuture<'_, Result<Outcome, Error>> {
    Box::pin(async move {
        if is_forwarded(&request) {
            return leader_forwarding::to_leader(state, request).await;
        }
        let node = state.node()?;
        to_any_leader(&node, with_member_id(&node, with_keep_rows_header(request)?).await?).await
    })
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

/// Forwards the request across changes of leader. If it removes this member and gets no response, asks the others.
async fn to_any_leader(node: &Node, request: Request) -> Result<Outcome, Error> {
    let removes_this = removed_by(request.method(), request.uri()).is_some_and(|name| name == node.name);
    let maybe_begun = request.extensions().get::<MaybeBegun>().is_some();
    // Prepared now, because the database is closed once the leader's response is lost.
    let own_warning = match removes_this && QueryString::of(request.uri()).flag("delete-data") {
        true => DeletionReport::prepare(&node.local).await?.0.warning(&node.name),
        false => None,
    };
    let outcome = call_any_leader(node, request).await.map_err(|error| if maybe_begun { unknown() } else { error });
    let is_unknown = outcome.as_ref().is_err_and(|error| error.status() == StatusCode::GATEWAY_TIMEOUT);
    if removes_this && is_unknown && has_left(node).await {
        return Ok(Outcome::Responded(removal_response(own_warning.into_iter().collect())));
    }
    outcome
}

async fn call_any_leader(node: &Node, request: Request) -> Result<Outcome, Error> {
    let deadline = Instant::now() + LEADER_WAIT;
    let Some(status) = leader_forwarding::wait_for_leader(node, deadline).await else {
        return if is_forced_in_pair(node, &request) { Ok(Outcome::Here(request)) } else { Err(no_leader()) };
    };
    if status.is_leader() {
        return Ok(Outcome::Here(request));
    }
    let is_forced_in_pair = is_forced_in_pair(node, &request);
    let mut forwarded = Forwarded::new(node, request)?;
    let local_request = is_forced_in_pair.then(|| Request::from_parts(forwarded.request.head.clone(), Body::empty()));
    // A removal waits for other removals, and each of them can change the leader.
    forwarded.request.timeout = forwarded.request.timeout.saturating_add(QUEUE_TIMEOUT);
    forwarded.retries = REMOVAL_RETRIES_MAX;
    let removal = ForwardedRemoval { forwarded, retries_left: REMOVAL_RETRIES_MAX, unavailable_since: None };
    let outcome = leader_forwarding::call(node, removal, deadline).await;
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

impl LeaderCall for ForwardedRemoval<'_> {
    type Leader = Status;
    type Response = Result<Outcome, Error>;
    type Error = Error;

    const PAUSE: Duration = Forwarded::PAUSE;

    fn leader(&self, status: &Status) -> Option<Status> {
        self.forwarded.leader(status)
    }

    async fn attempt(&mut self, leader: Status, status: &mut watch::Receiver<Status>, maybe_done: bool) -> Tried {
        if maybe_done {
            self.forwarded.request.head.extensions.insert(MaybeBegun);
        }
        match self.forwarded.try_once(leader, status, maybe_done).await {
            Attempt::Responded(Ok(Outcome::Responded(response))) => self.after_response(response).await,
            other => other,
        }
    }
}

impl ForwardedRemoval<'_> {
    /// Repeats a removal if the member no longer leads (421), or cannot handle it at the moment (503).
    async fn after_response(&mut self, response: Response) -> Tried {
        let is_misdirected = response.status() == StatusCode::MISDIRECTED_REQUEST;
        let is_unavailable =
            response.status() == StatusCode::SERVICE_UNAVAILABLE && response.headers().contains_key(RETRY_AFTER);
        let maybe_begun = is_misdirected || self.forwarded.request.head.extensions.get::<MaybeBegun>().is_some();
        self.unavailable_since = is_unavailable.then(|| self.unavailable_since.unwrap_or_else(Instant::now));
        let elapsed = self.unavailable_since.unwrap_or(self.forwarded.begun).elapsed() + REMOVAL_PAUSE * 2;
        let may_retry = self.retries_left > 0
            && elapsed < if is_misdirected { self.forwarded.request.timeout } else { LEADER_WAIT };
        if !is_misdirected && !is_unavailable || !may_retry && !maybe_begun {
            return Attempt::Responded(Ok(Outcome::Responded(response)));
        }
        if !may_retry {
            return Attempt::Responded(Err(unknown()));
        }
        self.retries_left -= 1;
        tokio::time::sleep(REMOVAL_PAUSE).await;
        match maybe_begun {
            true => Attempt::MaybeDone { error: unknown(), deadline: Instant::now() + LEADER_WAIT },
            false => Attempt::NotDone(no_leader()),
        }
    }
}

/// The member that a request removes.
fn removed_by(method: &Method, uri: &Uri) -> Option<Name> {
    uri.path().strip_prefix(MEMBER_PATH).filter(|_| method == Method::DELETE)?.parse().ok()
}

/// Adds the member's id to a removal, so that it can be retried: another machine may join under the same name between
/// two tries.
async fn with_member_id(node: &Node, request: Request) -> Result<Request, Error> {
    let Some(name) = removed_by(request.method(), request.uri()) else { return Ok(request) };
    let query = request.uri().query().unwrap_or_default().to_owned();
    if QueryString(&query).values("id").next().is_some() {
        return Ok(request);
    }
    node.linearize_within(CATCH_UP_TIMEOUT).await.ok();
    let Some(id) = node.id_of(&name).await? else { return Ok(request) };
    let and = if query.is_empty() { "" } else { "&" };
    with_query(request, &format!("{query}{and}id={id}"))
}

/// Only for 0.2.0: see [`KEEP_ROWS`].
fn with_keep_rows_header(mut request: Request) -> Result<Request, Error> {
    if !QueryString::of(request.uri()).flag("keep-rows") {
        return Ok(request);
    }
    let query = QueryString::of(request.uri()).select(|name| name != "keep-rows").join("&");
    request.headers_mut().insert(KEEP_ROWS, HeaderValue::from_static("1"));
    with_query(request, &query)
}

fn with_query(mut request: Request, query: &str) -> Result<Request, Error> {
    let uri = format!("{}?{query}", request.uri().path());
    *request.uri_mut() = uri.parse().map_err(|e: http::uri::InvalidUri| Error::bad_request(e.to_string()))?;
    Ok(request)
}

/// Whether the request is a forced removal in a cluster of two. The other member may be the dead leader, so this member
/// handles the request itself if forwarding fails. `check_partner` then decides whether it may continue alone.
fn is_forced_in_pair(node: &Node, request: &Request) -> bool {
    removed_by(request.method(), request.uri()).is_some()
        && QueryString::of(request.uri()).flag("force")
        && node.system_db.status().nodes.len() == 2
}

/// Whether the other members confirm that this one was removed. It has to ask them, because a removed member no
/// longer receives the log.
async fn has_left(node: &Node) -> bool {
    let (trusted, cluster) = (node.trust.current(), node.cluster_certificate.current().fingerprint());
    let others: Vec<_> = trusted.members().filter(|it| it.name != node.name).map(|it| it.address).collect();
    for _ in 0..OWN_REMOVAL_CHECKS {
        if was_removed(&node.peers, cluster, others.clone()).await {
            return true;
        }
        tokio::time::sleep(OWN_REMOVAL_PAUSE).await;
    }
    false
}
