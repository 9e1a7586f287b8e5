//! Savepoints. They exist only while a transaction runs: rolling one back drops the statements that were recorded since
//! it started, so the log has neither.

use std::ops::Deref;

use super::Transaction;
use super::run::Run;
use crate::entry::Error;
use crate::sql::TransactionControl;
use crate::state::ConnectionState;
use crate::state::Rules;

/// A nested transaction, from [`Transaction::savepoint`]. Dropping it rolls back the statements since it started.
///
/// ```
/// # mod microcluster { pub use microcluster_db as db; }
/// use microcluster::db::{Error, Transaction};
///
/// fn try_to_move(tx: &Transaction<'_>) -> Result<(), Error> {
///     let savepoint = tx.savepoint()?;
///     savepoint.execute("DELETE FROM pending WHERE id = 7", ())?;
///     savepoint.execute("INSERT INTO done (id) VALUES (7)", ())?;
///     savepoint.commit()
/// }
/// ```
#[must_use = "a savepoint is rolled back when it is dropped"]
pub struct Savepoint<'a> {
    transaction: &'a Transaction<'a>,
    id: u64,
}

/// The state of a run at a savepoint.
pub(super) struct Mark {
    id: u64,
    /// The name from a `SAVEPOINT` statement.
    name: Option<String>,
    writes: usize,
    connection: Option<ConnectionState>,
    last_insert_rowid: i64,
}

impl<'a> Savepoint<'a> {
    pub(super) fn new(transaction: &'a Transaction<'a>) -> Result<Savepoint<'a>, Error> {
        Ok(Savepoint { transaction, id: transaction.run.start_savepoint(None)? })
    }

    /// Keeps the statements as part of the enclosing transaction.
    ///
    /// # Errors
    /// See [`Transaction`].
    #[doc(alias = "release")]
    pub fn commit(self) -> Result<(), Error> {
        self.transaction.run.end_savepoint(self.id, true)
    }

    /// Undoes the statements.
    ///
    /// # Errors
    /// See [`Transaction`].
    pub fn rollback(self) -> Result<(), Error> {
        self.transaction.run.end_savepoint(self.id, false)
    }
}

impl<'a> Deref for Savepoint<'a> {
    type Target = Transaction<'a>;

    fn deref(&self) -> &Transaction<'a> {
        self.transaction
    }
}

impl Drop for Savepoint<'_> {
    fn drop(&mut self) {
        self.transaction.run.abandon_savepoint(self.id);
    }
}

impl Run {
    /// Starts, releases or rolls back a named savepoint.
    pub(super) fn control(&self, control: TransactionControl) -> Result<(), Error> {
        let depth = |name: &str| {
            let is_named = |mark: &Mark| mark.name.as_ref().is_some_and(|known| known.eq_ignore_ascii_case(name));
            let depth = self.savepoints.borrow().iter().rposition(is_named);
            depth.ok_or_else(|| Error::Sql { message: format!("no such savepoint: {name}") })
        };
        match control {
            TransactionControl::Savepoint(name) => self.start_savepoint(Some(name)).map(drop),
            TransactionControl::Release(name) => self.release(depth(&name)?),
            TransactionControl::RollbackTo(name) => self.roll_back_to(depth(&name)?),
            _ => Err(Error::Refused { message: Rules::Savepoints.transactions().to_owned() }),
        }
    }

    pub(super) fn start_savepoint(&self, name: Option<String>) -> Result<u64, Error> {
        let depth = self.savepoints.borrow().len();
        let connection = self.with(|connection| {
            connection.executor.engine_execute(&format!("SAVEPOINT nested_{depth}"), ())?;
            Ok(connection.executor.closure_state())
        })?;
        let (id, writes) = (self.savepoints_made.replace(self.savepoints_made.get() + 1), self.writes.borrow().len());
        let last_insert_rowid = self.last_insert_rowid.get();
        self.savepoints.borrow_mut().push(Mark { id, name, writes, connection, last_insert_rowid });
        Ok(id)
    }

    /// Releases a savepoint, after rolling it back unless its statements are kept.
    pub(super) fn end_savepoint(&self, id: u64, keeps: bool) -> Result<(), Error> {
        let depth = self.savepoints.borrow().iter().rposition(|mark| mark.id == id);
        let message = "the savepoint has already ended with one that encloses it";
        let depth = depth.ok_or_else(|| Error::Sql { message: message.to_owned() })?;
        if !keeps {
            self.roll_back_to(depth)?;
        }
        self.release(depth)
    }

    /// Rolls back a savepoint whose handle was dropped. If that fails, the transaction must not commit.
    pub(super) fn abandon_savepoint(&self, id: u64) {
        let is_open = self.savepoints.borrow().iter().any(|mark| mark.id == id);
        if is_open && self.end_savepoint(id, false).is_err() {
            drop(self.with(|connection| Ok(connection.executor.engine_execute("ROLLBACK", ())?)));
        }
    }

    fn release(&self, depth: usize) -> Result<(), Error> {
        self.with(|connection| Ok(connection.executor.engine_execute(&format!("RELEASE nested_{depth}"), ())?))?;
        self.savepoints.borrow_mut().truncate(depth);
        Ok(())
    }

    fn roll_back_to(&self, depth: usize) -> Result<(), Error> {
        let mut savepoints = self.savepoints.borrow_mut();
        let mark = &savepoints[depth];
        let mut writes = self.writes.borrow_mut();
        self.with(|connection| {
            connection.forget_changed_schema();
            connection.executor.roll_back_closure_to(&format!("nested_{depth}"), mark.connection)?;
            // SQLite would keep planning with the statistics of an `ANALYZE` that no member applies.
            if writes[mark.writes..].iter().any(|write| write.changes_schema) {
                // The final rollback then no longer removes the transaction's definitions from memory.
                connection.is_spent = true;
                self.brief.borrow_mut().clear();
                connection.executor.reload_schema()?;
            }
            Ok(())
        })?;
        let undone = writes.split_off(mark.writes);
        for write in undone {
            match write.is_directive {
                true => writes.push(write),
                false => {
                    if write.is_new_text {
                        self.texts.borrow_mut().remove(&write.sql);
                    }
                    self.writes_bytes.set(self.writes_bytes.get() - write.bytes);
                    self.results_bytes.set(self.results_bytes.get() - write.result_bytes);
                }
            }
        }
        self.last_insert_rowid.set(mark.last_insert_rowid);
        savepoints.truncate(depth + 1);
        Ok(())
    }
}
