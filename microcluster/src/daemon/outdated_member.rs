//! A member that an upgrade skipped and that still runs the old version. It stays out of Raft, because
//! it may not understand new log entries, and responds with the reason until an operator installs the
//! new version.

use std::time::Duration;

use super::upgrade_hook::while_left_behind;
use super::{Core, CoreShared};
use crate::error::Fatal;
use crate::membership::upgrade::TooOld;
use crate::node::Node;
use crate::state::Lifecycle;

impl Core {
    /// Stops the running member. A daemon that is too old for another reason has to exit.
    pub(super) fn stay_behind(&self, too_old: TooOld) -> Result<(), Fatal> {
        let shared = self.shared.clone();
        let (Lifecycle::Member(node), true) = (shared.state.lifecycle(), too_old.is_left_behind) else {
            return Err(Fatal::new("the daemon cannot be a member").caused_by(too_old));
        };
        shared.wait_for_new_version(&node, &too_old);
        self.shared.spawn_transition("left behind", async move { shared.stop_member(Duration::ZERO).await });
        Ok(())
    }
}

impl CoreShared {
    pub(super) fn wait_for_new_version(&self, node: &Node, too_old: &TooOld) {
        tracing::error!("the cluster was upgraded without this member, which is now waiting: {too_old}");
        self.state.set_lifecycle(Lifecycle::LeftBehind { name: node.name.clone(), address: node.address });
        let context = (self.hooks.clone(), self.state.clone());
        let calls = self
            .state
            .supervisor()
            .restarting("upgrade needed", &context, |(hooks, state), task| while_left_behind(hooks, state, task));
        self.changes.spawn("upgrade needed", calls);
    }
}
