//! Probes between members: which voters can connect to each other, and how far apart they are.
//!
//! Each voter probes the other voters, and a learner probes the leader. The response to a voter's probe is a
//! [`LinkReport`], so a voter also learns who cannot connect to it, and the leader learns who would make a good leader.
//! The probes measure the round-trip times for [`Timeouts`](super::adaptive_timeouts::Timeouts), and keep open the
//! connections that an election needs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::FuturesUnordered;
use openraft::async_runtime::WatchReceiver;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::network::{Call, CallError, LinkReport, Reply};
use super::{Consensus, Speed, Status};
use crate::entry::NodeId;
use crate::state::Duty;

/// The result of the last probe of each peer.
#[derive(Debug, Default)]
pub(super) struct Connectivity(Mutex<BTreeMap<NodeId, Probed>>);

#[derive(Debug, Clone)]
enum Probed {
    Unreachable,
    /// Without a report if the peer has rejected the probe.
    Reachable(Option<(LinkReport, Speed)>),
}

impl Connectivity {
    /// The report of a peer, if it has responded to the last probe with one.
    pub fn report_of(&self, id: NodeId) -> Option<LinkReport> {
        match self.0.lock().get(&id)? {
            Probed::Reachable(response) => response.as_ref().map(|(report, _)| report.clone()),
            Probed::Unreachable => None,
        }
    }

    /// The speeds in the responses to the last probes.
    pub fn speeds(&self) -> Vec<(NodeId, Speed)> {
        let speed =
            |probed: &Probed| if let Probed::Reachable(Some((_, speed))) = probed { Some(*speed) } else { None };
        self.0.lock().iter().filter_map(|(id, probed)| Some((*id, speed(probed)?))).collect()
    }

    pub fn speed_of(&self, id: NodeId) -> Option<Speed> {
        self.speeds().into_iter().find(|(peer, _)| *peer == id).map(|(_, speed)| speed)
    }

    /// The peers that have not responded to the last probe.
    pub fn unreachable(&self) -> BTreeSet<NodeId> {
        self.0.lock().iter().filter(|(_, probed)| matches!(probed, Probed::Unreachable)).map(|(id, _)| *id).collect()
    }

    /// The peers that `node_id`, which is this member, can connect to and that can connect to it.
    fn mutual(&self, node_id: NodeId) -> BTreeSet<NodeId> {
        let is_mutual = |probed: &Probed| match probed {
            Probed::Reachable(response) => {
                response.as_ref().is_none_or(|(report, _)| !report.unreachable.contains(&node_id))
            }
            Probed::Unreachable => false,
        };
        self.0.lock().iter().filter(|(_, probed)| is_mutual(probed)).map(|(id, _)| *id).collect()
    }
}

impl Consensus {
    /// This member's response to a probe.
    pub fn link_report(&self) -> LinkReport {
        let status = self.status_watch.borrow().clone();
        let mutual = self.connectivity.mutual(self.node_id);
        let membership = Arc::clone(&self.raft.server_metrics().borrow_watched().membership_config);
        // While the voters change, it needs a majority of the old ones and one of the new ones.
        let quorum_round_trip = membership.get_joint_config().iter().try_fold(Duration::ZERO, |slowest, voters| {
            let round_trips = mutual.intersection(voters).filter_map(|id| self.peers.link(*id).round_trip());
            let own = voters.contains(&self.node_id).then_some(Duration::ZERO);
            Some(slowest.max(nth_fastest(round_trips.chain(own), voters.len() / 2)?))
        });
        LinkReport {
            unreachable: self.connectivity.unreachable(),
            quorum_round_trip: quorum_round_trip.filter(|_| status.voters.contains(&self.node_id)),
            is_fit: self.condition().may(Duty::Lead),
            term: status.term,
            leader: status.leader,
        }
    }

    /// How many voters, including itself, this voter is connected to in both directions.
    pub(super) fn connected_voters(&self) -> usize {
        self.connectivity.mutual(self.node_id).len() + 1
    }

    /// Probes this member's peers concurrently. Yields each peer, with its response time if it is reachable.
    pub(super) fn probe_all(&self) -> FuturesUnordered<impl Future<Output = (NodeId, Option<Duration>)> + use<'_>> {
        let status = self.status_watch.borrow().clone();
        // openraft lets a leader continue after it has lost its vote, and it needs the reports to find a successor.
        let needs_all = status.voters.contains(&self.node_id) || status.is_leader();
        let is_probed = |id: NodeId| if needs_all { status.voters.contains(&id) } else { status.leader == Some(id) };
        self.connectivity.0.lock().retain(|id, _| is_probed(*id));
        self.peers.forget_former_members(|id| status.nodes.contains_key(&id));
        let peers = status.nodes.iter().filter(|(id, _)| **id != self.node_id && is_probed(**id));
        let probes = peers.map(|(&id, peer)| {
            let address = peer.address.clone();
            async move { (id, self.probe(id, &address).await) }
        });
        probes.collect()
    }

    /// Probes one peer, and returns its response time if it is reachable.
    pub(super) async fn probe(&self, id: NodeId, address: &str) -> Option<Duration> {
        let (started, time_limit) = (Instant::now(), self.timings.election.1);
        let call = self.peers.call(id, address, Call::Speed);
        let reply = tokio::time::timeout(self.peers.extend(id, time_limit), call).await;
        let probed = match reply {
            Ok(Ok(Reply::Speed(report, speed))) => Some(Probed::Reachable(Some((report, speed)))),
            Ok(Ok(_)) => Some(Probed::Reachable(None)),
            // The peer responds to other calls, behind which the probe is queued.
            Err(_) | Ok(Err(CallError::Full { .. })) if !self.peers.is_unresponsive(id, address, time_limit) => None,
            _ => Some(Probed::Unreachable),
        };
        let is_reachable = {
            let mut peers = self.connectivity.0.lock();
            peers.extend(probed.map(|probed| (id, probed)));
            matches!(peers.get(&id), Some(Probed::Reachable(..)))
        };
        self.adapt_timeouts();
        is_reachable.then(|| started.elapsed())
    }

    fn adapt_timeouts(&self) {
        let status = self.status_watch.borrow().clone();
        let measured = |id: &NodeId| Some((*id, self.peers.link(*id).round_trip()?));
        let round_trips: BTreeMap<_, _> = status.nodes.keys().filter_map(measured).collect();
        let needed = needed_round_trip(&status, &round_trips, &self.connectivity.unreachable());
        self.timeouts.adapt(needed, round_trips.into_values().max().unwrap_or_default());
    }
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

/// Counts from 0.
fn nth_fastest(round_trips: impl Iterator<Item = Duration>, position: usize) -> Option<Duration> {
    let mut sorted: Vec<Duration> = round_trips.collect();
    sorted.sort_unstable();
    sorted.get(position).copied()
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
