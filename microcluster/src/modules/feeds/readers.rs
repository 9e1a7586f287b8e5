//! The histories from which a member serves the subscribers of the feeds and of the cluster events.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use super::events::{self, StoredEvent};
use super::feed::{FeedChange, Feeds};
use super::history::History;
use super::subscriber::Follower;
use crate::error::Error;
use crate::membership::upgrade::Replica;
use crate::node::Node;
use crate::state::{State, comes_with_upgrade};

/// Each node has its own histories, so that no subscriber continues with the changes of another database.
pub(super) struct Readers {
    feeds: Arc<Feeds>,
    nodes: Mutex<Vec<(Weak<Node>, Arc<NodeHistories>)>>,
}

pub(super) struct NodeHistories {
    pub feeds: BTreeMap<String, History<FeedChange>>,
    pub events: History<StoredEvent>,
}

impl Readers {
    pub fn new(feeds: Arc<Feeds>) -> Readers {
        Readers { feeds, nodes: Mutex::default() }
    }

    pub fn on(&self, node: &Arc<Node>) -> Arc<NodeHistories> {
        let mut nodes = self.nodes.lock();
        nodes.retain(|(known, _)| known.strong_count() > 0);
        if let Some((_, histories)) = nodes.iter().find(|(known, _)| known.as_ptr() == Arc::as_ptr(node)) {
            return histories.clone();
        }
        let histories = Arc::new(NodeHistories { feeds: self.feeds.histories(), events: events::history() });
        nodes.push((Arc::downgrade(node), histories.clone()));
        histories
    }
}

/// # Change feeds
impl State {
    /// Subscribes to one of the application's change feeds, starting with the first change after this call.
    ///
    /// ```
    /// # async fn example(state: microcluster::State) -> microcluster::Result<()> {
    /// let mut changes = state.feed("inventory").await?;
    /// loop {
    ///     let change = changes.next().await?;
    ///     println!("{}: {:?} {}", change.number, change.kind, change.key);
    /// }
    /// # }
    /// ```
    ///
    /// # Errors
    /// 503 while the daemon is not a cluster member, is waiting for an upgrade, or has no quorum.
    #[doc(alias = "subscribe")]
    pub async fn feed(&self, name: &str) -> Result<Follower<FeedChange>, Error> {
        self.follow(name, None).await
    }

    /// Resumes a change feed after the last sequence number that the caller has seen. Works on any member.
    ///
    /// # Errors
    /// Same as [`State::feed`], or 410 if some changes after that number are no longer retained.
    pub async fn feed_after(&self, name: &str, number: i64) -> Result<Follower<FeedChange>, Error> {
        self.follow(name, Some(number)).await
    }

    async fn follow(&self, name: &str, after: Option<i64>) -> Result<Follower<FeedChange>, Error> {
        let node = self.node()?;
        node.upgrades.check(Replica::Serving)?;
        let histories = self.built_in::<Readers>().on(&node);
        let missing =
            || Error::internal(format!("the application has no feed {name:?}; declare it with Builder::feed"));
        let feed = histories.feeds.get(name).ok_or_else(missing)?;
        if node.upgrades.coming().is_some() {
            node.app_db.linearize().await?;
            if !Feeds::has_table(&node.app_db, name).await? {
                return Err(comes_with_upgrade(&node, &format!("the feed {name}")));
            }
        }
        Ok(feed.follow(&node.app_db, after).await?)
    }
}
