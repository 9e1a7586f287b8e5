//! Leader election: decides when this member becomes a candidate.
//!
//! - **PreVote** (section 9.6 of Ongaro's dissertation "Consensus: Bridging Theory and Practice"). A voter without a
//!   leader waits for the lease plus a random delay. It then asks the other voters whether they would vote for it, and
//!   becomes a candidate in a new term only if a majority would. A partitioned voter therefore does not increase the
//!   term, and does not depose the leader when it reconnects.
//! - **A closed connection** from the leader means that its process has exited. The voters then skip the random delay
//!   and campaign in node id order, preferred voters first. A candidate still needs a majority, and gets no votes
//!   during the lease.
//! - **Slow disks.** A vote counts only once it is durable. After voting, a voter starts no election until the result
//!   is due, which takes longer if its disk is slow.
//! - **A demoted voter** is a candidate until it knows that its demotion is committed. If the leader crashes before,
//!   the others may need its vote, and its log may be the longest.
//! - **Poor candidates** delay their elections by [`POOR_CANDIDATE_DELAY`]. A member that is waiting for an upgrade
//!   would run none of the application's actions, one that cannot apply an entry would serve no writes, a slow one
//!   would slow all writes down, one that most voters cannot connect to would get no requests, and a demoted one or a
//!   last resort would have to transfer leadership again.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::RaftError;
use openraft::raft::{VoteRequest, VoteResponse};
use openraft::{Instant as _, ServerState};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until, timeout};

use super::adaptive_timeouts::Timeouts;
use super::leader_tracking::Leadership;
use super::network::{Call, Peers, Reply};
use super::read_index::{Quorum, is_majority};
use super::status::{Role, quorum_age};
use super::version_floor::VersionFloor;
use crate::entry::{LogId, NOBODY, NodeId, TypeConfig, Vote};
use crate::log::LogStore;
use crate::raft::Raft;
use crate::state::{Condition, Duty, Fact, Replica};
use crate::timeouts::Timings;

/// How long a vote may keep this member from supporting another election.
const VOTE_TIMEOUT: Duration = Duration::from_secs(5);
/// How much later a poor candidate starts an election. An election between the others is over by then.
const POOR_CANDIDATE_DELAY: Duration = Duration::from_millis(1_200);
/// The syncs before a new leader is heard: its own vote, its first entry, and one to spare.
const SYNCS_TO_RESULT: u32 = 3;

/// Decides when this member becomes a candidate, and how it votes.
pub(crate) struct Elections {
    node_id: NodeId,
    raft: Raft,
    log: LogStore,
    peers: Arc<Peers>,
    shared: Arc<Replica>,
    leadership: Arc<Leadership>,
    timeouts: Arc<Timeouts>,
    /// How long a voter on a LAN may take to respond to a PreVote.
    pre_vote_timeout: Duration,
    /// How long after the leader's last message a voter rejects other candidates. Unlike the lease for PreVote, it is
    /// the same on all members, so that a leader can wait for its end.
    vote_lease: Duration,
    /// How much later the lease of another voter may end: that voter may have got one heartbeat more.
    margin: Duration,
    /// Whether this member waits for an upgrade, and leaves the lead to other members if possible.
    avoids_leadership: AtomicBool,
    vote: Mutex<OwnVote>,
    pub floor: VersionFloor,
}

impl Elections {
    /// Replaces openraft's own election timer, which must be off.
    pub fn new(quorum: Quorum, leadership: Arc<Leadership>, timings: &Timings) -> Elections {
        let floor = VersionFloor(quorum.clone());
        let Quorum { node_id, raft, log, peers, shared, timeouts } = quorum;
        let (vote, since) = (Role::of(&raft).vote, Instant::now());
        let vote = Mutex::new(OwnVote { vote, since, candidacy: None, grants: 0, vote_time_max: Duration::ZERO });
        let (pre_vote_timeout, margin) = (timings.election.0, timings.heartbeat / 2);
        let avoids_leadership = AtomicBool::new(false);
        Elections {
            node_id,
            raft,
            log,
            peers,
            shared,
            leadership,
            timeouts,
            pre_vote_timeout,
            vote_lease: timings.election.1,
            margin,
            avoids_leadership,
            vote,
            floor,
        }
    }

    /// Sets whether this member leaves the lead to other members if possible.
    pub fn avoid_leadership(&self, avoids_leadership: bool) {
        self.avoids_leadership.store(avoids_leadership, Ordering::Relaxed);
    }

    /// The replica's condition, and whether this member leaves the lead to others.
    pub(super) fn condition(&self) -> Condition {
        self.shared.condition().with_flag(Fact::YieldsLeadership, self.avoids_leadership.load(Ordering::Relaxed))
    }

    fn avoids_leadership(&self) -> bool {
        !self.condition().may(Duty::Lead) || self.leadership.last_resorts.lock().contains(&self.node_id)
    }

    /// Starts an election whenever there is no leader, until Raft shuts down.
    pub async fn run(&self) {
        let mut tried = None;
        loop {
            let role = self.role();
            let due = async {
                match self.may_campaign() {
                    true => self.due(tried).await,
                    false => std::future::pending().await,
                }
            };
            tokio::select! {
                is_running = role.changed(&self.raft) => if !is_running {
                    return;
                },
                () = due => {
                    self.try_election().await;
                    tried = Some(Instant::now());
                }
            }
        }
    }

    /// Starts an election in this member's slot after the connection of the leader of `vote` has ended, unless a leader
    /// sends a message before.
    pub async fn succeed(&self, vote: Vote) {
        let leader = Some(vote.leader_id.node_id);
        let mut metrics = self.raft.server_metrics();
        let (follows, voters) = {
            let now = metrics.borrow_watched();
            (now.vote == vote, now.membership_config.membership().voter_ids().collect::<Vec<_>>())
        };
        let position = position(&voters, leader, &self.leadership.preferred.lock(), self.node_id);
        let Some((position, last)) = position.zip(self.leadership.contact.last()).filter(|_| follows) else { return };
        let first_slot = last + self.timeouts.leader_lease() + self.margin;
        // Connectivity does not count here: a member that has just restarted looks poorly connected for a second.
        let slot = first_slot + self.timeouts.election_slot() * position + self.delay_if(self.avoids_leadership());
        tokio::select! {
            biased;
            // Another member is a candidate.
            _ = metrics.wait_until(|now| now.vote != vote) => return,
            () = sleep_until(slot) => {}
        }
        if self.leadership.contact.last() == Some(last) {
            tracing::info!(?leader, "the leader's connection closed and its lease has expired");
            self.try_election().await;
        }
    }

    /// Whether this member would vote for a candidate whose log ends with `last`.
    pub fn would_vote(&self, last: Option<LogId>) -> bool {
        let leads = self.role().state == ServerState::Leader && {
            let (elected_for, lease) = (self.vote.lock().since.elapsed(), self.timeouts.leader_lease());
            let quorum_age = quorum_age(&self.raft.metrics().borrow_watched(), &self.peers);
            elected_for < lease || quorum_age.is_some_and(|age| age <= lease)
        };
        !leads && self.vote.lock().is_free() && self.lease_ends() <= Instant::now() && last >= self.log.ends().1
    }

    /// Raft's response to a candidate.
    ///
    /// # Errors
    /// Raft's, when it has stopped.
    pub async fn vote(
        &self,
        mut request: VoteRequest<TypeConfig>,
    ) -> Result<VoteResponse<TypeConfig>, RaftError<TypeConfig>> {
        let is_synced = self.log.vote().is_some_and(|stored| stored >= request.vote);
        self.vote.lock().grants += 1;
        let _grant = PendingVote(self);
        let (vote, renewed_at) =
            self.raft.with_raft_state(|state| (*state.vote_ref(), state.vote_last_modified())).await?;
        // openraft's own lease never expires, but it is waived for the successor of this leader.
        request.leadership_transfer_from = renewed_at.is_none_or(|at| at.elapsed() >= self.vote_lease).then_some(vote);
        let begun = Instant::now();
        let response = self.raft.vote(request).await?;
        if response.vote_granted && !is_synced {
            self.note_vote_time(begun.elapsed() + self.timeouts.round_trip() / 2);
        }
        Ok(response)
    }

    /// Becomes a candidate because the leader transfers leadership to this member, unless another election is going on.
    pub async fn campaign(&self) {
        let before = self.situation();
        // A leader that still sends messages has given the transfer up.
        if let Some(last_contact) = self.leadership.contact.last() {
            sleep_until(last_contact + self.vote_lease).await;
        }
        if self.floor.may_lead().await && before.0.state == ServerState::Follower {
            self.become_candidate(before, false).await;
        }
    }

    /// Starts an election if a majority would vote for this member.
    async fn try_election(&self) {
        // A member with a corrupt state must not decide the outcome of writes if other voters can.
        if !self.condition().may(Duty::Campaign) && !self.is_only_voter() {
            return;
        }
        if !self.floor.may_lead().await {
            return;
        }
        let before = self.situation();
        if self.vote.lock().is_free() && self.may_campaign() && self.would_be_elected().await {
            // The first election after a start replaces no leader.
            let had_leader = before.1.is_some() || self.leadership.candidacies.load(Ordering::Relaxed) > 0;
            self.become_candidate(before, had_leader).await;
        }
    }

    /// Starts the next term, unless the situation has changed since `before`, or another election is going on.
    async fn become_candidate(&self, before: (Role, Option<Instant>), is_unplanned: bool) {
        let vote = Vote::new(before.0.vote.leader_id.term + 1, self.node_id);
        if self.situation() != before || !self.vote.lock().begin_candidacy(vote) {
            return;
        }
        tracing::info!(?vote, "this member is a candidate");
        self.leadership.candidacies.fetch_add(1, Ordering::Relaxed);
        self.leadership.unplanned_candidacies.fetch_add(is_unplanned.into(), Ordering::Relaxed);
        if let Err(error) = self.raft.trigger().elect(false).await {
            tracing::debug!(%error, "this member could not become a candidate");
        }
    }

    /// This member's role, and the time of the leader's last message, which openraft may not have processed yet.
    fn situation(&self) -> (Role, Option<Instant>) {
        (self.role(), self.leadership.contact.last())
    }

    fn role(&self) -> Role {
        let role = Role::of(&self.raft);
        self.note(role.vote);
        role
    }

    fn may_campaign(&self) -> bool {
        let metrics = self.raft.server_metrics();
        let now = metrics.borrow_watched();
        let mut voters = now.membership_config.voter_ids().chain(now.committed_membership_config.voter_ids());
        !matches!(now.state, ServerState::Leader | ServerState::Shutdown) && voters.any(|id| id == self.node_id)
    }

    /// Asks all other voters concurrently, until a majority would vote for this member, or no majority is possible.
    async fn would_be_elected(&self) -> bool {
        let membership = Arc::clone(&self.raft.server_metrics().borrow_watched().membership_config);
        let mut possible: BTreeSet<NodeId> = membership.voter_ids().collect();
        let (mut willing, last) = (BTreeSet::from([self.node_id]), self.log.ends().1);
        let others = membership.nodes().filter(|(id, _)| **id != self.node_id && possible.contains(id));
        let mut responses: FuturesUnordered<_> = others
            .map(|(&id, peer)| {
                let (time_limit, address) = (self.peers.extend(id, self.pre_vote_timeout), peer.address.clone());
                async move { (id, timeout(time_limit, self.peers.call(id, &address, Call::PreVote(last))).await) }
            })
            .collect();
        let is_majority = |of: &BTreeSet<NodeId>| is_majority(membership.get_joint_config(), of);
        while !is_majority(&willing) && is_majority(&possible) {
            match responses.next().await {
                Some((id, Ok(Ok(Reply::WouldVote(true))))) => _ = willing.insert(id),
                Some((id, _)) => _ = possible.remove(&id),
                None => return false,
            }
        }
        is_majority(&willing)
    }

    /// Returns when an election is due: after the lease, the time for the result of this member's last vote, and a
    /// random time since then and since this member `tried` last. The only voter skips the random time in its first
    /// election.
    async fn due(&self, tried: Option<Instant>) {
        let pause = match tried {
            None if self.is_only_voter() => None,
            _ => Some(rand::random_range(self.timeouts.election_delay())),
        };
        loop {
            let due = pause.map_or_else(
                || self.lease_ends(),
                |pause| {
                    let is_poor = self.avoids_leadership()
                        || self.leadership.is_poorly_connected.load(Ordering::Relaxed)
                        || Role::of(&self.raft).state == ServerState::Learner;
                    let ended = self.lease_ends() + self.min_wait() + self.delay_if(is_poor);
                    tried.map_or(ended, |tried| tried.max(ended)) + pause
                },
            );
            if due <= Instant::now() {
                return;
            }
            sleep_until(due).await;
        }
    }

    fn delay_if(&self, is_poor: bool) -> Duration {
        let is_poor = is_poor || self.leadership.has_faster_peer.load(Ordering::Relaxed);
        if is_poor { POOR_CANDIDATE_DELAY + self.timeouts.round_trip() * 6 } else { Duration::ZERO }
    }

    /// How long to wait at least for the result of this member's vote. A candidate that has failed waits twice as long,
    /// so that other voters go first.
    fn min_wait(&self) -> Duration {
        let (state, lease) = (*self.vote.lock(), self.timeouts.leader_lease());
        match state.vote.leader_id.node_id {
            _ if state.has_no_candidate() => Duration::ZERO,
            id if id == self.node_id => lease.max(state.result_timeout() * 2),
            _ => lease.max(state.result_timeout()),
        }
    }

    fn is_only_voter(&self) -> bool {
        self.raft.server_metrics().borrow_watched().membership_config.membership().voter_ids().eq([self.node_id])
    }

    /// When this member may vote for another candidate.
    fn lease_ends(&self) -> Instant {
        let OwnVote { vote, since, .. } = *self.vote.lock();
        match self.leadership.contact.last() {
            Some(last_contact) if last_contact > since => last_contact + self.timeouts.leader_lease(),
            _ if vote.is_committed() && vote.leader_id.node_id != self.node_id => since + self.timeouts.leader_lease(),
            _ => since,
        }
    }

    fn note(&self, vote: Vote) {
        let mut known = self.vote.lock();
        // Votes only grow, and the caller's may be old.
        if known.vote >= vote {
            return;
        }
        let vote_time = known
            .candidacy
            .filter(|(candidacy, _)| *candidacy == vote)
            .map_or(Duration::ZERO, |(_, since)| since.elapsed());
        let vote_time_max = if vote.is_committed() { Duration::ZERO } else { known.vote_time_max.max(vote_time) };
        *known = OwnVote { vote, since: Instant::now(), candidacy: None, vote_time_max, ..*known };
    }

    /// Notes how long a vote took.
    fn note_vote_time(&self, time: Duration) {
        let mut state = self.vote.lock();
        state.vote_time_max = state.vote_time_max.max(time);
    }
}

/// The vote of this member.
#[derive(Debug, Clone, Copy)]
struct OwnVote {
    vote: Vote,
    since: Instant,
    /// The vote that this member asks for as a candidate, and since when. Its own vote changes to it after a sync.
    candidacy: Option<(Vote, Instant)>,
    /// How many votes for other members are on their way to the disk.
    grants: usize,
    /// The longest time that a vote has taken since the last leader.
    vote_time_max: Duration,
}

impl OwnVote {
    /// Whether no election is going on, as far as this member knows.
    fn is_free(&self) -> bool {
        let is_decided = self.has_no_candidate() || self.since.elapsed() >= self.result_timeout();
        self.grants == 0 && self.candidacy().is_none() && is_decided
    }

    /// Makes this member a candidate with `vote`, unless another election is going on.
    fn begin_candidacy(&mut self, vote: Vote) -> bool {
        let is_free = self.is_free();
        if is_free {
            self.candidacy = Some((vote, Instant::now()));
        }
        is_free
    }

    /// The vote that this member asks for as a candidate.
    fn candidacy(&self) -> Option<Vote> {
        self.candidacy.filter(|(_, since)| since.elapsed() < VOTE_TIMEOUT).map(|(vote, _)| vote)
    }

    /// Whether the vote is for an elected leader, or names no candidate.
    fn has_no_candidate(&self) -> bool {
        self.vote.is_committed() || self.vote.leader_id.node_id == NOBODY
    }

    /// How long the result of an election may take, judged by the slowest vote.
    fn result_timeout(&self) -> Duration {
        (self.vote_time_max * SYNCS_TO_RESULT).min(VOTE_TIMEOUT)
    }
}

/// A vote for another member is on its way to the disk for as long as this guard lives.
struct PendingVote<'a>(&'a Elections);

impl Drop for PendingVote<'_> {
    fn drop(&mut self) {
        self.0.vote.lock().grants -= 1;
    }
}

/// The position of a node among the voters without the leader, counted from 0.
fn position(voters: &[NodeId], leader: Option<NodeId>, preferred: &BTreeSet<NodeId>, node_id: NodeId) -> Option<u32> {
    let mut left: Vec<NodeId> = voters.iter().copied().filter(|id| Some(*id) != leader).collect();
    left.sort_unstable_by_key(|id| (!preferred.contains(id), *id));
    left.iter().position(|id| *id == node_id).and_then(|position| u32::try_from(position).ok())
}

#[cfg(test)]
mod tests;
