//! Errors that prevent a daemon from starting, or that stop it.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::{fmt, io};

use super::address_change;
use crate::certificates::tls::LoadError;
use crate::db;
use crate::error::{Fatal, chain};
use crate::state_dir::{self, FileError};
use crate::tasks::TaskLost;

/// Why a daemon failed to start.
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
    /// The number of voters is even. An even number tolerates no more failures than one voter fewer.
    #[error("there cannot be {voters} voters; choose an odd number, such as 3")]
    Voters {
        /// The configured number.
        voters: usize,
    },
    /// The state directory, or a file in it, cannot be read or written.
    #[error("cannot {action} {}", .path.display())]
    File {
        /// The operation that failed, such as `read`.
        action: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
    /// A file in the state directory has invalid content.
    #[error("{} cannot be used: {reason}", .path.display())]
    Content {
        /// The file.
        path: PathBuf,
        /// Why the content is invalid.
        reason: String,
    },
    /// The control socket cannot be opened.
    #[error("cannot open the control socket {}", .path.display())]
    Socket {
        /// The socket.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
    /// The group of the control socket cannot be used.
    #[error("cannot give the control socket to the group {group:?}: {reason}")]
    Group {
        /// The group.
        group: String,
        /// Why the group cannot be used.
        reason: String,
    },
    /// The daemon cannot listen on an address.
    #[error("cannot listen on {address}")]
    Listen {
        /// The address.
        address: SocketAddr,
        /// The operating system's error.
        source: io::Error,
    },
    /// The application's [`Builder`](crate::Builder) configuration is invalid or contradictory.
    #[error("the application configured the daemon incorrectly: {reason}")]
    Description {
        /// What is invalid, and in which server.
        reason: String,
    },
    /// A setting is unsafe or ambiguous. Only a daemon without a cluster fails for this reason: a member starts, and
    /// reports the setting in `microctl status`.
    #[error("{reason}")]
    Setting {
        /// Which setting, and how to correct it.
        reason: String,
    },
    /// TLS cannot be set up.
    #[error("cannot set up TLS: {reason}")]
    Tls {
        /// The TLS library's error.
        reason: String,
    },
    /// The database cannot be opened.
    #[error("cannot open the database in {}", .path.display())]
    Database {
        /// Its directory.
        path: PathBuf,
        /// The underlying error.
        source: db::OpenError,
    },
    /// This member was downgraded to a version older than its cluster's.
    #[error("{reason}")]
    TooOld {
        /// The versions of the daemon and of the cluster.
        reason: String,
    },
    /// The bootstrap or join of [`Builder::auto_init`](crate::Builder::auto_init) failed and was rolled back.
    #[error("{reason}")]
    Init {
        /// What failed, and why.
        reason: String,
    },
    /// This release's migrations contradict those that the cluster has applied, or one of them fails.
    #[error("{reason}")]
    Migration {
        /// Which migration, and what is wrong with it.
        reason: String,
    },
    /// The application's hook [`pre_start`](crate::Hooks::pre_start) failed.
    #[error("{reason}")]
    Hook {
        /// The hook's error, with its causes.
        reason: String,
    },
    /// The daemon was stopped during startup.
    #[error("the daemon was stopped during startup")]
    Stopped,
    /// The machine no longer has the member's address, and the member's DNS name does not give it a new one.
    #[error("{reason}")]
    Host {
        /// What the name resolves to, or why it does not.
        reason: String,
    },
    /// The machine no longer has the member's address.
    #[error("{}", address_change::address_gone(address, own.as_ref(), state_dir))]
    AddressGone {
        /// The address.
        address: SocketAddr,
        /// The machine's current address on the route to the other members, with the old port, if known.
        own: Option<SocketAddr>,
        /// The state directory.
        state_dir: PathBuf,
    },
}

impl StartError {
    /// An invalid configuration of the application.
    pub(super) fn invalid(reason: impl ToString) -> StartError {
        StartError::Description { reason: reason.to_string() }
    }
}

/// Why a daemon failed to start, or stopped without being asked to.
///
/// The `Debug` output is human-readable, because Rust prints it when `main` returns this error.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum RunError {
    /// The daemon failed to start.
    #[error(transparent)]
    Start(#[from] StartError),
    /// A fatal error stopped the daemon.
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
            state_dir::OpenError::OfGoDaemon { path } => {
                StartError::Content { path, reason: state_dir::GO_ADVICE.to_owned() }
            }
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
