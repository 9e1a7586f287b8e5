//! Keeps this version from changing a cluster below [`Level::FLOOR`] while an earlier version runs in it.
//!
//! The members of such a cluster may know neither the write lock nor executed entries. So until its replica has reached
//! the floor, a member leads only if a majority of the voters know the floor and no earlier version responds, and it
//! sends no write to a leader of an earlier version. It still votes and replicates. The old members therefore continue
//! to serve, and a member that is merely behind catches up with a leader of 0.1.5 or 0.1.6.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;

use openraft::async_runtime::WatchReceiver;

use super::network::{AtAddress, Call, CallError, Peers, Reply};
use super::read_index::{Quorum, is_majority};
use crate::entry::{NodeId, Peer};
use crate::state::{Level, Replica};

/// A member on a LAN that does not respond within this time counts as stopped.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// Asks the other members whether they know the floor.
pub(crate) struct VersionFloor(pub(super) Quorum);

/// Which versions the members run.
pub(super) struct Survey {
    /// The names of the running members that do not know the floor, including learners.
    pub earlier: Vec<String>,
    /// Whether a majority of the voters know it.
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

    pub(super) async fn survey(&self) -> Survey {
        let Quorum { node_id, raft, peers, .. } = &self.0;
        let membership = Arc::clone(&raft.server_metrics().borrow_watched().membership_config);
        let ask = |(&id, peer): (&NodeId, &Peer)| {
            let Peer { name, address } = peer.clone();
            async move {
                let timeout = peers.extend(id, RESPONSE_TIMEOUT);
                (id, name, tokio::time::timeout(timeout, peers.call(id, &address, Call::Floor)).await)
            }
        };
        let calls: Vec<_> = membership.nodes().filter(|(id, _)| *id != node_id).map(ask).collect();
        let (mut upgraded, mut earlier) = (BTreeSet::from([*node_id]), Vec::new());
        for (id, name, response) in join_all(calls).await {
            match response {
                Ok(Ok(Reply::Floor)) => _ = upgraded.insert(id),
                Ok(Ok(_)) => earlier.push(name),
                Ok(Err(_)) | Err(_) => {}
            }
        }
        Survey { earlier, has_majority: is_majority(membership.membership().get_joint_config(), &upgraded) }
    }
}

/// Checks that this member may send a write to its leader. Bound it with a timeout.
pub(crate) async fn check_leader(shared: &Replica, peers: &Peers, id: NodeId, leader: &Peer) -> Result<(), CallError> {
    if shared.has_version(Level::FLOOR) {
        return Ok(());
    }
    let reason = match peers.call(id, &leader.address, Call::Floor).await {
        Ok(Reply::Floor) => return Ok(()),
        Ok(_) => "it leads with an earlier version; `microctl cluster upgrade` shows the next step".into(),
        // Not `Broken`, because the write has not been sent.
        Err(CallError::Broken { reason, .. }) => reason,
        Err(error) => return Err(error),
    };
    Err(CallError::Unreachable { address: leader.address.clone(), reason, found: AtAddress::NoMember })
}
