//! The type configuration for openraft.

use std::path::Path;
use std::sync::Arc;
use std::{fmt, io};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use openraft::type_config::alias;
use serde::{Deserialize, Serialize};

use super::snapshot::IncomingSnapshot;
use crate::support::progress::Meter;

/// Identifies a member in Raft. Node ids are allocated through the log and never reused.
pub type NodeId = u64;
/// Reserved node id for a vote that names no candidate.
pub(crate) const NOBODY: NodeId = NodeId::MAX;

openraft::declare_raft_types!(
    /// The type parameters of openraft.
    pub TypeConfig:
        D = Command,
        R = Applied,
        NodeId = NodeId,
        Node = Peer,
);

/// The number of terms in an era: enough for two elections a second for fifteen years. A recovery from a lost quorum
/// begins the next era, so its terms are higher than all earlier votes.
pub(crate) const ERA_TERMS: u64 = 1_000_000_000;

pub(crate) type Entry = alias::EntryOf<TypeConfig>;
pub(crate) type LeaderId = alias::LeaderIdOf<TypeConfig>;
pub(crate) type LogId = alias::LogIdOf<TypeConfig>;
pub(crate) type Vote = alias::VoteOf<TypeConfig>;
pub(crate) type Membership = openraft::Membership<NodeId, Peer>;
pub(crate) type StoredMembership = alias::StoredMembershipOf<TypeConfig>;
pub(crate) type SnapshotMeta = alias::SnapshotMetaOf<TypeConfig>;
pub(crate) type Snapshot = alias::SnapshotOf<TypeConfig, SnapshotData>;

/// A member's name and address, as recorded in the Raft membership.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Peer {
    /// The member's name.
    pub name: String,
    /// The member's cluster address, `ip:port`.
    pub address: String,
}

impl fmt::Display for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.name, self.address)
    }
}

/// An encoded `Batch` of requests. The log, the network and the cache share the buffer, and only `apply` decodes it.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Command(pub Bytes);

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

impl fmt::Debug for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Command({} bytes)", self.0.len())
    }
}

/// The result of an applied entry for openraft, which is empty. The writer thread sends the outcome of a request
/// directly to its caller, which saves two channel hops for each write.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Applied;

/// A snapshot that is sent or received.
#[derive(Debug, Clone)]
pub enum SnapshotData {
    /// The state of the sending member, as it is when the transfer starts.
    Own(Arc<dyn SnapshotSource>),
    /// The file that receives the snapshot.
    Incoming(Arc<IncomingSnapshot>),
}

/// A state that can be copied while it changes.
pub trait SnapshotSource: fmt::Debug + Send + Sync {
    /// Copies the current state into a new file in `dir`, and describes the position of the copy in the log.
    fn copy_to(&self, dir: &Path, meter: &Meter) -> io::Result<(SnapshotMeta, IncomingSnapshot)>;

    /// Pins the current state, and reads it once for its checksum. A slow receiver may need a file in `dir`. Blocks.
    fn stream(&self, dir: &Path, meter: &Meter) -> io::Result<SnapshotStream>;

    /// The approximate size to announce to the receiver.
    fn announced_bytes(&self) -> u64;
}

/// A state at one log index, as the bytes of a SQLite file.
pub struct SnapshotStream {
    pub(crate) meta: SnapshotMeta,
    pub(crate) size: u64,
    /// CRC-32C.
    pub(crate) checksum: u32,
    /// Reads block, and so may dropping it.
    pub(crate) bytes: Box<dyn io::Read + Send>,
    /// Keeps the reader from holding the write-ahead log, for as long as it is polled.
    pub(crate) upkeep: BoxFuture<'static, ()>,
}
