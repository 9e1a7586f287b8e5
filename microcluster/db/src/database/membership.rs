//! Membership changes and leadership transfer, as requested by the cluster layer. [`Consensus`] documents the errors.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use crate::Database;
use crate::entry::{Error, NodeId, Peer, Statement};
use crate::raft::{Consensus, Successor, Unfit};
use crate::state::term_starts;
use crate::support::internal_handle::Internal;

impl Database {
    /// A change takes a turn of the write lock, so it must not depend on the caller's task.
    async fn change<T, F>(&self, change: impl FnOnce(Arc<Consensus>) -> F) -> Result<T, Error>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, Error>> + Send + 'static,
    {
        let change = Box::pin(change(Arc::clone(&self.inner.consensus)));
        self.inner.own_tasks.run(change).await.unwrap_or(Err(Error::ShuttingDown))
    }
}

/// Changes Raft's members and its leader.
impl Internal<Database> {
    /// Adds a learner, and returns when it has the log.
    pub async fn add_learner(&self, id: NodeId, peer: Peer) -> Result<(), Error> {
        self.change(move |raft| async move { raft.add_learner(id, peer).await }).await
    }

    /// Adds a learner without waiting for it.
    pub async fn add_node(&self, id: NodeId, peer: Peer) -> Result<(), Error> {
        self.change(move |raft| async move { raft.add_node(id, peer).await }).await
    }

    /// Gives a node a new address.
    pub async fn move_node(&self, id: NodeId, peer: Peer) -> Result<(), Error> {
        self.change(move |raft| async move { raft.move_node(id, peer).await }).await
    }

    /// Makes `voters` the nodes that vote.
    pub async fn set_voters(&self, voters: BTreeSet<NodeId>) -> Result<(), Error> {
        self.change(move |raft| async move { raft.set_voters(voters).await }).await
    }

    /// Makes the applied entries survive a power loss. Otherwise only a quorum lets this member apply them again.
    pub async fn sync_state(&self) -> Result<(), Error> {
        self.inner
            .writer
            .sync()
            .await
            .map(drop)
            .map_err(|error| Error::Fatal(format!("cannot sync the state: {error}")))
    }

    /// Removes a voter or a learner.
    pub async fn remove_node(&self, id: NodeId) -> Result<(), Error> {
        self.change(move |raft| async move { raft.remove_node(id).await }).await
    }

    /// Transfers leadership to another voter: one of the `preferred`, if that is possible.
    pub async fn transfer_leadership_to(&self, preferred: &BTreeSet<NodeId>) -> Result<(), Error> {
        let preferred = preferred.clone();
        let transfer =
            |raft: Arc<Consensus>| async move { raft.transfer_leadership(Successor::Preferably(&preferred)).await };
        self.change(transfer).await.map(drop)
    }

    /// Checks that the voter `id` could take over from this leader.
    pub async fn check_successor(&self, id: NodeId) -> Result<(), Unfit> {
        self.inner.consensus.check_successor(id).await
    }

    /// Asks only the voter `id` to take over, and returns the new leader.
    pub async fn make_leader(&self, id: NodeId) -> Result<NodeId, Error> {
        let successor = BTreeSet::from([id]);
        self.change(|raft| async move { raft.transfer_leadership(Successor::OneOf(&successor)).await }).await
    }

    /// Sets the members that should lead if they can, and those that should lead only if no other can.
    pub fn prefer_leaders(&self, members: BTreeSet<NodeId>, last_resorts: BTreeSet<NodeId>) {
        self.inner.consensus.prefer_leaders(members, last_resorts);
    }

    /// Extends a timeout for a LAN by the distance to the leader and its quorum.
    pub fn extend_timeout(&self, timeout: Duration) -> Duration {
        self.inner.consensus.timeouts.extend(timeout)
    }

    /// Asks which members run this version, and which an earlier one. While an earlier one runs, this member neither
    /// leads nor writes in a cluster below [`Level::FLOOR`](crate::internal::Level::FLOOR).
    pub async fn survey_versions(&self) -> crate::raft::VersionSurvey {
        self.inner.consensus.survey_versions().await
    }

    /// Sets whether this member leaves the lead to other voters if possible.
    pub fn avoid_leadership(&self, avoids_leadership: bool) {
        self.inner.consensus.avoid_leadership(avoids_leadership);
    }
}

/// How many entries a new leader searches for its first one. A later one is evidence too, but misses more.
const SEARCHED_MAX: usize = 10_000;

/// Records the history of the log.
impl Internal<Database> {
    /// The statement that records the first applied entry of this term, if there is one.
    pub async fn term_start(&self, term: u64) -> Option<Statement> {
        let applied = *self.inner.shared.applied.borrow();
        let mut first = None;
        for index in (0..=applied).rev().take(SEARCHED_MAX) {
            match self.inner.log.id_at(index).await {
                Some(id) if id.leader_id.term == term => first = Some(id),
                _ => break,
            }
        }
        first.map(term_starts::record)
    }
}
