//! Change feeds, the histories that they are built on, and the history of cluster events.
//!
//! [`crate::changes`] exports the public types, and explains them.

pub(crate) mod action;
pub(crate) mod events;
mod feed;
mod history;
mod retention;
mod ring_buffer;
mod routes;
pub(crate) mod server_sent_events;
mod subscriber;
#[cfg(test)]
mod tests;
mod topics;
mod type_erased;

use crate::membership::upgrade::{Replica, maintain_feeds};
use crate::module::{Module, NodeContext};
use crate::state::Need;

pub use feed::{Feed, FeedChange, feed_table};
pub(crate) use feed::{Feeds, removal_of_triggers, schema_alone};
pub use history::{Columns, History};
pub use retention::Kept;
pub use subscriber::{FollowError, Follower};
pub(crate) use type_erased::Histories;

pub(super) fn module() -> Module {
    Module::built_in()
        .core_routes(routes::routes)
        .node_task("feeds", Need::Node(Replica::Converted), |it, task| maintain_feeds(it.node.upgrades.clone(), task))
        .node_task("events", Need::Node(Replica::Converted), |it, task| {
            events::run_event_log(it.node.events.clone(), task)
        })
        .node_task("histories", Need::Node(Replica::Converted), |it, _| run_histories(it))
}

/// Reads the application's histories for this member's subscribers, and trims them while it leads.
async fn run_histories(NodeContext { state, node, .. }: NodeContext) {
    let histories = &state.components().histories;
    if histories.is_empty() {
        return;
    }
    node.upgrades.wait_for(Replica::Connected).await;
    // A bootstrap would blame its hook for the restored rows that retention deletes.
    let daemon = state.clone();
    let is_initialised = async move { daemon.wait_for(Need::NoChange).await };
    if let Err(error) = histories.run_trimming_after(&node.app_db, Box::pin(is_initialised)).await {
        tracing::debug!(%error, "the histories are closed");
    }
}
