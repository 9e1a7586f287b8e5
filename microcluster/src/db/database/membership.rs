//! Membership changes and leadership transfer, as requested by the cluster layer. [`Consensus`] documents the errors.
//!
//! [`Consensus`]: crate::db::raft::Consensus

use std::collections::BTreeSet;

use crate::db::Database;
use crate::db::entry::{Error, NodeId, Peer};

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
        self.inner.consensus.hand_over(&BTreeSet::new()).await
    }

    /// Hands the lead to one of the `preferred` voters if possible.
    pub(crate) async fn transfer_leadership_to(&self, preferred: &BTreeSet<NodeId>) -> Result<(), Error> {
        self.inner.consensus.hand_over(preferred).await
    }

    /// Sets whether this member leaves the lead to other voters if possible.
    pub(crate) fn stand_back(&self, stands_back: bool) {
        self.inner.consensus.stand_back(stands_back);
    }
}
