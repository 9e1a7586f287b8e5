//! The states of the daemon, the transitions between them, and what each state allows. `daemon/member_loop.rs` makes
//! the transitions, and `doc/architecture.md` shows them.

#[cfg(test)]
mod tests;

use crate::error::Error;
use crate::membership::upgrade::{Replica, WaitsForUpgrade};

/// The state of the daemon. It rests in `Uninitialised`, `Member` and `LeftBehind`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lifecycle {
    /// The daemon opens what its state directory holds.
    Starting,
    /// The daemon belongs to no cluster.
    Uninitialised,
    Bootstrapping,
    /// A bootstrap from a backup, whose progress the control socket shows.
    Restoring,
    /// A join, which is also the second half of a rebuild.
    Joining,
    Member,
    /// The member restarts at another address.
    Moving,
    /// The member recovers a cluster of two without the other one.
    Recovering,
    /// The member asks for a new ID, because its files are corrupt. It votes until it has one.
    Rebuilding,
    /// The daemon forgets its cluster.
    Resetting,
    /// The cluster was upgraded without this member, which still has the old version.
    LeftBehind,
    /// The member is closed, and the daemon exits.
    Stopped,
}

/// What a route, a task or an order needs of the daemon.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Need {
    Nothing,
    /// The hook `on_start` is done.
    Started,
    /// The first attempt of an unattended bootstrap is over, if there is one.
    BootstrapAttempt,
    /// The daemon is free to bootstrap or join.
    NoCluster,
    /// No change is running: the daemon is a member, or free to become one.
    NoChange,
    /// The daemon's node serves the other members, as a member or a joiner.
    Node(Replica),
    /// The daemon is a member, and serves clients too.
    Member(Replica),
}

/// Why the daemon's current state does not allow a request. Keep these messages exactly as they are: clients of the Go
/// daemon compare them. `microctl` adds the next step.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum LifecycleError {
    #[error("Database is still starting")]
    Starting,
    #[error("{}", microcluster_client::NOT_INITIALIZED)]
    Uninitialised,
    /// The daemon is about to be a member, for the first time or again.
    #[error("Database is still starting")]
    Initialising,
    #[error(
        "Database is waiting for an upgrade: the cluster was upgraded without this member; install the version that \
         the other members have, and restart the daemon"
    )]
    LeftBehind,
    #[error("Database is offline")]
    Resetting,
    #[error("Daemon is shutting down")]
    ShuttingDown,
    /// The state allows the request, but the replica is not far enough.
    #[error(transparent)]
    Upgrade(#[from] WaitsForUpgrade),
}

impl Lifecycle {
    /// The table of transitions. The daemon can stop in every state.
    pub fn may_become(self, next: Lifecycle) -> bool {
        use Lifecycle::*;
        let successors: &[Lifecycle] = match self {
            Starting => &[Uninitialised, Bootstrapping, Joining, Member, Rebuilding, Resetting, LeftBehind],
            Uninitialised => &[Bootstrapping, Restoring, Joining],
            Bootstrapping | Restoring | Joining => &[Member, Uninitialised],
            Member => &[Moving, Recovering, Rebuilding, Resetting, LeftBehind],
            // These open the member again, and can find what a start finds.
            Moving | Recovering => &[Member, Rebuilding, Resetting, LeftBehind],
            Rebuilding => &[Joining, Uninitialised],
            Resetting => &[Uninitialised],
            LeftBehind | Stopped => &[],
        };
        next == Stopped || successors.contains(&next)
    }

    /// The table of needs. [`State::check`](super::State::check) adds what does not depend on the state.
    pub fn allows(self, need: Need) -> Result<(), LifecycleError> {
        use Lifecycle::*;
        let is_allowed = match self {
            _ if matches!(need, Need::Nothing | Need::Started | Need::BootstrapAttempt) => true,
            Uninitialised => matches!(need, Need::NoCluster | Need::NoChange),
            Restoring | Joining | Moving | Rebuilding => matches!(need, Need::Node(_)),
            Member => matches!(need, Need::Node(_) | Need::Member(_) | Need::NoChange),
            Starting | Bootstrapping | Recovering | Resetting | LeftBehind | Stopped => false,
        };
        if is_allowed { Ok(()) } else { Err(self.rejection()) }
    }

    /// The error for what this state does not allow.
    pub fn rejection(self) -> LifecycleError {
        use Lifecycle::*;
        match self {
            Starting => LifecycleError::Starting,
            Uninitialised => LifecycleError::Uninitialised,
            Bootstrapping | Restoring | Joining | Member | Moving | Recovering | Rebuilding => {
                LifecycleError::Initialising
            }
            Resetting => LifecycleError::Resetting,
            LeftBehind => LifecycleError::LeftBehind,
            Stopped => LifecycleError::ShuttingDown,
        }
    }
}

impl From<LifecycleError> for Error {
    fn from(reason: LifecycleError) -> Error {
        let error = Error::without_cluster(reason.to_string());
        match reason {
            LifecycleError::Starting | LifecycleError::Initialising | LifecycleError::Resetting => error.retry_after(1),
            LifecycleError::Uninitialised | LifecycleError::LeftBehind | LifecycleError::ShuttingDown => error,
            LifecycleError::Upgrade(waits) => waits.into(),
        }
    }
}

impl From<WaitsForUpgrade> for Error {
    fn from(waits: WaitsForUpgrade) -> Error {
        Error::unavailable(waits.to_string()).retry_after(10)
    }
}
