//! Changes: histories in the database, and their followers on every member.
//!
//! A history is a table with a number for each change, the same on all members. On each member, one task reads each
//! change once into memory, and hands it to any number of followers. A follower that stops goes on from its last
//! number, on any member.
//!
//! Most products need no more than a [`Feed`], which records the changes of the product's own tables:
//!
//! ```
//! use microcluster::{Builder, Endpoint, Resources, Server, State, feed};
//!
//! fn product(builder: Builder) -> Builder {
//!     // GET /1.0/watch sends server-sent events.
//!     let watch = Endpoint::new("watch").get(feed("inventory"));
//!     builder
//!         .schema(["CREATE TABLE hosts (name TEXT PRIMARY KEY, zone TEXT NOT NULL) STRICT"])
//!         .feed("inventory", ["hosts"])
//!         .server("fleet", Server::core_api().resources(Resources::at("1.0").endpoint(watch)))
//! }
//!
//! async fn follow(state: State) -> microcluster::Result<()> {
//!     let mut changes = state.feed("inventory").await?;
//!     loop {
//!         let change = changes.next().await?;
//!         println!("{} {} {}", change.number, change.table, change.key);
//!     }
//! }
//! # let _ = (product, follow);
//! ```
//!
//! A [`History`] is the mechanism below it, for a table that its owner writes.

mod feed;
mod follower;
mod histories;
mod history;
mod ring;
mod shorten;
#[cfg(test)]
#[allow(clippy::unwrap_used, clippy::expect_used)]
mod tests;
mod topics;

pub use feed::{Feed, FeedChange, feed_table};
pub(crate) use feed::{Feeds, removal_of_triggers, schema_alone};
pub use follower::{FollowError, Follower};
pub(crate) use histories::Histories;
pub use history::{Columns, History, Kept};
