//! Savepoints. They exist only while a transaction runs: rolling one back drops the statements that were recorded since
//! it started, so the log has neither.

use std::ops::Deref;

use super::Transaction;
use super::run::Run;
use crate::db::entry::Error;
use crate::db::sql::tokens;
use crate::db::state::ConnectionState;

/// A nested transaction, from [`Transaction::savepoint`]. Dropping it rolls back the statements since it started.
///
/// ```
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

/// A statement about a savepoint, with its name.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Command {
    Start(String),
    Release(String),
    RollBackTo(String),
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

impl Run<'_> {
    pub(super) fn run_savepoint_command(&self, command: Command) -> Result<(), Error> {
        let depth = |name: &str| {
            let is_named = |mark: &Mark| mark.name.as_ref().is_some_and(|known| known.eq_ignore_ascii_case(name));
            let depth = self.savepoints.borrow().iter().rposition(is_named);
            depth.ok_or_else(|| Error::Sql { message: format!("no such savepoint: {name}") })
        };
        match command {
            Command::Start(name) => self.start_savepoint(Some(name)).map(drop),
            Command::Release(name) => self.release(depth(&name)?),
            Command::RollBackTo(name) => self.roll_back_to(depth(&name)?),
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
        self.with(|connection| {
            connection.forget_changed_schema();
            Ok(connection.executor.roll_back_closure_to(&format!("nested_{depth}"), mark.connection)?)
        })?;
        let mut writes = self.writes.borrow_mut();
        let undone = writes.split_off(mark.writes);
        writes.extend(undone.into_iter().filter(|(_, is_directive)| *is_directive));
        self.last_insert_rowid.set(mark.last_insert_rowid);
        savepoints.truncate(depth + 1);
        Ok(())
    }
}

impl Command {
    /// Whether the first statement of a script is about a savepoint, or is `ROLLBACK`.
    pub fn starts(script: &str) -> bool {
        let first = tokens(script).map(|(_, token)| token).find(|token| *token != ";");
        first.is_some_and(|first| {
            ["SAVEPOINT", "RELEASE", "ROLLBACK"].iter().any(|word| word.eq_ignore_ascii_case(first))
        })
    }

    /// `None` for any other statement, and for wrong syntax, which SQLite then reports.
    pub fn parse(sql: &str) -> Option<Command> {
        if !Command::starts(sql) {
            return None;
        }
        let words: Vec<&str> = tokens(sql).map(|(_, token)| token).collect();
        let words =
            &words[words.iter().position(|word| *word != ";")?..=words.iter().rposition(|word| *word != ";")?];
        let (name, keywords) = words.split_last()?;
        let name = name.trim_matches(['"', '\'', '`', '[', ']']).to_owned();
        match keywords.join(" ").to_ascii_uppercase().as_str() {
            "SAVEPOINT" => Some(Command::Start(name)),
            "RELEASE" | "RELEASE SAVEPOINT" => Some(Command::Release(name)),
            "ROLLBACK TO"
            | "ROLLBACK TO SAVEPOINT"
            | "ROLLBACK TRANSACTION TO"
            | "ROLLBACK TRANSACTION TO SAVEPOINT" => Some(Command::RollBackTo(name)),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_sqlites_forms() {
        let name = || "s 1".to_owned();
        assert_eq!(Command::parse("savepoint \"s 1\";"), Some(Command::Start(name())));
        assert_eq!(Command::parse("; RELEASE /* it */ SAVEPOINT [s 1]"), Some(Command::Release(name())));
        assert_eq!(Command::parse("ROLLBACK TRANSACTION TO 's 1'"), Some(Command::RollBackTo(name())));
        for other in ["ROLLBACK", "SAVEPOINT", "SAVEPOINT a; DELETE FROM t", "SELECT savepoint FROM t", ";", ""] {
            assert_eq!(Command::parse(other), None, "{other}");
        }
    }
}
