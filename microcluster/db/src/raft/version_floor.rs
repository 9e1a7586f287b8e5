//! Keeps this version from changing a cluster below [`Level::FLOOR`] while an earlier version runs in it.
//!
//! The members of such a cluster may use calls that this version no longer serves. So until its replica has reached
//! the floor, a member leads only while a majority of the voters have the same floor and no earlier version responds,
//! and it sends no write to a leader of an earlier version. It still votes and replicates, so a member that is merely
//! behind catches up with a leader of the previous release.
//!
//! The previous release counts as an earlier version here, because it uses the old calls in an old cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use openraft::async_runtime::WatchReceiver;
use tokio::time::timeout;

use super::Consensus;
use super::network::{AtAddress, Call, CallError, Peers, Reply};
use super::read_index::{Quorum, is_majority};
use crate::entry::{NodeId, Peer};
use crate::state::{Level, Replica};
use crate::support::supervisor::{Attempt, Period, Periodic, Schedule, Task};

/// A member on a LAN that does not respond within this time counts as stopped.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// How often the leader of a cluster below the floor looks for earlier versions.
const SURVEY_INTERVAL: Duration = Duration::from_millis(250);

/// Asks the other members for their version floors.
pub(crate) struct VersionFloor(pub(super) Quorum);

/// Which versions the members run.
#[derive(Debug)]
pub struct VersionSurvey {
    /// The names of the running members with a lower floor, including learners.
    pub earlier: BTreeMap<NodeId, String>,
    /// The running members with this floor, including this one.
    pub upgraded: BTreeSet<NodeId>,
    /// Whether a majority of the voters have this floor.
    has_majority: bool,
}

impl VersionFloor {
    /// Whether this member may become a candidate. From the floor on, this sends nothing.
    pub(super) async fn may_lead(&self) -> bool {
        if self.0.shared.has_version(Level::FLOOR) {
            return true;
        }
        let survey = self.survey().await;
        survey.has_majority && survey.earlier.is_empty()
    }

    pub(super) async fn survey(&self) -> VersionSurvey {
        let Quorum { node_id, raft, peers, .. } = &self.0;
        let membership = Arc::clone(&raft.server_metrics().borrow_watched().membership_config);
        let ask = |(&id, peer): (&NodeId, &Peer)| {
            let Peer { name, address } = peer.clone();
            async move {
                let time_limit = peers.extend(id, RESPONSE_TIMEOUT);
                (id, name, timeout(time_limit, peers.call(id, &address, Call::VersionFloor)).await)
            }
        };
        let calls: Vec<_> = membership.nodes().filter(|(id, _)| *id != node_id).map(ask).collect();
        let (mut upgraded, mut earlier) = (BTreeSet::from([*node_id]), BTreeMap::new());
        for (id, name, response) in join_all(calls).await {
            match response {
                Ok(Ok(Reply::VersionFloor(Level::FLOOR..))) => _ = upgraded.insert(id),
                Ok(Ok(_)) => _ = earlier.insert(id, name),
                Ok(Err(_)) | Err(_) => {}
            }
        }
        let has_majority = is_majority(membership.membership().get_joint_config(), &upgraded);
        VersionSurvey { earlier, upgraded, has_majority }
    }
}

impl Consensus {
    /// Gives up the leadership whenever an earlier version starts after this member's election. Returns once the
    /// replica has reached the floor.
    pub(super) async fn yield_to_earlier_versions(&self, task: &Task) {
        task.repeat(FloorSurvey(self)).await;
    }
}

/// Checks that this member may send a write to its leader. Bound it with a timeout.
pub(crate) async fn check_leader(shared: &Replica, peers: &Peers, id: NodeId, leader: &Peer) -> Result<(), CallError> {
    if shared.has_version(Level::FLOOR) {
        return Ok(());
    }
    let reason = match peers.call(id, &leader.address, Call::VersionFloor).await {
        Ok(Reply::VersionFloor(Level::FLOOR..)) => return Ok(()),
        Ok(_) => "it leads with an earlier version; `microctl cluster upgrade` shows the next step".into(),
        // Not `Broken`, because the write has not been sent.
        Err(CallError::Broken { reason, .. }) => reason,
        Err(error) => return Err(error),
    };
    Err(CallError::Unreachable { address: leader.address.clone(), reason, found: AtAddress::NoMember })
}

struct FloorSurvey<'a>(&'a Consensus);

impl Periodic for FloorSurvey<'_> {
    const SCHEDULE: Schedule = Schedule::HOUSEKEEPING;

    fn period(&self) -> Period {
        Period::After(SURVEY_INTERVAL)
    }

    async fn run(&mut self) -> Attempt {
        let consensus = self.0;
        if consensus.shared.has_version(Level::FLOOR) {
            return Attempt::Finished;
        }
        let status = consensus.status();
        if status.is_leader() {
            let earlier = consensus.elections.floor.survey().await.earlier;
            if !earlier.is_empty() && !consensus.shared.has_version(Level::FLOOR) {
                let members = earlier.values();
                tracing::warn!(?members, "stepping down as leader, because an earlier version is running");
                consensus.step_down(status.term).await;
            }
        }
        Attempt::Succeeded
    }
}
