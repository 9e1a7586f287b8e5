//! Errors for applications: [`Error`] fails one request, and [`Fatal`] stops the daemon.
//!
//! Errors are typed. These places compare text, because the sender provides no code:
//!
//! | location | message | sender |
//! |---|---|---|
//! | `db/write/fencing.rs`, `db/database/migrations.rs` | the marker of a failed guard statement | SQLite |
//! | `executor`, `local_queries`, `digest` | reserved names, `VACUUM`, foreign keys, column cycles | SQLite |
//! | `db/state/execution/determinism/unlisted_use.rs` | an unknown function, collation or table | SQLite |
//! | `db/database/session` | result codes, and the position of a failed statement | SQLite; the leader |
//! | `db/database/migrations/errors.rs` | the line of a failed statement | the leader |
//! | `db/entry/shortage.rs` | a lack of memory or disk space | the leader, in a form that older members decode |
//! | `error/conversions.rs` | the cause of a 500 | a control socket |
//! | `microctl`: `exit_code.rs`, `sql/load.rs` | not a member; a statement's position | the REST API |

mod conversions;
mod or_not_found;
mod secret_path;

use std::error::Error as StdError;

use http::StatusCode;
use microcluster_client::Outcome;

pub(crate) use conversions::{TransactionError, of_given_sql, relayed};
pub(crate) use microcluster_db::internal::support::errors::{Chain, chain};
pub use or_not_found::OrNotFound;
pub(crate) use secret_path::printable_path;

/// Separates the public message of a 500 from the causes that only the control socket shows. Other versions
/// split messages at it, so it must not change.
pub(crate) const CAUSE_SEPARATOR: &str = ". Cause: ";

/// The error of a request or hook. The API sends its status and message to the caller.
///
/// Attach private details with [`Error::caused_by`]; remote callers never see them. `?` converts the errors of the
/// database, of clients, of I/O, of JSON and of names. For others, use `Error::internal("…").caused_by(error)`.
///
/// ```
/// use microcluster::Error;
///
/// let error = Error::not_found("no node named \"n7\"");
/// assert_eq!(error.status(), 404);
/// ```
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    status: StatusCode,
    message: String,
    retry_after_seconds: Option<u32>,
    /// Set if the error describes the final outcome of a request with a key.
    pub(crate) outcome: Option<Outcome>,
    /// Set by [`State::needs_schema`](crate::State::needs_schema).
    pub(crate) awaits_upgrade: bool,
    /// Set if the daemon is not a member, or has closed its database.
    pub(crate) lacks_cluster: bool,
    #[source]
    source: Option<Box<dyn StdError + Send + Sync>>,
}

/// The result of a handler or a hook.
pub type Result<T, E = Error> = std::result::Result<T, E>;

impl Error {
    /// Creates an error with any HTTP status.
    #[must_use]
    pub fn new(status: StatusCode, message: impl Into<String>) -> Self {
        let message = message.into();
        Error {
            status,
            message,
            retry_after_seconds: None,
            outcome: None,
            awaits_upgrade: false,
            lacks_cluster: false,
            source: None,
        }
    }

    /// 400: the request is invalid.
    #[must_use]
    pub fn bad_request(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, message)
    }

    /// 403: the caller lacks permission.
    #[must_use]
    pub fn forbidden(message: impl Into<String>) -> Self {
        Self::new(StatusCode::FORBIDDEN, message)
    }

    /// 404: the requested object does not exist.
    #[must_use]
    pub fn not_found(message: impl Into<String>) -> Self {
        Self::new(StatusCode::NOT_FOUND, message)
    }

    /// 409: the request conflicts with the current state.
    #[must_use]
    pub fn conflict(message: impl Into<String>) -> Self {
        Self::new(StatusCode::CONFLICT, message)
    }

    /// 413: the request or its result exceeds a limit.
    #[must_use]
    pub fn too_large(message: impl Into<String>) -> Self {
        Self::new(StatusCode::PAYLOAD_TOO_LARGE, message)
    }

    /// 503: the daemon is temporarily unable to do this. Add [`Error::retry_after`] if a retry can succeed.
    ///
    /// Clients repeat such a request on another member. So the daemon sends 504 instead, once a mutating request has
    /// written to the database, called a peer, or started an action with
    /// [`side_effects`](crate::Action::side_effects).
    #[must_use]
    pub fn unavailable(message: impl Into<String>) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, message)
    }

    /// 504: the operation timed out, and its outcome is unknown.
    #[must_use]
    pub fn timeout(message: impl Into<String>) -> Self {
        Self::new(StatusCode::GATEWAY_TIMEOUT, message)
    }

    /// 500: an internal error.
    #[must_use]
    pub fn internal(message: impl Into<String>) -> Self {
        Self::new(StatusCode::INTERNAL_SERVER_ERROR, message)
    }

    /// 500 with a message that reveals nothing.
    pub(crate) fn hidden(cause: impl Into<Box<dyn StdError + Send + Sync>>) -> Self {
        Self::internal("internal error; see the daemon's log for details").caused_by(cause)
    }

    /// 500 for a failed file access of an operator's command, with all causes in the message. The operator needs the
    /// error of the operating system.
    pub(crate) fn of_file(error: &dyn StdError) -> Self {
        Self::internal(chain(error))
    }

    /// 429 from one of the daemon's own limits. The current request records it, because its handler may convert the
    /// error to another type.
    pub(crate) fn throttled(message: impl Into<String>) -> Self {
        microcluster_client::internal::CallScope::note_throttling();
        Self::new(StatusCode::TOO_MANY_REQUESTS, message).retry_after(1)
    }

    /// Sets the `Retry-After` header, in seconds.
    #[must_use]
    pub fn retry_after(mut self, seconds: u32) -> Self {
        self.retry_after_seconds = Some(seconds);
        self
    }

    /// Attaches a cause, which appears in the log. The caller on the control socket sees that of a 500 too.
    #[must_use]
    pub fn caused_by(mut self, source: impl Into<Box<dyn StdError + Send + Sync>>) -> Self {
        self.source = Some(source.into());
        self
    }

    /// The same error, whose message begins with what has failed.
    pub(crate) fn of(mut self, what: &str) -> Self {
        self.message = format!("{what}: {}", self.message);
        self
    }

    /// 503 for a call that needs a member with an open database.
    pub(crate) fn without_cluster(message: String) -> Self {
        Error { lacks_cluster: true, ..Self::unavailable(message) }
    }

    pub(crate) fn with_outcome(self, outcome: Outcome) -> Self {
        Error { outcome: Some(outcome), ..self }
    }

    /// The HTTP status.
    #[must_use]
    pub fn status(&self) -> StatusCode {
        self.status
    }

    /// The public message.
    #[must_use]
    pub fn message(&self) -> &str {
        &self.message
    }

    /// Seconds after which a retry may succeed.
    #[must_use]
    pub fn retry_after_seconds(&self) -> Option<u32> {
        self.retry_after_seconds
    }
}

/// 500, with the error as its [cause](Error::caused_by).
impl From<std::io::Error> for Error {
    fn from(error: std::io::Error) -> Self {
        Error::hidden(error)
    }
}

/// 500, with the error as its [cause](Error::caused_by). The extractor [`Json`](crate::Json) gives a 400 instead.
impl From<serde_json::Error> for Error {
    fn from(error: serde_json::Error) -> Self {
        Error::hidden(error)
    }
}

/// 400. The message states the rule, but does not quote the name, which may not be the caller's.
impl From<microcluster_client::NameError> for Error {
    fn from(error: microcluster_client::NameError) -> Self {
        let rule = "invalid name; use a host name of up to 255 letters, digits, hyphens and dots";
        Error::bad_request(rule).caused_by(error)
    }
}

/// Lets a closure in a handler abort its transaction with an API error, which the client receives unchanged.
impl From<Error> for microcluster_db::Error {
    fn from(error: Error) -> Self {
        microcluster_db::Error::other(error)
    }
}

/// An error that stops the daemon. [`Builder::run`](crate::Builder::run) returns it.
#[derive(Debug, thiserror::Error)]
#[error("{what}")]
pub struct Fatal {
    what: String,
    #[source]
    source: Option<Box<dyn StdError + Send + Sync>>,
}

impl Fatal {
    /// Creates an error without a cause. `what` describes what failed.
    pub fn new(what: impl Into<String>) -> Self {
        Fatal { what: what.into(), source: None }
    }

    /// Attaches a cause.
    #[must_use]
    pub fn caused_by(mut self, source: impl Into<Box<dyn StdError + Send + Sync>>) -> Self {
        self.source = Some(source.into());
        self
    }
}

/// Asserts that `result` is an error with this status, whose message contains `text`.
#[cfg(test)]
#[track_caller]
pub(crate) fn assert_fails<T>(result: Result<T>, status: u16, text: &str) {
    let Err(error) = result else { panic!("expected the error {status}: {text}") };
    assert!(error.status == status && error.message.contains(text), "{}: {error}", error.status);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_outcome_of_a_peer_call_is_never_relayed() {
        let mut peer = microcluster_client::Error::status(429, "the pool is busy");
        if let microcluster_client::Error::Status { outcome, .. } = &mut peer {
            *outcome = Some(Outcome::Finished);
        }
        let relayed = Error::from(peer);
        assert_eq!((relayed.message(), relayed.outcome), ("the pool is busy", None));
    }

    #[test]
    fn the_cause_from_a_released_version_stays_private() {
        let message = "the file cannot be written. Cause: /etc/secret".to_owned();
        let relayed = Error::from(microcluster_client::Error::status(500, message));
        assert_eq!(relayed.message(), "the file cannot be written");
    }

    #[test]
    fn the_message_omits_the_cause() {
        let error = Error::internal("the state directory cannot be written").caused_by("No space left on device");
        assert_eq!(error.to_string(), "the state directory cannot be written");
        assert_eq!(Chain(&error).to_string(), "the state directory cannot be written: No space left on device");
    }
}
