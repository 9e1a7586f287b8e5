//! Raft membership changes. Only the leader makes them, one at a time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::errors::{
    ChangeMembershipError, ClientWriteError, Fatal, ForwardReason, ForwardToLeader, LearnerNotFound, RaftError,
};
use openraft::{ChangeMembers, EntryPayload, Precondition};
use tokio::sync::{Mutex, MutexGuard};

use super::Consensus;
use crate::entry::{Error, LogId, Membership, NodeId, Peer, TypeConfig};

/// How long a caller waits for a change.
const CHANGE_TIMEOUT: Duration = Duration::from_mins(1);
/// The pause before a retry while another change is under way.
const CHANGE_PAUSE: Duration = Duration::from_millis(20);

type Changed<T> = Result<T, RaftError<TypeConfig, ClientWriteError<TypeConfig>>>;

impl Consensus {
    /// Adds a learner, and returns when it has the log. After a timeout, the transfer continues, and another call waits
    /// for the same one.
    ///
    /// # Errors
    /// [`Error::NotLeader`] unless this member leads; [`Error::OutcomeUnknown`] if it took too long.
    pub async fn add_learner(&self, id: NodeId, peer: Peer) -> Result<(), Error> {
        self.changed(async {
            let stored = self.raft.metrics().borrow_watched().membership_config.clone();
            let added = match *stored.log_id() {
                Some(log_id) if stored.membership().get_node(&id) == Some(&peer) => log_id,
                _ => self.when_free(|| self.raft.add_learner(id, peer.clone(), false)).await?.log_id,
            };
            self.caught_up(id, added).await.inspect(|()| self.transfers.note_caught_up(id))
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
        self.changed(self.when_free(|| self.change_voters(|_| voters.clone()))).await
    }

    /// Removes a voter or a learner.
    ///
    /// # Errors
    /// As [`Consensus::add_learner`].
    pub async fn remove_node(&self, id: NodeId) -> Result<(), Error> {
        let removed = BTreeSet::from([id]);
        if self.status().voters.contains(&id) {
            self.changed(self.when_free(|| self.change_voters(|voters| voters - &removed))).await?;
        }
        let change = || ChangeMembers::RemoveNodes(removed.clone());
        self.changed(self.when_free(|| self.raft.change_membership(change(), true))).await
    }

    /// Changes the voters by joint consensus. openraft would add or demote a single voter in one entry. The joint
    /// configuration is safe however a demoted voter votes or campaigns.
    async fn change_voters(&self, change: impl Fn(&BTreeSet<NodeId>) -> BTreeSet<NodeId>) -> Changed<()> {
        let stored = self.raft.with_raft_state(|state| state.membership_state.effective().clone()).await?;
        let (before, mut last_membership_log_id) = (stored.get_joint_config(), *stored.log_id());
        let latest = before.last().cloned().unwrap_or_default();
        let voters = change(&latest);
        let joint = (!before.contains(&voters)).then(|| vec![latest, voters.clone()]);
        for sets in joint.into_iter().chain([vec![voters]]) {
            let nodes: BTreeMap<_, _> = stored.nodes().map(|(id, peer)| (*id, peer.clone())).collect();
            let membership = Membership::new(sets, nodes).map_err(|missing| {
                let error = ChangeMembershipError::from(LearnerNotFound { node_id: missing.node_id });
                RaftError::APIError(ClientWriteError::from(error))
            })?;
            let unchanged = [Precondition::LastMembershipLogId { last_membership_log_id }];
            let appended = self.raft.append_membership(membership, EntryPayload::Blank, unchanged).await?;
            last_membership_log_id = Some(appended.log_id);
        }
        Ok(())
    }

    /// Waits until a node has the log up to an entry. openraft's own wait ends as soon as the node is at most some
    /// thousands of entries behind. In a young cluster that is immediate, even if the node was never reached, and as
    /// a voter such a node can cost the quorum.
    ///
    /// A second round waits for the entries that were written meanwhile, which are many after a large snapshot.
    async fn caught_up(&self, id: NodeId, log_id: LogId) -> Changed<()> {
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

    /// Retries a change until openraft is ready for it. It makes one at a time, and joiners come at any time.
    async fn when_free<T, F: Future<Output = Changed<T>>>(&self, change: impl Fn() -> F) -> Changed<T> {
        loop {
            let mut handover = self.reconfiguration.lock().await;
            // Stays set if this future is dropped.
            let was_pending = std::mem::replace(&mut handover.has_pending_entry, true);
            let changed = change().await;
            handover.has_pending_entry = was_pending;
            drop(handover);
            match changed {
                Err(RaftError::APIError(error)) if is_too_early(&error) => tokio::time::sleep(CHANGE_PAUSE).await,
                changed => return changed,
            }
        }
    }

    async fn changed<T>(&self, change: impl Future<Output = Changed<T>>) -> Result<(), Error> {
        match tokio::time::timeout(CHANGE_TIMEOUT, change).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(RaftError::APIError(
                ClientWriteError::ForwardToLeader(forward) | ClientWriteError::LogEntryDiscarded(forward),
            ))) => Err(Error::NotLeader { leader: forward.leader_node }),
            Ok(Err(RaftError::APIError(error))) => Err(Error::Refused { message: error.to_string() }),
            Ok(Err(RaftError::Fatal(error))) => Err(Error::Fatal(error.to_string())),
            Err(_) => Err(Error::OutcomeUnknown { waited: CHANGE_TIMEOUT }),
        }
    }
}

/// Whether another change is under way, or this leader has not committed its first entry.
fn is_too_early(error: &ClientWriteError<TypeConfig>) -> bool {
    match error {
        ClientWriteError::ChangeMembershipError(error) => {
            matches!(error, ChangeMembershipError::InProgress(_) | ChangeMembershipError::UncommittedLeaderLog(_))
        }
        ClientWriteError::PreconditionFailed(_) => true,
        ClientWriteError::ForwardToLeader(forward) => forward.reason == ForwardReason::LeaseExpired,
        ClientWriteError::LogEntryDiscarded(_) => false,
    }
}

/// A mutex that knows whether a task is waiting for it.
#[derive(Default)]
pub(crate) struct ReconfigurationLock {
    mutex: Mutex<Handover>,
    /// Each waiting task holds a clone.
    waiting: Arc<()>,
}

/// What one holder leaves to the next.
#[derive(Default)]
pub(crate) struct Handover {
    /// A membership change was cancelled, and its entry may still be on its way.
    pub has_pending_entry: bool,
}

impl ReconfigurationLock {
    pub async fn lock(&self) -> MutexGuard<'_, Handover> {
        let _waiting = Arc::clone(&self.waiting);
        self.mutex.lock().await
    }

    pub fn is_wanted(&self) -> bool {
        Arc::strong_count(&self.waiting) > 1
    }
}
