//! A member that an upgrade skipped and that still runs the old version. It stays out of Raft, because
//! it may not understand new log entries, and responds with the reason until an operator installs the
//! new version.

use std::time::Duration;

use super::CoreShared;
use super::turn::Turn;
use super::upgrade_hook::while_left_behind;
use crate::membership::upgrade::TooOld;
use crate::node::Node;

impl CoreShared {
    pub(super) fn stay_behind(&self, node: &Node, too_old: &TooOld) -> Turn {
        tracing::error!("the cluster was upgraded without this member, which is now waiting: {too_old}");
        self.state.set_left_behind(node);
        Turn::StayBehind
    }

    /// Stops the member if it runs, and has the application's hook ask for the new version.
    pub(super) async fn wait_for_new_version(&self) {
        let context = (self.hooks.clone(), self.state.clone());
        let calls = self
            .state
            .supervisor()
            .restarting("upgrade needed", &context, |(hooks, state), task| while_left_behind(hooks, state, task));
        self.changes.spawn("upgrade needed", calls);
        self.stop_member(Duration::ZERO).await;
    }
}
