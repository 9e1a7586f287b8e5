//! The protocol's errors: their codes, and their form as an HTTP response.

use microcluster::axum::http::StatusCode;
use microcluster::axum::http::header::RETRY_AFTER;
use microcluster::axum::response::{IntoResponse, Response};
use microcluster::db::rusqlite::ffi;
use microcluster::db::{self, SessionError};
use serde::Serialize;

use crate::RESULT_LIMIT_DEFAULT;
use crate::response::json;

/// SQLite quotes the offending token, which can be as long as the request.
const MESSAGE_CHARS_MAX: usize = 1_000;
/// The advice for a client that relies on foreign keys being off.
pub(crate) const FOREIGN_KEYS_OFF_URL: &str = "For a migration tool, append /foreign-keys-off/ to its URL";

/// The protocol's `Error`.
#[derive(Debug, Serialize)]
pub(crate) struct Error {
    pub message: String,
    pub code: Code,
}

/// The machine-readable cause of an error. The crate's documentation lists the values.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub(crate) enum Code {
    RequestInvalid,
    RequestTooLarge,
    Unauthorized,
    Forbidden,
    TooManyRequests,
    BatonInvalid,
    StreamExpired,
    StreamClosed,
    ArgsInvalid,
    SqlNotFound,
    SqlIdInUse,
    SqlStoreFull,
    ResponseTooLarge,
    ResultLost,
    TransactionClosed,
    Unavailable,
    OutcomeUnknown,
    Internal,
    SqliteError,
    SqliteAuth,
    SqliteBusy,
    SqliteConstraint,
    SqliteConstraintCheck,
    SqliteConstraintDatatype,
    SqliteConstraintForeignkey,
    SqliteConstraintNotnull,
    SqliteConstraintPrimarykey,
    SqliteConstraintRowid,
    SqliteConstraintTrigger,
    SqliteConstraintUnique,
    SqliteFull,
    SqliteInterrupt,
    SqliteMismatch,
    SqliteReadonly,
    SqliteToobig,
}

/// An error of a whole HTTP request, after which the client must not use the stream again.
#[derive(Debug)]
pub(crate) enum Failure {
    /// Has the [status of its code](Code::status).
    Protocol(Error),
    /// The daemon logs it, and renders it with [`render`].
    Daemon(microcluster::Error),
}

impl Code {
    fn of_constraint(extended: Option<i32>) -> Code {
        match extended {
            Some(ffi::SQLITE_CONSTRAINT_CHECK) => Code::SqliteConstraintCheck,
            Some(ffi::SQLITE_CONSTRAINT_DATATYPE) => Code::SqliteConstraintDatatype,
            Some(ffi::SQLITE_CONSTRAINT_FOREIGNKEY) => Code::SqliteConstraintForeignkey,
            Some(ffi::SQLITE_CONSTRAINT_NOTNULL) => Code::SqliteConstraintNotnull,
            Some(ffi::SQLITE_CONSTRAINT_PRIMARYKEY) => Code::SqliteConstraintPrimarykey,
            Some(ffi::SQLITE_CONSTRAINT_ROWID) => Code::SqliteConstraintRowid,
            Some(ffi::SQLITE_CONSTRAINT_TRIGGER) => Code::SqliteConstraintTrigger,
            Some(ffi::SQLITE_CONSTRAINT_UNIQUE) => Code::SqliteConstraintUnique,
            _ => Code::SqliteConstraint,
        }
    }

    /// In version 1, the error of a statement is that of its HTTP request. Earlier steps may have committed, so no
    /// status invites a proxy to repeat the request.
    fn status(self) -> StatusCode {
        match self {
            Code::Internal | Code::OutcomeUnknown | Code::ResultLost | Code::TooManyRequests | Code::Unavailable => {
                StatusCode::INTERNAL_SERVER_ERROR
            }
            _ => StatusCode::BAD_REQUEST,
        }
    }
}

impl Error {
    pub fn new(code: Code, message: impl Into<String>) -> Error {
        let mut message = message.into();
        if let Some((end, _)) = message.char_indices().nth(MESSAGE_CHARS_MAX) {
            message = format!("{}…", &message[..end]);
        }
        Error { message, code }
    }

    /// Converts the error of a session whose results are limited to `result_limit` bytes.
    pub fn of_session(error: SessionError, result_limit: usize) -> Error {
        let code = match (error.error(), error.code().map(|extended| extended & 0xff)) {
            (db::Error::TooLarge { limit, .. }, _) if *limit == result_limit => return Error::too_large(result_limit),
            (db::Error::Forbidden { .. }, _) => Code::Forbidden,
            (db::Error::ResultLost | db::Error::ResultMismatch { .. }, _) => Code::ResultLost,
            (_, Some(ffi::SQLITE_ABORT)) => Code::TransactionClosed,
            (_, Some(ffi::SQLITE_AUTH)) => Code::SqliteAuth,
            (_, Some(ffi::SQLITE_BUSY)) => Code::SqliteBusy,
            (_, Some(ffi::SQLITE_CONSTRAINT)) => Code::of_constraint(error.code()),
            (_, Some(ffi::SQLITE_FULL)) => Code::SqliteFull,
            (_, Some(ffi::SQLITE_INTERRUPT)) => Code::SqliteInterrupt,
            (_, Some(ffi::SQLITE_MISMATCH)) => Code::SqliteMismatch,
            (_, Some(ffi::SQLITE_READONLY)) => Code::SqliteReadonly,
            (_, Some(ffi::SQLITE_TOOBIG)) => Code::SqliteToobig,
            (_, None | Some(ffi::SQLITE_CORRUPT)) => return Error::of_cluster(error.into_error()),
            (_, Some(_)) => Code::SqliteError,
        };
        let message = match error.error() {
            db::Error::Refused { message } if message.contains("because foreign keys are on") => {
                format!("{error}. {FOREIGN_KEYS_OFF_URL}")
            }
            db::Error::TooLong { what: "the write" | "the transaction", .. } => {
                format!("{error} with the daemon's --write-timeout")
            }
            _ => error.to_string(),
        };
        Error::new(code, message)
    }

    fn of_cluster(error: db::Error) -> Error {
        let detail = error.to_string();
        let public = microcluster::Error::from(error);
        if public.status() == StatusCode::INTERNAL_SERVER_ERROR {
            tracing::error!(error = detail, "a Hrana statement failed");
        }
        Error::of_daemon(&public)
    }

    fn of_daemon(error: &microcluster::Error) -> Error {
        let code = match error.status() {
            StatusCode::UNAUTHORIZED => Code::Unauthorized,
            StatusCode::FORBIDDEN => Code::Forbidden,
            StatusCode::PAYLOAD_TOO_LARGE | StatusCode::INSUFFICIENT_STORAGE => Code::RequestTooLarge,
            StatusCode::TOO_MANY_REQUESTS => Code::TooManyRequests,
            StatusCode::SERVICE_UNAVAILABLE => Code::Unavailable,
            StatusCode::GATEWAY_TIMEOUT => Code::OutcomeUnknown,
            status if status.is_client_error() => Code::RequestInvalid,
            _ => Code::Internal,
        };
        Error::new(code, error.message())
    }

    /// Converts a rejection by the memory budget. `code` is for one that a retry would meet again.
    pub fn over_budget(code: Code, error: &microcluster::Error) -> Error {
        let is_temporary = error.status() == StatusCode::TOO_MANY_REQUESTS;
        Error::new(if is_temporary { Code::TooManyRequests } else { code }, error.message())
    }

    pub fn too_large(limit: usize) -> Error {
        let mut message =
            format!("the results of this request exceed {limit} bytes; read fewer rows at a time, with LIMIT");
        if limit == RESULT_LIMIT_DEFAULT {
            message += ", or stream them: send the query alone to /v3/cursor, outside a transaction";
        }
        Error::new(Code::ResponseTooLarge, message)
    }

    /// For a write that stays committed, although its rows do not fit into the response.
    pub fn result_lost(limit: usize) -> Error {
        let message = format!("the write was committed, but the results of this request exceed {limit} bytes");
        Error::new(Code::ResultLost, message)
    }

    fn response(&self, status: StatusCode) -> Response {
        #[derive(Serialize)]
        struct Body<'a> {
            message: &'a str,
            code: Code,
            /// Go's driver shows only this field.
            error: &'a str,
        }
        (status, json(&Body { message: &self.message, code: self.code, error: &self.message })).into_response()
    }
}

/// Renders an error of the daemon, such as a rejected token, in the protocol's form.
pub(crate) fn render(error: &microcluster::Error) -> Response {
    let mut response = Error::of_daemon(error).response(error.status());
    if let Some(seconds) = error.retry_after_seconds() {
        response.headers_mut().insert(RETRY_AFTER, seconds.into());
    }
    response
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        Failure::Protocol(error)
    }
}

impl From<microcluster::Error> for Failure {
    fn from(error: microcluster::Error) -> Failure {
        Failure::Daemon(error)
    }
}

impl IntoResponse for Failure {
    fn into_response(self) -> Response {
        match self {
            Failure::Protocol(error) => error.response(error.code.status()),
            Failure::Daemon(error) => error.into_response(),
        }
    }
}
