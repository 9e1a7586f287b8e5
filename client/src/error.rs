//! The errors of client calls.

use std::error::Error as StdError;
use std::fmt;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use crate::{Address, AddressError, Outcome, TlsError};

/// The error message, with status 503, of a daemon that belongs to no cluster yet. The text is stable,
/// so clients may compare it.
pub const NOT_INITIALIZED: &str = "Database is not yet initialized";

/// The address of the daemon that a client talks to.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Server {
    /// A control socket on this machine.
    Unix(PathBuf),
    /// A TCP address served with TLS.
    Tls(Address),
}

impl fmt::Display for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Server::Unix(path) => path.display().fmt(f),
            Server::Tls(address) => address.fmt(f),
        }
    }
}

/// The error of a client call. An error response from the daemon carries its status code and message
/// separately.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The daemon responded with an error. [`Error::status`] creates this variant.
    #[error("{message}")]
    #[non_exhaustive]
    Status {
        /// The HTTP status, 400 to 599.
        code: u16,
        /// The daemon's description of the problem and how to fix it.
        message: String,
        /// How long the daemon asks the client to wait before retrying.
        retry_after: Option<Duration>,
        /// See [`Error::outcome`].
        outcome: Option<Outcome>,
        /// The response is a 502 without the daemon's envelope, so a proxy may have lost the daemon's response.
        is_from_proxy: bool,
    },
    /// The connection failed, so the request was not sent.
    #[error("{}", unreachable(server, source))]
    Unreachable {
        /// The daemon that was called.
        server: Server,
        /// The operating system's error.
        source: io::Error,
    },
    /// The connection closed before the response arrived. The outcome is unknown.
    #[error("the connection to {server} closed before the response arrived; the outcome of the request is unknown")]
    Interrupted {
        /// The daemon that was called.
        server: Server,
        /// The HTTP library's error.
        source: Box<dyn StdError + Send + Sync>,
    },
    /// The call timed out. The outcome is unknown.
    #[error("no response from {server} within {} s; the outcome of the request is unknown", after.as_secs_f32())]
    Timeout {
        /// The daemon that was called.
        server: Server,
        /// The timeout of the call.
        after: Duration,
    },
    /// The TLS handshake or configuration failed, so the request was not sent.
    #[error("no secure connection to {server}")]
    Tls {
        /// The daemon that was called.
        server: Server,
        /// The TLS error.
        source: TlsError,
    },
    /// The response exceeds the client's size limit.
    #[error("the response from {server} is larger than {limit} bytes")]
    TooLarge {
        /// The daemon that was called.
        server: Server,
        /// The client's limit in bytes.
        limit: usize,
    },
    /// The request succeeded, but the response has an unexpected format.
    #[error(
        "the request to {path} succeeded, but the response from {server} has an unexpected format; check that the \
         client and the daemon have the same version"
    )]
    Body {
        /// The daemon that was called.
        server: Server,
        /// The path of the request.
        path: String,
        /// The JSON parser's error.
        source: serde_json::Error,
    },
    /// A member address is invalid.
    #[error("{address:?} is not a valid member address")]
    Address {
        /// The rejected input.
        address: String,
        /// Why it is invalid.
        source: AddressError,
    },
    /// The caller's arguments do not form a valid request.
    #[error("the request to {path} cannot be sent")]
    Request {
        /// The path of the request.
        path: String,
        /// Why the request is invalid.
        source: Box<dyn StdError + Send + Sync>,
    },
}

impl Error {
    /// Creates an [`Error::Status`] without further details.
    #[must_use]
    pub fn status(code: u16, message: impl Into<String>) -> Self {
        Error::Status { code, message: message.into(), retry_after: None, outcome: None, is_from_proxy: false }
    }

    /// The HTTP status, if the daemon responded.
    #[must_use]
    pub fn code(&self) -> Option<u16> {
        match self {
            Error::Status { code, .. } => Some(*code),
            _ => None,
        }
    }

    /// How long to wait before retrying, if the daemon's response specifies it.
    #[must_use]
    pub fn retry_after(&self) -> Option<Duration> {
        match self {
            Error::Status { retry_after, .. } => *retry_after,
            _ => None,
        }
    }

    /// The recorded outcome that this error stands for. A handler's own error has [`Outcome::Finished`] here only
    /// if the request has a key, and the status would invite a repetition: 408, 429, 502, 503 or 504.
    /// [`OnceRequest::response`](crate::OnceRequest::response) has the outcome of every response.
    #[must_use]
    pub fn outcome(&self) -> Option<Outcome> {
        match self {
            Error::Status { outcome, .. } => *outcome,
            _ => None,
        }
    }

    /// Whether the error has an [outcome](Error::outcome), so that a repetition with the same key would get it again.
    #[must_use]
    pub fn is_final(&self) -> bool {
        self.outcome().is_some()
    }

    /// Whether the request may have been executed despite the error. That includes a proxy's 502, an interrupted
    /// request, one whose response was not stored, and a write that a restore has possibly undone.
    ///
    /// A loop that repeats a request while this is true must stop once the error [is final](Error::is_final).
    #[must_use]
    pub fn outcome_unknown(&self) -> bool {
        match self {
            Error::Interrupted { .. } | Error::Timeout { .. } | Error::TooLarge { .. } | Error::Body { .. } => true,
            Error::Status { code, outcome, is_from_proxy, .. } => {
                *code == 504 || *is_from_proxy || outcome.is_some_and(Outcome::may_hide_effects)
            }
            Error::Unreachable { .. } | Error::Tls { .. } | Error::Request { .. } | Error::Address { .. } => false,
        }
    }
}

/// Names the cause of a failed connection and the next step.
fn unreachable(server: &Server, source: &io::Error) -> String {
    let path = match server {
        Server::Unix(path) => path.display(),
        // The server has a DNS name, with which the cause starts.
        Server::Tls(address) if address.ip().is_unspecified() && address.port() == 0 => {
            return format!("cannot connect to {source}");
        }
        Server::Tls(_) => return format!("cannot connect to {server}"),
    };
    match source.kind() {
        io::ErrorKind::NotFound => {
            format!("there is no control socket at {path}: is the daemon running with this state directory?")
        }
        io::ErrorKind::ConnectionRefused => {
            format!("the control socket {path} refuses connections: the daemon is not running, start it")
        }
        io::ErrorKind::PermissionDenied => {
            format!("no permission for the control socket {path}: run as root or as a member of the socket's group")
        }
        _ => format!("cannot connect to the control socket {path}"),
    }
}
