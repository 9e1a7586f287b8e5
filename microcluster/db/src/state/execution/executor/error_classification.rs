//! Classifies SQLite errors as deterministic outcomes, which are the same on every member, or local failures.

use rusqlite::ErrorCode;

use super::{Executor, MachineError};
use crate::entry::{Error, Failure, Malformed, is_corruption, is_local_fault};
use crate::state::execution::replay::Rules;
use crate::state::work_unit;

/// The longest message of a failure.
const MESSAGE_BYTES_MAX: usize = 2_048;

/// Why a request ends early.
pub(super) enum Stop {
    Failure(Failure),
    Sqlite(rusqlite::Error),
}

impl Stop {
    /// The statement is not allowed.
    pub fn refused(message: impl Into<String>) -> Stop {
        Stop::Failure(Failure::Refused { message: cut(message.into()) })
    }

    /// Wrong SQL.
    pub fn sql(message: impl Into<String>) -> Stop {
        Stop::Failure(Failure::Sql { message: cut(message.into()) })
    }
}

impl From<rusqlite::Error> for Stop {
    fn from(error: rusqlite::Error) -> Self {
        Stop::Sqlite(error)
    }
}

impl From<Malformed> for Stop {
    fn from(error: Malformed) -> Self {
        Stop::refused(error.to_string())
    }
}

impl Executor {
    /// The error that a closure gets.
    pub(super) fn error_of(&self, stop: Stop) -> Error {
        match stop {
            Stop::Failure(failure) => failure.into(),
            Stop::Sqlite(error) => self.sort(error).map_or_else(Error::from, Error::from),
        }
    }

    /// An error of the SQL is an outcome; an error of this machine is not, and stops the state machine.
    pub(super) fn sort(&self, error: rusqlite::Error) -> Result<Failure, MachineError> {
        work_unit::check_running()?;
        if let Some(failure) = self.take_denial() {
            return Ok(failure);
        }
        if let Some(message) = self.guard.take_rejection() {
            return Ok(Failure::Refused { message: cut(message) });
        }
        // For example, a full-text index that does not match its table. It is the same on every member, so the file is
        // not corrupt.
        let extended = error.sqlite_extended_error_code();
        if extended == Some(rusqlite::ffi::SQLITE_CORRUPT_VTAB) {
            let message = match self.rules.get() {
                Rules::WorkLimits | Rules::Savepoints | Rules::SecureRandom | Rules::ExactGuards => {
                    "a full-text index does not match its table: rebuild it with \
                    INSERT INTO name(name) VALUES ('rebuild'), where name is that of the index"
                        .to_owned()
                }
                Rules::First | Rules::SqliteCompatibility => cut(error.to_string()),
            };
            return Ok(Failure::Sql { message });
        }
        match error.sqlite_error_code() {
            // A real shortage has stopped the work unit. These two are SQLite's own limits, the same on every member.
            Some(ErrorCode::DiskFull) if work_unit::is_watched() => {
                Ok(Failure::Sql { message: "AUTOINCREMENT has given its largest number in a table".to_owned() })
            }
            Some(ErrorCode::OutOfMemory) if work_unit::is_watched() && !has_heap_limit() => {
                Ok(Failure::Sql { message: "string or blob too big".to_owned() })
            }
            Some(ErrorCode::OperationInterrupted) => Ok(Failure::TooManySteps { limit: self.work.limit() }),
            _ if is_local_fault(&error) || is_corruption(&error) => Err(error),
            Some(code) if work_unit::is_first_run() && !is_of_sql(code) => Err(error),
            _ => Ok(match bounded(error.into()) {
                Error::Constraint { unique, message } => Failure::Constraint { unique, message },
                // SQLite checks for an open transaction before it asks the authorizer.
                Error::Sql { message } if message.contains("cannot VACUUM") => Failure::Refused {
                    message: "VACUUM is not allowed: it would change this member's file alone".to_owned(),
                },
                other => Failure::Sql { message: other.to_string() },
            }),
        }
    }
}

/// Whether SQLite is known to report this code for the same SQL on every member.
fn is_of_sql(code: ErrorCode) -> bool {
    use ErrorCode::{
        AuthorizationForStatementDenied, ConstraintViolation, DatabaseLocked, ParameterOutOfRange, TooBig, TypeMismatch,
    };
    // `Unknown` is rusqlite's name for `SQLITE_ERROR`.
    matches!(
        code,
        ErrorCode::Unknown
            | ConstraintViolation
            | TooBig
            | TypeMismatch
            | ParameterOutOfRange
            | AuthorizationForStatementDenied
            | DatabaseLocked
    )
}

/// Whether the application has set a limit at which SQLite rejects allocations without calling its allocator.
#[allow(unsafe_code)]
fn has_heap_limit() -> bool {
    // SAFETY: a negative value only reads the limit.
    unsafe { rusqlite::ffi::sqlite3_hard_heap_limit64(-1) > 0 }
}

/// Cuts a message, which may quote a long statement, because outcomes are replicated and kept.
pub(crate) fn cut(mut message: String) -> String {
    message.truncate(message.floor_char_boundary(MESSAGE_BYTES_MAX));
    message
}

fn bounded(error: Error) -> Error {
    match error {
        Error::Constraint { unique, message } => Error::Constraint { unique, message: cut(message) },
        Error::Sql { message } => Error::Sql { message: cut(message) },
        other => other,
    }
}
