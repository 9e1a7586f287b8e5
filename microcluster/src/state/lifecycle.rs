//! The states of the daemon, the transitions between them, and what each state allows. `daemon/member_loop.rs` makes
//! the transitions, and `doc/architecture.md` shows them.

#[cfg(test)]
mod tests;

use crate::error::Error;
use crate::membership::upgrade::WaitsForUpgrade;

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

/// What a route, a task or an order needs of the lifecycle.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Need {
    /// The daemon is free to bootstrap or join.
    NoCluster,
    /// The daemon's node, if one is open, serves the other members.
    Node,
    /// The daemon is a member, and serves clients too.
    Member,
}

/// Why the daemon's current state does not allow a request. Keep these messages exactly as they are: clients of the Go
/// daemon compare them. `microctl` adds the next step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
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

    pub fn allows(self, need: Need) -> Result<(), LifecycleError> {
        let (allowed, rejection) = self.rules();
        if allowed.contains(&need) { Ok(()) } else { Err(rejection) }
    }

    /// The error for what this state does not allow.
    pub fn rejection(self) -> LifecycleError {
        self.rules().1
    }

    fn rules(self) -> (&'static [Need], LifecycleError) {
        use Lifecycle::*;
        match self {
            Starting => (&[], LifecycleError::Starting),
            Uninitialised => (&[Need::NoCluster], LifecycleError::Uninitialised),
            Bootstrapping | Recovering => (&[], LifecycleError::Initialising),
            Restoring | Joining | Moving | Rebuilding => (&[Need::Node], LifecycleError::Initialising),
            Member => (&[Need::Node, Need::Member], LifecycleError::Initialising),
            Resetting => (&[], LifecycleError::Resetting),
            LeftBehind => (&[], LifecycleError::LeftBehind),
            Stopped => (&[], LifecycleError::ShuttingDown),
        }
    }

    /// Whether the daemon is about to be a member, for the first time or again.
    pub fn is_initialising(self) -> bool {
        self.allows(Need::Member) == Err(LifecycleError::Initialising)
    }
}

impl From<LifecycleError> for Error {
    fn from(reason: LifecycleError) -> Error {
        let error = Error::without_cluster(reason.to_string());
        match reason {
            LifecycleError::Starting | LifecycleError::Initialising | LifecycleError::Resetting => error.retry_after(1),
            LifecycleError::Uninitialised | LifecycleError::LeftBehind | LifecycleError::ShuttingDown => error,
        }
    }
}

impl From<WaitsForUpgrade> for Error {
    fn from(waits: WaitsForUpgrade) -> Error {
        Error::unavailable(waits.to_string()).retry_after(10)
    }
}
