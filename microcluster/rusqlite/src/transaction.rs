//! Transactions and savepoints that end when they are dropped.

use std::ops::Deref;

use rusqlite::{DropBehavior, Result, TransactionBehavior};

use crate::connection::Connection;
use crate::mirror::quoted;

/// The name of a savepoint that was given none. SQLite ends the innermost one with a name.
const UNNAMED: &str = "microcluster_savepoint";

/// An open transaction. By default, dropping it rolls back.
#[derive(Debug)]
pub struct Transaction<'conn>(Scope<'conn>);

/// An open savepoint. By default, dropping it rolls back the statements since it started.
#[derive(Debug)]
pub struct Savepoint<'conn>(Scope<'conn>);

#[derive(Debug)]
struct Scope<'conn> {
    connection: &'conn Connection,
    /// The quoted name of a savepoint.
    name: Option<String>,
    on_drop: DropBehavior,
}

impl Connection {
    /// Starts a transaction. Unlike in rusqlite it is immediate by default: it takes the cluster's write lock, and so
    /// never fails because another member has changed what it read. On a read-only connection, it is deferred.
    pub fn transaction(&mut self) -> Result<Transaction<'_>> {
        self.unchecked_transaction()
    }

    /// Starts a transaction. A deferred one takes the write lock at its first write, which can then fail.
    pub fn transaction_with_behavior(&mut self, behavior: TransactionBehavior) -> Result<Transaction<'_>> {
        Transaction::new(self, behavior)
    }

    /// Like [`Connection::transaction`], but fails at run time if a transaction is open.
    pub fn unchecked_transaction(&self) -> Result<Transaction<'_>> {
        let default =
            if self.is_query_only.get() { TransactionBehavior::Deferred } else { TransactionBehavior::Immediate };
        Transaction::new_unchecked(self, self.behavior.unwrap_or(default))
    }

    /// Sets how [`Connection::transaction`] starts.
    pub fn set_transaction_behavior(&mut self, behavior: TransactionBehavior) {
        self.behavior = Some(behavior);
    }

    /// Starts a savepoint, which outside a transaction starts a deferred one.
    pub fn savepoint(&mut self) -> Result<Savepoint<'_>> {
        Savepoint::start(self, UNNAMED)
    }

    /// Like [`Connection::savepoint`], with a name.
    pub fn savepoint_with_name<T: Into<String>>(&mut self, name: T) -> Result<Savepoint<'_>> {
        Savepoint::start(self, &name.into())
    }
}

impl Transaction<'_> {
    /// See [`Connection::transaction_with_behavior`].
    pub fn new(connection: &mut Connection, behavior: TransactionBehavior) -> Result<Transaction<'_>> {
        Transaction::new_unchecked(connection, behavior)
    }

    /// Like [`Transaction::new`], but fails at run time if a transaction is open.
    pub fn new_unchecked(connection: &Connection, behavior: TransactionBehavior) -> Result<Transaction<'_>> {
        let is_deferred = matches!(behavior, TransactionBehavior::Deferred);
        connection.execute_batch(if is_deferred { "BEGIN" } else { "BEGIN IMMEDIATE" })?;
        Ok(Transaction(Scope { connection, name: None, on_drop: DropBehavior::Rollback }))
    }

    /// Rolls the transaction back.
    pub fn rollback(self) -> Result<()> {
        self.execute_batch("ROLLBACK")
    }
}

impl<'conn> Savepoint<'conn> {
    fn start(connection: &'conn Connection, name: &str) -> Result<Savepoint<'conn>> {
        let name = quoted(name);
        connection.execute_batch(&format!("SAVEPOINT {name}"))?;
        Ok(Savepoint(Scope { connection, name: Some(name), on_drop: DropBehavior::Rollback }))
    }

    /// Undoes the statements so far. The savepoint stays open.
    pub fn rollback(&mut self) -> Result<()> {
        self.execute_batch(&format!("ROLLBACK TO {}", self.0.name.as_deref().unwrap_or_default()))
    }
}

impl Scope<'_> {
    fn commit(&mut self) -> Result<()> {
        let sql = self.name.as_ref().map_or("COMMIT".to_owned(), |name| format!("RELEASE {name}"));
        self.connection.execute_batch(&sql)?;
        self.on_drop = DropBehavior::Ignore;
        Ok(())
    }

    fn undo(&self) -> Result<()> {
        match &self.name {
            // A failed commit has usually ended the transaction.
            _ if self.connection.is_autocommit() => Ok(()),
            Some(name) => self.connection.execute_batch(&format!("ROLLBACK TO {name}; RELEASE {name}")),
            None => self.connection.execute_batch("ROLLBACK"),
        }
    }

    fn finish(&mut self) -> Result<()> {
        match std::mem::replace(&mut self.on_drop, DropBehavior::Ignore) {
            _ if self.connection.is_autocommit() => Ok(()),
            // rusqlite hides the error of the commit, but here its outcome may be unknown.
            DropBehavior::Commit => self.commit().inspect_err(|_| drop(self.undo())),
            DropBehavior::Ignore => Ok(()),
            DropBehavior::Panic => panic!("a transaction or savepoint was dropped unexpectedly"),
            _ => self.undo(),
        }
    }
}

impl Drop for Scope<'_> {
    fn drop(&mut self) {
        drop(self.finish());
    }
}

macro_rules! scope_methods {
    ($type:ident) => {
        impl $type<'_> {
            /// Keeps the statements. After `SQLITE_IOERR_FSYNC`, they may or may not have been committed.
            pub fn commit(mut self) -> Result<()> {
                self.0.commit()
            }

            /// Does what dropping it would do, and returns the error.
            pub fn finish(mut self) -> Result<()> {
                self.0.finish()
            }

            /// Starts a savepoint inside it.
            pub fn savepoint(&mut self) -> Result<Savepoint<'_>> {
                Savepoint::start(self.0.connection, UNNAMED)
            }

            /// Starts a named savepoint inside it.
            pub fn savepoint_with_name<T: Into<String>>(&mut self, name: T) -> Result<Savepoint<'_>> {
                Savepoint::start(self.0.connection, &name.into())
            }

            /// What dropping it does.
            pub fn drop_behavior(&self) -> DropBehavior {
                self.0.on_drop
            }

            /// Sets what dropping it does.
            pub fn set_drop_behavior(&mut self, behavior: DropBehavior) {
                self.0.on_drop = behavior;
            }
        }

        impl Deref for $type<'_> {
            type Target = Connection;

            fn deref(&self) -> &Connection {
                self.0.connection
            }
        }
    };
}
scope_methods!(Transaction);
scope_methods!(Savepoint);
