//! Errors of statements.

use std::borrow::Cow;
use std::error::Error as StdError;
use std::fmt;

use microcluster::db::rusqlite::ffi;
use microcluster::db::{self, SessionError};
use sqlx_core::error::{DatabaseError, ErrorKind};

/// The error in `sqlx::Error::Database`. Its code is SQLite's extended result code. Errors of the cluster, such as a
/// lost quorum, have none.
#[derive(Debug)]
pub struct SqliteError {
    error: SessionError,
    message: String,
}

impl SqliteError {
    pub(super) fn wrap(error: impl Into<SessionError>) -> sqlx_core::Error {
        let error = error.into();
        SqliteError { message: error.to_string(), error }.into()
    }

    /// The SDK's error. After [`OutcomeUnknown`](db::Error::OutcomeUnknown), a write may or may not have been applied.
    pub fn cluster_error(&self) -> &db::Error {
        self.error.error()
    }
}

/// Applications match this text, so it has the format of sqlx's own driver.
impl fmt::Display for SqliteError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.error.code() {
            Some(code) => write!(f, "(code: {code}) {}", self.message),
            None => f.write_str(&self.message),
        }
    }
}

impl StdError for SqliteError {}

impl DatabaseError for SqliteError {
    fn message(&self) -> &str {
        &self.message
    }

    fn code(&self) -> Option<Cow<'_, str>> {
        self.error.code().map(|code| code.to_string().into())
    }

    fn kind(&self) -> ErrorKind {
        match self.error.code() {
            Some(ffi::SQLITE_CONSTRAINT_CHECK) => ErrorKind::CheckViolation,
            Some(ffi::SQLITE_CONSTRAINT_FOREIGNKEY) => ErrorKind::ForeignKeyViolation,
            Some(ffi::SQLITE_CONSTRAINT_NOTNULL) => ErrorKind::NotNullViolation,
            Some(ffi::SQLITE_CONSTRAINT_PRIMARYKEY | ffi::SQLITE_CONSTRAINT_UNIQUE) => ErrorKind::UniqueViolation,
            _ => ErrorKind::Other,
        }
    }

    fn as_error(&self) -> &(dyn StdError + Send + Sync + 'static) {
        self
    }

    fn as_error_mut(&mut self) -> &mut (dyn StdError + Send + Sync + 'static) {
        self
    }

    fn into_error(self: Box<Self>) -> Box<dyn StdError + Send + Sync + 'static> {
        self
    }
}
