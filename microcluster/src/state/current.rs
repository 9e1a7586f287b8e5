//! The daemon's current state and node, as the member loop publishes them.

use std::sync::Arc;

use super::State;
use super::lifecycle::{Lifecycle, LifecycleError, Need};
use crate::error::Fatal;
use crate::membership::local::phase::Phase;
use crate::node::Node;

#[derive(Clone)]
pub(super) struct Current {
    pub lifecycle: Lifecycle,
    /// The node that listens on the cluster address. The lifecycle says who may use it.
    node: Option<Arc<Node>>,
}

impl Current {
    pub fn starting() -> Current {
        Current { lifecycle: Lifecycle::Starting, node: None }
    }

    pub fn node_for(&self, need: Need) -> Result<&Arc<Node>, LifecycleError> {
        self.lifecycle.allows(need)?;
        self.node.as_ref().ok_or_else(|| self.lifecycle.rejection())
    }
}

impl State {
    pub(crate) fn lifecycle(&self) -> Lifecycle {
        self.0.current.borrow().lifecycle
    }

    /// Unlike [`State::node`], this fails in the hooks of a bootstrap or a join.
    pub(crate) fn member(&self) -> Result<Arc<Node>, LifecycleError> {
        self.0.current.borrow().node_for(Need::Member).cloned()
    }

    pub(crate) fn is_member(&self) -> bool {
        self.lifecycle() == Lifecycle::Member
    }

    /// This daemon as a member or a joiner, for requests from other members.
    pub(crate) fn joined_node(&self) -> Result<Arc<Node>, LifecycleError> {
        self.0.current.borrow().node_for(Need::Node).cloned()
    }

    /// Waits until the daemon is in such a state.
    pub(crate) async fn until(&self, mut is_so: impl FnMut(Lifecycle) -> bool) {
        // The sender lives as long as this does.
        let _ = self.0.current.subscribe().wait_for(|now| is_so(now.lifecycle)).await;
    }

    /// Waits until a member can use its database, which needs a quorum and no pending upgrade. Returns immediately if
    /// the daemon has no cluster.
    pub(crate) async fn has_settled(&self) {
        let mut current = self.0.current.subscribe();
        loop {
            // In a separate statement, so that the lock is released before the wait.
            let member = current.borrow_and_update().node_for(Need::Member).cloned();
            let usable = async {
                match member {
                    Ok(node) => {
                        node.upgrades.wait_until_usable().await;
                        // Wait while a diverged member rejects reads. Otherwise the application would fail to start,
                        // and the daemon would exit before its rebuild.
                        node.wait_while_withdrawn().await;
                    }
                    Err(LifecycleError::Uninitialised | LifecycleError::ShuttingDown) => {}
                    // Wait for the next state.
                    Err(_) => std::future::pending().await,
                }
            };
            tokio::select! {
                () = usable => return,
                // The sender lives as long as this does.
                _ = current.changed() => {}
            }
        }
    }

    /// Makes a transition, if the table has it.
    pub(crate) fn advance(&self, next: Lifecycle) -> Result<(), Fatal> {
        let former = self.0.current.borrow().clone();
        if !former.lifecycle.may_become(next) {
            let transition = format!("from {:?} to {next:?}", former.lifecycle);
            return Err(Fatal::new(format!("the daemon cannot change {transition}; report this as a bug")));
        }
        // The node and the state refer to each other, and would keep the state directory locked.
        let node = former.node.clone().filter(|_| next != Lifecycle::Stopped);
        self.publish(Current { lifecycle: next, node });
        // A node that stops being the member never becomes it again, so its background work drains.
        if let Ok(member) = former.node_for(Need::Member) {
            member.phase.advance(Phase::Draining);
        }
        Ok(())
    }

    /// Records that a node has started to listen, or is about to close.
    pub(crate) fn set_node(&self, node: Option<Arc<Node>>) {
        self.publish(Current { lifecycle: self.lifecycle(), node });
    }

    fn publish(&self, current: Current) {
        self.0.tenure.follow(&current);
        self.0.current.send_replace(current);
    }
}
