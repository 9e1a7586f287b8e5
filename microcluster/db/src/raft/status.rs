//! Derives this member's Raft status from openraft's metrics.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::metrics::RaftServerMetrics;
use openraft::{RaftMetrics, ServerState};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::Raft;
use super::leader_tracking::{LeaderContact, Leadership};
use super::network::Peers;
use super::read_index::Quorum;
use crate::entry::{LogId, NodeId, Peer, StoredMembership, TypeConfig, Vote};

/// The Raft state of a member.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum RaftState {
    /// Orders writes and replicates them to the other members.
    Leader,
    /// Replicates the leader's log, and votes in elections.
    Follower,
    /// Is requesting votes in an election.
    Candidate,
    /// Replicates the leader's log, but does not vote.
    #[default]
    Learner,
    /// Raft has stopped on this member.
    Shutdown,
}

/// The Raft status of this member.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Status {
    /// This member's Raft node id.
    pub node_id: NodeId,
    /// This member's Raft state.
    pub state: RaftState,
    /// The current term.
    pub term: u64,
    /// The leader, as far as this member knows. Becomes `None` if the leader has not been heard from for some time.
    pub leader: Option<NodeId>,
    /// The index of the last entry in this member's log.
    pub last_log_index: u64,
    /// The index of the last entry applied to the state machine.
    pub applied_index: u64,
    /// On the leader, whether a majority has responded recently. Elsewhere, whether the leader was heard from recently.
    pub has_quorum: bool,
    /// The voting members.
    pub voters: BTreeSet<NodeId>,
    /// Whether a membership change is in joint consensus, which requires majorities of both the old and new voters.
    pub is_joint: bool,
    /// In joint consensus, the old and the new voters. Otherwise empty.
    pub joint_voters: Vec<BTreeSet<NodeId>>,
    /// The non-voting members that replicate the log.
    pub learners: BTreeSet<NodeId>,
    /// The names and addresses of all nodes.
    pub nodes: BTreeMap<NodeId, Peer>,
}

impl Status {
    /// Whether this member is the leader.
    pub fn is_leader(&self) -> bool {
        self.state == RaftState::Leader && self.leader == Some(self.node_id)
    }

    /// Returns the leader's name and address, if a leader is known.
    pub fn leader_peer(&self) -> Option<&Peer> {
        self.nodes.get(&self.leader?)
    }

    pub(crate) fn is_shut_down(&self) -> bool {
        self.state == RaftState::Shutdown
    }

    /// The status in openraft's metrics, with two corrections:
    ///
    /// - A member has no quorum after `quorum_timeout` without a response from a majority or a message from its leader.
    ///   A learner's openraft names the same leader for ever.
    /// - A later leader that has sent a message leads, even if Raft's task does not know it yet because it waits for
    ///   the disk.
    pub(crate) fn from_metrics(
        metrics: &RaftMetrics<TypeConfig>,
        quorum_timeout: Duration,
        peers: &Peers,
        heard: &LeaderContact,
    ) -> Status {
        let membership = metrics.membership_config.membership();
        let state = match metrics.state {
            _ if metrics.running_state.is_err() => RaftState::Shutdown,
            ServerState::Leader => RaftState::Leader,
            ServerState::Follower => RaftState::Follower,
            ServerState::Candidate => RaftState::Candidate,
            ServerState::Learner => RaftState::Learner,
            ServerState::Shutdown => RaftState::Shutdown,
        };
        let later = heard.leader().filter(|vote| *vote > metrics.vote && state != RaftState::Shutdown);
        let (state, current_leader, term) = match later {
            Some(vote) => {
                let state = if state == RaftState::Learner { state } else { RaftState::Follower };
                (state, Some(vote.leader_id.node_id), vote.leader_id().term)
            }
            None => (state, metrics.current_leader, metrics.current_term),
        };
        let has_quorum = match state {
            RaftState::Leader => quorum_age(metrics, peers).is_some_and(|age| age <= quorum_timeout),
            _ => current_leader.is_some() && heard.is_within(quorum_timeout),
        };
        let is_joint = membership.get_joint_config().len() > 1;
        // Without messages from it, the leader may no longer lead.
        let leader = current_leader.filter(|_| has_quorum || state == RaftState::Leader);
        Status {
            node_id: metrics.id,
            state,
            term,
            leader,
            last_log_index: metrics.last_log_index.unwrap_or(0),
            applied_index: metrics.last_applied.map_or(0, |log_id| log_id.index),
            has_quorum,
            voters: membership.voter_ids().collect(),
            is_joint,
            joint_voters: if is_joint { membership.get_joint_config().to_vec() } else { Vec::new() },
            learners: membership.non_write_voter_ids().collect(),
            nodes: membership.nodes().map(|(id, peer)| (*id, peer.clone())).collect(),
        }
    }
}

/// On the leader: the time since a majority last accepted it. openraft's own figure ignores late responses.
pub(super) fn quorum_age(metrics: &RaftMetrics<TypeConfig>, peers: &Peers) -> Option<Duration> {
    let age = |id: &NodeId| match *id == metrics.id {
        true => Some(Duration::ZERO),
        false => peers.link(*id).acknowledged_at().map(|at| at.elapsed()),
    };
    metrics.membership_config.membership().get_joint_config().iter().try_fold(Duration::ZERO, |oldest, voters| {
        let mut ages: Vec<Duration> = voters.iter().filter_map(age).collect();
        ages.sort_unstable();
        Some(oldest.max(*ages.get(voters.len() / 2)?))
    })
}

/// How often the quorum is checked while there is none. Only a new message of the leader causes a notification.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// The shortest time between two checks.
const CHECK_INTERVAL_MIN: Duration = Duration::from_millis(20);

/// When to check the quorum again. Its loss causes no notification, but cannot come before the last response or the
/// leader's last message is older than `quorum_timeout`.
fn next_check(
    status: &Status,
    quorum_age: Option<Duration>,
    quorum_timeout: Duration,
    heard: &LeaderContact,
) -> Duration {
    let since = match status.state {
        _ if !status.has_quorum => return CHECK_INTERVAL,
        RaftState::Leader => quorum_age,
        _ => heard.last().map(|last| last.elapsed()),
    };
    quorum_timeout.checked_sub(since.unwrap_or_default()).map_or(CHECK_INTERVAL, |left| left.max(CHECK_INTERVAL_MIN))
}

/// Keeps `status` up to date until cancelled. Notifies the receivers of changes of the leader, the members and the
/// quorum. Indices alone would wake them at each write, so [`crate::Database::status`] reads these itself.
pub(crate) async fn watch_metrics(
    quorum: Quorum,
    status: watch::Sender<Status>,
    leadership: Arc<Leadership>,
    cancelled: CancellationToken,
) {
    let Quorum { raft, peers, timeouts, .. } = quorum;
    let mut metrics = raft.metrics();
    loop {
        let role = Role::of(&raft);
        let _ = tokio::time::timeout(CHECK_INTERVAL, metrics.wait_until(|metrics| role.is_in(metrics))).await;
        let (now, next_check) = {
            let (metrics, quorum_timeout) = (metrics.borrow_watched(), timeouts.quorum());
            let now = Status::from_metrics(&metrics, quorum_timeout, &peers, &leadership.contact);
            let after = next_check(&now, quorum_age(&metrics, &peers), quorum_timeout, &leadership.contact);
            (now, after)
        };
        let stopped = now.is_shut_down();
        // A new leader takes writes from the first response of a majority, which only `metrics` shows.
        let awaits_quorum = now.is_leader() && !now.has_quorum;
        status.send_if_modified(|before| {
            let tell = (before.state, before.term, before.leader, before.has_quorum)
                != (now.state, now.term, now.leader, now.has_quorum)
                || (&before.voters, &before.learners, &before.nodes) != (&now.voters, &now.learners, &now.nodes);
            *before = now;
            tell
        });
        if stopped {
            return;
        }
        tokio::select! {
            () = cancelled.cancelled() => {
                status.send_modify(|status| status.state = RaftState::Shutdown);
                return;
            }
            is_running = role.changed(&raft) => if !is_running {
                status.send_modify(|status| status.state = RaftState::Shutdown);
                return;
            },
            Ok(()) = metrics.changed(), if awaits_quorum => {}
            () = leadership.contact.again.notified() => {}
            () = tokio::time::sleep(next_check) => {}
        }
    }
}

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
