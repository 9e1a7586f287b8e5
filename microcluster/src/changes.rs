//! Change feeds (change data capture, CDC): ordered change logs in the database, with subscribers on any member.
//!
//! A history is a table that gives each change a sequence number, which is the same on all members. On each member, one
//! task reads each change into memory once and delivers it to any number of subscribers ([`Follower`]). A subscriber
//! can resume from its last number on any member.
//!
//! Most applications need only a [`Feed`], which records the changes to their tables:
//!
//! ```
//! use microcluster::{Builder, Endpoint, Resources, Server, State, feed};
//!
//! fn application(builder: Builder) -> Builder {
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
//! # let _ = (application, follow);
//! ```
//!
//! [`History`] is the underlying mechanism. Use it directly for a change log table that you write yourself.

pub use crate::modules::feeds::{Columns, Feed, FeedChange, FollowError, Follower, History, Kept, feed_table};
