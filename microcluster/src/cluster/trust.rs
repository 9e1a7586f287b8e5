//! Decides which certificates this member trusts, and queries the other members about unknown ones.

mod keeper;
mod locations;
mod own_removal;
mod peers;
mod search;

use std::sync::Arc;

use microcluster_client::Fingerprint;
use parking_lot::Mutex;
use tokio::sync::Notify;

pub(crate) use self::keeper::keep_trust;
pub(crate) use self::own_removal::{Membership, removal_found, was_removed};
pub(crate) use self::peers::Peers;
pub(crate) use self::search::keep_searching;
use super::members;
use super::node::{LINEARIZE_TIMEOUT, Node};
use crate::db::{self, Consistency};
use crate::trust::{TrustSet, TrustedAs};

/// What keeps the trusted certificates equal to the member table.
pub struct TrustKeeper {
    /// Members that are trusted although this replica may not have their rows yet: from the last run, from the answer
    /// to a joiner, and from other members.
    learned: Mutex<Arc<TrustSet>>,
    /// Wakes the keeper after a client has shown an unknown certificate.
    stranger: Notify,
    /// Held while the cache on disk is written.
    storing: tokio::sync::Mutex<()>,
}

impl TrustKeeper {
    pub fn new(learned: Arc<TrustSet>) -> TrustKeeper {
        TrustKeeper { learned: Mutex::new(learned), stranger: Notify::new(), storing: tokio::sync::Mutex::new(()) }
    }
}

impl Node {
    /// A client has shown an unknown certificate. It may belong to a new member.
    pub fn stranger_seen(&self) {
        self.trust_keeper.stranger.notify_one();
    }

    /// Trusts the members in the local replica's table, and those in `learned`. Returns whether that is a change.
    pub async fn refresh_trust(&self) -> Result<bool, db::Error> {
        let rows = self.db.read(Consistency::Local, members::all).await?;
        // A replica without this member's own row is older than the list in the answer to the joiner. With that old
        // table this member would refuse the members that send it the log.
        if !rows.iter().any(|row| row.id == self.id) {
            return Ok(false);
        }
        let learned = self.trust_keeper.learned.lock().clone();
        let table = members::trust_set(&rows, &self.db.status().voters);
        Ok(self.trust.replace(learned.certificates().chain(table.certificates()).cloned().collect()))
    }

    /// How far the owner of a certificate is trusted. Reads the table unless a member has the certificate. For a joiner
    /// the replica has to be current, because a log entry that it lacks may have made the joiner a member.
    pub async fn trusted_as(&self, certificate: &Fingerprint) -> Result<Option<TrustedAs>, db::Error> {
        if self.trust.trusted_as(certificate) == Some(TrustedAs::Member) {
            return Ok(Some(TrustedAs::Member));
        }
        self.refresh_trust().await?;
        if self.trust.trusted_as(certificate) == Some(TrustedAs::Joiner) {
            let late = |_| Err(db::Error::NoQuorum { detail: "cannot read the member table now".to_owned() });
            let reached = tokio::time::timeout(self.db.extend_timeout(LINEARIZE_TIMEOUT), self.db.linearize())
                .await
                .unwrap_or_else(late);
            self.refresh_trust().await?;
            if self.trust.trusted_as(certificate) == Some(TrustedAs::Joiner) {
                // The joiner may be a member already, so a failed read is an error.
                reached?;
            }
        }
        Ok(self.trust.trusted_as(certificate))
    }
}
