//! Tells the nodes of a daemon apart, and knows which of them belong to its present cluster.
//!
//! A move, a rebuild and a recovery replace the node within one tenure. A node is identified by its database's serial
//! number, and 0 stands for none.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use super::State;
use super::current::Current;
use super::lifecycle::{Lifecycle, Need};
use crate::db::AsInternal;
use crate::membership::upgrade::Replica;
use crate::node::Node;

/// The daemon's time in one cluster.
#[derive(Default)]
pub(super) struct Tenure {
    /// The present node, or the last one while it is being replaced.
    node: AtomicU64,
    /// The last node of the previous tenure.
    left: AtomicU64,
}

impl Tenure {
    /// Called before `next` is published.
    pub fn follow(&self, next: &Current) {
        if let Some(serial) = serial_of(next) {
            self.node.store(serial, Ordering::SeqCst);
        } else if matches!(next.lifecycle, Lifecycle::Uninitialised | Lifecycle::LeftBehind) {
            self.left.fetch_max(self.node.swap(0, Ordering::SeqCst), Ordering::SeqCst);
        }
    }
}

impl State {
    /// The newest node of the present tenure.
    pub(crate) fn node_serial(&self) -> u64 {
        self.0.tenure.node.load(Ordering::SeqCst)
    }

    /// Whether the tenure of this node is over.
    pub(crate) fn has_left(&self, node: u64) -> bool {
        node != 0 && node <= self.0.tenure.left.load(Ordering::SeqCst)
    }

    /// Completes when this is no longer the daemon's node.
    pub(crate) async fn node_closed(&self, node: u64) {
        self.until(|now| serial_of(now) != Some(node)).await;
    }

    /// Waits until the daemon is a member. `None` once the tenure of the node `former` is over.
    pub(crate) async fn next_node(&self, former: u64) -> Option<Arc<Node>> {
        let mut current = self.0.current.subscribe();
        let now = current.wait_for(|now| self.has_left(former) || now.lifecycle == Lifecycle::Member).await.ok()?;
        now.node_for(Need::Member(Replica::Open)).ok().filter(|_| !self.has_left(former)).cloned()
    }
}

fn serial_of(current: &Current) -> Option<u64> {
    current.node_for(Need::Node(Replica::Open)).ok().map(|node| node.system_db.internal().serial())
}
