//! Leader election: decides when this member becomes a candidate.
//!
//! - **PreVote** (section 9.6 of Ongaro's dissertation "Consensus: Bridging Theory and Practice"). A voter without a
//!   leader waits for the lease plus a random delay. It then asks the other voters whether they would vote for it, and
//!   becomes a candidate in a new term only if a majority would. A partitioned voter therefore does not increase the
//!   term, and does not depose the leader when it reconnects.
//! - **A closed connection** from the leader means that its process has exited. The voters then skip the random delay
//!   and campaign in node id order, preferred voters first. A candidate still needs a majority, and gets no votes
//!   during the lease.
//! - **Slow disks.** A vote counts only once it is durable, and openraft waits at most one lease for it. The candidate
//!   therefore collects the votes itself first, for up to [`VOTE_TIMEOUT`], and passes the responses on to openraft.
//!   The same holds for distant voters. After voting, a voter starts no election until the result is due, which
//!   takes longer if its disk is slow. Of two candidates, the one with the smaller vote yields.
//! - **Failed elections.** If openraft still gets no majority, this member reverts to follower once a majority would
//!   vote for it, and starts over.
//! - **Poor candidates** delay their elections by [`POOR_CANDIDATE_DELAY`]. A member that is waiting for an upgrade
//!   would run none of the application's actions, one that cannot apply an entry would serve no writes, a slow one
//!   would slow all writes down, and one that most voters cannot connect to would get no requests.

mod demoted_voter;

use std::collections::BTreeSet;
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use openraft::ServerState;
use openraft::error::RaftError;
use openraft::raft::{VoteRequest, VoteResponse};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::adaptive_timeouts::Timeouts;
use super::leader_tracking::Leadership;
use super::network::{Call, Peers, Reply};
use super::read_index::{Quorum, is_majority};
use super::status::quorum_age;
use super::version_floor::VersionFloor;
use crate::entry::{LogId, NOBODY, NodeId, Peer, Vote};
use crate::log::LogStore;
use crate::raft::Raft;
use crate::state::Replica;
use crate::timeouts::Timings;

/// How long votes may take, and how long a candidate blocks other elections on this member.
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
    /// How much later the lease of another voter may end: that voter may have got one heartbeat more.
    margin: Duration,
    /// Whether this member waits for an upgrade, and leaves the lead to other members if possible.
    stands_back: AtomicBool,
    vote: Mutex<OwnVote>,
    pub floor: VersionFloor,
}

impl Elections {
    /// Replaces openraft's own election timer, which must be off.
    pub fn new(quorum: Quorum, leadership: Arc<Leadership>, timings: &Timings) -> Elections {
        let floor = VersionFloor(quorum.clone());
        let Quorum { node_id, raft, log, peers, shared, timeouts } = quorum;
        let (vote, since) = (raft.metrics().borrow().vote, Instant::now());
        let vote = Mutex::new(OwnVote { vote, since, candidacy: None, grants: 0, vote_time_max: Duration::ZERO });
        let (pre_vote_timeout, margin) = (timings.election.0, timings.heartbeat / 2);
        let stands_back = AtomicBool::new(false);
        Elections {
            node_id,
            raft,
            log,
            peers,
            shared,
            leadership,
            timeouts,
            pre_vote_timeout,
            margin,
            stands_back,
            vote,
            floor,
        }
    }

    /// Sets whether this member leaves the lead to other members if possible.
    pub fn stand_back(&self, stands_back: bool) {
        self.stands_back.store(stands_back, Ordering::Relaxed);
    }

    pub fn stands_back(&self) -> bool {
        self.stands_back.load(Ordering::Relaxed) || self.shared.has_shortage()
    }

    /// Starts an election whenever there is no leader, until Raft shuts down.
    pub async fn run(&self) {
        let mut metrics = self.raft.server_metrics();
        let mut tried = None;
        loop {
            let (state, vote) = {
                let now = metrics.borrow_and_update();
                (now.state, now.vote)
            };
            self.note(vote);
            let due = async {
                match state {
                    ServerState::Follower | ServerState::Candidate => self.due(tried).await,
                    _ => std::future::pending().await,
                }
            };
            tokio::select! {
                changed = metrics.changed() => if changed.is_err() {
                    return;
                },
                () = due => {
                    self.try_election().await;
                    tried = Some(Instant::now());
                }
            }
        }
    }

    /// Starts an election in this member's turn after the connection of the leader of `vote` has ended, unless a leader
    /// sends a message before.
    pub async fn succeed(&self, vote: Vote) {
        let leader = vote.leader_id.voted_for();
        let mut metrics = self.raft.server_metrics();
        let (follows, voters) = {
            let now = metrics.borrow();
            (now.vote == vote, now.membership_config.membership().voter_ids().collect::<Vec<_>>())
        };
        let position = position(&voters, leader, &self.leadership.preferred.lock(), self.node_id);
        let Some((position, last)) = position.zip(self.leadership.contact.last()).filter(|_| follows) else { return };
        let first_turn = last + self.timeouts.leader_lease() + self.margin;
        // Connectivity does not count here: a member that has just restarted looks poorly connected for a second.
        let turn = first_turn + self.timeouts.election_turn() * position + self.delay_if(self.stands_back());
        tokio::select! {
            biased;
            // Another member is a candidate.
            _ = metrics.wait_for(|now| now.vote != vote) => return,
            () = sleep_until(turn) => {}
        }
        if self.leadership.contact.last() == Some(last) {
            tracing::info!(?leader, "the leader's connection closed and its lease has expired");
            self.try_election().await;
        }
    }

    /// Whether this member would vote for a candidate whose log ends with `last`.
    pub async fn would_vote(&self, last: Option<LogId>) -> bool {
        self.vote_and_state();
        let now = Instant::now();
        let leads = {
            let metrics = self.raft.metrics();
            let metrics = metrics.borrow();
            metrics.state == ServerState::Leader
                && quorum_age(&metrics, &self.peers).is_some_and(|age| age <= self.timeouts.leader_lease())
        };
        let is_free = !leads && self.vote.lock().is_free() && self.lease_ends() <= now;
        is_free && (last >= self.log.ends().1 || self.accepts_shorter_log(last).await)
    }

    /// Raft's answer to a candidate. This member denies its vote while it is a candidate with a greater one.
    ///
    /// # Errors
    /// Raft's, when it has stopped.
    pub async fn vote(&self, mut request: VoteRequest<NodeId>) -> Result<VoteResponse<NodeId>, RaftError<NodeId>> {
        let (stored_vote, last) = (self.log.vote(), self.log.ends().1);
        if request.last_log_id < last && self.accepts_shorter_log(request.last_log_id).await {
            // openraft still denies the vote if the log has grown since.
            request.last_log_id = last;
        }
        let is_synced = stored_vote.is_some_and(|stored_vote| stored_vote >= request.vote);
        let _grant = {
            let mut state = self.vote.lock();
            if state.candidacy().is_some_and(|candidacy| candidacy > request.vote) {
                return Ok(VoteResponse::new(stored_vote.unwrap_or_default(), last, false));
            }
            state.grants += 1;
            Grant(self)
        };
        let begun = Instant::now();
        let response = self.raft.vote(request).await?;
        if response.vote_granted && !is_synced {
            self.note_vote_time(begun.elapsed() + self.timeouts.round_trip() / 2);
        }
        Ok(response)
    }

    /// Becomes a candidate because the leader hands over to this member, unless another election is going on.
    pub async fn campaign(&self) {
        if !self.floor.may_lead().await {
            return;
        }
        let before = self.vote_and_state();
        if before.1 == ServerState::Follower {
            self.become_candidate(before).await;
        }
    }

    /// Starts an election if a majority would vote for this member.
    async fn try_election(&self) {
        // A member with a corrupt state must not decide the outcome of writes if other voters can.
        if self.shared.corruption.borrow().is_some() && !self.is_only_voter() {
            return;
        }
        if !self.floor.may_lead().await {
            return;
        }
        let (before, last_contact) = (self.vote_and_state(), self.leadership.contact.last());
        if !self.vote.lock().is_free() {
            return;
        }
        if !matches!(before.1, ServerState::Follower | ServerState::Candidate) || !self.would_be_elected().await {
            return;
        }
        if (self.vote_and_state(), self.leadership.contact.last()) != (before, last_contact) {
            return;
        }
        match before.1 {
            ServerState::Candidate => self.step_down(before.0).await,
            _ => self.become_candidate(before).await,
        }
    }

    /// Collects the votes of a majority, and then has openraft do its election. Gives up if the vote or the state of
    /// this member is no longer as `before`.
    async fn become_candidate(&self, before: (Vote, ServerState)) {
        let (present_vote, last_contact) = (before.0, self.leadership.contact.last());
        let vote = Vote::new(present_vote.leader_id.term + 1, self.node_id);
        let Some(mut candidacy) = self.begin_candidacy(vote) else { return };
        let has_votes = self.is_voted_for(present_vote, vote).await;
        // openraft may not know the new leader yet, because it waits for the disk.
        let is_following =
            || self.leadership.contact.last() != last_contact && self.leadership.contact.leader() > Some(present_vote);
        if !has_votes || self.vote_and_state() != before || is_following() || !candidacy.renew() {
            return;
        }
        tracing::info!(?vote, "this member is a candidate");
        self.leadership.candidacies.fetch_add(1, Ordering::Relaxed);
        match self.raft.trigger().elect().await {
            // The candidacy ends when the vote of this member changes.
            Ok(()) => std::mem::forget(candidacy),
            Err(error) => tracing::debug!(%error, "this member could not become a candidate"),
        }
    }

    /// Ends a failed candidacy with `own`, by a vote that names no candidate. Asked for another election, openraft
    /// would start the next term at once. And this member cannot collect votes of that term first: it may still win in
    /// its own term, and openraft cannot handle a leader whose followers have voted for it in a later term.
    async fn step_down(&self, candidacy: Vote) {
        let last = self.log.ends().1;
        let is_elected = last.is_some_and(|last| last.leader_id == candidacy.leader_id);
        // If it is elected, openraft may not have said so yet, because it waits for the disk. If the leader's first
        // entry is not in the log yet either, openraft rejects the vote below, because it knows a later entry than
        // `last`.
        if is_elected || !self.vote.lock().is_free() {
            return;
        }
        let nobody = VoteRequest::new(Vote::new(candidacy.leader_id.term, NOBODY), last);
        if let Err(error) = self.raft.vote(nobody).await {
            tracing::debug!(%error, "this member could not withdraw from an election");
        }
    }

    /// The vote of this member, and its state.
    fn vote_and_state(&self) -> (Vote, ServerState) {
        let (vote, state) = {
            let metrics = self.raft.server_metrics();
            let metrics = metrics.borrow();
            (metrics.vote, metrics.state)
        };
        self.note(vote);
        (vote, state)
    }

    /// Makes this member a candidate with `vote`, unless another election is going on.
    fn begin_candidacy(&self, vote: Vote) -> Option<Candidacy<'_>> {
        let mut state = self.vote.lock();
        state.is_free().then(|| Candidacy(self, *state.candidacy.insert((vote, Instant::now()))))
    }

    /// Whether a majority would vote for this member.
    async fn would_be_elected(&self) -> bool {
        let last = self.log.ends().1;
        self.has_majority(|id, peer| async move {
            let patience = self.peers.extend(id, self.pre_vote_timeout);
            let response = timeout(patience, self.peers.call(id, &peer.address, Call::PreVote(last))).await;
            matches!(response, Ok(Ok(Reply::WouldVote(true))))
        })
        .await
    }

    /// Whether a majority gives `vote`, which is of the term after this member's `own`. These votes do not count yet,
    /// because this member has not synced its own. They are kept for openraft, which asks for them again.
    /// Also true if a voter has a greater vote, because openraft has to learn that vote.
    async fn is_voted_for(&self, present_vote: Vote, vote: Vote) -> bool {
        let (last, last_contact, later) = (self.log.ends().1, self.leadership.contact.last(), Notify::new());
        let given = self.has_majority(|id, peer| {
            let later = &later;
            async move {
                loop {
                    let begun = Instant::now();
                    let request = VoteRequest::new(vote, last);
                    let call = Call::Vote(request.clone());
                    let Ok(Reply::Vote(response)) = self.peers.call(id, &peer.address, call).await else {
                        return false;
                    };
                    if response.vote_granted || response.vote > vote {
                        self.peers.link(id).keep_ballot(request, response.clone());
                    }
                    if response.vote_granted {
                        self.note_vote_time(begun.elapsed());
                        return true;
                    }
                    if response.vote > vote {
                        later.notify_one();
                    }
                    if response.vote > vote
                        || response.last_log_id > last
                        || self.leadership.contact.last() != last_contact
                    {
                        return false;
                    }
                    // Its lease ends later than this member's, or it is a candidate with a greater vote.
                    sleep(self.margin).await;
                }
            }
        });
        let mut metrics = self.raft.server_metrics();
        tokio::select! {
            biased;
            _ = metrics.wait_for(|now| now.vote != present_vote) => false,
            () = later.notified() => true,
            given = timeout(VOTE_TIMEOUT, given) => given == Ok(true) || later.notified().now_or_never().is_some(),
        }
    }

    /// Asks all other voters at once, until a majority agrees (this member included) or no majority is possible.
    async fn has_majority<A: Future<Output = bool>>(&self, ask: impl Fn(NodeId, Peer) -> A) -> bool {
        let membership = Arc::clone(&self.raft.server_metrics().borrow().membership_config);
        let membership = membership.membership();
        let mut possible: BTreeSet<NodeId> = membership.voter_ids().collect();
        if !possible.contains(&self.node_id) {
            return false;
        }
        let mut willing = BTreeSet::from([self.node_id]);
        let others = membership.nodes().filter(|(id, _)| **id != self.node_id && possible.contains(id));
        let mut answers: FuturesUnordered<_> = others
            .map(|(&id, peer)| {
                let response = ask(id, peer.clone());
                async move { (id, response.await) }
            })
            .collect();
        let is_majority = |of: &BTreeSet<NodeId>| is_majority(membership.get_joint_config(), of);
        while !is_majority(&willing) && is_majority(&possible) {
            match answers.next().await {
                Some((id, true)) => _ = willing.insert(id),
                Some((id, false)) => _ = possible.remove(&id),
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
                    let is_poor = self.stands_back() || self.leadership.is_poorly_connected.load(Ordering::Relaxed);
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
        match state.vote.leader_id.voted_for() {
            _ if state.has_no_candidate() => Duration::ZERO,
            Some(id) if id == self.node_id => lease.max(state.result_timeout() * 2),
            _ => lease.max(state.result_timeout()),
        }
    }

    fn is_only_voter(&self) -> bool {
        self.raft.server_metrics().borrow().membership_config.membership().voter_ids().eq([self.node_id])
    }

    /// When this member may vote for another candidate.
    fn lease_ends(&self) -> Instant {
        let OwnVote { vote, since, .. } = *self.vote.lock();
        match self.leadership.contact.last() {
            Some(last_contact) if last_contact > since => last_contact + self.timeouts.leader_lease(),
            _ if vote.is_committed() => since + self.timeouts.leader_lease(),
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

    /// The vote that this member asks for as a candidate.
    fn candidacy(&self) -> Option<Vote> {
        self.candidacy.filter(|(_, since)| since.elapsed() < VOTE_TIMEOUT).map(|(vote, _)| vote)
    }

    /// Whether the vote is for an elected leader, or names no candidate.
    fn has_no_candidate(&self) -> bool {
        self.vote.is_committed() || self.vote.leader_id.voted_for() == Some(NOBODY)
    }

    /// How long the result of an election may take, judged by the slowest vote.
    fn result_timeout(&self) -> Duration {
        (self.vote_time_max * SYNCS_TO_RESULT).min(VOTE_TIMEOUT)
    }
}

/// This member is a candidate for as long as this guard lives.
struct Candidacy<'a>(&'a Elections, (Vote, Instant));

impl Candidacy<'_> {
    /// Extends the candidacy, so that this member gives no smaller vote while openraft starts the election. False if it
    /// is already voting for another member.
    fn renew(&mut self) -> bool {
        let mut state = self.0.vote.lock();
        if state.grants > 0 || state.candidacy != Some(self.1) {
            return false;
        }
        self.1.1 = Instant::now();
        state.candidacy = Some(self.1);
        true
    }
}

impl Drop for Candidacy<'_> {
    fn drop(&mut self) {
        self.0.vote.lock().candidacy.take_if(|candidacy| *candidacy == self.1);
    }
}

/// A vote for another member is on its way to the disk for as long as this guard lives.
struct Grant<'a>(&'a Elections);

impl Drop for Grant<'_> {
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
#[allow(clippy::unwrap_used)]
mod tests;
