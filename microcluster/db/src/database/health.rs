//! Probes the other members, gives the verdicts on them, and keeps the cluster time.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use super::Database;
use crate::entry::NodeId;
use crate::raft::{Heartbeat, PeerVerdict, ProbeError, Response, ResponseTimeout};
use crate::support::internal_handle::{AsInternal, Internal};

/// The health of the members.
impl Internal<Database> {
    /// Probes node `id` at `address`, and waits until it responds or is considered unresponsive.
    ///
    /// # Errors
    /// If the member does not respond, or a different server does.
    pub async fn probe(&self, id: NodeId, address: &str, time_limit: ResponseTimeout) -> Result<Response, ProbeError> {
        self.inner.consensus.probe(id, address, time_limit).await
    }

    /// On the leader: probes the members concurrently, and counts the results towards the lasting verdicts.
    pub async fn heartbeat(&self, heartbeat: &Heartbeat) -> BTreeMap<NodeId, Result<Response, ProbeError>> {
        self.inner.consensus.heartbeat(heartbeat).await
    }

    /// What follows from this member's probes so far. Sends none.
    pub fn verdicts(&self) -> BTreeMap<NodeId, PeerVerdict> {
        self.inner.consensus.verdicts()
    }

    /// Counts a member as unreachable until it responds to a heartbeat.
    pub fn mark_unreachable(&self, id: NodeId) {
        self.inner.consensus.mark_unreachable(id);
    }

    /// Keeps pinging a member, and returns when it stops responding.
    pub async fn gone(&self, id: NodeId, address: &str, time_limit: ResponseTimeout) {
        if id == self.inner.service.node_id {
            return std::future::pending().await;
        }
        self.inner.consensus.peers.gone(id, address, time_limit).await;
    }
}

impl Database {
    /// The time of the cluster, as writes see it with `unixepoch()`: the median of the voters' clocks. A read sees the
    /// clock of this machine, which may be wrong, so compare stored times with this one.
    ///
    /// After a start, this is the machine's clock until a majority of the voters has responded. Writes, linearizable
    /// reads and jobs wait for that, but a handler can start earlier, so let a write get its time from `unixepoch()`.
    ///
    /// ```
    /// # mod microcluster { pub use microcluster_db as db; }
    /// # use microcluster::db::Consistency;
    /// # async fn example(database: microcluster::db::Database) -> Result<(), Box<dyn std::error::Error>> {
    /// let now = database.now().duration_since(std::time::UNIX_EPOCH)?.as_secs();
    /// let held = "SELECT count(*) FROM leases WHERE until > ?1";
    /// let held: Option<i64> = database.query_row(Consistency::Local, held, (now as i64,), |row| row.get(0)).await?;
    /// # let _ = held;
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn now(&self) -> SystemTime {
        UNIX_EPOCH + Duration::from_millis(self.internal().now_ms().unsigned_abs())
    }
}

/// Compares and corrects the members' clocks.
impl Internal<Database> {
    /// The same in milliseconds since 1970.
    pub fn now_ms(&self) -> i64 {
        self.inner.shared.clock.now_ms()
    }

    /// Ends a comparison of the clocks. If it has a result, the cluster time is `ahead_ms` ahead of this machine's
    /// clock. Returns by how much the time has changed.
    pub fn correct_time(&self, ahead_ms: Option<i64>) -> i64 {
        let clock = &self.inner.shared.clock;
        let changed_ms = ahead_ms.map_or(0, |ahead_ms| clock.correct(ahead_ms));
        clock.set_compared(true);
        changed_ms
    }

    /// Waits a short time for the first comparison, which needs a quorum.
    pub async fn clock_compared(&self) {
        self.inner.forwarder.clock_compared().await;
    }
}
