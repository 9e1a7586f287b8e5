//! The error type of database operations.

use std::any::Any;
use std::time::Duration;

use super::raft_types::Peer;
use super::size_limits::VALUE_BYTES_MAX;

/// Why a database operation failed.
///
/// After [`Error::OutcomeUnknown`], the write may or may not have been committed. After [`Error::ResultLost`] and
/// [`Error::ResultMismatch`], it has been committed. After any other error, nothing was changed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A majority of the voters is unreachable, or no leader was elected in time. Nothing was changed.
    #[error("the cluster has no quorum: {detail}")]
    NoQuorum {
        /// Why the quorum is unavailable.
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
    /// The transaction must be retried. [`Database::try_transaction`](crate::Database::try_transaction) retries
    /// automatically, so its caller does not see this error.
    #[error("the transaction conflicted with other writers {attempts} times and was aborted")]
    Conflict {
        /// How many times the closure ran.
        attempts: u32,
    },
    /// The write violated a constraint.
    #[error("{message}")]
    Constraint {
        /// Whether it was a `UNIQUE` or `PRIMARY KEY` constraint.
        unique: bool,
        /// SQLite's message.
        message: String,
    },
    /// The SQL is invalid: a syntax error, an unknown name, a type mismatch or the wrong number of parameters.
    #[error("{message}")]
    Sql {
        /// SQLite's message.
        message: String,
    },
    /// The SQL is valid, but not allowed in a replicated database.
    #[error("{message}")]
    Refused {
        /// What was rejected, and why.
        message: String,
    },
    /// The SQL permissions of a caller's handle (`Caller::database`) do not allow the statement.
    #[error("{message}")]
    Forbidden {
        /// Which permission is missing.
        message: String,
    },
    /// The write was fenced off: it came from a job that this member no longer runs. Nothing was changed.
    #[error("{message}")]
    Fenced {
        /// Why the write was rejected.
        message: String,
    },
    /// The database is overloaded or locked. Retry later.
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
    /// A statement or a closure exceeded its time limit and was interrupted. Nothing was changed. Change many rows in
    /// batches, or use [`Database::with_timeout`](crate::Database::with_timeout).
    #[error("{what} ran longer than {limit:?} and was interrupted{}", remedy_for_delay(what))]
    TooLong {
        /// What timed out.
        what: &'static str,
        /// The time limit.
        limit: Duration,
    },
    /// A replicated request exceeded its limit of SQLite virtual machine steps. Nothing was changed.
    #[error(
        "the SQL kept the database busy for too long: it took more than {limit} steps and was interrupted; split it \
         into smaller requests"
    )]
    TooManySteps {
        /// The limit, in steps of SQLite's virtual machine.
        limit: u64,
    },
    /// The write was sent, but timed out without a response, or made a member diverge. It may or may not have been
    /// committed.
    #[error("{}: the outcome of the write is not known", why_unknown(*.waited))]
    OutcomeUnknown {
        /// How long the caller waited. Zero if the write has succeeded in its first run, and failed on the leader.
        waited: Duration,
    },
    /// The write was committed, but its result cannot be returned: it was too large to keep for a retry, or
    /// [`Database::execute_as`](crate::Database::execute_as) cannot convert it. Do not repeat the write.
    #[error(
        "the write was applied, but its result was too large to keep for a retry, or has another type than expected"
    )]
    ResultLost,
    /// The transaction was committed, but one of its writes then gave another count, rowid or rows than the caller had
    /// seen. Do not repeat the transaction.
    #[error(
        "the transaction was committed, but its write number {write} had another result than it returned before; do \
         not repeat it, check its data, and report this as a bug"
    )]
    #[non_exhaustive]
    ResultMismatch {
        /// The position of the first such write among those that were committed, from 1 on.
        write: usize,
    },
    /// The database is being shut down.
    #[error("the database is shutting down")]
    ShuttingDown,
    /// The disk or the state machine failed. The daemon must stop.
    #[error("the database failed: {0}")]
    Fatal(String),
    /// This member's state file is corrupt. The member will be rebuilt from its peers.
    #[error("the state file of this member is corrupt: {message}")]
    Damaged {
        /// SQLite's message.
        message: String,
    },
    /// The request needs more memory or disk space than a member has for it. Nothing was changed. On a disk that is
    /// full except for its reserved space, `DELETE` and `DROP` still work.
    #[error("{message}")]
    NoRoom {
        /// The cause and how to resolve it.
        message: String,
    },
    /// An operator, or the shutdown of a member, cancelled the statement or transaction. Nothing was changed.
    #[error("the statement was cancelled: {reason}")]
    Cancelled {
        /// What cancelled it.
        reason: String,
    },
    /// A transaction from [`Database::begin`](crate::Database::begin) lost the write lock. Nothing was changed,
    /// and it is safe to run the transaction again. Inside a closure, it ends a run that is repeated automatically.
    #[error("the transaction was rolled back: {reason}")]
    RolledBack {
        /// Why it lost the lock.
        reason: String,
    },
    /// A transaction closure returned an application error. [`Error::downcast`] recovers it.
    #[error("{message}")]
    Other {
        /// The error's message.
        message: String,
        /// The original error.
        payload: Box<dyn Any + Send + Sync>,
    },
}

impl Error {
    /// Wraps an application error, so that a closure can abort its transaction with it.
    pub fn other<E: std::error::Error + Send + Sync + 'static>(error: E) -> Self {
        Error::Other { message: error.to_string(), payload: Box::new(error) }
    }

    /// Prefixes the error's message with the position `place`.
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

fn remedy_for_delay(what: &str) -> &'static str {
    match what {
        "the write" | "the transaction" => {
            "; change or delete many rows in batches, also before DROP TABLE, or set a longer timeout"
        }
        "the read" => "; no timeout raises this limit, so read a smaller range, add an index, or query a backup",
        _ => "",
    }
}

fn why_unknown(waited: Duration) -> String {
    match waited.is_zero() {
        true => "the leader could not repeat the write, and has diverged".to_owned(),
        false => format!("no response within {waited:.1?}"),
    }
}

/// Classifies a SQLite error as a constraint violation, invalid SQL, a rejected statement or a storage failure.
impl From<rusqlite::Error> for Error {
    fn from(error: rusqlite::Error) -> Self {
        use rusqlite::ffi::ErrorCode;
        match &error {
            rusqlite::Error::SqliteFailure(failure, message) => {
                let message = message.clone().unwrap_or_else(|| failure.to_string());
                match failure.code {
                    _ if is_checksum_mismatch(&error) => Error::Damaged {
                        message: "a page does not match its checksum; `microctl status` has the next step".to_owned(),
                    },
                    _ if is_corruption(&error) => Error::Damaged { message },
                    ErrorCode::ConstraintViolation => {
                        Error::Constraint { unique: error.sqlite_extended_error_code().is_some_and(is_unique), message }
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

/// Whether SQLite reports a corrupt file. A full-text index that is out of sync with its table does not count, because
/// it is the same on every member.
pub(crate) fn is_corruption(error: &rusqlite::Error) -> bool {
    use rusqlite::ffi::{self, ErrorCode};
    matches!(error.sqlite_error_code(), Some(ErrorCode::DatabaseCorrupt | ErrorCode::NotADatabase))
        && error.sqlite_extended_error_code() != Some(ffi::SQLITE_CORRUPT_VTAB)
}

/// Whether an error can come from this machine alone: its disk, its memory, its shutdown, or another process that uses
/// the file.
pub(crate) fn is_local_fault(error: &rusqlite::Error) -> bool {
    use rusqlite::ErrorCode;
    matches!(
        error.sqlite_error_code(),
        Some(
            ErrorCode::SystemIoFailure
                | ErrorCode::OperationInterrupted
                | ErrorCode::DiskFull
                | ErrorCode::OutOfMemory
                | ErrorCode::CannotOpen
                | ErrorCode::ReadOnly
                | ErrorCode::DatabaseBusy
                | ErrorCode::PermissionDenied
                | ErrorCode::NoLargeFileSupport
                | ErrorCode::FileLockingProtocolFailed
        )
    )
}

/// Whether the VFS has rejected a page. That is an I/O error, so it never becomes the outcome of a request.
pub(crate) fn is_checksum_mismatch(error: &rusqlite::Error) -> bool {
    error.sqlite_extended_error_code() == Some(rusqlite::ffi::SQLITE_IOERR_DATA)
}

fn is_unique(extended_code: i32) -> bool {
    use rusqlite::ffi;
    [ffi::SQLITE_CONSTRAINT_UNIQUE, ffi::SQLITE_CONSTRAINT_PRIMARYKEY, ffi::SQLITE_CONSTRAINT_ROWID]
        .contains(&extended_code)
}
