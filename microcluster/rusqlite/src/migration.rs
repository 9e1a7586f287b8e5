//! Lets one member at a time run the migration code of a service.
//!
//! The cluster's write lock is the mutex, because no member that has lost it can commit. All of the code therefore runs
//! in one transaction, in which its own transactions become savepoints.

use microcluster::db::TransactionControl;
use microcluster_db::internal::{MIGRATION_MARKER, migration_timeouts};
use rusqlite::{Error, Result, ffi};

use crate::connection::Connection;
use crate::error::failure;
use crate::mirror::quoted;
use crate::pragma::switch;

/// The savepoint that stands for a transaction of the migration code.
const TRANSACTION: &str = "microcluster_transaction";

/// The state that the migration code expects its connection to have.
pub(crate) struct Migration {
    /// The names of its savepoints, outermost first. Empty outside its transactions.
    savepoints: Vec<String>,
    has_foreign_keys: bool,
}

/// Rolls back when it is dropped, also after a panic.
struct Locked<'a>(&'a mut Connection);

/// Runs `steps` while no other member can write, so that the schema version that it reads stays current until it has
/// migrated. Members that start together wait for each other, for up to the
/// [migration timeout](microcluster::db::WriteTimeouts::migration).
///
/// ```no_run
/// # use microcluster_rusqlite as rusqlite;
/// # fn main() -> rusqlite::Result<()> {
/// let mut connection = rusqlite::Connection::open("shop.db")?;
/// rusqlite::cluster::migrate(&mut connection, |connection| {
///     match connection.pragma_query_one(None, "user_version")? {
///         0 => connection.execute_batch("UPDATE items SET price = price * 100; PRAGMA user_version = 1"),
///         _ => Ok(()),
///     }
/// })
/// # }
/// ```
///
/// `steps` may use transactions, but nothing is committed unless it returns `Ok`. It must not write through another
/// connection, which would wait for this one.
///
/// Leave `Builder::schema` empty, and import with version 0; the file keeps its `user_version`. On the connection,
/// `PRAGMA foreign_keys=OFF` protects table rebuilds as before. The call may send 16 MiB of SQL and parameters.
///
/// **These migrations do not wait until the other members are upgraded.** The first upgraded member applies them, so
/// the previous release must work with the new schema. rusqlite_migration also keeps the previous release from starting
/// again (`DatabaseTooFarAhead`). After restoring an older backup, restart a member to migrate it.
///
/// `Builder::schema` does wait for all members. If you move your scripts there, they run with foreign keys on, and the
/// temporary clusters of tests do not get them. They do not advance `user_version` either, so set it yourself before
/// you use a dump with the old service.
///
/// # Errors
/// The error of `steps`, or of the enclosing transaction. It is safe to call the function again.
pub fn migrate<T, E: From<Error>>(
    connection: &mut Connection,
    steps: impl FnOnce(&mut Connection) -> Result<T, E>,
) -> Result<T, E> {
    if !connection.is_autocommit() || connection.migration.get_mut().is_some() {
        return Err(misuse("cannot migrate within a transaction or another migration").into());
    }
    let has_foreign_keys = connection.pragma_query_one(None, "foreign_keys")?;
    *connection.migration.get_mut() = Some(Migration { savepoints: Vec::new(), has_foreign_keys });
    let locked = Locked(connection);
    // Keys that are off when a transaction starts could not be turned on within it.
    locked.0.set_foreign_keys(true)?;
    locked.0.call(|session| {
        session.set_timeouts(migration_timeouts(session.timeouts()));
        Box::pin(session.execute("BEGIN IMMEDIATE", ()))
    })?;
    locked.0.send(MIGRATION_MARKER.to_owned())?;
    locked.0.set_foreign_keys(has_foreign_keys)?;
    let value = steps(locked.0)?;
    locked.0.check_locked()?;
    if !locked.0.is_autocommit() {
        return Err(misuse("the migration was rolled back, because it left a transaction open; commit it").into());
    }
    locked.0.send("COMMIT".to_owned())?;
    Ok(value)
}

impl Drop for Locked<'_> {
    fn drop(&mut self) {
        // These fail only if the transaction or the daemon is gone.
        if self.0.has_transaction() {
            drop(self.0.send("ROLLBACK".to_owned()));
        }
        if let Some(migration) = self.0.migration.take() {
            drop(self.0.set_foreign_keys(migration.has_foreign_keys));
        }
    }
}

impl Migration {
    pub fn is_autocommit(&self) -> bool {
        self.savepoints.is_empty()
    }

    /// Runs a statement that the enclosing transaction would give another meaning. `false` for all others.
    pub fn intercept(&mut self, connection: &Connection, sql: &str) -> Result<bool> {
        connection.check_locked()?;
        if let Some(is_on) = switch(sql, "foreign_keys") {
            if self.is_autocommit() {
                self.has_foreign_keys = is_on;
            }
            // As in any session, keys that were off stay off until the end of the transaction.
            connection.set_foreign_keys(is_on && self.has_foreign_keys)?;
            return Ok(true);
        }
        let Some(control) = TransactionControl::parse(sql) else { return Ok(false) };
        self.control(connection, control, sql)?;
        if self.is_autocommit() {
            connection.set_foreign_keys(self.has_foreign_keys)?;
        }
        Ok(true)
    }

    fn control(&mut self, connection: &Connection, control: TransactionControl, sql: &str) -> Result<()> {
        match &control {
            TransactionControl::Savepoint(name) => {
                connection.send(sql.to_owned())?;
                self.savepoints.push(name.clone());
            }
            TransactionControl::Release(name) | TransactionControl::RollbackTo(name) => {
                connection.send(sql.to_owned())?;
                let depth = self.savepoints.iter().rposition(|known| known.eq_ignore_ascii_case(name)).unwrap_or(0);
                self.savepoints.truncate(depth + usize::from(matches!(control, TransactionControl::RollbackTo(_))));
            }
            TransactionControl::Commit | TransactionControl::Rollback => {
                if self.is_autocommit() {
                    return Err(misuse("no transaction is active"));
                }
                // One by one, because several can have the same name.
                while let Some(name) = self.savepoints.last().map(|name| quoted(name)) {
                    if control == TransactionControl::Rollback {
                        connection.send(format!("ROLLBACK TO {name}"))?;
                    }
                    connection.send(format!("RELEASE {name}"))?;
                    self.savepoints.pop();
                }
            }
            _ if self.is_autocommit() => {
                connection.send(format!("SAVEPOINT {TRANSACTION}"))?;
                self.savepoints.push(TRANSACTION.to_owned());
            }
            _ => return Err(misuse("cannot start a transaction within a transaction")),
        }
        Ok(())
    }
}

impl Connection {
    /// After a conflict clause has rolled back, later statements would run without the lock.
    fn check_locked(&self) -> Result<()> {
        let message = "a statement has rolled the whole migration back";
        self.has_transaction().then_some(()).ok_or_else(|| failure(ffi::SQLITE_ABORT_ROLLBACK, message.to_owned()))
    }

    fn set_foreign_keys(&self, is_on: bool) -> Result<()> {
        self.send(format!("PRAGMA foreign_keys = {is_on}"))
    }

    /// Runs a statement without [`Migration::intercept`].
    fn send(&self, sql: String) -> Result<()> {
        self.call(move |session| Box::pin(async move { session.execute(&sql, ()).await })).map(drop)
    }
}

fn misuse(message: &str) -> Error {
    failure(ffi::SQLITE_ERROR, message.to_owned())
}
