//! This member's role in Raft: the part of openraft's metrics that only elections and membership changes alter.

use openraft::async_runtime::WatchReceiver;
use openraft::metrics::RaftServerMetrics;
use openraft::{RaftMetrics, ServerState};

use super::Raft;
use crate::entry::{LogId, NodeId, StoredMembership, TypeConfig, Vote};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Role {
    /// The last durable vote.
    pub vote: Vote,
    pub state: ServerState,
    leader: Option<NodeId>,
    /// The entries of the current and of the committed membership.
    memberships: [Option<LogId>; 2],
}

impl Role {
    pub fn of(raft: &Raft) -> Role {
        Role::from(&*raft.server_metrics().borrow_watched())
    }

    /// Waits until the role is another one. Returns `false` if Raft has stopped.
    pub async fn changed(self, raft: &Raft) -> bool {
        raft.server_metrics().wait_until(|now| Role::from(now) != self).await.is_ok()
    }

    /// openraft publishes a role first, and all of its metrics a moment later.
    pub fn is_in(self, metrics: &RaftMetrics<TypeConfig>) -> bool {
        (metrics.vote, metrics.state, metrics.current_leader) == (self.vote, self.state, self.leader)
            && *metrics.membership_config.log_id() == self.memberships[0]
    }
}

impl From<&RaftServerMetrics<TypeConfig>> for Role {
    fn from(metrics: &RaftServerMetrics<TypeConfig>) -> Role {
        let entry = |membership: &StoredMembership| *membership.log_id();
        let memberships = [entry(&metrics.membership_config), entry(&metrics.committed_membership_config)];
        Role { vote: metrics.vote, state: metrics.state, leader: metrics.current_leader, memberships }
    }
}
