//! Hints between members of which one does not trust the other, so that `status` advises no recovery in a working
//! cluster, and none on an outdated replica.
//!
//! A member learns of new members only from those that it knows. If they are all gone, a new member can prove only that
//! it has the cluster's key. Removed members have that too, so the proof changes the advice and grants no trust.

use std::time::{Duration, Instant};

use http::Method;
use microcluster_client::{Client, Empty, Fingerprint, ServerTrust, UntrustedPeer};

use super::Liveness;
use crate::db::{AsInternal, Consistency};
use crate::membership::observation::fan_out;
use crate::membership::tables::members::{self, MemberRow};

/// The route at which any certificate may ask whether it belongs to a member, and the two sides of a recovery meet.
pub(crate) const MEMBERSHIP_PATH: &str = "/core/internal/membership";
const CALL_TIMEOUT: Duration = Duration::from_millis(500);
/// How long a hint stays valid, in addition to two heartbeat intervals. It covers two rounds of greetings.
const HINT_LIFETIME: Duration = Duration::from_secs(30);
const UNTRUSTED_PEERS_MAX: usize = 64;

/// What a daemon has said about itself.
pub(super) struct Hint {
    peer: UntrustedPeer,
    /// Whether this member does not trust it. Otherwise it does not trust this member.
    is_unknown: bool,
    received: Receipt,
}

/// This member's last log index, and the time. A hint is outdated once a leader has sent another entry.
pub(super) type Receipt = (u64, Instant);

impl Liveness {
    /// During an outage: introduces this member to the voters that do not trust it.
    pub async fn greet_distrusting_voters(&self) {
        let rows = self.system_db.read(Consistency::Local, members::all).await.unwrap_or_default();
        let voters = self.system_db.status().voters;
        let greet = async |row: &MemberRow| Some(self.link(row).await);
        fan_out::each(rows.iter().filter(|row| voters.contains(&row.id)), greet).await;
    }

    /// Notes what a daemon has said about itself in such an introduction, or in its response.
    pub(super) fn record_hint(&self, peer: UntrustedPeer, certificate: Fingerprint) {
        let received = (self.system_db.status().last_log_index, Instant::now());
        let hint = Hint { peer, is_unknown: !self.local.trust.is_trusted(&certificate), received };
        let mut hints = self.hints.lock();
        hints.retain(|earlier| earlier.peer.name != hint.peer.name);
        hints.insert(0, hint);
        hints.truncate(UNTRUSTED_PEERS_MAX);
    }

    /// The daemons that have done so recently. Empty while this member has a quorum.
    pub fn untrusted_peers(&self, heartbeat_interval: Duration) -> Vec<UntrustedPeer> {
        let hints = self.hints.lock();
        let current = hints.iter().filter(|hint| self.is_current(hint.received, heartbeat_interval));
        current.map(|hint| hint.peer.clone()).collect()
    }

    /// Whether a member that this one does not trust has recently said that it has a quorum.
    pub fn has_unknown_leader(&self, heartbeat_interval: Duration) -> bool {
        let (call, hints) = (*self.unknown_leader.lock(), self.hints.lock());
        let received = hints.iter().filter(|hint| hint.is_unknown && hint.peer.has_quorum).map(|hint| hint.received);
        received.chain(call).any(|received| self.is_current(received, heartbeat_interval))
    }

    fn is_current(&self, (index, at): Receipt, heartbeat_interval: Duration) -> bool {
        let (raft, lifetime) =
            (self.system_db.status(), heartbeat_interval.saturating_mul(2).saturating_add(HINT_LIFETIME));
        !raft.has_quorum && index == raft.last_log_index && at.elapsed() < lifetime
    }

    /// Only for 0.2.0: it ignores such introductions, so the leader also calls it with the cluster certificate.
    pub(super) async fn call_as_cluster(&self, row: &MemberRow) {
        let cluster = self.local.cluster_certificate.current();
        let (identity, trust) = (cluster.identity(), ServerTrust::Pinned(cluster.fingerprint()));
        if let Ok(client) = Client::tls(row.identity.address, Some(&identity), &trust) {
            let client = client.timeout(self.system_db.internal().extend_timeout(CALL_TIMEOUT));
            client.query::<Empty>(Method::GET, MEMBERSHIP_PATH, ()).await.ok();
        }
    }

    /// Only for 0.2.0: notes the certificate of a request to [`MEMBERSHIP_PATH`].
    pub fn note_caller(&self, certificate: Fingerprint) {
        if certificate == self.local.cluster_certificate.current().fingerprint() {
            *self.unknown_leader.lock() = Some((self.system_db.status().last_log_index, Instant::now()));
        }
    }
}
