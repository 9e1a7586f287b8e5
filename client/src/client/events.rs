//! Calls that read and subscribe to cluster events.

use http::Method;

use super::{Client, Follow};
use crate::{ClusterEvent, Error};

/// The route of the events.
const EVENTS: &str = "/core/1.0/events";

impl Client {
    /// Returns the latest `count` cluster events, oldest first.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn newest_events(&self, count: usize) -> Result<Vec<ClusterEvent>, Error> {
        self.query(Method::GET, &format!("{EVENTS}?newest={count}"), ()).await
    }

    /// Subscribes to cluster events, starting after the sequence number `after`. With `None`, only new
    /// events are delivered.
    ///
    /// ```no_run
    /// # async fn example(client: microcluster_client::Client) -> Result<(), microcluster_client::Error> {
    /// let mut events = client.follow_events(None).await?;
    /// loop {
    ///     println!("{}", events.next().await?);
    /// }
    /// # }
    /// ```
    ///
    /// # Errors
    /// As [`Client::follow`].
    #[doc(alias("subscribe_events", "watch_events"))]
    pub async fn follow_events(&self, after: Option<i64>) -> Result<Follow<ClusterEvent>, Error> {
        self.follow(EVENTS, after).await
    }
}
