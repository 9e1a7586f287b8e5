//! Raft consensus, built on openraft. Only this module holds the openraft handle; higher layers use [`Consensus`].
//!
//! openraft decides when an entry is committed, whether logs match, and when a follower needs a snapshot.
//! `elections`, `check_quorum` and `leadership_transfer` decide who leads. openraft's own versions of them have fixed
//! timeouts, and need calls that the wire format does not have.
//!
//! These mechanisms of openraft are not used either:
//!
//! - Its lease has a fixed length, and the leader accepts no writes once it has expired, as it does between the
//!   responses of distant voters. So that lease never expires here, and `elections` decides when a follower may vote
//!   for another leader. Its PreVote relies on the lease.
//! - Its leadership transfer would skip the wait for the lease. But it would also bypass the checks in `elections`, and
//!   replace neither the choice of a successor nor the pause of writes.
//! - Changing one voter in one entry is unsafe if a member can still campaign after its demotion.
//! - Applying an entry before the local sync would, after a crash, look like a log that has lost entries.
//!
//! To become a follower without a new term, a leader without a quorum votes for the reserved node ID 2⁶⁴ − 1. A leader
//! sends no heartbeats while only its own disk is slow, so that the followers elect another leader.
//!
//! A new leader replicates to non-voters only after it has committed an entry. Otherwise its first entry could reach
//! only a stand-by whose promotion the previous leader has logged. That stand-by could neither campaign nor vote for an
//! older log, and a connected majority would remain without a leader.

mod adaptive_timeouts;
mod check_quorum;
mod elections;
mod group_apply;
mod group_commit;
mod health;
mod leader_call;
mod leader_placement;
pub(crate) mod leader_tracking;
mod leadership_transfer;
pub(crate) mod log_compaction;
mod membership;
pub(crate) mod network;
mod openraft_facade;
mod options;
mod read_index;
mod status;
pub(crate) mod version_floor;

#[cfg(test)]
pub(crate) use adaptive_timeouts::Timeouts;
pub(crate) use group_commit::GroupCommit;
pub use health::{ClockDifference, ClockOffset, Heartbeat, Lag, PeerVerdict, ProbeError, Report, Response};
pub use leader_call::{Attempt, LeaderCall, NoResponse, call_leader};
pub(crate) use leadership_transfer::Successor;
pub use leadership_transfer::Unfit;
pub use log_compaction::LogHold;
#[cfg(test)]
pub(crate) use log_compaction::purge;
#[cfg(test)]
pub(crate) use network::BACKLOG_ENTRIES_MAX;
#[cfg(feature = "bench")]
pub(crate) use network::put_call;
pub(crate) use network::{AtAddress, Call, CallError, CallSlot, Follower, Peers, Reply, Route};
pub use network::{NotTrusted, PROTOCOL, PeerConnector, PeerStream, RecoveryGeneration, ResponseTimeout};
#[cfg(test)]
pub(crate) use openraft_facade::APPEND_ENTRIES_MAX;
pub(crate) use openraft_facade::{Consensus, Start};
pub use options::Options;
pub(crate) use read_index::{ReadIndex, is_majority};
pub use status::{RaftState, Status};
pub use version_floor::VersionSurvey;

use crate::entry::TypeConfig;
use crate::state::StateMachine;

/// A disk counts as hanging once a sync has taken this long.
const SYNC_MAX: std::time::Duration = std::time::Duration::from_secs(5);

type Raft = openraft::Raft<TypeConfig, StateMachine>;
/// An AppendEntries request: the leader's entries, or a heartbeat.
pub(crate) type AppendRequest = openraft::raft::AppendEntriesRequest<TypeConfig>;
