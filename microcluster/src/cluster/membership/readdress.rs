//! Updates a member's address in the cluster after its machine's address changed or an operator set a new one.
//!
//! The member sends its new address to all other members, authenticated by its certificate. They use
//! the new address immediately, without a log entry, so that a leader that needs the moved member for
//! its quorum regains it. The leader then updates the Raft membership, then the row. The member retries
//! until both are done. Members of earlier versions do not know the request and change nothing.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use http::Method;
use microcluster_client::{Address, AddressError, Error, Fingerprint, MemberLocal, Name, ServerStatus};
use serde::{Deserialize, Serialize};

use crate::cluster::members::{self, MemberRow};
use crate::cluster::node::Node;
use crate::db::{self, Consistency, NodeId, Peer};
use crate::error::Chain;
use crate::tasks::Tasks;

/// How long a member waits for contact with a leader before it sends its address. An election takes less.
const QUIET: Duration = Duration::from_secs(2);
/// The first and the longest pause between two attempts.
const PAUSE: (Duration, Duration) = (Duration::from_millis(250), Duration::from_secs(10));
/// Timeout of the request. The leader changes the membership before it answers.
const TELL_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout of the check that the moved member answers at its new address.
const REACH_TIMEOUT: Duration = Duration::from_secs(2);

/// The request of a member with a new address.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Move {
    /// Its Raft id.
    pub member_id: NodeId,
    pub address: Address,
}

/// The answer to a [`Move`].
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Moved {
    /// The cluster has recorded the address. Otherwise only the answering member uses it, because it does not lead.
    pub is_done: bool,
}

/// Why the address of a member was not changed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum MoveError {
    #[error("only the member itself can change its address: the certificate is not that of {name} with the id {id}")]
    NotItself { name: Name, id: NodeId },
    #[error(transparent)]
    Address(#[from] AddressError),
    #[error("the address {address} belongs to the member {owner}")]
    Taken { address: Address, owner: Name },
    #[error("{name} cannot be reached at {address}: {reason}")]
    Unreachable { name: Name, address: Address, reason: String },
    #[error("cannot record the new address of {name}")]
    Database { name: Name, source: db::Error },
}

/// Why the cluster does not have this member's address yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct NotTold {
    pub reason: String,
    /// A retry does not help until something else changes.
    pub is_refused: bool,
}

/// Sends this member's address until the cluster has recorded it, or the tasks are stopped.
pub(crate) async fn keep_address(node: Arc<Node>, tasks: Tasks) {
    tokio::select! {
        () = tasks.stopping() => {}
        () = node.tell_address() => {}
    }
}

impl Node {
    async fn tell_address(&self) {
        let (mut changes, mut pause) = (self.db.changes(), PAUSE.0);
        loop {
            changes.mark_unchanged();
            let outcome = match self.has_recorded_address().await {
                Ok(Some(true)) => match self.is_confirmed().await {
                    true => break,
                    // The replica may be older than the last change of the address.
                    false => self.send_address().await,
                },
                Ok(Some(false)) => self.send_address().await,
                // This replica does not have the joiner's row yet.
                Ok(None) => {
                    let _ = tokio::time::timeout(PAUSE.1, changes.changed()).await;
                    continue;
                }
                Err(e) => Err(NotTold { reason: e.to_string(), is_refused: false }),
            };
            if let Err(not_told) = outcome
                && self.config.address_not_told(&not_told)
            {
                let (address, reason) = (self.address, not_told.reason);
                tracing::warn!(%address, reason, "the cluster does not have this member's address yet; trying again");
            }
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(PAUSE.1);
        }
        self.config.address_told();
    }

    /// Whether Raft and the member table have this member's address, by the local replica. `None` until the replica has
    /// it as a member.
    async fn has_recorded_address(&self) -> Result<Option<bool>, db::Error> {
        let rows = self.db.read(Consistency::Local, members::all).await?;
        let row = rows.iter().find(|row| row.id == self.id && !row.role.is_joining());
        Ok(row.map(|row| self.is_recorded(row, self.address)))
    }

    /// Whether the row of a member has this address, and Raft has no other one.
    fn is_recorded(&self, row: &MemberRow, address: Address) -> bool {
        row.identity.address == address && self.address_in_raft(row.id).is_none_or(|in_raft| in_raft == address)
    }

    /// The address that Raft has for a member.
    fn address_in_raft(&self, id: NodeId) -> Option<Address> {
        self.db.status().nodes.get(&id)?.address.parse().ok()
    }

    /// Whether this member has contact with its leader, and its address is still right after all committed entries.
    async fn is_confirmed(&self) -> bool {
        let mut status = self.db.status_watch();
        let has_leader = status.wait_for(|status| status.has_quorum);
        if !matches!(tokio::time::timeout(QUIET, has_leader).await, Ok(Ok(_))) {
            return false;
        }
        let current =
            async { self.db.linearize().await.is_ok() && matches!(self.has_recorded_address().await, Ok(Some(true))) };
        tokio::time::timeout(TELL_TIMEOUT, current).await.unwrap_or(false)
    }

    /// Changes this member's own address if it leads, else sends it to all other members.
    async fn send_address(&self) -> Result<(), NotTold> {
        if self.db.status().is_leader() {
            let moved = self.move_member(self.id, self.address).await;
            return moved.map_err(|e| NotTold { reason: Chain(&e).to_string(), is_refused: false });
        }
        let (member_name, path) = (self.name.clone(), format!("/core/internal/cluster/{}/address", self.name));
        let trusted = self.trust.current();
        let others = trusted.members().filter(|member| member.name != member_name);
        let request = Move { member_id: self.id, address: self.address };
        // All at the same time: each of them needs the address, and one of them leads.
        let mut calls: FuturesUnordered<_> = others
            .map(|member| {
                let client = self.peers.client(member.address).timeout(TELL_TIMEOUT);
                let path = path.as_str();
                async move { (&member.name, client.query::<Moved>(Method::PUT, path, request).await) }
            })
            .collect();
        let mut answers = Vec::new();
        while let Some((name, answer)) = calls.next().await {
            if let Ok(Moved { is_done: true }) = answer {
                return Ok(());
            }
            tracing::debug!(member = %name, ?answer, "sent the address of this member");
            answers.push((name.clone(), answer));
        }
        Err(outcome(&answers))
    }

    /// Uses the new address of a member from now on. If this member leads, it also changes Raft's membership and the
    /// row.
    pub async fn note_move(
        &self,
        name: Name,
        certificate: Option<Fingerprint>,
        Move { member_id: id, address }: Move,
    ) -> Result<Moved, MoveError> {
        address.cluster()?;
        let database = |source| MoveError::Database { name: name.clone(), source };
        let rows = self.db.read(Consistency::Local, members::all).await.map_err(database)?;
        let is_itself = |row: &&MemberRow| {
            row.id == id && row.identity.name == name && certificate.is_some_and(|shown| row.has_certificate(shown))
        };
        let row = rows.iter().find(is_itself).ok_or_else(|| MoveError::NotItself { name: name.clone(), id })?;
        if self.is_recorded(row, address) {
            return Ok(Moved { is_done: true });
        }
        if let Some(other) = rows.iter().find(|other| other.id != id && other.identity.address == address) {
            return Err(MoveError::Taken { address, owner: other.identity.name.clone() });
        }
        self.reach_at(&name, address).await?;
        let known = [Some(row.identity.address), self.address_in_raft(id)];
        for before in known.into_iter().flatten().filter(|before| *before != address) {
            self.peers.divert(&name, before, address);
        }
        if !self.db.status().is_leader() {
            return Ok(Moved { is_done: false });
        }
        self.move_member(id, address).await.map_err(database)?;
        Ok(Moved { is_done: true })
    }

    /// Checks that the member answers at the new address before anything is changed.
    async fn reach_at(&self, name: &Name, address: Address) -> Result<(), MoveError> {
        let unreachable = |reason: String| MoveError::Unreachable { name: name.clone(), address, reason };
        match self.peers.client(address).timeout(REACH_TIMEOUT).status().await {
            Ok(ServerStatus { name: found, .. }) if found == name.as_str() => Ok(()),
            Ok(ServerStatus { name: found, .. }) => Err(unreachable(format!("{found} is listening there"))),
            Err(e) => Err(unreachable(Chain(&e).to_string())),
        }
    }

    /// Changes the address of a member in Raft, then in its row. Idempotent. Raft comes first, because the member then
    /// has contact with its leader, and any leader can do the rest.
    async fn move_member(&self, id: NodeId, address: Address) -> Result<(), db::Error> {
        let _membership = self.changes.turn.lock().await;
        let rows = self.rows().await?;
        let Some(row) = rows.iter().find(|row| row.id == id) else { return Ok(()) };
        if self.is_recorded(row, address) {
            return Ok(());
        }
        if self.db.status().nodes.contains_key(&id) {
            self.db.move_node(id, Peer { address: address.to_string(), ..row.peer() }).await?;
        }
        self.reached("moved in Raft");
        self.db.transaction(move |tx| members::set_address(tx, id, address)).await?;
        self.refresh_trust().await?;
        self.nudge();
        let MemberLocal { name, address: before, .. } = &row.identity;
        tracing::info!(member = %name, %before, %address, "a member's address changed");
        Ok(())
    }
}

/// Why no leader has recorded the address.
fn outcome(answers: &[(Name, Result<Moved, Error>)]) -> NotTold {
    let mut unreachable = Vec::new();
    for (name, answer) in answers {
        match answer {
            // Its version has no such path.
            Err(Error::Status { code: 404 | 405, .. }) => {
                let reason = format!(
                    "{name} runs a version that does not support changing a member's address; upgrade it, or give \
                     this member its former address again"
                );
                return NotTold { reason, is_refused: true };
            }
            Err(Error::Status { code, message, .. }) if *code < 500 => {
                return NotTold { reason: message.clone(), is_refused: true };
            }
            Err(e) => unreachable.push(format!("{name}: {}", Chain(e))),
            Ok(_) => {}
        }
    }
    let reason = match (answers.len(), unreachable.len()) {
        (all, failed) if all == failed => format!(
            "no other member can be notified ({}); if all of their addresses have changed, stop them and use \
             `microctl cluster edit`",
            unreachable.join("; ")
        ),
        _ => "the cluster currently has no leader".to_owned(),
    };
    NotTold { reason, is_refused: false }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn status(code: u16, message: &str) -> Error {
        Error::Status { code, message: message.to_owned(), retry_after: None }
    }

    fn reason_for(answers: [Result<Moved, Error>; 2]) -> (String, bool) {
        let names = ["c1", "c2"].map(|name| name.parse().unwrap());
        let NotTold { reason, is_refused } = outcome(&names.into_iter().zip(answers).collect::<Vec<_>>());
        (reason, is_refused)
    }

    #[test]
    fn the_reason_names_the_remedy() {
        let noted = || Ok(Moved { is_done: false });
        let (reason, is_refused) = reason_for([noted(), Err(status(404, "there is no such path"))]);
        assert!(
            is_refused && reason.contains("c2 runs a version that does not support") && reason.contains("upgrade it"),
            "{reason}"
        );
        let (reason, is_refused) = reason_for([Err(status(409, "the address belongs to c9")), noted()]);
        assert_eq!((reason.as_str(), is_refused), ("the address belongs to c9", true));
        let (reason, is_refused) = reason_for([noted(), noted()]);
        assert!(!is_refused && reason.contains("no leader"), "{reason}");
        let (reason, is_refused) = reason_for([Err(status(503, "stops")), noted()]);
        assert!(!is_refused && reason.contains("no leader"), "{reason}");
        let (reason, _) = reason_for([Err(status(503, "stops")), Err(status(503, "starts"))]);
        assert!(reason.contains("c1: stops") && reason.contains("cluster edit"), "{reason}");
        assert!(outcome(&[]).reason.contains("no other member"), "a single member soon leads");
    }
}
