//! Pings other members over the Raft transport, classifies the failures, and measures clock offsets.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tokio::time::Instant;

use super::Database;
use crate::entry::{NodeId, now_ms};
use crate::raft::{AtAddress, Call, CallError, Lag, Pong, Reply, ResponseTimeout};
use crate::support::internal_handle::{AsInternal, Internal};

/// Why a ping to a member failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum PingError {
    /// The member is unreachable or unresponsive.
    #[error("{detail}")]
    Silent {
        /// What was tried.
        detail: String,
    },
    /// A server responded, but one side does not trust the other's certificate.
    #[error("{detail}")]
    NotTrusted {
        /// Which side does not trust the other.
        detail: String,
    },
    /// A member with a different node id responded.
    #[error("{detail}")]
    OtherNode {
        /// Which member responded.
        detail: String,
    },
    /// The member's database belongs to a different recovery generation.
    #[error("{detail}")]
    OtherRecovery {
        /// How to resolve the mismatch.
        detail: String,
    },
}

/// Asks whether other members respond.
impl Internal<Database> {
    /// Pings node `id` at `address`, and waits until it responds or is considered unresponsive.
    ///
    /// # Errors
    /// If the member does not respond, or a different server does.
    pub async fn ping(&self, id: NodeId, address: &str, time_limit: ResponseTimeout) -> Result<Pong, PingError> {
        if id == self.inner.service.node_id {
            return Ok(Pong { node_id: id, applied_index: *self.inner.shared.applied.borrow() });
        }
        let error = match self.inner.consensus.peers.ask(id, address, Call::Ping, time_limit).await {
            Ok(Reply::Pong(pong)) => return Ok(pong),
            Ok(_) => {
                let detail = format!("the member at {address} sent an unexpected response");
                return Err(PingError::Silent { detail });
            }
            Err(error) => error,
        };
        let detail = error.to_string();
        Err(match error {
            CallError::Unreachable { found: AtAddress::Untrusted, .. } => PingError::NotTrusted { detail },
            CallError::Unreachable { found: AtAddress::OtherNode, .. } => PingError::OtherNode { detail },
            CallError::Unreachable { found: AtAddress::OtherRecovery, .. } => PingError::OtherRecovery { detail },
            _ => PingError::Silent { detail },
        })
    }

    /// Why this member does not keep up with the log.
    pub fn lag(&self) -> Option<Lag> {
        self.inner.consensus.speed().lag
    }

    /// Whether another member could lead, and its [lag](Database::lag). `None` if it does not say.
    pub async fn lag_of(&self, id: NodeId, address: &str, time_limit: ResponseTimeout) -> Option<(bool, Option<Lag>)> {
        if id == self.inner.service.node_id {
            return None;
        }
        match self.inner.consensus.peers.ask(id, address, Call::Speed, time_limit).await {
            Ok(Reply::Speed(report, speed)) => Some((report.is_fit, speed.lag)),
            _ => None,
        }
    }

    /// Keeps pinging a member, and returns when it stops responding.
    pub async fn gone(&self, id: NodeId, address: &str, time_limit: ResponseTimeout) {
        if id == self.inner.service.node_id {
            return std::future::pending().await;
        }
        self.inner.consensus.peers.gone(id, address, time_limit).await;
    }

    /// How long a call to a member has been waiting for a response. `None` if the member has not responded since this
    /// database was opened.
    pub fn silence_of(&self, id: NodeId) -> Option<Duration> {
        self.inner.consensus.peers.silence(id)
    }

    /// Whether a call to a member has been waiting for a response for at least `limit`.
    pub fn is_unresponsive(&self, id: NodeId, address: &str, limit: Duration) -> bool {
        id != self.inner.service.node_id && self.inner.consensus.peers.is_unresponsive(id, address, limit)
    }
}

/// The difference between another clock and this member's, from one response.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClockOffset {
    /// How many milliseconds the other clock is ahead; negative if it is behind.
    pub ahead_ms: i64,
    /// How many milliseconds this may be wrong, because the call and the response may have taken different times.
    pub error_ms: i64,
}

impl ClockOffset {
    /// `other_ms` came in a response that has just arrived, `way` after the call.
    pub fn new(now_ms: i64, other_ms: i64, way: Duration) -> ClockOffset {
        let half = i64::try_from(way.as_millis() / 2).unwrap_or(i64::MAX);
        let asked_between = now_ms.saturating_sub(half);
        ClockOffset { ahead_ms: other_ms.saturating_sub(asked_between), error_ms: half }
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

    /// Corrects the time of the cluster, which is `ahead_ms` ahead of this machine's clock. Returns by how much it has
    /// changed.
    pub fn correct_time(&self, ahead_ms: i64) -> i64 {
        self.inner.shared.clock.correct(ahead_ms)
    }

    /// Says whether the first comparison of the clocks is over. Until then, the application's calls that need a quorum
    /// wait for it.
    pub fn set_clock_compared(&self, is_compared: bool) {
        self.inner.shared.clock.set_compared(is_compared);
    }

    /// Whether no call waits for that comparison.
    pub fn is_clock_compared(&self) -> bool {
        self.inner.shared.clock.is_compared()
    }

    /// Waits a short time for that comparison, which needs a quorum.
    pub async fn clock_compared(&self) {
        self.inner.forwarder.clock_compared().await;
    }

    /// Compares the clock of another member. `None` if it does not respond, and in a cluster with members that do not
    /// know the call.
    pub async fn clock_offset(&self, id: NodeId, address: &str, time_limit: ResponseTimeout) -> Option<ClockOffset> {
        if id == self.inner.service.node_id {
            return Some(ClockOffset::default());
        }
        let sent_at = Instant::now();
        match self.inner.consensus.peers.ask(id, address, Call::Clock, time_limit).await {
            Ok(Reply::Clock(other_ms)) => Some(ClockOffset::new(now_ms(), other_ms, sent_at.elapsed())),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_of_the_call_is_taken_into_account() {
        let offset = |now, other, way| {
            let ClockOffset { ahead_ms, error_ms } = ClockOffset::new(now, other, Duration::from_millis(way));
            (ahead_ms, error_ms)
        };
        assert_eq!(offset(10_000, 10_000, 0), (0, 0));
        assert_eq!(offset(10_000, 9_900, 200), (0, 100), "the other clock was read 100 ms ago");
        assert_eq!(offset(10_000, 5_000, 2_000), (-4_000, 1_000));
        assert_eq!(offset(10_000, i64::MAX, 10), (i64::MAX - 9_995, 5));
    }
}
