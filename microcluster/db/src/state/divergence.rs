//! The record that a replica's rows differ from the cluster's.
//!
//! It is a table of the state file, which exists only in a diverged replica. So it is stored no later than the entry
//! that has failed, passes to every copy of the replica, and ends when a correct snapshot replaces the file.
//!
//! A write that fails here although its first run has succeeded is a divergence, and not an ordinary SQL error: this
//! member would otherwise silently lack an acknowledged write. The first run is the correct one, because its client has
//! seen the result. If a transaction fails only on the leader, its client gets an unknown outcome.

use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use rusqlite::Connection;
use tokio::sync::watch;

use super::condition::Fact;
use crate::entry::{Error, NodeId, Scope};

/// Digests leave this table out.
pub(super) const TABLE: &str = "microcluster_divergence";

/// The first evidence that a replica has diverged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Divergence {
    /// The log entry that has failed, or at which the replicas were compared.
    pub index: u64,
    /// The evidence, for an operator.
    pub reason: String,
    /// The member on which a write has failed. `None` after a comparison, and in a record of 0.1.16.
    pub failed_on: Option<NodeId>,
}

/// Why another voter serves in place of a diverged member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Substitute {
    /// It is not known to have diverged. It may wait before an entry, and serve only with another binary.
    Correct,
    /// All voters have diverged by failed writes, and the substitute has repeated more of the log than this member.
    LaterMark,
}

impl Divergence {
    /// The index of the failed write, if it has failed on this member and not on the source of its snapshot.
    pub fn failed_write_on(&self, node_id: NodeId) -> Option<u64> {
        (self.failed_on == Some(node_id)).then_some(self.index)
    }

    /// The record in a state file.
    pub fn load(connection: &Connection) -> rusqlite::Result<Option<Divergence>> {
        let exists = "SELECT EXISTS (SELECT 1 FROM sqlite_schema WHERE name = ?1)";
        if !connection.query_row(exists, [TABLE], |row| row.get(0))? {
            return Ok(None);
        }
        connection.query_row(&format!("SELECT * FROM {TABLE}"), [], |row| {
            let failed_on = match row.get("failed_on") {
                Err(rusqlite::Error::InvalidColumnName(_)) => None,
                failed_on => failed_on?,
            };
            Ok(Some(Divergence { index: row.get("log_index")?, reason: row.get("reason")?, failed_on }))
        })
    }

    /// Replaces or removes the record, in the open transaction.
    pub fn store(connection: &Connection, divergence: Option<&Divergence>) -> rusqlite::Result<()> {
        connection.execute_batch(&format!("DROP TABLE IF EXISTS {TABLE}"))?;
        if let Some(Divergence { index, reason, failed_on }) = divergence {
            connection.execute_batch(&format!(
                "CREATE TABLE {TABLE}(log_index INTEGER NOT NULL, reason TEXT NOT NULL, failed_on INTEGER)"
            ))?;
            connection.execute(&format!("INSERT INTO {TABLE} VALUES (?1, ?2, ?3)"), (index, reason, failed_on))?;
        }
        Ok(())
    }
}

/// Whether this member has diverged, and whether it therefore leaves its clients to other members.
#[derive(Default)]
pub struct DivergenceWatch {
    current: watch::Sender<Option<Divergence>>,
    substitute: Mutex<Option<Substitute>>,
    /// Whether there is a substitute, for the check of each request.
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

    /// Whether another voter serves in this member's place.
    pub fn is_withdrawn(&self) -> bool {
        self.is_withdrawn.load(Ordering::Acquire)
    }

    /// What the divergence means for this member, and its evidence.
    pub(super) fn fact(&self) -> Option<(Fact, String)> {
        let current = self.current.borrow();
        let reason = current.as_ref()?.reason.clone();
        let fact = match *self.substitute.lock() {
            Some(Substitute::Correct) => Fact::Diverged,
            Some(Substitute::LaterMark) => Fact::DivergedEarlier,
            None => Fact::DivergedWithoutSubstitute,
        };
        Some((fact, reason))
    }

    /// Rejects the application's requests while another voter serves in this member's place. The cluster's own
    /// requests pass, because the repair needs them.
    pub(crate) fn check(&self, scope: Scope) -> Result<(), Error> {
        if scope == Scope::User && self.is_withdrawn() {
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
            self.set_substitute(divergence.map(|_| Substitute::Correct));
            *current = divergence.cloned();
            true
        });
    }

    pub(crate) fn note_substitute(&self, substitute: Option<Substitute>) {
        // The borrow excludes a concurrent `publish`.
        let current = self.current.borrow();
        self.set_substitute(substitute.filter(|_| current.is_some()));
    }

    fn set_substitute(&self, substitute: Option<Substitute>) {
        *self.substitute.lock() = substitute;
        self.is_withdrawn.store(substitute.is_some(), Ordering::Release);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_write_counts_only_on_its_member_and_earlier_records_name_none() {
        let connection = Connection::open_in_memory().unwrap();
        let earlier = format!("CREATE TABLE {TABLE} AS SELECT 7 AS log_index, 'failed' AS reason");
        connection.execute_batch(&earlier).unwrap();
        let unknown = Divergence::load(&connection).unwrap().unwrap();
        assert_eq!(unknown, Divergence { index: 7, reason: "failed".to_owned(), failed_on: None });
        Divergence::store(&connection, Some(&Divergence { failed_on: Some(2), ..unknown })).unwrap();
        let stored = Divergence::load(&connection).unwrap().unwrap();
        assert_eq!([2, 3].map(|id| stored.failed_write_on(id)), [Some(7), None]);
    }
}
