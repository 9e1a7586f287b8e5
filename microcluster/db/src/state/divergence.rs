//! The record that a replica's rows differ from the cluster's.
//!
//! It is a table of the state file, which exists only in a diverged replica. So it is stored no later than the entry
//! that has failed, passes to every copy of the replica, and ends when a correct snapshot replaces the file.

use std::sync::atomic::{AtomicBool, Ordering};

use rusqlite::Connection;
use tokio::sync::watch;

use crate::entry::{Error, Scope};

/// Digests leave this table out.
pub(super) const TABLE: &str = "microcluster_divergence";

/// The first evidence that a replica has diverged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Divergence {
    /// The log entry that has failed, or at which the replicas were compared.
    pub index: u64,
    /// The evidence, for an operator.
    pub reason: String,
}

impl Divergence {
    pub(super) fn load(connection: &Connection) -> rusqlite::Result<Option<Divergence>> {
        let exists = "SELECT EXISTS (SELECT 1 FROM sqlite_schema WHERE name = ?1)";
        if !connection.query_row(exists, [TABLE], |row| row.get(0))? {
            return Ok(None);
        }
        connection.query_row(&format!("SELECT log_index, reason FROM {TABLE}"), [], |row| {
            Ok(Some(Divergence { index: row.get(0)?, reason: row.get(1)? }))
        })
    }

    /// Replaces or removes the record, in the open transaction.
    pub(super) fn store(connection: &Connection, divergence: Option<&Divergence>) -> rusqlite::Result<()> {
        connection.execute_batch(&format!("DROP TABLE IF EXISTS {TABLE}"))?;
        if let Some(Divergence { index, reason }) = divergence {
            connection
                .execute_batch(&format!("CREATE TABLE {TABLE}(log_index INTEGER NOT NULL, reason TEXT NOT NULL)"))?;
            connection.execute(&format!("INSERT INTO {TABLE} VALUES (?1, ?2)"), (index, reason))?;
        }
        Ok(())
    }
}

/// Whether this member has diverged, and whether it therefore leaves its clients to other members.
#[derive(Default)]
pub struct DivergenceWatch {
    current: watch::Sender<Option<Divergence>>,
    is_withdrawn: AtomicBool,
}

impl DivergenceWatch {
    /// The stored record.
    pub fn current(&self) -> Option<Divergence> {
        self.current.borrow().clone()
    }

    /// Whether there is a stored record.
    pub fn is_known(&self) -> bool {
        self.current.borrow().is_some()
    }

    /// Follows the stored record.
    pub fn subscribe(&self) -> watch::Receiver<Option<Divergence>> {
        self.current.subscribe()
    }

    /// Why this member has diverged, if another voter can serve in its place. It then runs no transactions or
    /// linearizable reads for the application, and is no source of snapshots or backups.
    pub fn withdrawal(&self) -> Option<String> {
        self.is_withdrawn.load(Ordering::Acquire).then(|| Some(self.current()?.reason))?
    }

    /// Rejects the application's requests during a [withdrawal](Self::withdrawal). The cluster's own requests pass,
    /// because the repair needs them.
    pub(crate) fn check(&self, scope: Scope) -> Result<(), Error> {
        if scope == Scope::User && self.is_withdrawn.load(Ordering::Acquire) {
            let detail = "the data of this member has diverged; use another member (`microctl status` says more)";
            return Err(Error::Busy { detail });
        }
        Ok(())
    }

    /// A member withdraws as soon as it diverges, until it knows that no other voter can serve.
    pub(super) fn publish(&self, divergence: Option<&Divergence>) {
        self.current.send_if_modified(|current| {
            if current.as_ref() == divergence {
                return false;
            }
            match divergence {
                Some(Divergence { reason, .. }) => tracing::error!(reason, "the data of this member has diverged"),
                None => tracing::info!("the data of this member counts as correct again"),
            }
            self.is_withdrawn.store(divergence.is_some(), Ordering::Release);
            *current = divergence.cloned();
            true
        });
    }

    pub(crate) fn note_substitute(&self, has_substitute: bool) {
        // The borrow excludes a concurrent `publish`.
        let current = self.current.borrow();
        self.is_withdrawn.store(has_substitute && current.is_some(), Ordering::Release);
    }
}
