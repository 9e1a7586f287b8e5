//! The daemon's current state and node, and the two functions that ask and wait for a [`Need`].

use std::sync::Arc;

use super::State;
use super::lifecycle::{Lifecycle, LifecycleError, Need};
use crate::error::Fatal;
use crate::membership::local::phase::Phase;
use crate::membership::upgrade::Replica;
use crate::node::Node;

#[derive(Clone)]
pub(super) struct Current {
    pub lifecycle: Lifecycle,
    /// The node that listens on the cluster address. The lifecycle says who may use it.
    node: Option<Arc<Node>>,
    /// Whether the hook `on_start` is done.
    is_started: bool,
    /// Whether the first attempt of an unattended bootstrap is still to come or running.
    awaits_bootstrap: bool,
}

impl Current {
    pub fn starting() -> Current {
        Current { lifecycle: Lifecycle::Starting, node: None, is_started: false, awaits_bootstrap: false }
    }

    pub fn node_for(&self, need: Need) -> Result<&Arc<Node>, LifecycleError> {
        self.lifecycle.allows(need)?;
        self.node.as_ref().ok_or_else(|| self.lifecycle.rejection())
    }

    fn allows(&self, need: Need) -> Result<(), LifecycleError> {
        match need {
            Need::Started if !self.is_started => Err(LifecycleError::Starting),
            Need::BootstrapAttempt if self.awaits_bootstrap => Err(LifecycleError::Starting),
            _ => self.lifecycle.allows(need),
        }
    }
}

impl State {
    /// Whether the need is met now. In the hooks of a bootstrap or a join, their node counts as the member.
    pub(crate) fn check(&self, need: Need) -> Result<(), LifecycleError> {
        match need {
            Need::Node(replica) => Ok(self.joined_node()?.upgrades.check(replica)?),
            Need::Member(replica) => Ok(self.node()?.upgrades.check(replica)?),
            _ => self.0.current.borrow().allows(need),
        }
    }

    /// Waits until the daemon itself meets the need, with its present node or a later one.
    pub(crate) async fn wait_for(&self, need: Need) {
        let (Need::Node(replica) | Need::Member(replica)) = need else {
            return self.until(|now| now.allows(need).is_ok()).await;
        };
        loop {
            self.until(|now| now.node_for(need).is_ok()).await;
            let Ok(node) = self.node_for(need) else { continue };
            tokio::select! {
                biased;
                () = self.until(|now| !now.node_for(need).is_ok_and(|present| Arc::ptr_eq(present, &node))) => {}
                () = node.upgrades.wait_for(replica) => return,
            }
        }
    }

    pub(crate) fn lifecycle(&self) -> Lifecycle {
        self.0.current.borrow().lifecycle
    }

    /// Completes when the daemon is not in this state.
    pub(crate) async fn leaves(&self, lifecycle: Lifecycle) {
        self.until(|now| now.lifecycle != lifecycle).await;
    }

    /// Unlike [`State::node`], this fails in the hooks of a bootstrap or a join.
    pub(crate) fn member(&self) -> Result<Arc<Node>, LifecycleError> {
        self.node_for(Need::Member(Replica::Open))
    }

    /// This daemon as a member or a joiner, for requests from other members.
    pub(crate) fn joined_node(&self) -> Result<Arc<Node>, LifecycleError> {
        self.node_for(Need::Node(Replica::Open))
    }

    /// Makes a transition, if the table has it. Only the member loop calls this.
    pub(crate) fn advance(&self, next: Lifecycle) -> Result<(), Fatal> {
        let former = self.0.current.borrow().clone();
        if !former.lifecycle.may_become(next) {
            let transition = format!("from {:?} to {next:?}", former.lifecycle);
            return Err(Fatal::new(format!("the daemon cannot change {transition}; report this as a bug")));
        }
        self.publish(|now| {
            now.lifecycle = next;
            now.awaits_bootstrap &= next != Lifecycle::Member;
            // The node and the state refer to each other, and would keep the state directory locked.
            now.node.take_if(|_| next == Lifecycle::Stopped);
        });
        // A node that stops being the member never becomes it again, so its background work drains.
        if let Ok(member) = former.node_for(Need::Member(Replica::Open)) {
            member.phase.advance(Phase::Draining);
        }
        Ok(())
    }

    /// Records that a node has started to listen, or is about to close.
    pub(crate) fn set_node(&self, node: Option<Arc<Node>>) {
        self.publish(|now| now.node = node);
    }

    pub(crate) fn set_started(&self) {
        self.publish(|now| now.is_started = true);
    }

    pub(crate) fn set_awaits_bootstrap(&self, awaits_bootstrap: bool) {
        self.publish(|now| now.awaits_bootstrap = awaits_bootstrap);
    }

    pub(super) async fn until(&self, is_so: impl FnMut(&Current) -> bool) {
        // The sender lives as long as this does.
        let _ = self.0.current.subscribe().wait_for(is_so).await;
    }

    fn node_for(&self, need: Need) -> Result<Arc<Node>, LifecycleError> {
        self.0.current.borrow().node_for(need).cloned()
    }

    fn publish(&self, change: impl FnOnce(&mut Current)) {
        self.0.current.send_modify(|now| {
            change(now);
            self.0.tenure.follow(now);
        });
    }
}
