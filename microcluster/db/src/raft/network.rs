//! The Raft transport. One long-lived connection per pair of members and direction multiplexes concurrent calls, in a
//! compact, versioned binary format. Large calls use a second connection.

mod backpressure;
mod call_error;
mod client;
pub(crate) mod connection;
mod link;
pub(crate) mod message;
mod peer_timeout;
pub(crate) mod progress;
mod raft_network;
pub(crate) mod receive_file;
mod recovery_generation;
pub(crate) mod restore_transfer;
pub(crate) mod send_snapshot;
#[cfg(test)]
pub(crate) mod testing;

use std::future::Future;
use std::io;
use std::pin::Pin;

use tokio::io::{AsyncRead, AsyncWrite};

pub(super) use backpressure::Backlog;
#[cfg(test)]
pub(crate) use backpressure::ENTRIES_MAX as BACKLOG_ENTRIES_MAX;
pub(crate) use call_error::{AtAddress, CallError};
pub(crate) use client::{CallSlot, Peers, Route};
#[cfg(feature = "bench")]
pub(crate) use message::put_call;
pub(crate) use message::{Call, Follower, Reply};
pub use peer_timeout::ResponseTimeout;
pub(super) use raft_network::{NetworkFactory, OpenCall, OpenCalls};
pub use recovery_generation::RecoveryGeneration;
pub(crate) use send_snapshot::SnapshotTransfers;

/// A byte stream to another member.
pub trait PeerIo: AsyncRead + AsyncWrite + Send + Unpin + 'static {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin + 'static> PeerIo for T {}

/// An established, authenticated connection to another member.
pub type PeerStream = Box<dyn PeerIo>;

/// The name of the protocol in the `Upgrade` header of the request that opens a [`PeerStream`].
pub const PROTOCOL: &str = "microcluster-raft/1";

/// The cause inside the error of a [`PeerConnector`] if one side does not trust the other.
#[derive(Debug, thiserror::Error)]
#[error("{reason}")]
pub struct NotTrusted {
    /// Which side does not trust the other, and why.
    pub reason: String,
}

/// Opens connections to other members. Implemented above the database, where TLS and HTTP are.
pub trait PeerConnector: Send + Sync + 'static {
    /// Connects to the cluster address `address` (`ip:port`) and upgrades the connection to [`PROTOCOL`].
    ///
    /// # Errors
    /// If the member cannot be reached, is not the expected one, or rejects the upgrade. In the last two cases the
    /// error contains [`NotTrusted`].
    fn connect(&self, address: String) -> Pin<Box<dyn Future<Output = io::Result<PeerStream>> + Send>>;

    /// Like [`connect`](Self::connect), for the node `id`. If the node has moved, this connects to its new address.
    fn connect_node(&self, _id: u64, address: String) -> Pin<Box<dyn Future<Output = io::Result<PeerStream>> + Send>> {
        self.connect(address)
    }
}
