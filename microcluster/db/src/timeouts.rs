//! The timeouts of elections, reads and writes, and their defaults.

use std::time::Duration;

use crate::state::work_unit::TIMEOUT_MAX;

/// How long an interactive transaction may run, or be idle, while no other write waits.
pub(crate) const UNCONTENDED_MAX: Duration = Duration::from_mins(1);

/// How long a write may wait for the write lock, unless the application sets another time.
pub(crate) const DEFAULT_QUEUE_TIMEOUT: Duration = Duration::from_secs(30);

/// Raft timings for a LAN. `Timeouts` extends them by the measured round-trip time.
#[derive(Debug, Clone)]
#[allow(missing_docs)]
pub struct Timings {
    /// How often a leader sends heartbeats. Also how long a follower may take to store the entries of one call.
    pub heartbeat: Duration,
    /// The bounds of the random time that a follower waits before an election. That time begins after the leader's
    /// lease, which is as long as the upper bound.
    pub election: (Duration, Duration),
    /// How long a write or a linearizable read waits for a leader with a quorum.
    pub request: Duration,
    /// How long a read may run.
    pub read: Duration,
    pub writes: WriteTimeouts,
}

/// The timeouts of writes that start on a member, for `Builder::write_timeouts`.
///
/// The cluster executes one write at a time, so these timeouts also limit how long a write can block others.
/// [`Database::with_timeout`](crate::Database::with_timeout) gives a single write more time.
///
/// For an interactive transaction, the default execution and idle timeouts count from the moment that another write
/// waits, and an absolute limit of 60 s applies. A timeout that you set counts whether or not another write waits.
///
/// ```
/// # mod microcluster { pub use microcluster_db as db; }
/// use std::time::Duration;
/// use microcluster::db::WriteTimeouts;
///
/// let timeouts = WriteTimeouts::default().execution(Duration::from_secs(20));
/// ```
///
/// Your own execution timeout replaces the 60 s. The cluster's periodic writes and `microctl status` do not count as
/// waiting. SQLite cannot be interrupted inside one function call, such as `LIKE` on a huge value, so a write can
/// overrun its deadline by the duration of that call. SIGTERM cancels the writes that are still running after 1 s.
///
/// Clients take turns across the cluster, and the application's own tasks are one client. A client that releases the
/// lock lets others go first for as long as it held the lock, up to 10 s. The cluster's own operations go first. If the
/// removal of a user, a credential or an SQL permission has waited for 0.25 s, it cancels the writes of the affected
/// users.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[must_use]
pub struct WriteTimeouts {
    pub(crate) execution: Duration,
    pub(crate) queue: Duration,
    pub(crate) idle: Duration,
    pub(crate) migration: Duration,
    pub(crate) is_execution_set: bool,
    pub(crate) is_idle_set: bool,
}

impl Default for WriteTimeouts {
    fn default() -> Self {
        WriteTimeouts {
            execution: Duration::from_secs(5),
            queue: DEFAULT_QUEUE_TIMEOUT,
            idle: Duration::from_secs(1),
            migration: Duration::from_mins(10),
            is_execution_set: false,
            is_idle_set: false,
        }
    }
}

/// The timeouts of a transaction in which a driver migrates. It may also have to wait for another member's.
pub fn migration_timeouts(timeouts: WriteTimeouts) -> WriteTimeouts {
    timeouts.execution(timeouts.migration).idle(timeouts.migration).queue(timeouts.migration)
}

impl WriteTimeouts {
    /// How long a write or a transaction may run before it fails with [`Error::TooLong`](crate::Error::TooLong).
    /// The default is 5 s.
    pub fn execution(self, timeout: Duration) -> Self {
        WriteTimeouts { execution: timeout.min(TIMEOUT_MAX), is_execution_set: true, ..self }
    }

    /// How long a write may wait for the write lock before it fails with [`Error::Busy`](crate::Error::Busy). The
    /// default is 30 s.
    pub fn queue(self, timeout: Duration) -> Self {
        WriteTimeouts { queue: timeout.min(TIMEOUT_MAX), ..self }
    }

    /// How long a transaction from [`Database::begin`](crate::Database::begin) may be idle between two statements
    /// before it is rolled back. The default is 1 s.
    pub fn idle(self, timeout: Duration) -> Self {
        WriteTimeouts { idle: timeout.min(TIMEOUT_MAX), is_idle_set: true, ..self }
    }

    /// How long the schema migrations of one upgrade may run. The default is 10 minutes.
    pub fn migration(self, timeout: Duration) -> Self {
        WriteTimeouts { migration: timeout.min(TIMEOUT_MAX), ..self }
    }
}

impl Default for Timings {
    fn default() -> Self {
        Timings {
            heartbeat: Duration::from_millis(100),
            election: (Duration::from_millis(200), Duration::from_millis(400)),
            request: Duration::from_secs(10),
            read: Duration::from_secs(30),
            writes: WriteTimeouts::default(),
        }
    }
}
