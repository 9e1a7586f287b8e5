//! Linearizable reads (ReadIndex): finds the log index that a member must have applied before it serves a read.
//! Concurrent reads share one quorum confirmation.
//!
//! See section 6.4 of Ongaro's dissertation "Consensus: Bridging Theory and Practice". The leader records the highest
//! index that any reader can have seen, and only then asks the voters for their current vote. A voter that still
//! follows the leader has not voted for a newer one, and a newer leader needs a majority. So if a majority confirms, no
//! newer leader existed when the leader asked, and the leader has every write acknowledged by then.
//!
//! A follower's request includes its current vote, read after its reads started, so the request itself confirms the
//! leader for those reads. With three voters, the two form a majority, and the leader contacts no other voter.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use openraft::async_runtime::WatchReceiver;
use openraft::{RaftMetrics, ServerState};
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;

use super::adaptive_timeouts::Timeouts;
use super::leader_tracking::Leadership;
use super::network::{Call, Follower, Peers, Reply};
use crate::entry::{NodeId, SubmitError, TypeConfig, Vote};
use crate::log::LogStore;
use crate::raft::Raft;
use crate::state::Replica;

/// How many reads may wait for one confirmation.
const WAITING_MAX: usize = 4_096;
/// How long the quorum may take to confirm the leader.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the voters that confirmed the last round have, before the others are asked too.
const HEDGE_DELAY: Duration = Duration::from_millis(1);

type Metrics = RaftMetrics<TypeConfig>;
type Sender = oneshot::Sender<Result<u64, SubmitError>>;

/// A handle on the task that asks the quorum.
#[derive(Clone)]
pub(crate) struct ReadIndex {
    waiting: mpsc::Sender<Sender>,
    quorum: Arc<Quorum>,
    leadership: Arc<Leadership>,
}

impl ReadIndex {
    /// The handle, and its task for the database to spawn.
    pub fn new(
        quorum: Quorum,
        leadership: Arc<Leadership>,
        cancelled: CancellationToken,
    ) -> (ReadIndex, impl Future<Output = ()> + Send) {
        let (waiting, receiver) = mpsc::channel(WAITING_MAX);
        let quorum = Arc::new(quorum);
        let read_index = ReadIndex { waiting, quorum: Arc::clone(&quorum), leadership: Arc::clone(&leadership) };
        (read_index, run(quorum, receiver, leadership, cancelled))
    }

    /// On the leader: the index, confirmed by a quorum after this call began.
    pub async fn on_leader(&self) -> Result<u64, SubmitError> {
        if self.leadership.transferring.load(Ordering::Acquire) {
            return Err(SubmitError::NotLeader { leader: None });
        }
        let (response, receiver) = oneshot::channel();
        self.waiting.try_send(response).map_err(|error| match error {
            TrySendError::Full(_) => SubmitError::Busy,
            // This member is shutting down. The caller asks the next leader.
            TrySendError::Closed(_) => SubmitError::NotLeader { leader: None },
        })?;
        receiver.await.unwrap_or(Err(SubmitError::Lost))
    }

    /// This member's vote, for a request to its leader.
    pub fn follower(&self) -> Option<Follower> {
        let Quorum { node_id, log, .. } = &*self.quorum;
        log.vote().map(|vote| Follower { node_id: *node_id, vote })
    }

    /// Whether the log of this member's leader was found to have all that this member has applied. Until then the same
    /// index can mean different entries on the two.
    pub fn is_compared(&self) -> bool {
        let agreed = *self.leadership.agreed.borrow();
        agreed.is_some() && self.leadership.contact.leader() <= agreed
    }

    /// Waits for the next comparison. Returns the reason if this member's state must no longer be used.
    pub async fn compared(&self) -> Option<String> {
        let (mut agreed, mut condemnation) =
            (self.leadership.agreed.subscribe(), self.quorum.shared.condemnation.subscribe());
        if self.is_compared() {
            return None;
        }
        // An error means that the database is closed.
        tokio::select! {
            condemned = condemnation.wait_for(Option::is_some) => condemned.ok().and_then(|reason| reason.clone()),
            _ = agreed.changed() => None,
        }
    }

    /// On the leader, for reads of `follower` that began before its request: the index, confirmed by a quorum since
    /// then.
    pub async fn for_follower(&self, follower: Option<Follower>) -> Result<u64, SubmitError> {
        if let Some(follower) = follower
            && !self.leadership.transferring.load(Ordering::Acquire)
        {
            let leader_state = tokio::time::timeout(CONFIRM_TIMEOUT, self.quorum.leader_state()).await;
            let leader_state = leader_state.unwrap_or(Err(SubmitError::NoQuorum))?;
            if leader_state.is_confirmed_by(self.quorum.node_id, follower) {
                return Ok(leader_state.index);
            }
        }
        self.on_leader().await
    }
}

async fn run(
    quorum: Arc<Quorum>,
    mut waiting: mpsc::Receiver<Sender>,
    leadership: Arc<Leadership>,
    cancelled: CancellationToken,
) {
    let (mut round, mut responsive) = (Vec::<Sender>::new(), BTreeSet::new());
    loop {
        tokio::select! {
            () = cancelled.cancelled() => return,
            received = waiting.recv_many(&mut round, WAITING_MAX) => if received == 0 { return },
        }
        leadership.read_rounds.fetch_add(1, Ordering::Relaxed);
        let result =
            tokio::time::timeout(quorum.timeouts.extend(CONFIRM_TIMEOUT), quorum.confirm(&mut responsive)).await;
        let result = result.unwrap_or(Err(SubmitError::NoQuorum));
        for response in round.drain(..) {
            let _ = response.send(result.clone());
        }
    }
}

/// The voters, which confirm that this member leads.
#[derive(Clone)]
pub(crate) struct Quorum {
    pub node_id: NodeId,
    pub raft: Raft,
    pub log: LogStore,
    pub peers: Arc<Peers>,
    pub shared: Arc<Replica>,
    pub timeouts: Arc<Timeouts>,
}

/// The leader at the beginning of a round.
struct LeaderState {
    vote: Vote,
    /// The index that a read must have seen.
    index: u64,
    /// The voters. Two sets while the voters change, each of which has to confirm.
    voters: Vec<BTreeSet<NodeId>>,
    addresses: BTreeMap<NodeId, String>,
}

impl LeaderState {
    /// Whether `leader` and this follower of its vote are a majority.
    fn is_confirmed_by(&self, leader: NodeId, follower: Follower) -> bool {
        follower.vote.leader_id() == self.vote.leader_id()
            && is_majority(&self.voters, &BTreeSet::from([leader, follower.node_id]))
    }
}

impl Quorum {
    /// The index, once a majority has confirmed that this member still leads. Asks the `responsive` voters first, which
    /// normally saves the other messages, and replaces them with this round's majority.
    async fn confirm(&self, responsive: &mut BTreeSet<NodeId>) -> Result<u64, SubmitError> {
        let leader_state = self.leader_state().await?;
        let first = &std::mem::take(responsive);
        let confirmations =
            leader_state.addresses.iter().filter(|(id, _)| **id != self.node_id).map(|(&id, address)| async move {
                if !first.is_empty() && !first.contains(&id) {
                    tokio::time::sleep(HEDGE_DELAY).await;
                }
                (id, self.peers.call(id, address, Call::Confirm(leader_state.vote)).await)
            });
        let mut confirmations: FuturesUnordered<_> = confirmations.collect();
        let mut confirmed = BTreeSet::from([self.node_id]);
        while !is_majority(&leader_state.voters, &confirmed) {
            match confirmations.next().await {
                Some((id, Ok(Reply::Confirmed(true)))) => _ = confirmed.insert(id),
                Some((peer, rejected)) => {
                    tracing::debug!(peer, refused = ?rejected, "a voter did not confirm this member's leadership")
                }
                None => return Err(SubmitError::NoQuorum),
            }
        }
        *responsive = confirmed;
        Ok(leader_state.index)
    }

    /// What Raft has last published, because Raft's task sometimes waits for the disk. A new leader waits until it has
    /// applied an entry of its own term, because only then does it know all acknowledged writes.
    async fn leader_state(&self) -> Result<LeaderState, SubmitError> {
        let no_leader = SubmitError::NotLeader { leader: None };
        let mut metrics = self.raft.metrics();
        let (leads, vote, membership) = loop {
            {
                // Raft's task is blocked while the metrics are borrowed.
                let now = metrics.borrow_and_update();
                if !leads(&now) || applies_its_own(&now) {
                    break (leads(&now), now.vote, Arc::clone(&now.membership_config));
                }
            }
            metrics.changed().await.map_err(|_| no_leader.clone())?;
        };
        let applied = *self.shared.applied.borrow();
        // No acknowledged write and no earlier read is beyond this index.
        let index = self.shared.visible.load(Ordering::Acquire);
        assert!(index >= applied, "what is applied is visible");
        if !leads || self.log.vote() != Some(vote) {
            return Err(no_leader);
        }
        let membership = membership.membership();
        let voters = membership.get_joint_config().clone();
        let is_voter = |id: &NodeId| voters.iter().any(|set| set.contains(id));
        let nodes = membership.nodes().filter(|(id, _)| is_voter(id));
        let addresses = nodes.map(|(id, peer)| (*id, peer.address.clone())).collect();
        Ok(LeaderState { vote, index, voters, addresses })
    }
}

fn leads(metrics: &Metrics) -> bool {
    let is_own = metrics.vote.is_committed() && metrics.vote.leader_id.node_id == metrics.id;
    metrics.running_state.is_ok() && metrics.state == ServerState::Leader && is_own
}

fn applies_its_own(metrics: &Metrics) -> bool {
    metrics.last_applied.is_some_and(|applied| applied.leader_id == *metrics.vote.leader_id())
}

/// Whether `confirmed` has a majority. While the voters change, it needs one of the old and one of the new voters.
pub(crate) fn is_majority(voters: &[BTreeSet<NodeId>], confirmed: &BTreeSet<NodeId>) -> bool {
    voters.iter().all(|set| set.intersection(confirmed).count() * 2 > set.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_set_of_voters_has_to_confirm() {
        let set = |ids: &[NodeId]| ids.iter().copied().collect::<BTreeSet<_>>();
        assert!(is_majority(&[set(&[1])], &set(&[1])));
        assert!(!is_majority(&[set(&[1, 2])], &set(&[1])));
        assert!(is_majority(&[set(&[1, 2, 3])], &set(&[1, 3])));
        assert!(!is_majority(&[set(&[1, 2, 3]), set(&[1, 4, 5])], &set(&[1, 2, 3])));
        assert!(is_majority(&[set(&[1, 2, 3]), set(&[1, 4, 5])], &set(&[1, 2, 4])));
        // A leader that is no longer a voter does not count.
        assert!(!is_majority(&[set(&[2, 3])], &set(&[1, 2])));
    }

    #[test]
    fn a_follower_confirms_the_leader_for_its_own_reads() {
        let leader_state = |voters: &[&[NodeId]]| LeaderState {
            vote: Vote::new_committed(3, 1),
            index: 7,
            voters: voters.iter().map(|set| set.iter().copied().collect()).collect(),
            addresses: BTreeMap::new(),
        };
        let confirms = |voters, node_id, vote| leader_state(voters).is_confirmed_by(1, Follower { node_id, vote });
        let (same, later) = (Vote::new_committed(3, 1), Vote::new(4, 2));
        assert!(confirms(&[&[1, 2, 3]], 2, same));
        assert!(confirms(&[&[1, 2, 3]], 2, Vote::new(3, 1)), "a vote for this leader");
        assert!(!confirms(&[&[1, 2, 3]], 2, later));
        assert!(!confirms(&[&[1, 2, 3]], 2, Vote::new_committed(2, 1)), "an earlier term of this leader");
        assert!(!confirms(&[&[1, 2, 3]], 4, same), "not a voter");
        assert!(!confirms(&[&[1, 2, 3, 5, 6]], 2, same), "two of five");
        assert!(!confirms(&[&[1, 2, 3], &[1, 4, 5]], 2, same), "one of three new voters");
    }
}
