//! Signals to a member that does not trust its leader that the cluster still works, so that `status` on that member
//! does not advise a recovery.
//!
//! A member learns of new members only from those that it knows. If they are all gone, the leader can prove only that
//! it has the cluster's key. Removed members have that too, so the proof changes the advice and grants no trust.

use std::time::{Duration, Instant};

use http::Method;
use microcluster_client::{Client, Empty, Fingerprint, ServerTrust};

use super::Liveness;
use crate::db::AsInternal;
use crate::membership::tables::members::MemberRow;

/// The route at which any certificate may ask whether it belongs to a member, and the two sides of a recovery meet.
pub(crate) const MEMBERSHIP_PATH: &str = "/core/internal/membership";
const CALL_TIMEOUT: Duration = Duration::from_millis(500);
/// How long a leader's call stays valid as evidence, in addition to two heartbeat intervals.
const CALL_LIFETIME: Duration = Duration::from_secs(10);

impl Liveness {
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
