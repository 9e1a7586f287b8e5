//! Handles the announcement of a member that has a new address.
//!
//! The member is authenticated by its certificate. Every receiver uses the new address immediately, without a log
//! entry, so that a leader that needs the moved member for its quorum regains it. The leader then updates the Raft
//! membership, then the row.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use http::StatusCode;
use microcluster_client::{Address, Fingerprint, MemberLocal, Name};
use serde::{Deserialize, Serialize};

use crate::db::{self, AsInternal, Consistency, NodeId, Peer};
use crate::error::Error;
use crate::membership::changes::MembershipChanges;
use crate::membership::tables::members::{self, MemberRow};
use crate::membership::trust_store::TrustedMember;
use crate::tasks::join_all;

/// The status for a second daemon that runs as the same member. It makes the announcing daemon exit.
pub(crate) const DUPLICATE: StatusCode = StatusCode::LOCKED;
/// Timeout of the check that the moved member responds at its new address.
const REACH_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout of the check that it no longer responds at its former address. A move may wait this long.
const PREVIOUS_TIMEOUT: Duration = Duration::from_secs(1);

/// The request of a member with a new address.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Move {
    /// Its Raft id.
    pub member_id: NodeId,
    pub address: Address,
}

/// The response to a [`Move`].
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Moved {
    /// The cluster has recorded the address. Otherwise only the responding member uses it, because it does not lead.
    pub is_done: bool,
    /// The leader has an earlier request for this address, which waits for another change or for the write lock.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_queued: bool,
    /// Where the responding member connects to each member.
    #[serde(default)]
    pub members: BTreeMap<Name, Address>,
}

/// The error for a daemon whose state directory is a copy of a running member's.
pub(crate) fn already_running(name: &Name, address: Address) -> String {
    format!(
        "the member {name} is already running at {address}, so this state directory is a copy of it. To add this \
         machine as another member, delete its state directory and join with a new token"
    )
}

impl MembershipChanges {
    /// Uses the new address of a member from now on. If this member leads, it also changes Raft's membership and the
    /// row.
    pub async fn accept_move(
        &self,
        name: Name,
        certificate: Option<Fingerprint>,
        Move { member_id: id, address }: Move,
    ) -> Result<Moved, Error> {
        address.cluster().map_err(|e| Error::bad_request(e.to_string()))?;
        let rows = self.system_db.read(Consistency::Local, members::all).await?;
        let is_itself = |row: &&MemberRow| {
            row.id == id && row.identity.name == name && certificate.is_some_and(|shown| row.has_certificate(shown))
        };
        let row = rows.iter().find(is_itself).ok_or_else(|| {
            Error::forbidden(format!(
                "only the member itself can change its address: the certificate is not that of {name} with the id {id}"
            ))
        })?;
        let (recorded, mut is_done) = (row.identity.address, self.is_recorded(row, address));
        let mut previous = BTreeSet::from([recorded, self.local.peers.locations.address(&name, recorded)]);
        previous.remove(&address);
        let raft = self.system_db.status();
        let is_queued = raft.is_leader() && raft.has_quorum && self.queued_moves.lock().contains(&(id, address));
        if !is_done && !is_queued || !previous.is_empty() {
            let (left, reached) =
                tokio::join!(self.check_left(&name, previous, address), self.reach_at(&name, address));
            left.and(reached)?;
            self.local.peers.locations.found_at(&name, address);
        }
        if !is_done && !is_queued && self.system_db.status().is_leader() {
            let _queued = QueuedMove::enter(self, (id, address));
            self.move_member(id, address).await?;
            is_done = true;
        }
        let located = |member: &TrustedMember| {
            (member.name.clone(), self.local.peers.locations.address(&member.name, member.address))
        };
        let mut members: BTreeMap<Name, Address> = self.local.trust.current().members().map(located).collect();
        members.insert(self.local.name.clone(), self.local.address);
        Ok(Moved { is_done, is_queued, members })
    }

    /// Whether the row of a member has this address, and Raft has no other one.
    pub(super) fn is_recorded(&self, row: &MemberRow, address: Address) -> bool {
        let in_raft = self.system_db.status().nodes.get(&row.id).and_then(|peer| peer.address.parse::<Address>().ok());
        row.identity.address == address && in_raft.is_none_or(|in_raft| in_raft == address)
    }

    /// Fails if a second daemon runs as this member at a former address. A daemon that listens on several addresses
    /// responds there too, but it reports the announced one.
    async fn check_left(&self, name: &Name, previous: BTreeSet<Address>, announced: Address) -> Result<(), Error> {
        let ask = |address: Address| async move {
            self.local.peers.client_at(Some(name), address).timeout(PREVIOUS_TIMEOUT).status().await.ok()?.address
        };
        let questions: Vec<_> = previous.into_iter().map(ask).collect();
        let Some(address) = join_all(questions).await.into_iter().flatten().find(|own| *own != announced) else {
            return Ok(());
        };
        tracing::warn!(member = %name, %address, clone = %announced, "rejected a clone of a running member");
        Err(Error::new(DUPLICATE, already_running(name, address)))
    }

    /// Checks that the member responds at the new address before anything is changed.
    async fn reach_at(&self, name: &Name, address: Address) -> Result<(), Error> {
        let reason = match self.local.peers.identify(address, REACH_TIMEOUT + self.local.extra_response_time).await {
            Ok(found) if found == *name => return Ok(()),
            Ok(found) => format!("{found} is listening there"),
            Err(e) => e.to_string(),
        };
        Err(Error::conflict(format!("{name} cannot be reached at {address}: {reason}")))
    }

    /// Changes the address of a member in Raft, then in its row. Idempotent. Raft comes first, because the member then
    /// has contact with its leader, and any leader can do the rest.
    pub(super) async fn move_member(&self, id: NodeId, address: Address) -> Result<(), db::Error> {
        let _membership = self.changes.lock().await;
        let rows = self.local.member_rows().await?;
        let Some(row) = rows.iter().find(|row| row.id == id) else { return Ok(()) };
        if self.is_recorded(row, address) {
            return Ok(());
        }
        let MemberLocal { name, address: before, .. } = &row.identity;
        let displaced = rows.iter().find(|other| other.id != id && other.identity.address == address);
        for (member, to) in [Some((row, address)), displaced.map(|other| (other, *before))].into_iter().flatten() {
            if self.system_db.status().nodes.contains_key(&member.id) {
                self.system_db
                    .internal()
                    .move_node(member.id, Peer { address: to.to_string(), ..member.peer() })
                    .await?;
            }
        }
        self.local.reached("moved in Raft");
        self.system_db.local_transaction(move |tx| members::set_address(tx, id, address)).await?;
        self.trust_refresher.refresh().await?;
        self.local.wake_reconciler();
        let displaced = displaced.map(|other| other.identity.name.as_str());
        tracing::info!(member = %name, %before, %address, displaced, "a member's address changed");
        Ok(())
    }
}

/// Lists an address change as queued until this is dropped.
struct QueuedMove<'a>(&'a MembershipChanges, (NodeId, Address));

impl<'a> QueuedMove<'a> {
    fn enter(membership: &'a MembershipChanges, change: (NodeId, Address)) -> Self {
        membership.queued_moves.lock().insert(change);
        QueuedMove(membership, change)
    }
}

impl Drop for QueuedMove<'_> {
    fn drop(&mut self) {
        self.0.queued_moves.lock().remove(&self.1);
    }
}
