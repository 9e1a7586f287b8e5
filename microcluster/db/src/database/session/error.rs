//! The errors of a session, with SQLite's result codes.

use rusqlite::ffi;

use super::Session;
use crate::database::Consistency;
use crate::entry::Error;

/// Whether `?1`, a list such as `t.a, t.b`, is the primary key of a table.
const IS_PRIMARY_KEY: &str = "SELECT 1 FROM sqlite_schema AS s WHERE type = 'table' AND instr(?1, s.name || '.') = 1
    AND ?1 = (SELECT group_concat(s.name || '.' || name, ', ' ORDER BY pk) FROM pragma_table_info(s.name) WHERE pk)";

/// Why a call of a [`Session`] failed.
#[derive(Debug, thiserror::Error)]
#[error("{error}")]
pub struct SessionError {
    error: Error,
    code: Option<i32>,
    statement: Option<usize>,
}

impl SessionError {
    /// SQLite's [extended result code](https://www.sqlite.org/rescode.html), such as `SQLITE_CONSTRAINT_UNIQUE` in
    /// [`rusqlite::ffi`]. `None` for an error of the cluster, such as a lost quorum.
    pub fn code(&self) -> Option<i32> {
        self.code
    }

    /// The index of the failed statement in a batch or a script. `None` if no single statement is to blame.
    pub fn statement(&self) -> Option<usize> {
        self.statement
    }

    /// The database's error.
    pub fn error(&self) -> &Error {
        &self.error
    }

    /// Converts this into the database's error.
    pub fn into_error(self) -> Error {
        self.error
    }

    pub(super) fn at(self, index: usize) -> SessionError {
        SessionError { statement: Some(index), ..self }
    }

    /// Replaces the code that the message suggests, if SQLite's own is known.
    pub(super) fn with_code(self, code: Option<i32>) -> SessionError {
        SessionError { code: code.or(self.code), ..self }
    }

    pub(super) fn sql(message: impl Into<String>) -> SessionError {
        Error::Sql { message: message.into() }.into()
    }

    pub(super) fn read_only() -> SessionError {
        let error = Error::Refused { message: "attempt to write a readonly database".to_owned() };
        SessionError { error, code: Some(ffi::SQLITE_READONLY), statement: None }
    }

    /// The reads of a deferred transaction are outdated. Applications look for SQLite's words to retry.
    pub(super) fn outdated() -> SessionError {
        let reason = "database is locked: another write has changed what the transaction had read; run it again, or \
                      start it with BEGIN IMMEDIATE";
        let error = Error::RolledBack { reason: reason.to_owned() };
        SessionError { error, code: Some(ffi::SQLITE_BUSY_SNAPSHOT), statement: None }
    }
}

impl From<Error> for SessionError {
    fn from(error: Error) -> SessionError {
        SessionError { code: code(&error), error, statement: None }
    }
}

impl From<SessionError> for Error {
    fn from(error: SessionError) -> Error {
        error.error
    }
}

/// The outcomes in the log have SQLite's message but not its code, so the code is inferred from the message.
fn code(error: &Error) -> Option<i32> {
    let by_message = |message: &str, known: &[(&str, i32)], other: i32| {
        known.iter().find(|(start, _)| message.starts_with(start)).map_or(other, |(_, code)| *code)
    };
    Some(match error {
        Error::Constraint { unique: true, message } if message.ends_with(".rowid") => ffi::SQLITE_CONSTRAINT_ROWID,
        // A full-text table has no other key than its rowid.
        Error::Constraint { unique: true, message } if message == "constraint failed" => {
            ffi::SQLITE_CONSTRAINT_PRIMARYKEY
        }
        Error::Constraint { unique: true, .. } => ffi::SQLITE_CONSTRAINT_UNIQUE,
        Error::Constraint { message, .. } => {
            let known = [
                ("FOREIGN KEY constraint failed", ffi::SQLITE_CONSTRAINT_FOREIGNKEY),
                ("NOT NULL constraint failed", ffi::SQLITE_CONSTRAINT_NOTNULL),
                ("CHECK constraint failed", ffi::SQLITE_CONSTRAINT_CHECK),
                ("cannot store ", ffi::SQLITE_CONSTRAINT_DATATYPE),
                ("constraint failed", ffi::SQLITE_CONSTRAINT),
            ];
            by_message(message, &known, ffi::SQLITE_CONSTRAINT_TRIGGER)
        }
        Error::Sql { message } => {
            let known = [("datatype mismatch", ffi::SQLITE_MISMATCH), ("string or blob too big", ffi::SQLITE_TOOBIG)];
            by_message(message, &known, ffi::SQLITE_ERROR)
        }
        Error::Refused { .. } | Error::Forbidden { .. } => ffi::SQLITE_AUTH,
        Error::Busy { .. } | Error::Conflict { .. } => ffi::SQLITE_BUSY,
        Error::RolledBack { .. } => ffi::SQLITE_ABORT_ROLLBACK,
        Error::TooLong { .. } | Error::TooManySteps { .. } | Error::Cancelled { .. } => ffi::SQLITE_INTERRUPT,
        Error::TooLarge { .. } => ffi::SQLITE_TOOBIG,
        Error::NoRoom { .. } => ffi::SQLITE_FULL,
        Error::Damaged { .. } => ffi::SQLITE_CORRUPT,
        _ => return None,
    })
}

impl Session {
    /// Tells a violated primary key from a violated unique index, for which SQLite has the same message.
    pub(super) async fn refine(&self, mut error: SessionError) -> SessionError {
        if let Error::Constraint { unique: true, message } = &error.error
            && let Some(columns) = message.strip_prefix("UNIQUE constraint failed: ")
        {
            let database = self.database.unrestricted();
            let consistency = Consistency::AtLeast(database.seen_index());
            if let Ok(Some(())) = database.query_row(consistency, IS_PRIMARY_KEY, [columns], |_| Ok(())).await {
                error.code = Some(ffi::SQLITE_CONSTRAINT_PRIMARYKEY);
            }
        }
        error
    }
}
