//! Change feeds, the histories that they are built on, and the history of cluster events.
//!
//! [`crate::changes`] exports the public types, and explains them.

pub(crate) mod action;
pub(crate) mod events;
mod feed;
mod history;
mod readers;
mod retention;
mod ring_buffer;
mod routes;
pub(crate) mod server_sent_events;
mod subscriber;
#[cfg(test)]
mod tests;
mod topics;
mod type_erased;

use std::sync::Arc;

use crate::application::Application;
use crate::membership::upgrade::Replica;
use crate::module::{Module, NodeContext};
use crate::state::Need;
use crate::supervisor::Task;
use readers::Readers;
use type_erased::Histories;

pub(crate) use feed::Feeds;
pub use feed::{Feed, FeedChange, feed_table};
pub use history::{Columns, History};
pub use retention::Kept;
pub use subscriber::{FollowError, Follower};

pub(super) fn module(feeds: Arc<Feeds>, application: &Application) -> Module {
    let readers = Arc::new(Readers::new(feeds.clone()));
    let counters = feeds.counters().into_iter().chain([events::history().counter()]).collect();
    let converted = Need::Node(Replica::Converted);
    Module { counters, ..Module::built_in() }
        .core_routes_with(readers.clone(), routes::routes)
        .node_task_with(readers.clone(), "feeds", converted, maintain_feeds)
        .node_task_with(readers.clone(), "events", converted, |readers, it, task| {
            events::run_event_log(events::Events::on(&it.node), readers.on(&it.node).events.clone(), task)
        })
        .node_task_with(Histories::declared(application), "histories", converted, |histories, it, _| {
            run_histories(histories, it)
        })
        .shared(feeds)
        .shared(readers)
}

/// Reads the feeds for this member's subscribers. On the leader, also trims the feeds and recreates their triggers
/// after each schema change.
async fn maintain_feeds(readers: Arc<Readers>, NodeContext { node, .. }: NodeContext, task: Arc<Task>) {
    let mut histories = Histories::default();
    readers.on(&node).feeds.values().for_each(|feed| histories.add(feed));
    if histories.is_empty() {
        return;
    }
    node.upgrades.wait_for(Replica::Connected).await;
    let ended = tokio::select! {
        ended = histories.run(&node.app_db) => ended,
        ended = node.upgrades.follow_schema(&task) => ended,
    };
    if let Err(error) = ended {
        tracing::debug!(%error, "the feeds are closed");
    }
}

/// Reads the application's histories for this member's subscribers, and trims them while it leads.
async fn run_histories(histories: Histories, NodeContext { state, node, .. }: NodeContext) {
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
