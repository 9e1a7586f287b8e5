//! What a member says about itself in response to a probe.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use serde::{Deserialize, Serialize};

use super::{ClockOffset, Lag};
use crate::entry::NodeId;
use crate::raft::Consensus;
use crate::state::Duty;

/// A member is faster than a lagging one if its delay is lower by this factor. If all disks are slow, none is.
const FASTER_BY: u32 = 4;

/// A member's description of itself. The order of the fields is the wire format.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// The voters that have not responded to its last probe.
    pub(crate) unreachable: BTreeSet<NodeId>,
    /// The round-trip time to its nearest majority; `None` unless it is connected to a majority in both directions.
    pub(crate) quorum_round_trip: Option<Duration>,
    /// Whether its condition lets it lead.
    pub is_fit: bool,
    pub(crate) term: u64,
    /// The leader of that term, if known.
    pub(crate) leader: Option<NodeId>,
    /// `None` while the member keeps up.
    pub lag: Option<Lag>,
    /// How long it takes to store or apply an entry at present.
    pub(crate) delay: Duration,
    pub(crate) applied_index: u64,
    /// How many voters, including itself, it is connected to in both directions.
    pub(crate) connected: usize,
}

/// The result of a probe that has succeeded.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Response {
    /// `None` for this member itself, and for a version that rejects the probe.
    pub report: Option<Report>,
    /// The member's clock, compared with this one's.
    pub clock: Option<ClockOffset>,
    /// How long the response took.
    pub round_trip: Duration,
}

impl Report {
    /// Whether a write to its disk has made no progress for several seconds.
    pub fn is_stalled(&self) -> bool {
        matches!(self.lag, Some(Lag::Stalled(_)))
    }

    /// Whether this member lags, and `other` is much faster.
    pub(crate) fn is_slower_than(&self, other: &Report) -> bool {
        self.lag.is_some() && self.delay >= other.delay * FASTER_BY
    }
}

impl Consensus {
    /// Describes this member. It reads only memory, so that no disk delays the response.
    pub fn report(&self) -> Report {
        let status = self.status_watch.borrow().clone();
        let (mut unreachable, mut mutual) = (BTreeSet::new(), BTreeSet::new());
        for (id, peer) in self.watched_peers() {
            if peer.responds == Some(false) {
                unreachable.insert(id);
            } else if peer.is_connected {
                mutual.insert(id);
            }
        }
        let membership = Arc::clone(&self.raft.server_metrics().borrow_watched().membership_config);
        // While the voters change, it needs a majority of the old ones and one of the new ones.
        let quorum_round_trip = membership.get_joint_config().iter().try_fold(Duration::ZERO, |slowest, voters| {
            let round_trips = mutual.intersection(voters).filter_map(|id| self.peers.link(*id).round_trip());
            let own = voters.contains(&self.node_id).then_some(Duration::ZERO);
            Some(slowest.max(nth_fastest(round_trips.chain(own), voters.len() / 2)?))
        });
        let (lag, delay) = self.lag_and_delay();
        let applied_index = *self.shared.applied.borrow();
        Report {
            unreachable,
            quorum_round_trip: quorum_round_trip.filter(|_| status.voters.contains(&self.node_id)),
            is_fit: self.condition().may(Duty::Lead),
            term: status.term,
            leader: status.leader,
            lag,
            delay,
            applied_index,
            connected: mutual.len() + 1,
        }
    }
}

/// Counts from 0.
pub(super) fn nth_fastest(round_trips: impl Iterator<Item = Duration>, position: usize) -> Option<Duration> {
    let mut sorted: Vec<Duration> = round_trips.collect();
    sorted.sort_unstable();
    sorted.get(position).copied()
}
