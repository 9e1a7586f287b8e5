//! The error of a database call.

use std::any::Any;
use std::time::Duration;

use super::raft_types::Peer;
use super::value::VALUE_BYTES_MAX;

/// Why a database call failed.
///
/// After [`Error::OutcomeUnknown`], the write may or may not have happened. After [`Error::ResultLost`], it has
/// happened. After every other error, nothing was changed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// No majority of the voters can be reached, or no leader was elected in time. Nothing was changed.
    #[error("the cluster has no quorum: {detail}")]
    NoQuorum {
        /// What was missing.
        detail: String,
    },
    /// The call must run on the leader, and this member is not the leader.
    #[error(
        "this member is not the leader{}",
        .leader.as_ref().map(|peer| format!("; the leader is {peer}")).unwrap_or_default()
    )]
    NotLeader {
        /// The leader, if this member knows it.
        leader: Option<Peer>,
    },
    /// The transaction has to run again. [`Database::transaction`](crate::db::Database::transaction) does that
    /// itself, so its caller sees this error only during an upgrade from 0.1.2 or earlier.
    #[error("the transaction conflicted with other writers {attempts} times and was given up")]
    Conflict {
        /// How many times the closure ran.
        attempts: u32,
    },
    /// A constraint of the schema refused the change.
    #[error("{message}")]
    Constraint {
        /// Whether it was a `UNIQUE` or `PRIMARY KEY` constraint.
        unique: bool,
        /// SQLite's message.
        message: String,
    },
    /// The SQL is wrong: syntax, names, types, number of parameters.
    #[error("{message}")]
    Sql {
        /// SQLite's message.
        message: String,
    },
    /// The SQL is valid, but not allowed in a replicated database.
    #[error("{message}")]
    Refused {
        /// What was refused, and why.
        message: String,
    },
    /// The caller is a job that this member no longer runs. Nothing was changed.
    #[error("{message}")]
    Fenced {
        /// Why the write was refused.
        message: String,
    },
    /// Too many calls are waiting.
    #[error("the database is busy: {detail}; try again")]
    Busy {
        /// Which limit was reached.
        detail: &'static str,
    },
    /// The request or its result is too large.
    #[error("{what} has {size} bytes, over the limit of {limit}")]
    TooLarge {
        /// What was too large.
        what: &'static str,
        /// Its size in bytes.
        size: usize,
        /// The limit in bytes.
        limit: usize,
    },
    /// A statement or a closure exceeded its time limit and was interrupted. Nothing was changed.
    #[error("{what} ran longer than {limit:?} and was interrupted")]
    TooLong {
        /// What ran.
        what: &'static str,
        /// The time limit.
        limit: Duration,
    },
    /// A request took more steps than a replicated one may. Nothing was changed.
    #[error(
        "the SQL kept the database busy for too long: it took more than {limit} steps and was interrupted; split it \
         into smaller requests"
    )]
    TooManySteps {
        /// The limit, in steps of SQLite's virtual machine.
        limit: u64,
    },
    /// The write was sent, but no answer came in time. The write may or may not have happened.
    #[error("no answer within {waited:.1?}: the outcome of the write is not known")]
    OutcomeUnknown {
        /// How long the caller waited.
        waited: Duration,
    },
    /// A retry found that the write was applied, but its result was too large to keep.
    #[error("the write was applied, but its result was too large to keep for a retry")]
    ResultLost,
    /// The database is being shut down.
    #[error("the database is shutting down")]
    ShuttingDown,
    /// The disk or the replicated state failed. The daemon must stop.
    #[error("the database failed: {0}")]
    Fatal(String),
    /// The state file of this member is damaged, and the member is rebuilt from the others.
    #[error("the state file of this member is damaged: {message}")]
    Damaged {
        /// SQLite's message.
        message: String,
    },
    /// The disk of a member is full but for a reserve. Nothing was changed. `DELETE` and `DROP` still work.
    #[error("{message}")]
    NoRoom {
        /// What to do.
        message: String,
    },
    /// An operator, or the shutdown of a member, cancelled the statement or transaction. Nothing was changed.
    #[error("the statement was cancelled: {reason}")]
    Cancelled {
        /// What cancelled it.
        reason: String,
    },
    /// A transaction from [`Database::begin`](crate::db::Database::begin) lost the write lock. Nothing was changed,
    /// and it is safe to run the transaction again.
    #[error("the transaction was rolled back: {reason}")]
    RolledBack {
        /// Why it lost the lock.
        reason: String,
    },
    /// A closure returned an error of its own. [`Error::downcast`] returns that error.
    #[error("{message}")]
    Other {
        /// The error as text.
        message: String,
        /// The error itself.
        payload: Box<dyn Any + Send + Sync>,
    },
}

impl Error {
    /// Wraps an error with which a closure aborts its transaction.
    pub fn other<E: std::error::Error + Send + Sync + 'static>(error: E) -> Self {
        Error::Other { message: error.to_string(), payload: Box::new(error) }
    }

    /// The error with `place` before its message.
    pub(crate) fn at(self, place: &str) -> Error {
        let put = |message: String| format!("{place}{message}");
        match self {
            Error::Constraint { unique, message } => Error::Constraint { unique, message: put(message) },
            Error::Sql { message } => Error::Sql { message: put(message) },
            Error::Refused { message } => Error::Refused { message: put(message) },
            other => other,
        }
    }

    /// Returns the error that a closure wrapped with [`Error::other`], or this error unchanged.
    pub fn downcast<E: 'static>(self) -> Result<E, Error> {
        match self {
            Error::Other { message, payload } => match payload.downcast::<E>() {
                Ok(error) => Ok(*error),
                Err(payload) => Err(Error::Other { message, payload }),
            },
            error => Err(error),
        }
    }
}

/// Lets a closure of a handler abort its transaction with an error of the API. The client gets that error unchanged.
impl From<crate::error::Error> for Error {
    fn from(error: crate::error::Error) -> Self {
        Error::other(error)
    }
}

/// Sorts SQLite's errors: constraint, wrong SQL, refused, broken.
impl From<rusqlite::Error> for Error {
    fn from(error: rusqlite::Error) -> Self {
        use rusqlite::ffi::ErrorCode;
        match &error {
            rusqlite::Error::SqliteFailure(failure, message) => {
                let message = message.clone().unwrap_or_else(|| failure.to_string());
                match failure.code {
                    _ if is_corruption(&error) => Error::Damaged { message },
                    ErrorCode::ConstraintViolation => {
                        Error::Constraint { unique: is_unique(failure.extended_code), message }
                    }
                    ErrorCode::SystemIoFailure | ErrorCode::DiskFull => Error::Fatal(message),
                    ErrorCode::DatabaseBusy | ErrorCode::DatabaseLocked => {
                        Error::Busy { detail: "the local database file is locked" }
                    }
                    ErrorCode::AuthorizationForStatementDenied => Error::Refused { message },
                    ErrorCode::TooBig => Error::Sql {
                        message: format!("{message}: a value or a row has {VALUE_BYTES_MAX} bytes at most"),
                    },
                    _ => Error::Sql { message },
                }
            }
            rusqlite::Error::SqlInputError { msg, .. } => Error::Sql { message: msg.clone() },
            _ => Error::Sql { message: error.to_string() },
        }
    }
}

/// Whether SQLite reports a damaged file. A full-text index that does not match its table is not damage, because it is
/// the same on every member.
pub(crate) fn is_corruption(error: &rusqlite::Error) -> bool {
    use rusqlite::ffi::{self, ErrorCode};
    matches!(error.sqlite_error_code(), Some(ErrorCode::DatabaseCorrupt | ErrorCode::NotADatabase))
        && error.sqlite_error().is_none_or(|error| error.extended_code != ffi::SQLITE_CORRUPT_VTAB)
}

fn is_unique(extended_code: i32) -> bool {
    use rusqlite::ffi;
    [ffi::SQLITE_CONSTRAINT_UNIQUE, ffi::SQLITE_CONSTRAINT_PRIMARYKEY, ffi::SQLITE_CONSTRAINT_ROWID]
        .contains(&extended_code)
}
