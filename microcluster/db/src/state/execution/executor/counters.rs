//! Makes `last_insert_rowid()` and `changes()` return the same values in a transaction as when it is applied.
//!
//! Only successful statements are recorded and applied. A failed statement also changes the results of these functions,
//! and no savepoint restores them. So this module restores them with statements of its own, whose changes it rolls
//! back. SQLite has no other way to set `changes()`.
//!
//! If a statement uses these functions, each write of its transaction is applied in a savepoint. At a savepoint, a
//! full-text table writes its pending changes, which SQLite counts too.

use std::borrow::Borrow;

use super::{Collected, Executor, Stop};
use crate::entry::{Malformed, Scope, Statement};
use crate::state::execution::authorizer::Mode;

/// Replacing a row of this table sets the results of `last_insert_rowid()` and `changes()` to known values.
pub(crate) const RESET_TABLE: &str = "CREATE TABLE IF NOT EXISTS microcluster_reset(id INTEGER PRIMARY KEY) STRICT";
pub(crate) const RESET: &str = "REPLACE INTO microcluster_reset(id) VALUES (0)";
/// Sets the result of `last_insert_rowid()` to its parameter.
pub(super) const PUT_ROWID: &str = "REPLACE INTO microcluster_reset(id) VALUES (?1)";
/// Adds as many rows as its parameter says, with ids from 1 on.
const FILL: &str = "INSERT INTO microcluster_reset(id) WITH RECURSIVE
    n(id) AS (SELECT 1 UNION ALL SELECT id + 1 FROM n LIMIT ?1) SELECT id FROM n";
const EMPTY: &str = "DELETE FROM microcluster_reset";
/// After [`FILL`], sets the result of `changes()` to its parameter.
const EMPTY_UP_TO: &str = "DELETE FROM microcluster_reset WHERE id BETWEEN 1 AND ?1";

/// The results of `last_insert_rowid()` and `changes()`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ConnectionState {
    pub(super) rowid: i64,
    changes: u64,
}

impl Executor {
    /// Gives both functions the results that were `seen`.
    pub(super) fn set_connection_state(&self, seen: ConnectionState) -> rusqlite::Result<()> {
        if self.connection_state() != seen {
            let changes = seen.changes.cast_signed();
            self.engine_execute("SAVEPOINT settle", ())?;
            self.engine_execute(EMPTY, ())?;
            self.engine_execute(FILL, [changes])?;
            self.engine_execute(PUT_ROWID, [seen.rowid])?;
            self.engine_execute(EMPTY_UP_TO, [changes])?;
            self.engine_execute("ROLLBACK TO settle", ())?;
            self.engine_execute("RELEASE settle", ())?;
        }
        Ok(())
    }

    /// Applies the writes of a closure as they ran there.
    pub(super) fn run_with_counters(
        &self,
        statements: impl Iterator<Item = Result<impl Borrow<Statement>, Malformed>>,
        scope: Scope,
        collected: &mut Collected,
    ) -> Result<(), Stop> {
        self.engine_execute(RESET, ())?;
        self.request_state.borrow_mut().has_written = true;
        let mut seen = self.connection_state();
        for (index, statement) in (0..).zip(statements) {
            self.engine_execute("SAVEPOINT statement", ())?;
            self.set_connection_state(seen)?;
            self.guard.set_mode(Mode::Write(scope));
            self.run_statement(index, statement?.borrow(), scope, collected)?;
            if self.connection.is_autocommit() {
                // The statement rolled back the whole transaction, which is the outcome.
                return Ok(());
            }
            seen = self.connection_state();
            self.engine_execute("RELEASE statement", ())?;
        }
        Ok(())
    }

    pub(super) fn connection_state(&self) -> ConnectionState {
        ConnectionState { rowid: self.connection.last_insert_rowid(), changes: self.connection.changes() }
    }
}
