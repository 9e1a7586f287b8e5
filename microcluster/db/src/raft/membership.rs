//! Raft membership changes. Only the leader makes them, one at a time.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use openraft::error::{ChangeMembershipError, ClientWriteError, Fatal, ForwardToLeader, RaftError};
use openraft::{ChangeMembers, LogId};

use super::Consensus;
use crate::entry::{Error, NodeId, Peer};

/// How long a caller waits for a change.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(60);
/// The pause before a retry while another change is under way.
const CHANGE_PAUSE: Duration = Duration::from_millis(20);

type Changed<T> = Result<T, RaftError<NodeId, ClientWriteError<NodeId, Peer>>>;

impl Consensus {
    /// Adds a learner, and returns when it has the log. After a timeout, the transfer continues, and another call waits
    /// for the same one.
    ///
    /// # Errors
    /// [`Error::NotLeader`] unless this member leads; [`Error::OutcomeUnknown`] if it took too long.
    pub async fn add_learner(&self, id: NodeId, peer: Peer) -> Result<(), Error> {
        self.changed(async {
            // openraft restarts all replication at each membership entry, even one that changes nothing.
            let stored = self.raft.metrics().borrow().membership_config.clone();
            let added = match *stored.log_id() {
                Some(log_id) if stored.membership().get_node(&id) == Some(&peer) => log_id,
                _ => self.when_free(|| self.raft.add_learner(id, peer.clone(), false)).await?.log_id,
            };
            self.caught_up(id, added).await
        })
        .await
    }

    /// Adds a learner without waiting for it.
    ///
    /// # Errors
    /// As [`Consensus::add_learner`].
    pub async fn add_node(&self, id: NodeId, peer: Peer) -> Result<(), Error> {
        self.changed(self.when_free(|| self.raft.add_learner(id, peer.clone(), false))).await
    }

    /// Gives a node a new address for all members. It must still have its log and its vote.
    ///
    /// # Errors
    /// As [`Consensus::add_learner`].
    pub async fn move_node(&self, id: NodeId, peer: Peer) -> Result<(), Error> {
        let nodes = BTreeMap::from([(id, peer)]);
        let change = || ChangeMembers::SetNodes(nodes.clone());
        self.changed(self.when_free(|| self.raft.change_membership(change(), true))).await
    }

    /// Makes `voters` the nodes that vote, by joint consensus. Former voters become learners.
    ///
    /// # Errors
    /// As [`Consensus::add_learner`]. The next change completes one that was interrupted.
    pub async fn set_voters(&self, voters: BTreeSet<NodeId>) -> Result<(), Error> {
        self.changed(self.when_free(|| self.raft.change_membership(voters.clone(), true))).await
    }

    /// Removes a voter or a learner.
    ///
    /// # Errors
    /// As [`Consensus::add_learner`].
    pub async fn remove_node(&self, id: NodeId) -> Result<(), Error> {
        let remove = |change: fn(BTreeSet<NodeId>) -> ChangeMembers<NodeId, Peer>| {
            self.changed(self.when_free(move || self.raft.change_membership(change(BTreeSet::from([id])), true)))
        };
        if self.status().voters.contains(&id) {
            remove(ChangeMembers::RemoveVoters).await?;
        }
        remove(ChangeMembers::RemoveNodes).await
    }

    /// Waits until a node has the log up to an entry. openraft's own wait ends as soon as the node is at most some
    /// thousands of entries behind. In a young cluster that is at once, even if the node was never reached, and as a
    /// voter such a node can cost the quorum.
    ///
    /// A second round waits for the entries that were written meanwhile, which are many after a large snapshot.
    async fn caught_up(&self, id: NodeId, log_id: LogId<NodeId>) -> Changed<()> {
        let (mut metrics, mut second_round) = (self.raft.metrics(), None);
        loop {
            {
                let now = metrics.borrow_and_update();
                let Some(replication) = &now.replication else {
                    return Err(RaftError::APIError(ClientWriteError::ForwardToLeader(ForwardToLeader::empty())));
                };
                let membership = &now.membership_config;
                let is_removed =
                    *membership.log_id() >= Some(log_id) && membership.membership().get_node(&id).is_none();
                let stored = replication.get(&id).copied().flatten();
                if is_removed || stored >= Some(log_id) && stored >= *second_round.get_or_insert(now.last_applied) {
                    return Ok(());
                }
            }
            metrics.changed().await.map_err(|_| RaftError::Fatal(Fatal::Stopped))?;
        }
    }

    /// Retries a change while openraft makes another, because it makes one at a time and joiners come at any
    /// time.
    async fn when_free<T, F: Future<Output = Changed<T>>>(&self, change: impl Fn() -> F) -> Changed<T> {
        loop {
            self.first_entry_applied().await;
            let mut turn = self.turn.lock().await;
            // Stays set if this future is dropped.
            let was_pending = std::mem::replace(&mut turn.has_pending_entry, true);
            let changed = change().await;
            turn.has_pending_entry = was_pending;
            drop(turn);
            match changed {
                Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(
                    ChangeMembershipError::InProgress(_),
                ))) => {
                    tokio::time::sleep(CHANGE_PAUSE).await;
                }
                changed => return changed,
            }
        }
    }

    /// A leader that inherits a joint configuration leaves it only once the remaining voters have one of its entries.
    /// A demoted voter recognises by that entry which candidates it may vote for.
    async fn first_entry_applied(&self) {
        let mut metrics = self.raft.metrics();
        let applied = metrics.wait_for(|now| {
            now.membership_config.membership().get_joint_config().len() < 2
                || !now.state.is_leader()
                || now.last_applied.is_some_and(|applied| applied.leader_id == now.vote.leader_id)
        });
        // If Raft has stopped, the change reports that.
        drop(applied.await);
    }

    async fn changed<T>(&self, change: impl Future<Output = Changed<T>>) -> Result<(), Error> {
        match tokio::time::timeout(CHANGE_TIMEOUT, change).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(RaftError::APIError(ClientWriteError::ForwardToLeader(forward)))) => {
                Err(Error::NotLeader { leader: forward.leader_node })
            }
            Ok(Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(
                ChangeMembershipError::InProgress(_),
            )))) => Err(Error::Busy { detail: "another membership change is in progress" }),
            Ok(Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(error)))) => {
                Err(Error::Refused { message: error.to_string() })
            }
            Ok(Err(RaftError::Fatal(error))) => Err(Error::Fatal(error.to_string())),
            Err(_) => Err(Error::OutcomeUnknown { waited: CHANGE_TIMEOUT }),
        }
    }
}
