//! Hints between members of which one does not trust the other, so that `status` advises no recovery in a working
//! cluster, and none on an outdated replica.
//!
//! A member learns of new members only from those that it knows. If they are all gone, a new member can prove only that
//! it has the cluster's key. Removed members have that too, so the proof changes the advice and grants no trust.

use std::time::{Duration, Instant};

use http::Method;
use microcluster_client::{Client, Empty, Fingerprint, ServerTrust, UntrustedPeer};

use super::{CONTACT_LIFETIME, Liveness};
use crate::db::{AsInternal, Consistency};
use crate::membership::observation::fan_out;
use crate::membership::tables::members::{self, MemberRow};

/// The route at which any certificate may ask whether it belongs to a member, and the two sides of a recovery meet.
pub(crate) const MEMBERSHIP_PATH: &str = "/core/internal/membership";
const CALL_TIMEOUT: Duration = Duration::from_millis(500);
/// How long a leader's call stays valid as evidence, in addition to two heartbeat intervals.
const CALL_LIFETIME: Duration = Duration::from_secs(10);
const UNTRUSTED_PEERS_MAX: usize = 64;

impl Liveness {
    /// During an outage: introduces this member to the voters that do not trust it.
    pub async fn greet_distrusting_voters(&self) {
        let rows = self.system_db.read(Consistency::Local, members::all).await.unwrap_or_default();
        let voters = self.system_db.status().voters;
        let greet = async |row: &MemberRow| Some(self.link(row).await);
        fan_out::each(rows.iter().filter(|row| voters.contains(&row.id)), greet).await;
    }

    /// Notes what a daemon has said about itself in such an introduction, or in its response.
    pub(super) fn record_untrusted_peer(&self, peer: UntrustedPeer) {
        let mut peers = self.untrusted_peers.lock();
        peers.retain(|name, (_, met_at)| *name != peer.name && met_at.elapsed() < CONTACT_LIFETIME);
        if peers.len() < UNTRUSTED_PEERS_MAX {
            peers.insert(peer.name.clone(), (peer, Instant::now()));
        }
    }

    /// The daemons that have done so recently. Empty while this member has a quorum.
    pub fn untrusted_peers(&self) -> Vec<UntrustedPeer> {
        let has_quorum = self.system_db.status().has_quorum;
        let peers = self.untrusted_peers.lock();
        let recent = peers.values().filter(|(_, met_at)| !has_quorum && met_at.elapsed() < CONTACT_LIFETIME);
        recent.map(|(peer, _)| peer.clone()).collect()
    }

    /// On the leader: calls a member with the cluster certificate. Without a quorum, that member cannot respond.
    pub(super) async fn call_as_cluster(&self, row: &MemberRow) {
        let cluster = self.local.cluster_certificate.current();
        let (identity, trust) = (cluster.identity(), ServerTrust::Pinned(cluster.fingerprint()));
        if let Ok(client) = Client::tls(row.identity.address, Some(&identity), &trust) {
            let client = client.timeout(self.system_db.internal().extend_timeout(CALL_TIMEOUT));
            client.query::<Empty>(Method::GET, MEMBERSHIP_PATH, ()).await.ok();
        }
    }

    /// Notes the certificate of a request to [`MEMBERSHIP_PATH`].
    pub fn note_caller(&self, certificate: Fingerprint) {
        if certificate == self.local.cluster_certificate.current().fingerprint() {
            *self.unknown_leader.lock() = Some((self.system_db.status().last_log_index, Instant::now()));
        }
    }

    /// Whether an untrusted leader has called recently, and this member has received no entry since.
    pub fn has_unknown_leader(&self, heartbeat_interval: Duration) -> bool {
        let (raft, lifetime) =
            (self.system_db.status(), heartbeat_interval.saturating_mul(2).saturating_add(CALL_LIFETIME));
        let is_current = |(index, at): (u64, Instant)| index == raft.last_log_index && at.elapsed() < lifetime;
        !raft.has_quorum && self.unknown_leader.lock().is_some_and(is_current)
    }
}
