//! The daemon's lifecycle state: uninitialised, a member, or in transition between the two.

use std::sync::Arc;

use microcluster_client::{Address, Name};

use super::State;
use crate::error::Error;
use crate::membership::local::phase::Phase;
use crate::membership::upgrade::WaitsForUpgrade;
use crate::node::Node;

/// The present state of the daemon.
#[derive(Clone)]
pub(crate) enum Lifecycle {
    /// The daemon was a member or a joiner before its stop, and is becoming that again.
    Starting,
    /// The daemon belongs to no cluster.
    Uninitialised,
    /// The daemon bootstraps or joins a cluster. It has a node as soon as other members need to connect.
    Initialising(Option<Arc<Node>>),
    /// The daemon is a member.
    Member(Arc<Node>),
    /// The cluster was upgraded without this member, which still has the old version.
    LeftBehind { name: Name, address: Address },
    /// The daemon leaves its cluster.
    Resetting,
    /// The daemon stops.
    ShuttingDown,
}

/// Why the daemon's current state does not allow a request. Keep these messages exactly as they are: clients of the Go
/// daemon compare them. `microctl` adds the next step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum LifecycleError {
    #[error("Database is still starting")]
    Starting,
    #[error("{}", microcluster_client::NOT_INITIALIZED)]
    Uninitialised,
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

impl State {
    pub(crate) fn lifecycle(&self) -> Lifecycle {
        self.0.lifecycle.borrow().clone()
    }

    pub(crate) fn is_starting(&self) -> bool {
        matches!(*self.0.lifecycle.borrow(), Lifecycle::Starting)
    }

    /// Unlike [`State::node`], this is false in the hooks of a bootstrap or a join.
    pub(crate) fn is_member(&self) -> bool {
        matches!(*self.0.lifecycle.borrow(), Lifecycle::Member(_))
    }

    /// A node that stops being the member never becomes it again, so its background work drains.
    pub(crate) fn set_lifecycle(&self, lifecycle: Lifecycle) {
        self.0.tenure.follow(&lifecycle);
        if let Lifecycle::Member(former) = self.0.lifecycle.send_replace(lifecycle) {
            former.phase.advance(Phase::Draining);
        }
    }

    /// Waits until the daemon is in such a state.
    pub(crate) async fn until(&self, is_so: impl FnMut(&Lifecycle) -> bool) {
        // The sender lives as long as this does.
        let _ = self.0.lifecycle.subscribe().wait_for(is_so).await;
    }

    /// Waits until a member can use its database, which needs a quorum and no pending upgrade. Returns immediately if
    /// the daemon is not a member.
    pub(crate) async fn has_settled(&self) {
        let mut lifecycle = self.0.lifecycle.subscribe();
        loop {
            // In a separate statement, so that the lock is released before the wait.
            let now = lifecycle.borrow_and_update().clone();
            let usable = async {
                match now {
                    Lifecycle::Member(node) => {
                        node.upgrades.wait_until_usable().await;
                        // Wait while a diverged member rejects reads. Otherwise the application would fail to start,
                        // and the daemon would exit before its rebuild.
                        node.wait_while_withdrawn().await;
                    }
                    Lifecycle::Uninitialised | Lifecycle::ShuttingDown => {}
                    // Wait for the next state.
                    Lifecycle::Starting
                    | Lifecycle::Initialising(_)
                    | Lifecycle::LeftBehind { .. }
                    | Lifecycle::Resetting => std::future::pending().await,
                }
            };
            tokio::select! {
                () = usable => return,
                // The sender lives as long as this does.
                _ = lifecycle.changed() => {}
            }
        }
    }

    /// This daemon as a member or a joiner, for requests from other members.
    pub(crate) fn joined_node(&self) -> Result<Arc<Node>, LifecycleError> {
        match &*self.0.lifecycle.borrow() {
            Lifecycle::Member(node) | Lifecycle::Initialising(Some(node)) => Ok(node.clone()),
            other => Err(other.not_now()),
        }
    }
}

impl Lifecycle {
    /// Why this daemon is not a member now.
    pub fn not_now(&self) -> LifecycleError {
        match self {
            Lifecycle::Starting => LifecycleError::Starting,
            Lifecycle::Uninitialised => LifecycleError::Uninitialised,
            // Not for `Member`: callers use its node.
            Lifecycle::Initialising(_) | Lifecycle::Member(_) => LifecycleError::Initialising,
            Lifecycle::LeftBehind { .. } => LifecycleError::LeftBehind,
            Lifecycle::Resetting => LifecycleError::Resetting,
            Lifecycle::ShuttingDown => LifecycleError::ShuttingDown,
        }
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
