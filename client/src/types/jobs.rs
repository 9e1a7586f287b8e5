//! The status of the cluster's jobs, and of each member's background tasks.

use serde::{Deserialize, Serialize};

use super::timestamp::Timestamp;
use crate::Name;

/// The status of an application job, which runs on one member of the cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct JobStatus {
    /// The member that runs the job. Absent while that member is unresponsive, or during failover to another.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub member: Option<Name>,
    /// When the current run started. Absent between runs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub running_since: Option<Timestamp>,
    /// When the last run on this member finished.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ended_at: Option<Timestamp>,
    /// When a persistent job runs next. Absent while it runs or fails, and for other jobs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub due_at: Option<Timestamp>,
    /// When the job started failing. Absent while it is healthy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failing_since: Option<Timestamp>,
    /// The error of the last run. Absent if it succeeded.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// The last error of a background task or a member job on one member.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct TaskStatus {
    /// The last error or panic. It remains after the task has recovered.
    pub last_error: String,
    /// When that error occurred.
    pub failed_at: Timestamp,
    /// Whether the task needs attention. False after a recovery, and while the error may be transient.
    pub is_failing: bool,
    /// Whether the task keeps failing, but `status` only warns of that.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_warning: bool,
    /// How often the task was restarted after a panic.
    pub restarts: u64,
}
