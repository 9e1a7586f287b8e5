//! What a member has seen of the write lock since its database was opened. The daemon exports it as metrics.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::state::work_unit::Stopped;
use crate::support::latencies::{self, RawHistogram};

/// The buckets for the number of requests in a log entry.
const REQUESTS: [f64; 10] = [1.0, 2.0, 4.0, 8.0, 16.0, 32.0, 64.0, 128.0, 256.0, 512.0];

/// The histograms and counters of the write lock.
#[derive(Debug)]
pub struct LockMetrics {
    /// The seconds in a queue: of this member's transactions, and on the leader of all plain writes.
    pub waits: RawHistogram,
    /// The seconds of each turn that this member has served as the leader, including its commits.
    pub turns: RawHistogram,
    /// The plain writes or transactions in each log entry that this member has made.
    pub requests_per_commit: RawHistogram,
    flushes: [AtomicU64; Flush::LABELS.len()],
    rollbacks: [AtomicU64; Rollback::LABELS.len()],
}

/// Why a group has committed its finished transactions before the open one.
#[derive(Clone, Copy)]
pub(super) enum Flush {
    Dependency,
    Delay,
    Statement,
}

/// Why the run of a transaction under the lock was rolled back.
#[derive(Clone, Copy)]
pub(super) enum Rollback {
    Application,
    Cancelled,
    Idle,
    Limit,
    LockLost,
    Timeout,
}

impl Flush {
    const LABELS: [&str; 3] = ["dependency", "delay", "statement"];
}

impl Rollback {
    const LABELS: [&str; 6] = ["application", "cancelled", "idle", "limit", "lock_lost", "timeout"];
}

impl From<Stopped> for Rollback {
    fn from(reason: Stopped) -> Rollback {
        match reason {
            Stopped::Cancelled | Stopped::Abandoned | Stopped::Shutdown => Rollback::Cancelled,
            Stopped::Idle(_) => Rollback::Idle,
            Stopped::LockLost | Stopped::NeedsLock => Rollback::LockLost,
            Stopped::Deadline | Stopped::Contended(_) => Rollback::Timeout,
            _ => Rollback::Limit,
        }
    }
}

impl Default for LockMetrics {
    fn default() -> LockMetrics {
        LockMetrics {
            waits: latencies::times(),
            turns: latencies::times(),
            requests_per_commit: RawHistogram::new(REQUESTS),
            flushes: Default::default(),
            rollbacks: Default::default(),
        }
    }
}

impl LockMetrics {
    /// The number of flushes for each cause.
    pub fn flushes(&self) -> impl Iterator<Item = (&'static str, u64)> {
        Flush::LABELS.into_iter().zip(self.flushes.iter().map(|count| count.load(Ordering::Relaxed)))
    }

    /// The number of rollbacks for each cause.
    pub fn rollbacks(&self) -> impl Iterator<Item = (&'static str, u64)> {
        Rollback::LABELS.into_iter().zip(self.rollbacks.iter().map(|count| count.load(Ordering::Relaxed)))
    }

    pub(super) fn count_flush(&self, cause: Flush) {
        self.flushes[cause as usize].fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn count_rollback(&self, cause: Rollback) {
        self.rollbacks[cause as usize].fetch_add(1, Ordering::Relaxed);
    }
}
