//! Leadership transfer. openraft 0.9 does not implement it, so the leader stops sending until its lease expires, and
//! then asks the voter with the most recent log to start an election.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::{Call, Consensus, Raft, Reply, Status};
use crate::db::entry::{Error, NodeId};

/// How long one attempt to hand over the lead may take, and how many there are: the successor may lose its election.
const TRANSFER_TIMEOUT: Duration = Duration::from_millis(1_500);
const TRANSFER_ROUNDS: u32 = 2;

/// While this guard lives, the leader sends no heartbeats and takes no writes or reads, so that its lease ends. The
/// other members keep their requests until the next leader is known.
struct Silent<'a> {
    raft: &'a Raft,
    handing_over: &'a AtomicBool,
}

impl<'a> Silent<'a> {
    fn begin(raft: &'a Raft, handing_over: &'a AtomicBool) -> Silent<'a> {
        handing_over.store(true, Ordering::Release);
        raft.runtime_config().heartbeat(false);
        Silent { raft, handing_over }
    }
}

impl Drop for Silent<'_> {
    fn drop(&mut self) {
        self.raft.runtime_config().heartbeat(true);
        self.handing_over.store(false, Ordering::Release);
    }
}

impl Consensus {
    /// Hands the lead to another voter, and returns when that voter leads. The successor is one of the `preferred`
    /// voters if it has as much of the log as the others.
    ///
    /// # Errors
    /// [`Error::NotLeader`] unless this member leads; [`Error::NoQuorum`] if no other voter took over.
    pub async fn hand_over(&self, preferred: &BTreeSet<NodeId>) -> Result<(), Error> {
        let status = self.status();
        if !status.is_leader() {
            return Err(Error::NotLeader { leader: status.leader_peer().cloned() });
        }
        let no_successor = |detail: &str| Error::NoQuorum { detail: detail.to_owned() };
        if status.voters.iter().eq([&status.node_id]) {
            return Err(no_successor("there is no other voter to transfer leadership to"));
        }
        let raft = &self.raft;
        // Lets a short transaction commit first, and keeps new ones from starting.
        let _turn = tokio::time::timeout(self.timings.lease(), self.turn.lock()).await;
        // Until the end, even if this future is dropped before.
        let _silent = Silent::begin(raft, &self.leadership.handing_over);
        let mut changes = self.status_watch.clone();
        for _ in 0..TRANSFER_ROUNDS {
            // Entries in flight renew the lease, so wait for them first.
            self.drained().await;
            let lease = tokio::time::sleep(self.timings.election.1);
            let ((), answering) = tokio::join!(lease, self.answering(self.timings.election.1));
            let status = self.status();
            let replication = raft.metrics().borrow().replication.clone().unwrap_or_default();
            let others = status.voters.iter().filter(|id| **id != status.node_id);
            let matched = |id: &NodeId| replication.get(id).copied().flatten().map(|log_id| log_id.index);
            let most = answering.iter().map(matched).max().flatten();
            let best = others.max_by_key(|id| {
                // A voter that does not answer may have the newest log, but cannot be asked.
                (answering.contains(id), preferred.contains(id) && matched(id) >= most, matched(id))
            });
            let Some((id, peer)) = best.and_then(|id| Some((*id, status.nodes.get(id)?))) else { break };
            let ask = async {
                // The voter of the last attempt may be about to lead.
                if status.is_leader()
                    && let Err(error) = self.peers.call(id, &peer.address, Call::Campaign).await
                {
                    tracing::debug!(%error, "cannot ask the successor to start an election");
                }
                let other_leads = |status: &Status| status.leader.is_some_and(|leader| leader != status.node_id);
                changes.wait_for(other_leads).await.map(|_| ())
            };
            if matches!(tokio::time::timeout(TRANSFER_TIMEOUT, ask).await, Ok(Ok(()))) {
                return Ok(());
            }
        }
        Err(no_successor("no other voter took over in time"))
    }

    /// The other voters that answer within `time`.
    async fn answering(&self, time: Duration) -> BTreeSet<NodeId> {
        let status = self.status();
        let others = status.nodes.iter().filter(|(id, _)| status.voters.contains(id) && **id != status.node_id);
        let pings = others.map(|(id, peer)| async move {
            let reply = tokio::time::timeout(time, self.peers.call(*id, &peer.address, Call::Ping)).await;
            matches!(reply, Ok(Ok(Reply::Pong(_)))).then_some(*id)
        });
        futures_util::future::join_all(pings).await.into_iter().flatten().collect()
    }

    /// Waits until the whole log is committed and applied, for at most the length of the lease.
    async fn drained(&self) {
        let mut metrics = self.raft.metrics();
        let all_applied = metrics.wait_for(|now| now.last_applied.map(|log_id| log_id.index) >= now.last_log_index);
        tokio::time::timeout(self.timings.election.1, all_applied).await.map(|_| ()).ok();
    }
}
