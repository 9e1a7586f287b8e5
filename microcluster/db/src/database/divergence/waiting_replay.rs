//! Ends a member's wait before an entry that it cannot apply, once the write is safe on another voter.

use super::INTERVAL;
use crate::raft::{Call, Reply, ResponseTimeout};
use crate::rpc_server::Service;
use crate::support::tasks::join_all;

/// Lets the member drop the write when an intact voter has applied it. The member is then marked, and rebuilt.
pub(super) async fn end_waits(service: &Service) {
    let inherited = &service.shared.inherited;
    let mut changes = inherited.subscribe();
    while changes.wait_for(Option::is_some).await.is_ok() {
        let Some(index) = inherited.waits_before() else { continue };
        while !is_applied_by_intact_voter(service, index).await {
            tokio::time::sleep(INTERVAL).await;
        }
        tracing::info!(index, "another voter has applied the log entry that this member cannot apply");
        inherited.give_up(index);
    }
}

async fn is_applied_by_intact_voter(service: &Service, index: u64) -> bool {
    let status = service.consensus.status();
    let mut calls = Vec::new();
    for (id, peer) in status.nodes.iter().filter(|(id, _)| **id != service.node_id && status.voters.contains(id)) {
        calls.push(service.consensus.peers.ask(*id, &peer.address, Call::IntactIndex, ResponseTimeout::LIVENESS));
    }
    let replies = join_all(calls).await;
    replies.iter().any(|reply| matches!(reply, Ok(Reply::IntactIndex(Some(applied))) if *applied >= index))
}
