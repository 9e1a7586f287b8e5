//! Pings other members over the Raft transport, and classifies the failures.

use std::time::Duration;

use super::Database;
use crate::entry::NodeId;
use crate::raft::{AtAddress, Call, CallError, Lag, Pong, Reply, ResponseTimeout};
use crate::support::internal_handle::Internal;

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
