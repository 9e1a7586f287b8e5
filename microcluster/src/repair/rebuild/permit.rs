//! A member with a corrupt or diverged replica keeps its vote until the leader says that its rebuild can start.

use std::sync::Arc;
use std::time::Duration;

use http::Method;
use microcluster_client::{Backoff, Empty};

use super::limit::{planned_rebuild, record_rebuild};
use crate::db::{AsInternal, NodeId, ResponseTimeout};
use crate::node::Node;
use crate::repair::divergence_check;
use crate::repair::permits::Obstacle;
use crate::repair::readmission::RebuildRequest;
use crate::state::{Order, State};
use crate::tasks::blocking;

const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(2));
/// Timeout of a request for a permit. The leader first checks its whole database. If that takes longer, the check
/// continues, and a later request uses its result.
const ASK_TIMEOUT: Duration = Duration::from_secs(30);

/// Waits until the replica is corrupt or has diverged, then for the leader's permit, and then starts the rebuild.
pub(crate) async fn rebuild_when_permitted(state: State, node: Arc<Node>) {
    let database = node.system_db.internal();
    let mut divergence = database.divergence().subscribe();
    loop {
        tokio::select! {
            () = database.corruption().found() => {}
            true = async { divergence.wait_for(Option::is_some).await.is_ok() } => {}
        }
        let (mut backoff, mut has_compared) = (BACKOFF, false);
        loop {
            // Wait first, so that a comparison that has found the corruption through this member can finish.
            backoff.wait().await;
            let permit = prepare_rebuild(&state, &node, &mut has_compared).await;
            let may_start = permit == Ok(true);
            // A snapshot or a restore may have replaced the file, or an operator may have accepted its rows.
            let diverged = || Some(database.divergence().current()?.reason);
            let Some(reason) = database.corruption().reason().or_else(diverged) else { break };
            state.set_rebuild_obstacle(permit.err());
            if may_start {
                return state.report(Order::Rebuild(reason)).await;
            }
        }
        state.set_rebuild_obstacle(None);
        // Return the permit even after an error, because the leader may have granted it and only the response was lost.
        if !node.system_db.status().is_leader()
            && let Err(error) =
                ask_leader(&node, RebuildRequest { returns_permit: true, ..permit_request(node.id) }).await
        {
            tracing::debug!(error, "cannot return the permit for a rebuild; it expires instead");
        }
    }
}

/// Returns whether the rebuild can start now, or its obstacle.
async fn prepare_rebuild(state: &State, node: &Node, has_compared: &mut bool) -> Result<bool, String> {
    let database = node.system_db.internal();
    let planned = planned_rebuild(state, node).await?;
    ask_for_permit(state, node).await?;
    // A failed write does not say which tables differ, so compare the replicas first. The permit may expire during the
    // comparison, so the member then asks for it again.
    let lacks_tables = planned.as_ref().is_some_and(|planned| planned.has_diverged && planned.tables.is_empty());
    if lacks_tables && !*has_compared && !database.corruption().is_known() {
        divergence_check::verify(node, &node.upgrades).await.map_err(|error| error.to_string())?;
        *has_compared = true;
        return Ok(false);
    }
    // Confirm the corruption: a fault that affected all members may have cleared, and the leader may have noticed that
    // first.
    if !database.divergence().is_known() && !database.confirm_corruption().await {
        return Ok(false);
    }
    if let Some(planned) = planned {
        record_rebuild(node, planned).await?;
    }
    Ok(true)
}

/// The disk space for the new database, or why the disk cannot hold one.
pub(super) async fn space_for_rebuild(state: &State) -> Result<u64, String> {
    let dir = state.dir().clone();
    let measured = blocking("space for a rebuild", move || dir.space_for_rebuild()).await;
    measured.map_err(|lost| lost.to_string())?.map_err(|error| Obstacle::Disk(error).to_string())
}

pub(super) fn permit_request(member_id: NodeId) -> RebuildRequest {
    RebuildRequest { member_id, asks_for_permit: true, ..RebuildRequest::default() }
}

async fn ask_for_permit(state: &State, node: &Node) -> Result<(), String> {
    let (database, (id, _)) = (node.system_db.internal(), leader(node)?);
    let has_diverged = !database.corruption().is_known();
    // This member has offered its leadership to any sound voter.
    if id == node.id && has_diverged {
        return Err(Obstacle::DivergedSource.to_string());
    }
    if id == node.id {
        return Err(database.corruption().of_state().map_or(Obstacle::OwnLog, |_| Obstacle::NoSource).to_string());
    }
    let free_bytes = space_for_rebuild(state).await?;
    ask_leader(node, RebuildRequest { free_bytes: Some(free_bytes), has_diverged, ..permit_request(node.id) }).await
}

async fn ask_leader(node: &Node, request: RebuildRequest) -> Result<(), String> {
    let (id, leader) = leader(node)?;
    let address = leader.parse().map_err(|_| Obstacle::NoLeader.to_string())?;
    let (client, path) = (node.peers.client(address).timeout(ASK_TIMEOUT), RebuildRequest::path(&node.name));
    tokio::select! {
        granted = client.query(Method::POST, &path, request) => granted.map(|Empty {}| ()).map_err(|e| e.to_string()),
        () = node.system_db.internal().gone(id, &leader, ResponseTimeout::DIAGNOSIS) =>
            Err(Obstacle::NoLeader.to_string()),
    }
}

/// The leader's id and address.
fn leader(node: &Node) -> Result<(NodeId, String), String> {
    let status = node.system_db.status();
    let leader = status.leader.zip(status.leader_peer()).filter(|_| status.has_quorum);
    leader.map(|(id, peer)| (id, peer.address.clone())).ok_or_else(|| Obstacle::NoLeader.to_string())
}
