//! A member's health record: a test write, pings of its peers, and everything that it knows about itself.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::Name;

/// A member's health record, which is the response of `/core/1.0/daemon/probe`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct MemberProbe {
    /// A write without effect that the member sent through the leader and then applied, at most five seconds ago.
    pub write: ProbeResult,
    /// Pings of the other members, by name. In a cluster of more than nine, a non-voter pings only the voters.
    pub links: BTreeMap<Name, ProbeResult>,
    /// The member's values of the settings that must be equal on all members.
    pub settings: BTreeMap<String, String>,
    /// The settings that the member has rejected at its start, each with the cause and the next step.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub rejected_settings: Vec<String>,
    /// Why the member cannot switch to its next certificate.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub renewal_error: Option<String>,
    /// The member's listeners whose certificates are not valid for their addresses.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub certificate_mismatches: Vec<crate::CertificateMismatch>,
    /// What the member needs, if it cannot apply a committed write.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shortage: Option<String>,
    /// The file operations that fail and are repeated, each with its cause, such as "write its Raft log: …".
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub storage_errors: Vec<String>,
    /// Why the member's database is unusable, if no other member can rebuild it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub damage: Option<String>,
    /// What is corrupt or missing in the member's database, while the member still runs and waits to be rebuilt.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub corruption: Option<String>,
    /// Why that rebuild cannot start yet.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rebuild_obstacle: Option<String>,
    /// The size of the member's write-ahead log and what holds it, if that needs attention.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub large_wal: Option<String>,
    /// Why the member does not keep up with the log: it is catching up, applies a long write, or has a slow disk.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lag: Option<String>,
    /// The late hooks that are failing on the member, by the name of the member that they are about, with the reasons.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub failed_hooks: BTreeMap<Name, String>,
    /// The hook that is blocking its thread, if that stalls the application or has outlasted the hook's timeout.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub blocked_hook: Option<String>,
    /// The failures that the cluster would survive. Only the leader reports them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fault_tolerance: Option<crate::FaultTolerance>,
    /// The member's background tasks and member jobs that have had an error, by name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub tasks: BTreeMap<String, crate::TaskStatus>,
    /// The member's status, with only its own slow writes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub report: Option<Box<crate::DaemonStatus>>,
    /// The disk that holds the member's database.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk: Option<DiskStatus>,
    /// The member's long steps that are running or failing.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub steps: Option<Vec<StepProgress>>,
    /// How many credentials of users expire soon or have expired, with no replacement.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expiring_credentials: Option<u64>,
    /// The certificates that clients would reject or that the member cannot load, by name, with the reasons. Their own
    /// expiry is in `report`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub unusable_certificates: BTreeMap<String, String>,
    /// Those of them that are not valid yet, or whose CA is not. The member's clock may be behind.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub premature_certificates: Vec<String>,
    /// What the member knows about replicas that differ.
    pub divergence: crate::DivergenceReport,
    /// A warning for each applied migration that the member's release has edited or replaced without accepting that.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub changed_migrations: Vec<String>,
    /// The application's mutating requests that have been running on the member for ten seconds or more.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub running_requests: Vec<crate::RunningRequest>,
    /// A warning for each of the first few callers that have reached 80 % of the member's limits for recorded
    /// operations. Only admins see their names.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub operation_limit_warnings: Vec<String>,
    /// The fields of this record that the member could not collect, with the reasons.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub missing: BTreeMap<String, String>,
}

/// The space on the disk that holds a member's database.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct DiskStatus {
    /// The space that the daemon may still use.
    pub free_bytes: u64,
    /// The size of the file system; 0 if it reports none.
    pub size_bytes: u64,
    /// How many more files the daemon may create.
    #[serde(default)]
    pub free_inodes: u64,
    /// The number of inodes of the file system; 0 if it does not count them.
    #[serde(default)]
    pub inodes: u64,
    /// Whether the disk is too full for the writes of clients.
    pub is_full: bool,
    /// Whether it is also too full for log entries.
    pub is_full_for_log: bool,
}

/// The result of a test write or a ping.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct ProbeResult {
    /// The round-trip time in microseconds. Omitted after a failure.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub round_trip_us: Option<u64>,
    /// Why it failed. Omitted after a success.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

impl ProbeResult {
    /// Creates the result of a probe that succeeded.
    #[must_use]
    pub fn succeeded(round_trip: Duration) -> Self {
        ProbeResult { round_trip_us: Some(round_trip.as_micros().try_into().unwrap_or(u64::MAX)), error: None }
    }

    /// Creates the result of a probe that failed.
    #[must_use]
    pub fn failed(error: impl Into<String>) -> Self {
        ProbeResult { round_trip_us: None, error: Some(error.into()) }
    }
}

/// A running step of a snapshot, verification, backup, restore or vacuum.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct StepProgress {
    /// The name of the member.
    pub member: String,
    /// What the member is doing, such as "receiving a snapshot". The wording is not stable.
    pub action: String,
    /// The bytes processed so far.
    pub done_bytes: u64,
    /// An estimate of the total; 0 if there is none.
    pub total_bytes: u64,
    /// Why the member cannot receive a snapshot. The transfer is retried.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// Why the member's database is unusable, while it waits for a majority to rebuild it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub damage: Option<String>,
}

impl fmt::Display for StepProgress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let StepProgress { member, action, .. } = self;
        match (&self.error, self.done_bytes >> 20, self.total_bytes >> 20) {
            (Some(error), ..) => write!(f, "{member} cannot receive a snapshot: {error}"),
            (None, 0, 0) => write!(f, "{member} is {action}"),
            (None, done, 0) => write!(f, "{member} is {action}: {done} MiB"),
            (None, done, total) => write!(f, "{member} is {action}: {done} of {} MiB", total.max(done)),
        }
    }
}
