//! Membership changes and leadership transfer, as requested by the cluster layer. [`Consensus`] documents the errors.
//!
//! [`Consensus`]: crate::db::raft::Consensus

use std::collections::BTreeSet;
use std::time::Duration;

use crate::db::Database;
use crate::db::entry::{Error, NodeId, Peer};
use crate::db::raft::{Successor, Unfit};

impl Database {
    /// Adds a learner, and returns when it has the log.
    pub(crate) async fn add_learner(&self, id: NodeId, peer: Peer) -> Result<(), Error> {
        self.inner.consensus.add_learner(id, peer).await
    }

    /// Adds a learner without waiting for it.
    pub(crate) async fn add_node(&self, id: NodeId, peer: Peer) -> Result<(), Error> {
        self.inner.consensus.add_node(id, peer).await
    }

    /// Gives a node a new address.
    pub(crate) async fn move_node(&self, id: NodeId, peer: Peer) -> Result<(), Error> {
        self.inner.consensus.move_node(id, peer).await
    }

    /// Makes `voters` the nodes that vote.
    pub(crate) async fn set_voters(&self, voters: BTreeSet<NodeId>) -> Result<(), Error> {
        self.inner.consensus.set_voters(voters).await
    }

    /// Removes a voter or a learner.
    pub(crate) async fn remove_node(&self, id: NodeId) -> Result<(), Error> {
        self.inner.consensus.remove_node(id).await
    }

    /// Hands the lead to another voter, before this member leaves or stops.
    pub(crate) async fn transfer_leadership(&self) -> Result<(), Error> {
        self.transfer_leadership_to(&BTreeSet::new()).await
    }

    /// Hands the lead to one of the `preferred` voters if possible.
    pub(crate) async fn transfer_leadership_to(&self, preferred: &BTreeSet<NodeId>) -> Result<(), Error> {
        self.inner.consensus.transfer_leadership(Successor::Preferably(preferred)).await.map(drop)
    }

    /// Checks that the voter `id` could take over from this leader.
    pub(crate) async fn check_successor(&self, id: NodeId) -> Result<(), Unfit> {
        self.inner.consensus.check_successor(id).await
    }

    /// Asks only the voter `id` to take over, and returns the new leader.
    pub(crate) async fn make_leader(&self, id: NodeId) -> Result<NodeId, Error> {
        self.inner.consensus.transfer_leadership(Successor::OneOf(&BTreeSet::from([id]))).await
    }

    /// Sets the members that should lead if they can. Empty for no preference.
    pub(crate) fn prefer_leaders(&self, members: BTreeSet<NodeId>) {
        self.inner.consensus.prefer_leaders(members);
    }

    /// Extends a timeout for a LAN by the distance to the leader and its quorum.
    pub(crate) fn extend_timeout(&self, timeout: Duration) -> Duration {
        self.inner.consensus.timeouts.extend(timeout)
    }

    /// The names of the running members of version 0.1.6 or earlier. While there is one, this member neither leads nor
    /// writes in a cluster below [`Level::FLOOR`](crate::db::Level::FLOOR).
    pub(crate) async fn earlier_members(&self) -> Vec<String> {
        self.inner.consensus.earlier_members().await
    }

    /// Sets whether this member leaves the lead to other voters if possible.
    pub(crate) fn stand_back(&self, stands_back: bool) {
        self.inner.consensus.stand_back(stands_back);
    }
}
