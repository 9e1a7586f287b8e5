//! Registers feeds.

use crate::cluster::{maintain_feeds, run_event_log};
use crate::module::{Module, NodeContext, Start};

pub(super) fn module() -> Module {
    Module::built_in()
        .node_task("feeds", Start::Converted, |it, task| maintain_feeds(it.node.upgrades.clone(), task))
        .node_task("events", Start::Converted, |it, task| run_event_log(it.node.events.clone(), task))
        .node_task("histories", Start::Converted, |it, _| run_histories(it))
}

/// Reads the application's histories for this member's subscribers, and trims them while it leads.
async fn run_histories(NodeContext { state, node, .. }: NodeContext) {
    let histories = &state.components().histories;
    if histories.is_empty() {
        return;
    }
    node.upgrades.wait_until_serving().await;
    if let Err(error) = histories.run(&node.app_db).await {
        tracing::debug!(%error, "the histories are closed");
    }
}
