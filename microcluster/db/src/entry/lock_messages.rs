//! Messages about the cluster's write lock.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::precondition::Precondition;
use super::request::{Outcome, Request};
use super::submission::Retired;
use crate::support::client_key::ClientKey;

/// On whose behalf a write waits for the lock.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) enum Claimant {
    /// The write is served in the order of its arrival.
    #[default]
    Unknown,
    /// The cluster's own procedures, which go first.
    Cluster,
    /// The cluster's periodic writes, which start no transaction's timeouts.
    Periodic,
    Client(ClientKey),
}

/// What the leader needs to know about a plain write, apart from its SQL. Not logged.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Terms {
    /// Describes the caller, for the list of running statements.
    pub client: String,
    /// How long the write may execute.
    pub execution: Duration,
    /// How long it may wait for the write lock.
    pub queue: Duration,
    /// Sent after the other fields, in a frame of another kind.
    #[serde(skip)]
    pub claimant: Claimant,
    /// The write runs only if these are true. Sent like the claimant.
    #[serde(skip)]
    pub preconditions: Vec<Precondition>,
}

impl Terms {
    /// For a write without a client, which may wait for `timeout` and then execute for as long.
    pub fn anonymous(timeout: Duration) -> Terms {
        let (client, preconditions) = (String::new(), Vec::new());
        Terms { client, execution: timeout, queue: timeout, claimant: Claimant::Unknown, preconditions }
    }
}

/// A member's call to the leader about the write lock.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum LockCall {
    Acquire(Retired),
    /// Extends a lease.
    Renew {
        lease: u64,
    },
    /// Logs the writes and releases the lock.
    Commit(TransactionGroup),
    /// Releases the lock without a write.
    Release {
        lease: u64,
    },
    /// Waits at most `queue` for the lock, for the transactions of these claimants. `origin` identifies the member.
    Claim {
        origin: u64,
        waiting: Vec<Claimant>,
        queue: Duration,
    },
    /// Replaces the claimants of a `Claim` that is waiting.
    Amend {
        origin: u64,
        waiting: Vec<Claimant>,
    },
    /// Says how long each claimant has just held the lock.
    Charge(Vec<(Claimant, Duration)>),
    /// Like `Commit`, but the member keeps its lease.
    Flush(TransactionGroup),
}

/// The writes of the transactions that a member ran under one lease, in their order.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct TransactionGroup {
    pub lease: u64,
    /// Empty if no transaction wrote. The leader then confirms its leadership instead, which proves that the
    /// transactions read the latest state.
    pub requests: Vec<Request>,
    /// See [`Execution::is_isolated`](super::Execution::is_isolated).
    pub is_isolated: bool,
    /// The group is a retry, and may be in the log already.
    pub resent: bool,
}

/// The leader's response to a [`LockCall`].
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum LockReply {
    Granted(Retired),
    Committed(Outcomes),
    /// The response to a call without a result.
    Done,
    /// The response to a `Claim`.
    Claimed(LockGrant, Shares),
    /// The lease was renewed. Another write has `waited` for this long, if there is one.
    Renewed {
        waited: Option<Duration>,
    },
}

/// What a member needs to know about earlier turns in order to use its own fairly.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Shares {
    /// For how much longer each of its claimants yields to others.
    pub yielding: Vec<(Claimant, Duration)>,
    /// How long any follower may still need for a long write that the leader has just executed.
    pub catch_up: Duration,
}

/// The write lock, granted to a member.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct LockGrant {
    /// Identifies the lease.
    pub lease: u64,
    /// The member is on the latest state once it has applied the log up to this index.
    pub index: u64,
}

/// The outcome of each request of a group, and the log index at which they were decided.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Outcomes {
    pub index: u64,
    pub outcomes: Vec<Outcome>,
}

impl LockCall {
    /// The approximate size in bytes.
    pub fn size(&self) -> usize {
        match self {
            LockCall::Commit(group) | LockCall::Flush(group) => group.requests.iter().map(Request::size).sum(),
            _ => 0,
        }
    }
}
