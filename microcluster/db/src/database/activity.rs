//! Lists and cancels the statements and transactions that are running on the members.

use std::time::Duration;

use super::Database;
use crate::raft::{Call, Reply};
use crate::state::activity::RunningWorkUnit;
use crate::support::internal_handle::Internal;
use crate::support::tasks::join_all;

/// How long a member may take to respond.
const TIMEOUT: Duration = Duration::from_millis(500);

impl Database {
    async fn ask_others(&self, call: impl Fn() -> Call) -> Vec<(String, Reply)> {
        let (status, peers) = (self.status(), &self.inner.consensus.peers);
        let mut replies = Vec::new();
        for (id, peer) in &status.nodes {
            if *id == status.node_id || peers.is_unresponsive(*id, &peer.address, TIMEOUT) {
                continue;
            }
            let reply = tokio::time::timeout(TIMEOUT, peers.call(*id, &peer.address, call()));
            replies.push(async move { Some((peer.name.clone(), reply.await.ok()?.ok()?)) });
        }
        join_all(replies).await.into_iter().flatten().collect()
    }
}

/// Lists and cancels running statements.
impl Internal<Database> {
    /// What is running on each member that responds, with the member's name, longest first.
    pub async fn activity(&self) -> Vec<(String, RunningWorkUnit)> {
        let status = self.status();
        let name = status.nodes.get(&status.node_id).map(|peer| peer.name.clone()).unwrap_or_default();
        let mut all: Vec<_> = self.inner.shared.activity.list().into_iter().map(|it| (name.clone(), it)).collect();
        for (name, reply) in self.ask_others(|| Call::Activity).await {
            if let Reply::Activity(list) = reply {
                all.extend(list.into_iter().map(|running| (name.clone(), running)));
            }
        }
        all.sort_by_key(|(_, running)| std::cmp::Reverse(running.elapsed));
        all
    }

    /// Cancels a statement or transaction on any member. Returns whether it was found.
    pub async fn cancel(&self, id: u32) -> bool {
        let is_found = |(_, reply): &(String, Reply)| matches!(reply, Reply::Cancelled(true));
        self.inner.shared.activity.cancel(id) || self.ask_others(|| Call::Cancel(id)).await.iter().any(is_found)
    }

    /// Cancels the writes of one request to this member, whether they wait for the write lock or hold it.
    pub async fn cancel_tagged(&self, tag: u32) {
        self.inner.transactions.withdraw(tag);
        self.inner.service.sequencer.withdraw(tag);
        self.inner.shared.activity.cancel(tag);
        if !self.status().is_leader() {
            self.ask_others(|| Call::Cancel(tag)).await;
        }
    }

    /// From now on, cancels the writes on this member that would delay its shutdown.
    pub fn cancel_slow_writes(&self) {
        self.inner.shared.activity.start_shutdown();
    }
}
