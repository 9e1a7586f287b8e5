//! Announces this member's address until the cluster has recorded it, and then records its DNS name.
//!
//! The announcement goes to all other members: each needs the address, and one of them leads. Their responses say where
//! they see the others, so a member that reaches any one member finds the rest. A member whose address has not changed
//! only lacks a leader, as all do after a power failure, and announces itself to a few peers at a time.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use http::Method;
use microcluster_client::{Backoff, Error, Name};

use super::address_change::{DUPLICATE, Move, Moved};
use crate::db::{self, AsInternal, Consistency, Database, Level};
use crate::error::{Chain, Fatal};
use crate::membership::changes::MembershipChanges;
use crate::membership::local::LocalMember;
use crate::membership::member_config::AnnounceErrorKind::{Failed, Queued, Rejected};
use crate::membership::member_config::{AnnounceError, CurrentConfig};
use crate::membership::observation::peer_rotation::PeerRotation;
use crate::membership::tables::members::{self, MemberRow};
use crate::membership::trust_store::{TrustSet, TrustedAs, TrustedMember};
use crate::supervisor::Task;

/// How long a member waits for contact with a leader before it sends its address. An election takes less time.
const CONTACT_TIMEOUT: Duration = Duration::from_secs(2);
/// The first and the longest pause between two attempts.
const PAUSE: (Duration, Duration) = (Duration::from_millis(250), Duration::from_secs(10));
/// The minimum delay between two attempts when a change triggers an early retry.
const PAUSE_MIN: Duration = Duration::from_millis(50);
/// Timeout of the request. The leader changes the membership before it responds.
const ANNOUNCE_TIMEOUT: Duration = Duration::from_secs(10);
/// Pause before the next attempt to record the DNS name.
const HOST_PAUSE: Duration = Duration::from_secs(1);

/// Keeps this member's address recorded until the tasks are stopped. Returns if another daemon runs as this member.
pub(crate) async fn announce_address(announcer: Arc<Announcer>, task: Arc<Task>) -> Fatal {
    loop {
        if let Err(fatal) = announcer.announce().await {
            break fatal;
        }
        announcer.config.announcement_succeeded();
        let record_host = async {
            while task.note(announcer.record_host().await) != Some(true) {
                tokio::time::sleep(HOST_PAUSE).await;
            }
            std::future::pending::<()>().await;
        };
        tokio::select! {
            () = record_host => {}
            () = announcer.loses_address() => {}
        }
    }
}

/// Asks the cluster to record this member's address and DNS name.
pub(crate) struct Announcer {
    local: Arc<LocalMember>,
    system_db: Database,
    config: Arc<CurrentConfig>,
    membership: Arc<MembershipChanges>,
}

impl Announcer {
    pub fn new(local: Arc<LocalMember>, config: Arc<CurrentConfig>, membership: Arc<MembershipChanges>) -> Announcer {
        Announcer { system_db: local.system_db.clone(), local, config, membership }
    }

    /// Fails with the reason while the local replica has another address or DNS name for this member. Until then, the
    /// restart of another member could leave the two unable to find each other.
    pub async fn check_recorded(&self) -> Result<(), String> {
        let Ok(Some(row)) = self.own_row().await else { return Ok(()) };
        if !self.is_recorded(&row) {
            let reason = self.config.announcement_error().map(|reason| format!(": {reason}")).unwrap_or_default();
            let address = self.local.address;
            return Err(format!("the cluster has not recorded this member's address {address} yet{reason}"));
        }
        if row.host != self.config.current().host && self.system_db.internal().has_version(Level::FLOOR) {
            return Err("the cluster has not recorded this member's DNS name yet".to_owned());
        }
        Ok(())
    }

    /// Returns once the cluster has recorded this member's address.
    async fn announce(&self) -> Result<(), Fatal> {
        let (mut changes, mut backoff) = (self.system_db.applied_index_watch(), Backoff::new(PAUSE.0, PAUSE.1));
        let mut rotation = PeerRotation::random();
        loop {
            changes.mark_unchanged();
            let next_change = self.next_change();
            let peers = match self.own_row().await {
                Ok(Some(row)) if self.is_recorded(&row) && self.is_confirmed().await => return Ok(()),
                // This replica does not have the joiner's row yet.
                Ok(None) => {
                    let _ = tokio::time::timeout(PAUSE.1, changes.changed()).await;
                    continue;
                }
                // Announce even if the row has the right address, because the replica may be stale.
                Ok(Some(row)) if self.is_recorded(&row) => rotation.advance(&self.local),
                Ok(Some(_)) | Err(_) => self.local.trust.current().iter().cloned().collect(),
            };
            if backoff.limit() == PAUSE.0 {
                // The others may have moved too, and a connection to a vacated address takes long to fail.
                let LocalMember { trust, peers, .. } = &*self.local;
                trust.current().iter().for_each(|member| peers.locations.suspect(&member.name, None));
            }
            let leads = self.system_db.status().is_leader();
            if leads {
                self.record_outcome(self.move_leader().await);
            }
            let pause = backoff.next_delay();
            let attempt = async {
                if !leads {
                    self.record_outcome(self.send_address(&peers).await?);
                }
                tokio::time::sleep(pause).await;
                Ok::<(), Fatal>(())
            };
            tokio::select! {
                attempted = attempt => attempted?,
                () = next_change => tokio::time::sleep(PAUSE_MIN).await,
            }
        }
    }

    /// Completes after a change that could give a new attempt a different outcome.
    fn next_change(&self) -> impl Future<Output = ()> + use<> {
        let (mut trusted, mut found, mut raft) =
            (self.local.trust.watch(), self.local.peers.locations.watch(), self.system_db.status_watch());
        let before = self.system_db.status();
        async move {
            let has_changed = |now: &db::Status| (now.leader, now.has_quorum) != (before.leader, before.has_quorum);
            tokio::select! {
                _ = trusted.changed() => {}
                _ = found.changed() => {}
                () = async { drop(raft.wait_for(has_changed).await) } => {}
            }
        }
    }

    fn record_outcome(&self, outcome: Result<(), AnnounceError>) {
        if let Err(announce_error) = outcome
            && self.config.announcement_failed(&announce_error)
        {
            let (address, reason) = (self.local.address, announce_error.reason);
            tracing::warn!(%address, reason, "the cluster does not have this member's address yet; trying again");
        }
    }

    /// Completes when this member's row has a different address, for example after another member's move has swapped
    /// their addresses.
    async fn loses_address(&self) {
        tokio::time::sleep(PAUSE.0).await;
        let LocalMember { name, address, .. } = &*self.local;
        let is_lost = |trusted: &Arc<TrustSet>| trusted.named(name).is_some_and(|own| own.address != *address);
        // This cannot fail, because the sender lives as long as `self`.
        drop(self.local.trust.watch().wait_for(is_lost).await);
    }

    fn is_recorded(&self, row: &MemberRow) -> bool {
        self.membership.is_recorded(row, self.local.address)
    }

    /// This member's row in the local replica. `None` until the replica has it as a member.
    async fn own_row(&self) -> Result<Option<MemberRow>, db::Error> {
        let rows = self.system_db.read(Consistency::Local, members::all).await?;
        Ok(rows.into_iter().find(|row| row.id == self.local.id && !row.role.is_joining()))
    }

    /// Whether this member has contact with its leader, and its address is still right after all committed entries.
    async fn is_confirmed(&self) -> bool {
        let mut status = self.system_db.status_watch();
        let has_leader = status.wait_for(|status| status.has_quorum);
        if !matches!(tokio::time::timeout(CONTACT_TIMEOUT, has_leader).await, Ok(Ok(_))) {
            return false;
        }
        let current = async {
            self.system_db.linearize().await.is_ok()
                && matches!(self.own_row().await, Ok(Some(row)) if self.is_recorded(&row))
        };
        tokio::time::timeout(ANNOUNCE_TIMEOUT, current).await.unwrap_or(false)
    }

    /// Writes this member's DNS name into its row. Returns false until the cluster is converted.
    async fn record_host(&self) -> Result<bool, db::Error> {
        let (id, host) = (self.local.id, self.config.current().host);
        if self.own_row().await?.is_none_or(|row| row.host == host) {
            return Ok(true);
        }
        if !self.system_db.internal().has_version(Level::FLOOR) {
            return Ok(false);
        }
        self.system_db.local_transaction(move |tx| members::set_host(tx, id, host.as_ref())).await?;
        Ok(true)
    }

    /// Records the address of this member while it leads.
    async fn move_leader(&self) -> Result<(), AnnounceError> {
        let LocalMember { name, address, trust, peers, .. } = &*self.local;
        let is_contested = trust.current().at(*address).is_some_and(|member| member.name != *name);
        if is_contested
            && let Ok(owner) = peers.identify(*address, CONTACT_TIMEOUT).await
            && owner != *name
        {
            return Err(AnnounceError { reason: format!("{owner} is listening at {address}"), kind: Rejected });
        }
        let mut moving = std::pin::pin!(self.membership.move_member(self.local.id, self.local.address));
        let moved = loop {
            match tokio::time::timeout(ANNOUNCE_TIMEOUT, &mut moving).await {
                Ok(moved) => break moved,
                Err(_) if self.system_db.status().has_quorum => self.record_outcome(Err(queued())),
                Err(_) => {}
            }
        };
        moved.map_err(|e| AnnounceError { reason: Chain(&e).to_string(), kind: Failed })
    }

    /// Sends this member's address to these peers. The outer error means that this daemon is a duplicate.
    async fn send_address(&self, peers: &[TrustedMember]) -> Result<Result<(), AnnounceError>, Fatal> {
        let (trusted, path) =
            (self.local.trust.current(), format!("/core/internal/cluster/{}/address", self.local.name));
        let others = peers.iter().filter(|peer| peer.trusted_as == TrustedAs::Member && peer.name != self.local.name);
        let request = Move { member_id: self.local.id, address: self.local.address };
        let mut calls: FuturesUnordered<_> = others
            .map(|member| {
                let client = self.local.peers.client_of(&member.name, member.address).timeout(ANNOUNCE_TIMEOUT);
                let path = path.as_str();
                async move { (&member.name, client.query::<Moved>(Method::PUT, path, request).await) }
            })
            .collect();
        let (locations, mut responses) = (&self.local.peers.locations, Vec::new());
        while let Some((name, mut response)) = calls.next().await {
            match &mut response {
                Ok(Moved { members, is_queued, .. }) => {
                    if *is_queued {
                        // Record this immediately, because an unresponsive member can delay the outcome of this round.
                        self.record_outcome(Err(queued()));
                    }
                    for (other, address) in std::mem::take(members) {
                        let used = trusted.named(&other).map(|known| locations.address(&other, known.address));
                        if used.is_some_and(|used| used != address) {
                            locations.suspect(&other, Some(address));
                        }
                    }
                }
                Err(Error::Status { code, message, .. }) if *code == DUPLICATE => {
                    return Err(Fatal::new(message.clone()));
                }
                Err(Error::Status { .. }) => {}
                Err(_) => locations.suspect(name, None),
            }
            tracing::debug!(member = %name, reply = ?response, "sent the address of this member");
            responses.push((name.clone(), response));
        }
        let is_done = responses.iter().any(|(_, response)| matches!(response, Ok(Moved { is_done: true, .. })));
        Ok(if is_done { Ok(()) } else { Err(outcome(&responses)) })
    }
}

fn queued() -> AnnounceError {
    let reason = "the leader is busy with other membership changes or a long transaction; see `microctl status`";
    AnnounceError { reason: reason.to_owned(), kind: Queued }
}

/// Why no leader has recorded the address.
fn outcome(responses: &[(Name, Result<Moved, Error>)]) -> AnnounceError {
    if responses.iter().any(|(_, response)| matches!(response, Ok(Moved { is_queued: true, .. }))) {
        return queued();
    }
    let mut unreachable = Vec::new();
    for (name, response) in responses {
        match response {
            // The member's version lacks this route.
            Err(Error::Status { code: 404 | 405, .. }) => {
                let reason = format!(
                    "{name} runs a version that does not support changing a member's address; upgrade it, or give \
                     this member its former address again"
                );
                return AnnounceError { reason, kind: Rejected };
            }
            Err(Error::Status { code, message, .. }) if *code < 500 => {
                return AnnounceError { reason: message.clone(), kind: Rejected };
            }
            Err(e) => unreachable.push(format!("{name}: {}", Chain(e))),
            Ok(_) => {}
        }
    }
    let reason = match (responses.len(), unreachable.len()) {
        (all, failed) if all == failed => format!(
            "no other member can be notified ({}); if they have no DNS names and all of their addresses have changed, \
             stop them and use `microctl cluster edit`",
            unreachable.join("; ")
        ),
        _ => "the cluster currently has no leader".to_owned(),
    };
    AnnounceError { reason, kind: Failed }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(code: u16, message: &str) -> Error {
        Error::status(code, message)
    }

    fn reason_for(responses: [Result<Moved, Error>; 2]) -> (String, bool) {
        let names = ["c1", "c2"].map(|name| name.parse().unwrap());
        let AnnounceError { reason, kind } = outcome(&names.into_iter().zip(responses).collect::<Vec<_>>());
        (reason, kind == Rejected)
    }

    #[test]
    fn the_reason_names_the_remedy() {
        let noted = || Ok(Moved::default());
        let (reason, is_rejected) = reason_for([noted(), Err(status(404, "there is no such path"))]);
        assert!(
            is_rejected && reason.contains("c2 runs a version that does not support") && reason.contains("upgrade it"),
            "{reason}"
        );
        let (reason, is_rejected) = reason_for([Err(status(409, "the address belongs to c9")), noted()]);
        assert_eq!((reason.as_str(), is_rejected), ("the address belongs to c9", true));
        let (reason, is_rejected) = reason_for([noted(), noted()]);
        assert!(!is_rejected && reason.contains("no leader"), "{reason}");
        let (reason, is_rejected) = reason_for([Err(status(503, "stops")), noted()]);
        assert!(!is_rejected && reason.contains("no leader"), "{reason}");
        let (reason, _) = reason_for([Err(status(503, "stops")), Err(status(503, "starts"))]);
        assert!(reason.contains("c1: stops") && reason.contains("cluster edit"), "{reason}");
        assert!(outcome(&[]).reason.contains("no other member"), "a single member soon leads");
    }
}
