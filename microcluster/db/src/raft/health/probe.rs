//! Sends the probes, and records their results.
//!
//! The probes of each second show which voters can connect to each other, and who would make a good leader. They also
//! measure the round-trip times for the adaptive timeouts, and keep open the connections that an election needs.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::stream::FuturesUnordered;
use tokio::time::{Instant, timeout};

use super::report::nth_fastest;
use super::table::Observer;
use super::{ClockOffset, PeerVerdict, Response};
use crate::entry::{NodeId, now_ms};
use crate::raft::{AtAddress, Call, CallError, Consensus, Reply, ResponseTimeout, Status};
use crate::support::tasks::join_all;

/// Why a probe failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ProbeError {
    /// The member is unreachable or unresponsive.
    #[error("{0}")]
    Silent(String),
    /// A server responded, but one side does not trust the other's certificate.
    #[error("{0}")]
    NotTrusted(String),
    /// A member with a different node id responded.
    #[error("{0}")]
    OtherNode(String),
    /// The member's database belongs to a different recovery generation.
    #[error("{0}")]
    OtherRecovery(String),
}

/// The members that a heartbeat probes.
#[derive(Debug)]
pub struct Heartbeat {
    /// Their addresses.
    pub members: BTreeMap<NodeId, String>,
    /// Those that are joining or being rebuilt.
    pub joiners: BTreeSet<NodeId>,
    /// How long each may take to respond.
    pub time_limit: ResponseTimeout,
}

impl Consensus {
    /// The verdicts on all members that this one has probed.
    pub fn verdicts(&self) -> BTreeMap<NodeId, PeerVerdict> {
        let observer = self.observer();
        self.health.lock().verdicts(&observer, Instant::now())
    }

    /// The verdicts on the peers that this member probes every second.
    pub fn watched_peers(&self) -> BTreeMap<NodeId, PeerVerdict> {
        let (mut verdicts, status) = (self.verdicts(), self.status_watch.borrow());
        verdicts.retain(|id, _| is_watched(&status, *id));
        verdicts
    }

    /// Probes one member, and waits until it responds or is considered unresponsive.
    pub async fn probe(&self, id: NodeId, address: &str, time_limit: ResponseTimeout) -> Result<Response, ProbeError> {
        if id == self.node_id {
            let response = Response { clock: Some(ClockOffset::default()), ..Response::default() };
            self.health.lock().note_probe(id, Some(response.clone()), Instant::now());
            return Ok(response);
        }
        let ask = |call| self.peers.ask(id, address, call, time_limit);
        let mut result = response(ask(Call::Report)).await;
        // Only for 0.2.0: its report has no time.
        if let Ok(Response { clock: clock @ None, .. }) = &mut result {
            let sent_at = Instant::now();
            if let Ok(Reply::Clock(other_ms)) = ask(Call::Clock).await {
                *clock = Some(ClockOffset::new(now_ms(), other_ms, sent_at.elapsed()));
            }
        }
        self.record_probe(id, address, &result);
        Ok(result?)
    }

    /// On the leader: probes the members concurrently, and counts the results towards the lasting verdicts.
    pub async fn heartbeat(&self, heartbeat: &Heartbeat) -> BTreeMap<NodeId, Result<Response, ProbeError>> {
        let (leader, Heartbeat { members, joiners, time_limit }) = (self.observer(), heartbeat);
        let probes =
            members.iter().map(|(id, address)| async move { (*id, self.probe(*id, address, *time_limit).await) });
        let results: BTreeMap<_, _> = join_all(probes).await.into_iter().collect();
        let responses = results.iter().map(|(id, result)| (*id, result.as_ref().ok())).collect();
        self.health.lock().note_heartbeat(&leader, &responses, joiners, Instant::now());
        results
    }

    /// Counts a member as unreachable until it responds to a heartbeat.
    pub fn mark_unreachable(&self, id: NodeId) {
        let term = self.status().term;
        self.health.lock().mark_unreachable(term, id, Instant::now());
    }

    /// Probes the watched peers concurrently. Yields each peer, with its response time if it is reachable.
    pub(in crate::raft) fn probe_watched(
        &self,
    ) -> FuturesUnordered<impl Future<Output = (NodeId, Option<Duration>)> + use<'_>> {
        let status = self.status_watch.borrow().clone();
        self.health.lock().forget_former_members(|id| status.nodes.contains_key(&id), Instant::now());
        self.peers.forget_former_members(|id| status.nodes.contains_key(&id));
        let probes = status.nodes.iter().filter(|(id, _)| is_watched(&status, **id)).map(|(&id, peer)| {
            let address = peer.address.clone();
            async move { (id, self.probe_briefly(id, &address).await) }
        });
        probes.collect()
    }

    /// Probes one peer within the time of an election, and returns its response time if it is reachable.
    pub(in crate::raft) async fn probe_briefly(&self, id: NodeId, address: &str) -> Option<Duration> {
        let (started, time_limit) = (Instant::now(), self.peers.extend(id, self.timings.election.1));
        let result = timeout(time_limit, response(self.peers.call(id, address, Call::Report))).await;
        let result = result.unwrap_or_else(|_| Err(CallError::Unresponsive { address: address.to_owned() }));
        self.record_probe(id, address, &result);
        let peers = self.watched_peers();
        self.adapt_timeouts(&peers);
        peers.get(&id)?.responds?.then(|| started.elapsed())
    }

    fn record_probe(&self, id: NodeId, address: &str, result: &Result<Response, CallError>) {
        // The peer responds to other calls, behind which the probe is queued.
        let is_queued = matches!(result, Err(CallError::Unresponsive { .. } | CallError::Full { .. }))
            && !self.peers.is_unresponsive(id, address, self.timings.election.1);
        if !is_queued {
            self.health.lock().note_probe(id, result.as_ref().ok().cloned(), Instant::now());
        }
    }

    fn observer(&self) -> Observer {
        let Status { node_id, term, voters, last_log_index, .. } = self.status();
        let stored = if self.transfers.is_recent() { BTreeMap::new() } else { self.stored_by_followers() };
        let cluster_ahead_ms = self.shared.clock.now_ms().saturating_sub(now_ms());
        Observer { node_id, term, voters, last_log_index, stored, silences: self.peers.silences(), cluster_ahead_ms }
    }

    fn adapt_timeouts(&self, peers: &BTreeMap<NodeId, PeerVerdict>) {
        let status = self.status_watch.borrow().clone();
        let measured = |id: &NodeId| Some((*id, self.peers.link(*id).round_trip()?));
        let round_trips: BTreeMap<_, _> = status.nodes.keys().filter_map(measured).collect();
        let unreachable = peers.iter().filter(|(_, peer)| peer.responds == Some(false)).map(|(id, _)| *id).collect();
        let needed = needed_round_trip(&status, &round_trips, &unreachable);
        self.timeouts.adapt(needed, round_trips.into_values().max().unwrap_or_default());
    }
}

impl From<CallError> for ProbeError {
    fn from(error: CallError) -> ProbeError {
        let detail = error.to_string();
        match error {
            CallError::Unreachable { found: AtAddress::Untrusted, .. } => ProbeError::NotTrusted(detail),
            CallError::Unreachable { found: AtAddress::OtherNode, .. } => ProbeError::OtherNode(detail),
            CallError::Unreachable { found: AtAddress::OtherRecovery, .. } => ProbeError::OtherRecovery(detail),
            _ => ProbeError::Silent(detail),
        }
    }
}

/// Sends the call of a probe, and interprets its reply.
async fn response(call: impl Future<Output = Result<Reply, CallError>>) -> Result<Response, CallError> {
    let sent_at = Instant::now();
    let (report, other_ms) = match call.await? {
        Reply::Report(report, other_ms) => (Some(report), Some(other_ms)),
        Reply::Speed(report) => (Some(report), None),
        _ => (None, None),
    };
    let round_trip = sent_at.elapsed();
    Ok(Response { report, clock: other_ms.map(|ms| ClockOffset::new(now_ms(), ms, round_trip)), round_trip })
}

/// A voter watches the other voters, and a learner the leader.
fn is_watched(status: &Status, id: NodeId) -> bool {
    // openraft lets a leader continue after it has lost its vote, and it needs the reports to find a successor.
    let needs_all = status.voters.contains(&status.node_id) || status.is_leader();
    id != status.node_id && if needs_all { status.voters.contains(&id) } else { status.leader == Some(id) }
}

/// The round-trip time that a member's timeouts must allow for: to its leader and, for a voter, to a majority after the
/// loss of any one other voter. So one distant voter among five does not slow down the failover of the others.
fn needed_round_trip(
    status: &Status,
    round_trips: &BTreeMap<NodeId, Duration>,
    unreachable: &BTreeSet<NodeId>,
) -> Duration {
    let to_leader = status.leader.and_then(|id| round_trips.get(&id).copied());
    if let Some(to_leader) = to_leader.filter(|_| !status.voters.contains(&status.node_id)) {
        return to_leader;
    }
    let voters = round_trips.iter().filter(|(id, _)| status.voters.contains(id));
    let reachable = voters.clone().filter(|(id, _)| !unreachable.contains(id)).map(|(_, time)| *time);
    let to_majority = nth_fastest(reachable, status.voters.len() / 2).or_else(|| voters.map(|(_, time)| *time).max());
    to_majority.max(to_leader).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::RaftState;

    /// For member 1, with the round-trip times to the members 2, 3 and so on.
    fn needed_ms(voters: &[NodeId], leader: NodeId, round_trips_ms: &[u64], unreachable: &[NodeId]) -> u128 {
        let status = Status {
            node_id: 1,
            state: RaftState::Follower,
            term: 1,
            leader: Some(leader),
            last_log_index: 0,
            applied_index: 0,
            has_quorum: true,
            voters: voters.iter().copied().collect(),
            is_joint: false,
            joint_voters: Vec::new(),
            learners: BTreeSet::new(),
            nodes: BTreeMap::new(),
        };
        let round_trips = (2..).zip(round_trips_ms.iter().copied().map(Duration::from_millis)).collect();
        needed_round_trip(&status, &round_trips, &unreachable.iter().copied().collect()).as_millis()
    }

    #[test]
    fn timeouts_allow_for_the_voters_that_a_failover_needs() {
        let (three, five) = (&[1, 2, 3], &[1, 2, 3, 4, 5]);
        assert_eq!(needed_ms(three, 2, &[1, 80], &[]), 80);
        assert_eq!(needed_ms(three, 2, &[1, 1, 300], &[]), 1, "a distant learner");
        assert_eq!(needed_ms(five, 2, &[1, 1, 1, 300], &[]), 1, "one distant voter of five");
        assert_eq!(needed_ms(five, 2, &[1, 1, 1, 300], &[3]), 300, "which is needed once another has failed");
        assert_eq!(needed_ms(five, 2, &[1, 1, 1, 300], &[3, 4]), 300);
        assert_eq!(needed_ms(five, 5, &[1, 1, 1, 300], &[]), 300, "a distant leader");
        assert_eq!(needed_ms(&[2, 3, 4], 2, &[1, 300, 300], &[]), 1, "a learner needs only the leader");
    }
}
