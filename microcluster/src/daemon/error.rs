//! Why a daemon does not start, or stops by itself.

use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;

use super::readdress;
use crate::db;
use crate::error::{Fatal, chain};
use crate::state_dir::{self, FileError};
use crate::tasks::TaskLost;
use crate::tls::LoadError;

/// Why a daemon does not start.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// Another daemon uses the state directory.
    #[error(
        "the state directory {} is in use by another daemon; stop that one or choose another --state-dir",
        .path.display()
    )]
    Held {
        /// The state directory.
        path: PathBuf,
    },
    /// The number of voters is even: it survives no more losses than one voter less.
    #[error("there cannot be {voters} voters; choose an odd number, such as 3")]
    Voters {
        /// The number.
        voters: usize,
    },
    /// The state directory, or a file in it, cannot be read or written.
    #[error("cannot {action} {}", .path.display())]
    File {
        /// What failed, such as `read`.
        action: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The error of the system.
        source: io::Error,
    },
    /// The content of a file in the state directory cannot be used.
    #[error("{} cannot be used: {reason}", .path.display())]
    Content {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        reason: String,
    },
    /// The control socket cannot be opened.
    #[error("cannot open the control socket {}", .path.display())]
    Socket {
        /// The socket.
        path: PathBuf,
        /// The error of the system.
        source: io::Error,
    },
    /// The group of the control socket cannot be used.
    #[error("cannot give the control socket to the group {group:?}: {reason}")]
    Group {
        /// The group.
        group: String,
        /// What is wrong with it.
        reason: String,
    },
    /// The daemon cannot listen on an address.
    #[error("cannot listen on {address}")]
    Listen {
        /// The address.
        address: SocketAddr,
        /// The error of the system.
        source: io::Error,
    },
    /// What the product set with the [`Builder`](crate::Builder) is invalid or contradictory.
    #[error("the product's description of the daemon is wrong: {reason}")]
    Description {
        /// What is wrong, and with which server.
        reason: String,
    },
    /// Earlier versions returned this when an additional server could not be opened. Now the daemon starts without the
    /// server, and retries to open it.
    #[error("{reason}")]
    Server {
        /// Which server, and why.
        reason: String,
    },
    /// TLS cannot be set up.
    #[error("cannot set up TLS: {reason}")]
    Tls {
        /// The error of the TLS library.
        reason: String,
    },
    /// The database cannot be opened.
    #[error("cannot open the database in {}", .path.display())]
    Database {
        /// Its directory.
        path: PathBuf,
        /// What is wrong with it.
        source: db::OpenError,
    },
    /// This member had the version of its cluster, and has an older one again.
    #[error("{reason}")]
    TooOld {
        /// The versions of the daemon and of the cluster.
        reason: String,
    },
    /// The daemon was stopped before it was up.
    #[error("the daemon was stopped while it started")]
    Stopped,
    /// The machine no longer has the member's address.
    #[error("{}", readdress::address_gone(address, own.as_ref(), state_dir))]
    AddressGone {
        /// The address.
        address: SocketAddr,
        /// The machine's present address towards the other members, with the port of the old one, if it is known.
        own: Option<SocketAddr>,
        /// The state directory.
        state_dir: PathBuf,
    },
}

/// Why a daemon did not run until it was asked to stop.
///
/// Its `Debug` is a text for people, because Rust prints that of an error which `main` returns.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum RunError {
    /// The daemon did not start.
    #[error(transparent)]
    Start(#[from] StartError),
    /// An error stopped the daemon.
    #[error(transparent)]
    Fatal(#[from] Fatal),
}

impl fmt::Debug for RunError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&chain(self))
    }
}

impl From<state_dir::OpenError> for StartError {
    fn from(error: state_dir::OpenError) -> Self {
        match error {
            state_dir::OpenError::Held { path } => StartError::Held { path },
            state_dir::OpenError::Io { path, source } => {
                StartError::File { action: "use the state directory", path, source }
            }
        }
    }
}

impl From<FileError> for StartError {
    fn from(FileError { action, path, source }: FileError) -> Self {
        StartError::File { action, path, source }
    }
}

impl From<LoadError> for StartError {
    fn from(error: LoadError) -> Self {
        match error {
            LoadError::File(e) => e.into(),
            LoadError::KeyPair { path, source } => StartError::Content { path, reason: source.to_string() },
            LoadError::Half { ref present, .. } => {
                StartError::Content { path: present.clone(), reason: error.to_string() }
            }
        }
    }
}

impl From<TaskLost> for StartError {
    fn from(_: TaskLost) -> Self {
        StartError::Stopped
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn main_prints_a_text_for_people() {
        let source = io::Error::from(io::ErrorKind::PermissionDenied);
        let error = RunError::from(StartError::File { action: "read", path: "/var/lib/p/cluster.key".into(), source });
        assert_eq!(format!("{error:?}"), "cannot read /var/lib/p/cluster.key: permission denied");
    }
}
