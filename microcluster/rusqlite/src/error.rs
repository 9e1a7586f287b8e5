//! Turns the errors of a session into rusqlite's.

use microcluster::db::{self, SessionError};
use rusqlite::{Error, ffi};

/// Applications retry after `SQLITE_BUSY`, so no error has that code if its write may have been committed.
pub(crate) fn of_session(error: impl Into<SessionError>) -> Error {
    let error = error.into();
    let code = error.code().unwrap_or(match error.error() {
        db::Error::NoQuorum { .. } | db::Error::ShuttingDown => ffi::SQLITE_CANTOPEN,
        db::Error::Fenced { .. } => ffi::SQLITE_READONLY,
        // On a file too, a transaction whose sync has failed may or may not be durable.
        db::Error::OutcomeUnknown { .. } => ffi::SQLITE_IOERR_FSYNC,
        db::Error::ResultLost | db::Error::ResultMismatch { .. } => ffi::SQLITE_IOERR_READ,
        _ => ffi::SQLITE_IOERR,
    });
    failure(code, error.to_string())
}

/// Nothing was changed.
pub(crate) fn unavailable(message: String) -> Error {
    failure(ffi::SQLITE_CANTOPEN, message)
}

pub(crate) fn failure(code: i32, message: String) -> Error {
    Error::SqliteFailure(ffi::Error::new(code), Some(message))
}
