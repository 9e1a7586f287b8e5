//! Detects whether this member was removed from its cluster. A member that was down or partitioned
//! during its removal was not notified, so it asks the other members: a few at a time, and all
//! of them only before it concludes that it was removed.
//!
//! Missing responses and a missing quorum prove nothing. The only proof is that another member has
//! applied all committed entries and does not find this member's certificate in the table. That
//! response is trusted:
//!
//! - from a single member, if it presents both a member certificate and the cluster certificate, and
//!   names the recovery that this member's database comes from;
//! - without the cluster certificate, which may have been rotated meanwhile, only if all other
//!   members agree, because a single one may itself have been removed and joined another cluster.
//!
//! A response from a member of a different recovery is never trusted: that recovery may have been a
//! mistake, and the cluster may have continued without it.
//!
//! During an outage, all members ask. Each asks only three peers per round, in rotation, because the number of
//! connections would otherwise grow with the square of the number of members.

use std::sync::Arc;
use std::time::Duration;

use http::Method;
use microcluster_client::{Address, Backoff, Client, Error, Fingerprint, ServerTrust};
use serde::{Deserialize, Serialize};

use crate::db::offline_recovery::RecoveryId;
use crate::db::{self, AsInternal, Consistency};
use crate::error::Chain;
use crate::membership::local::Peers;
use crate::membership::observation::liveness::{Contact, MEMBERSHIP_PATH};
use crate::membership::observation::peer_rotation::PeerRotation;
use crate::membership::observation::trust::TrustRefresher;
use crate::membership::tables::members;
use crate::state_dir::{FileError, MODE_PUBLIC, read_file, write_file};
use crate::tasks::{blocking, join_all};

/// How long this member must lack a quorum before it checks whether it was removed. An election takes less time.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout of a membership request. The other member contacts a majority before it responds.
const ASK_TIMEOUT: Duration = Duration::from_secs(3);
/// The delay between two rounds of requests.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(10));

/// Whether the caller is a member, according to a linearizable read.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Membership {
    pub is_member: bool,
    /// The recovery that the responding member's database stems from.
    pub recovery: RecoveryId,
    /// Whether the responding member reaches the caller at its cluster address, if the caller is a member.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reaches: Option<bool>,
}

/// What another member says about this one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Finding {
    /// This daemon is still a member.
    Member,
    /// This daemon is no longer a member.
    Removed {
        /// The other member has proven that it belongs to this cluster.
        is_proven: bool,
    },
    /// The other member does not respond, or its database comes from a different recovery.
    Unknown,
}

/// The response of one server.
#[derive(Clone, Copy, Debug)]
struct PeerResponse {
    finding: Finding,
    /// Whether it reaches this member.
    reaches: Option<bool>,
    /// Whether it has rejected the request because its database stems from another recovery.
    is_on_other_side: bool,
}

/// Returns true as soon as it is certain that this member was removed, and false when the database closes.
pub(crate) async fn removal_found(refresher: Arc<TrustRefresher>) -> bool {
    refresher.store_recovery().await;
    find_removal(&refresher).await
}

async fn find_removal(refresher: &TrustRefresher) -> bool {
    let (mut status, mut backoff) = (refresher.system_db.status_watch(), BACKOFF);
    let mut rotation = PeerRotation::random();
    loop {
        if status.borrow().has_quorum {
            refresher.liveness.set_not_reached_by(Vec::new());
        }
        if status.wait_for(|status| !status.has_quorum).await.is_err() {
            return false;
        }
        if let Ok(back) = tokio::time::timeout(QUORUM_TIMEOUT, status.wait_for(|status| status.has_quorum)).await {
            if back.is_err() {
                return false;
            }
            backoff.reset();
            continue;
        }
        refresher.liveness.note_outage();
        let (known, cluster) =
            (refresher.local.trust.current(), refresher.local.cluster_certificate.current().fingerprint());
        let (peers, sample) = (&refresher.local.peers, rotation.advance(&refresher.local));
        let responses = join_all(sample.iter().map(|member| ask(peers, cluster, member.address)));
        let (responses, ()) = tokio::join!(responses, refresher.liveness.greet_distrusting_voters());
        let others: Vec<_> = known.iter().filter(|it| it.name != refresher.local.name).map(|it| it.address).collect();
        if is_removed(&responses.iter().map(|response| response.finding).collect::<Vec<_>>())
            && was_removed(peers, cluster, others).await
        {
            return true;
        }
        let mut not_reached_by = refresher.liveness.not_reached_by();
        for (member, response) in sample.into_iter().zip(responses) {
            if let Some(id) = member.id.filter(|_| response.is_on_other_side) {
                let name = member.name.clone();
                let contact = Contact { id, name, address: member.address, certificate: member.fingerprint };
                refresher.liveness.meet(contact).await;
            }
            not_reached_by.retain(|name| *name != member.name);
            not_reached_by.extend((response.reaches == Some(false)).then_some(member.name));
        }
        not_reached_by.sort();
        refresher.liveness.set_not_reached_by(not_reached_by);
        backoff.wait().await;
    }
}

/// Whether it is certain that the member whose certificate `peers` presents was removed. `cluster` is the cluster's
/// certificate, and `others` are the addresses of the other members.
pub(crate) async fn was_removed(
    peers: &Peers,
    cluster: Fingerprint,
    others: impl IntoIterator<Item = Address>,
) -> bool {
    let responses = join_all(others.into_iter().map(|address| ask(peers, cluster, address))).await;
    is_removed(&responses.into_iter().map(|response| response.finding).collect::<Vec<_>>())
}

/// Asks the server at `address`, which has to show a member's certificate. If it reports a removal or has another
/// certificate, asks again on a new connection, on which it has to show the cluster's.
async fn ask(peers: &Peers, cluster: Fingerprint, address: Address) -> PeerResponse {
    let ask = |client: Client| async move {
        let response = client.timeout(ASK_TIMEOUT).query::<Membership>(Method::GET, MEMBERSHIP_PATH, ()).await;
        if let Err(e) = &response {
            tracing::debug!(%address, error = %Chain(e), "cannot check whether this daemon is still a member");
        }
        response
    };
    let (by_member, mut by_cluster) = (ask(peers.client(address)).await, None);
    if matches!(by_member, Ok(Membership { is_member: false, .. }) | Err(Error::Tls { .. }))
        && let Ok(client) = peers.pinned_client(address, cluster)
    {
        by_cluster = ask(client).await.ok();
    }
    let is_on_other_side = by_member.as_ref().is_err_and(|error| error.code() == Some(412));
    let by_member = by_member.ok();
    let reaches = by_member.and_then(|response| response.reaches);
    PeerResponse { finding: finding(peers.recovery(), by_member, by_cluster), reaches, is_on_other_side }
}

/// Interprets the two responses from one address: one under a member certificate, and one under the
/// cluster certificate. `local` is the recovery that this member's database comes from, which may be
/// unknown if the database is lost.
fn finding(local: Option<RecoveryId>, by_member: Option<Membership>, by_cluster: Option<Membership>) -> Finding {
    let responses: Vec<Membership> = by_member.into_iter().chain(by_cluster).collect();
    let is_other = |response: &Membership| local.is_some_and(|local| local != response.recovery);
    if responses.iter().any(|response| response.is_member) {
        Finding::Member
    } else if responses.is_empty() || responses.iter().any(is_other) {
        Finding::Unknown
    } else {
        Finding::Removed { is_proven: responses.len() == 2 }
    }
}

/// Whether the findings of all other members prove that this member was removed.
fn is_removed(findings: &[Finding]) -> bool {
    let removed = |finding: &Finding| matches!(finding, Finding::Removed { .. });
    let has_proof = findings.contains(&Finding::Removed { is_proven: true }) || findings.iter().all(removed);
    let is_removed = !findings.is_empty() && !findings.contains(&Finding::Member) && has_proof;
    if !is_removed {
        tracing::debug!(?findings, "no proof that this member was removed");
    }
    is_removed
}

impl TrustRefresher {
    /// Whether the owner of a certificate has a row in the member table.
    pub async fn membership(&self, certificate: Fingerprint) -> Result<Membership, db::Error> {
        self.liveness.note_caller(certificate);
        let rows = self.system_db.read(Consistency::Linearizable, members::all).await?;
        let row = rows.iter().find(|row| row.has_certificate(certificate));
        let reaches = match row {
            Some(row) => {
                self.liveness.record_contact(row.id);
                Some(self.local.responds(row).await)
            }
            None => None,
        };
        // Only an empty replica knows no recovery, and this one has served a read.
        let recovery = self.local.peers.recovery().unwrap_or_default();
        Ok(Membership { is_member: row.is_some(), recovery, reaches })
    }

    /// Writes the recovery that the database stems from into a file, so that requests of this member still name it when
    /// the database is lost.
    async fn store_recovery(&self) {
        let (path, recovery) = (self.local.dir.last_recovery(), self.local.peers.recovery());
        let note = move || -> Result<(), FileError> {
            let Some(text) = recovery.and_then(|recovery| serde_json::to_string(&recovery).ok()) else { return Ok(()) };
            match read_file(&path)? {
                Some(noted) if noted == text => Ok(()),
                _ => write_file(&path, text.as_bytes(), MODE_PUBLIC),
            }
        };
        if let Ok(Err(e)) = blocking("last recovery", note).await {
            tracing::warn!(error = %Chain(&e), "cannot record which recovery the database comes from");
        }
    }

    /// Whether the cluster has continued after a recovery that this node has missed: a member at `address` has a quorum
    /// after it, and no leader of this node's side is in contact.
    pub async fn is_left_by_recovery(&self, address: Address) -> bool {
        let mut status = self.system_db.status_watch();
        let patience = self.system_db.internal().extend_timeout(QUORUM_TIMEOUT) + self.local.extra_response_time;
        if tokio::time::timeout(patience, status.wait_for(|status| status.has_quorum)).await.is_ok() {
            return false;
        }
        // Unlike the clients of peers, this one names no recovery, so the other side accepts its request.
        let cluster = self.local.cluster_certificate.current();
        let trust = ServerTrust::Pinned(cluster.fingerprint());
        let Ok(client) = Client::tls(address, Some(&cluster.identity()), &trust) else { return false };
        let response = client.timeout(ASK_TIMEOUT).query::<Membership>(Method::GET, MEMBERSHIP_PATH, ()).await;
        let recoveries = response.ok().map(|response| response.recovery).zip(self.local.peers.recovery());
        recoveries.is_some_and(|(other, own)| other.term > own.term) && !self.system_db.status().has_quorum
    }

    /// Whether a server with this cluster's certificate responds at an address.
    pub async fn is_of_this_cluster(&self, address: Address) -> bool {
        let cluster = self.local.cluster_certificate.current().fingerprint();
        let Ok(client) = self.local.peers.pinned_client(address, cluster) else { return false };
        client.timeout(ASK_TIMEOUT).status().await.is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PROVEN: Finding = Finding::Removed { is_proven: true };
    const CLAIMED: Finding = Finding::Removed { is_proven: false };

    #[test]
    fn a_response_from_another_recovery_proves_nothing() {
        let mark = |term| RecoveryId { term, ..RecoveryId::default() };
        let says = |is_member, recovery| Some(Membership { is_member, recovery, reaches: None });
        let (same, other) = (says(false, mark(1)), says(false, mark(2)));
        for own in [Some(mark(1)), None] {
            assert_eq!(finding(own, same, same), PROVEN);
            assert_eq!(finding(own, same, None), CLAIMED, "without the certificate of the cluster");
            assert_eq!(finding(own, None, None), Finding::Unknown);
            assert_eq!(finding(own, says(true, mark(1)), same), Finding::Member);
        }
        assert_eq!(finding(Some(mark(1)), other, other), Finding::Unknown);
    }

    #[test]
    fn an_outage_is_no_removal() {
        assert!(!is_removed(&[]), "no other member");
        assert!(!is_removed(&[Finding::Unknown, Finding::Unknown]));
        assert!(!is_removed(&[Finding::Unknown, CLAIMED]), "the answer may come from another cluster");
        assert!(!is_removed(&[Finding::Member, Finding::Unknown]));
    }

    #[test]
    fn one_proven_response_or_all_responses_prove_a_removal() {
        assert!(is_removed(&[Finding::Unknown, PROVEN]));
        assert!(is_removed(&[CLAIMED, CLAIMED]));
    }

    #[test]
    fn a_single_member_can_refute_a_removal() {
        assert!(!is_removed(&[Finding::Member, PROVEN]));
        assert!(!is_removed(&[CLAIMED, CLAIMED, Finding::Member]));
    }
}
