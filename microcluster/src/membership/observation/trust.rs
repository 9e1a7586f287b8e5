//! Decides which certificates this member trusts, and queries the other members about unknown ones.

mod learned;
mod peer_discovery;
mod refresh;
mod removal_detection;

use std::sync::Arc;
use std::time::Duration;

use http::{HeaderName, HeaderValue};
use microcluster_client::{Address, Fingerprint};
use parking_lot::Mutex;
use tokio::sync::Notify;

use self::learned::Learned;
pub(crate) use self::peer_discovery::discover_peers;
pub(crate) use self::refresh::refresh_trust_store;
pub(crate) use self::removal_detection::{Membership, removal_found, was_removed};
use crate::db::{self, AsInternal, Consistency, Database};
use crate::membership::local::LocalMember;
use crate::membership::observation::liveness::Liveness;
use crate::membership::observation::shared_read::SharedRead;
use crate::membership::tables::members;
use crate::membership::trust_store::TrustedAs;

/// Keeps the set of trusted members current.
pub(crate) struct TrustRefresher {
    local: Arc<LocalMember>,
    system_db: Database,
    liveness: Arc<Liveness>,
    learned: Mutex<Learned>,
    local_reads: SharedRead,
    quorum_reads: SharedRead,
    /// Wakes `refresh_trust_store` after a client has shown an unknown certificate.
    unauthenticated: Notify,
    /// Addresses of members from a newer join token, in case all known members have left.
    pub token_addresses: Mutex<Vec<Address>>,
    /// Held while the cache on disk is written.
    storing: tokio::sync::Mutex<()>,
}

impl TrustRefresher {
    /// In the response with the member list: the log index that the responding member had applied before it read them.
    const LIST_INDEX: HeaderName = HeaderName::from_static("microcluster-applied-index");

    pub fn new(local: Arc<LocalMember>, liveness: Arc<Liveness>) -> TrustRefresher {
        TrustRefresher {
            system_db: local.system_db.clone(),
            learned: Mutex::new(Learned::new((*local.trust.current()).clone())),
            local,
            liveness,
            local_reads: SharedRead::default(),
            quorum_reads: SharedRead::default(),
            unauthenticated: Notify::new(),
            token_addresses: Mutex::default(),
            storing: tokio::sync::Mutex::new(()),
        }
    }

    /// Reports that a client has presented an unknown certificate, which may belong to a new member.
    pub fn unknown_certificate_seen(&self) {
        self.unauthenticated.notify_one();
    }

    /// Trusts the members in the local replica's table, and those that it may not have yet.
    pub async fn refresh(&self) -> Result<(), db::Error> {
        // One at a time, so that an older table does not overwrite a newer one.
        self.local_reads.run(Box::pin(self.read_table())).await
    }

    /// Brings the trust in a certificate up to date. Fails if its owner is not known as a member, and may be one
    /// according to entries that this member cannot read within `timeout`.
    pub async fn confirm(&self, certificate: &Fingerprint, timeout: Duration) -> Result<(), db::Error> {
        let is_member = || self.local.trust.trusted_as(certificate) == Some(TrustedAs::Member);
        self.unknown_certificate_seen();
        let read = async {
            self.refresh().await?;
            if is_member() { Ok(()) } else { self.catch_up().await }
        };
        let read = self.within(timeout, read).await;
        // Another member's list may have arrived meanwhile.
        read.or_else(|error| if is_member() { Ok(()) } else { Err(error) })
    }

    /// The header for a member list that is read after this call.
    pub fn list_header(&self) -> (HeaderName, HeaderValue) {
        (Self::LIST_INDEX, self.applied_index().into())
    }

    fn applied_index(&self) -> u64 {
        *self.system_db.applied_index_watch().borrow()
    }

    async fn read_table(&self) -> Result<(), db::Error> {
        let applied = self.applied_index();
        let rows = self.system_db.read(Consistency::Local, members::all).await?;
        // A replica without this member's own row is older than the list in the response to the joiner. With that old
        // table this member would reject the members that send it the log.
        let trusted = if rows.iter().any(|row| row.id == self.local.id) {
            let table = members::trust_set(&rows, &self.system_db.status().voters);
            self.learned.lock().with_table(&table, applied)
        } else {
            self.learned.lock().with_list(&self.local.trust.current())
        };
        self.local.trust.replace(trusted);
        Ok(())
    }

    /// Catches up with the leader, and then trusts only the members in the table.
    async fn catch_up(&self) -> Result<(), db::Error> {
        let read = async {
            self.system_db.linearize().await?;
            *self.learned.lock() = Learned::default();
            self.refresh().await
        };
        self.quorum_reads.run(Box::pin(read)).await
    }

    /// `timeout` is for a LAN, and grows with the distance to the leader.
    async fn within(
        &self,
        timeout: Duration,
        read: impl Future<Output = Result<(), db::Error>>,
    ) -> Result<(), db::Error> {
        let late = |_| Err(db::Error::NoQuorum { detail: "cannot read the member table now".to_owned() });
        tokio::time::timeout(self.system_db.internal().extend_timeout(timeout), read).await.unwrap_or_else(late)
    }
}
