//! Forwards a removal, which needs special handling: it names its member by ID, and may remove the member that forwards
//! it.

use std::time::Duration;

use axum::extract::Request;
use http::{Method, Uri};
use microcluster_client::Name;

use crate::cluster::{Node, was_removed};
use crate::error::Error;

/// The path prefix that a member's name follows.
const MEMBER_PATH: &str = "/core/1.0/cluster/";
/// How long this member tries to catch up before it looks up the ID. Without a quorum it uses its replica.
const CATCH_UP_TIMEOUT: Duration = Duration::from_millis(900);
/// How often a member asks whether its own removal has completed, and the pause in between.
const OWN_REMOVAL_CHECKS: u32 = 5;
const OWN_REMOVAL_PAUSE: Duration = Duration::from_millis(200);

/// Marks a removal that an earlier leader may have begun.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MaybeBegun;

/// The member that a request removes.
pub(super) fn removed_by(method: &Method, uri: &Uri) -> Option<Name> {
    uri.path().strip_prefix(MEMBER_PATH).filter(|_| method == Method::DELETE)?.parse().ok()
}

/// Adds the member's id to a removal, so that it can be retried: another machine may join under the same name between
/// two tries.
pub(super) async fn with_member_id(node: &Node, mut request: Request) -> Result<Request, Error> {
    let Some(name) = removed_by(request.method(), request.uri()) else { return Ok(request) };
    let query = request.uri().query().unwrap_or_default().to_owned();
    if query.split('&').any(|pair| pair.starts_with("id=")) {
        return Ok(request);
    }
    node.linearize_within(CATCH_UP_TIMEOUT).await.ok();
    let Some(id) = node.id_of(&name).await? else { return Ok(request) };
    let and = if query.is_empty() { "" } else { "&" };
    let with_id = format!("{MEMBER_PATH}{name}?{query}{and}id={id}");
    *request.uri_mut() = with_id.parse().map_err(|e: http::uri::InvalidUri| Error::bad_request(e.to_string()))?;
    Ok(request)
}

/// Whether the request forces the removal of the other member of a two-member cluster. If that member leads and is
/// unresponsive, this one handles the request. The other cannot have completed the removal alone.
pub(super) fn is_for_survivor(node: &Node, request: &Request) -> bool {
    let (query, nodes) = (request.uri().query().unwrap_or_default(), node.system_db.status().nodes);
    removed_by(request.method(), request.uri()).is_some()
        && query.split('&').any(|pair| matches!(pair, "force=1" | "force=true"))
        && nodes.len() == 2
}

/// Whether the other members confirm that this one was removed. It cannot follow the leader once it has left Raft.
pub(super) async fn has_left(node: &Node) -> bool {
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
