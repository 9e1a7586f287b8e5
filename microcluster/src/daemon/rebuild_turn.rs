//! A member with a corrupt replica keeps voting and serving until the leader says that its rebuild can start.

use std::sync::Arc;
use std::time::Duration;

use http::Method;
use microcluster_client::{Backoff, Empty};
use tokio::sync::mpsc;

use super::TaskMessage;
use crate::cluster::Node;
use crate::cluster::join::rebuild_admission::RebuildRequest;
use crate::cluster::join::rebuild_turns::Obstacle;
use crate::db::{AsInternal, Level, ResponseTimeout};
use crate::state::State;

const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(2));
/// The leader reads its whole database first. A check that takes longer continues, and serves a later request.
const ASK_TIMEOUT: Duration = Duration::from_secs(30);
const PING: ResponseTimeout = ResponseTimeout { silence: Duration::from_secs(1), least: Duration::from_secs(1) };

/// Waits until the replica is corrupt and its turn has come, and then starts the rebuild.
pub(super) async fn rebuild_in_turn(state: State, node: Arc<Node>, control: mpsc::Sender<TaskMessage>) {
    let mut damage = node.system_db.internal().damage().subscribe();
    while damage.wait_for(Option::is_some).await.is_ok() {
        let mut backoff = BACKOFF;
        loop {
            // First, so that a comparison that has found the damage through this member can finish.
            backoff.wait().await;
            let turn = ask_for_turn(&node).await;
            // A snapshot or a restore may have replaced the file.
            let Some(reason) = node.system_db.internal().damage().reason() else { break };
            if files_have_returned(&node, &reason).await {
                continue;
            }
            state.set_rebuild_obstacle(turn.clone().err());
            if turn.is_ok() {
                control.send(TaskMessage::Rebuild(reason)).await.ok();
                return;
            }
        }
        state.set_rebuild_obstacle(None);
    }
}

/// Each member notices within a second that its files are back, so the leader may be sound again before this member.
async fn files_have_returned(node: &Node, reason: &str) -> bool {
    let database = node.system_db.internal();
    let is_lost_file = database.disk().lost_file().is_some_and(|lost| lost == reason);
    is_lost_file && database.check_files().await.is_ok() || !database.damage().is_known()
}

async fn ask_for_turn(node: &Node) -> Result<(), String> {
    let status = node.system_db.status();
    let Some((id, leader)) = status.leader.zip(status.leader_peer()).filter(|_| status.has_quorum) else {
        return Err(Obstacle::NoLeader.to_string());
    };
    // This member has offered its leadership to any sound voter.
    if id == node.id {
        return Err(Obstacle::NoSource.to_string());
    }
    // A leader of 0.1.13 would take the question for the request itself.
    if !node.system_db.internal().has_version(Level::INTEGRITY_CHECKS) {
        let is_fit =
            node.system_db.internal().lag_of(id, &leader.address, PING).await.is_some_and(|(is_fit, _)| is_fit);
        // Before a conversion, even a sound leader reports that it is unfit.
        let is_converting = !node.system_db.internal().has_version(Level::FLOOR);
        return if is_fit || is_converting { Ok(()) } else { Err(Obstacle::NoSource.to_string()) };
    }
    let address = leader.address.parse().map_err(|_| Obstacle::NoLeader.to_string())?;
    let request = RebuildRequest { member_id: node.id, reason: None, asks_for_turn: true };
    let (client, path) = (node.peers.client(address).timeout(ASK_TIMEOUT), RebuildRequest::path(&node.name));
    tokio::select! {
        granted = client.query(Method::POST, &path, request) => granted.map(|Empty {}| ()).map_err(|e| e.to_string()),
        () = node.system_db.internal().gone(id, &leader.address, PING) => Err(Obstacle::NoLeader.to_string()),
    }
}
