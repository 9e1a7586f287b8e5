//! Messages about the cluster's write lock. Members send them only from
//! [`Level::WRITE_LOCK`](crate::Level::WRITE_LOCK) on.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::request::{Outcome, Request};

/// What the leader needs to know about a plain write, apart from its SQL. Not logged.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Terms {
    /// Describes the caller, for the list of running statements.
    pub client: String,
    /// How long the write may execute.
    pub execution: Duration,
    /// How long it may wait for the write lock.
    pub queue: Duration,
}

/// A member's call to the leader about the write lock.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum LockCall {
    /// Waits for the lock, for at most `queue`.
    Acquire { queue: Duration },
    /// Extends a lease.
    Renew { lease: u64 },
    /// Logs the writes and releases the lock.
    Commit(TransactionGroup),
    /// Releases the lock without a write.
    Release { lease: u64 },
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
    Granted(Grant),
    Committed(Outcomes),
    /// The lease was renewed or released.
    Done,
}

/// The write lock, granted to a member.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Grant {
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
            LockCall::Commit(group) => group.requests.iter().map(Request::size).sum(),
            LockCall::Acquire { .. } | LockCall::Renew { .. } | LockCall::Release { .. } => 0,
        }
    }
}
