//! Decides which certificates this member trusts, and queries the other members about unknown ones.

mod peer_discovery;
mod refresh;
mod removal_detection;

use std::sync::Arc;

use microcluster_client::{Address, Fingerprint};
use parking_lot::Mutex;
use tokio::sync::Notify;

pub(crate) use self::peer_discovery::discover_peers;
pub(crate) use self::refresh::refresh_trust_store;
pub(crate) use self::removal_detection::{Membership, removal_found, was_removed};
use crate::cluster::local::{LINEARIZE_TIMEOUT, LocalMember};
use crate::cluster::observation::liveness::Liveness;
use crate::cluster::tables::members;
use crate::db::{self, Consistency, Database};
use crate::trust_store::{TrustSet, TrustedAs};

/// Keeps the set of trusted members current.
pub(crate) struct TrustRefresher {
    local: Arc<LocalMember>,
    system_db: Database,
    liveness: Arc<Liveness>,
    /// Members that are trusted although this replica may not have their rows yet: from the last run, from the response
    /// to a joiner, and from other members.
    learned: Mutex<Arc<TrustSet>>,
    /// Wakes `refresh_trust_store` after a client has shown an unknown certificate.
    unauthenticated: Notify,
    /// Addresses of members from a newer join token, in case all known members have left.
    pub token_addresses: Mutex<Vec<Address>>,
    /// Held while the cache on disk is written.
    storing: tokio::sync::Mutex<()>,
}

impl TrustRefresher {
    pub fn new(local: Arc<LocalMember>, liveness: Arc<Liveness>) -> TrustRefresher {
        let (system_db, learned) = (local.system_db.clone(), Mutex::new(local.trust.current()));
        let storing = tokio::sync::Mutex::new(());
        TrustRefresher {
            local,
            system_db,
            liveness,
            learned,
            unauthenticated: Notify::new(),
            token_addresses: Mutex::default(),
            storing,
        }
    }

    /// Reports that a client has presented an unknown certificate, which may belong to a new member.
    pub fn unknown_certificate_seen(&self) {
        self.unauthenticated.notify_one();
    }

    /// Trusts the members in the local replica's table, and those in `learned`. Returns whether that is a change.
    pub async fn refresh(&self) -> Result<bool, db::Error> {
        let rows = self.system_db.read(Consistency::Local, members::all).await?;
        // A replica without this member's own row is older than the list in the response to the joiner. With that old
        // table this member would reject the members that send it the log.
        if !rows.iter().any(|row| row.id == self.local.id) {
            return Ok(false);
        }
        let learned = self.learned.lock().clone();
        let table = members::trust_set(&rows, &self.system_db.status().voters);
        Ok(self.local.trust.replace(learned.certificates().chain(table.certificates()).cloned().collect()))
    }

    /// Whether a certificate is trusted as a member's or as a joiner's. Reads the table unless a member has the
    /// certificate. For a joiner the replica has to be current, because a log entry that it lacks may have made the
    /// joiner a member.
    pub async fn trusted_as(&self, certificate: &Fingerprint) -> Result<Option<TrustedAs>, db::Error> {
        if self.local.trust.trusted_as(certificate) == Some(TrustedAs::Member) {
            return Ok(Some(TrustedAs::Member));
        }
        self.refresh().await?;
        if self.local.trust.trusted_as(certificate) == Some(TrustedAs::Joiner) {
            let late = |_| Err(db::Error::NoQuorum { detail: "cannot read the member table now".to_owned() });
            let reached = self.local.linearize_within(LINEARIZE_TIMEOUT).await.unwrap_or_else(late);
            self.refresh().await?;
            if self.local.trust.trusted_as(certificate) == Some(TrustedAs::Joiner) {
                // The joiner may be a member already, so a failed read is an error.
                reached?;
            }
        }
        Ok(self.local.trust.trusted_as(certificate))
    }
}
