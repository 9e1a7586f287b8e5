//! What can go wrong with a call.

use std::error::Error as StdError;
use std::fmt;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use crate::{Address, AddressError, TlsError};

/// The message of a daemon that belongs to no cluster yet, with the status 503. It stays as it is, because programs
/// compare it.
pub const NOT_INITIALIZED: &str = "Database is not yet initialized";

/// The address of the daemon that a client talks to.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Server {
    /// A control socket on this machine.
    Unix(PathBuf),
    /// An address that is served with TLS.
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

/// Why a call failed. The daemon's own answer keeps its code and its message apart.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The daemon answered with an error.
    #[error("{message}")]
    Status {
        /// The HTTP status, 400 to 599.
        code: u16,
        /// What the daemon says was wrong and what to do.
        message: String,
        /// How long the daemon asks to wait before the next try.
        retry_after: Option<Duration>,
    },
    /// No connection: the request was not sent.
    #[error("{}", unreachable(server, source))]
    Unreachable {
        /// The called daemon.
        server: Server,
        /// What the system says.
        source: io::Error,
    },
    /// The connection ended before the answer: the outcome is unknown.
    #[error("the connection to {server} ended before its answer; whether the request was done is unknown")]
    Interrupted {
        /// The called daemon.
        server: Server,
        /// What the HTTP library says.
        source: Box<dyn StdError + Send + Sync>,
    },
    /// No answer in time: the outcome is unknown.
    #[error("no answer from {server} within {} s; whether the request was done is unknown", after.as_secs_f32())]
    Timeout {
        /// The called daemon.
        server: Server,
        /// The timeout of the call.
        after: Duration,
    },
    /// No TLS connection: the request was not sent.
    #[error("no secure connection to {server}")]
    Tls {
        /// The called daemon.
        server: Server,
        /// What was wrong.
        source: TlsError,
    },
    /// The answer exceeds the client's limit.
    #[error("the answer of {server} is larger than {limit} bytes")]
    TooLarge {
        /// The called daemon.
        server: Server,
        /// The limit of the client.
        limit: usize,
    },
    /// The daemon has answered with a success, in an unexpected format.
    #[error(
        "the answer of {server} to {path} has an unexpected format, but the request has succeeded; do client and \
         daemon have the same version?"
    )]
    Body {
        /// The called daemon.
        server: Server,
        /// The path of the request.
        path: String,
        /// What the JSON parser says.
        source: serde_json::Error,
    },
    /// A text that was given as the address of a member is none.
    #[error("{address:?} cannot be the address of a member")]
    Address {
        /// The text.
        address: String,
        /// What is wrong with it.
        source: AddressError,
    },
    /// The caller's arguments make no valid request.
    #[error("the request to {path} cannot be sent")]
    Request {
        /// The path of the request.
        path: String,
        /// What is wrong with the request.
        source: Box<dyn StdError + Send + Sync>,
    },
}

impl Error {
    /// The HTTP status, if the daemon answered.
    #[must_use]
    pub fn code(&self) -> Option<u16> {
        match self {
            Error::Status { code, .. } => Some(*code),
            _ => None,
        }
    }

    /// How long the daemon asks to wait before the next try, if its answer says so.
    #[must_use]
    pub fn retry_after(&self) -> Option<Duration> {
        match self {
            Error::Status { retry_after, .. } => *retry_after,
            _ => None,
        }
    }

    /// Whether the request may have been done in spite of the error.
    #[must_use]
    pub fn outcome_unknown(&self) -> bool {
        match self {
            Error::Interrupted { .. } | Error::Timeout { .. } | Error::TooLarge { .. } | Error::Body { .. } => true,
            Error::Status { code, .. } => *code == 504,
            Error::Unreachable { .. } | Error::Tls { .. } | Error::Request { .. } | Error::Address { .. } => false,
        }
    }
}

/// Names the cause of a failed connection and the next step.
fn unreachable(server: &Server, source: &io::Error) -> String {
    let Server::Unix(path) = server else {
        return format!("cannot connect to {server}");
    };
    let path = path.display();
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
