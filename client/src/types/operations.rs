//! An application's requests: those that are running on a member, and those whose outcome the cluster records.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::Timestamp;

/// A mutating request whose handler is running.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct RunningRequest {
    /// The member that runs the handler.
    pub member: String,
    /// The method and the route's path, such as `POST /1.0/disks/{name}`.
    pub route: String,
    /// Who has sent it. Empty for users other than admins.
    pub caller: String,
    /// How long the handler has been running, in milliseconds.
    pub elapsed_ms: u64,
}

/// The record of a tracked request, or of a write with an idempotency key.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct OperationRecord {
    /// Identifies it in the cluster. Later operations have higher IDs.
    pub id: u64,
    /// The request's `Idempotency-Key`. Omitted if it had none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// Who has sent it.
    pub caller: String,
    /// The method and the path, without the query.
    pub request: String,
    /// The member that has started the handler.
    pub member: String,
    /// The lock that it holds while it runs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lock: Option<String>,
    /// Whether it has an outcome.
    pub state: OperationState,
    /// The HTTP status of its response, once it has finished.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub status: Option<u16>,
    /// Why it was interrupted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cause: Option<String>,
    /// When it started.
    pub started_at: Timestamp,
    /// When it finished, or when the interruption was recorded.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ended_at: Option<Timestamp>,
    /// The last progress that its handler has reported.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub progress: Option<OperationProgress>,
    /// When its handler was first asked to stop. The handler may ignore that.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cancel_requested_at: Option<Timestamp>,
}

/// How far the handler of a tracked request has got.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct OperationProgress {
    /// What the handler is doing, in its own words.
    pub step: String,
    /// The units of this step that are done.
    pub done: u64,
    /// All units of this step; 0 if their number is unknown.
    pub total: u64,
}

/// The state of an [`OperationRecord`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum OperationState {
    /// Its member has reported no outcome. That member may be down.
    Running,
    /// The handler has responded, with any status.
    Finished,
    /// It has no response, and may have done any part of its work.
    Interrupted,
    /// Its write was committed, and then undone by a restore.
    Undone = 4,
    /// Its write was committed, but a restore has replaced the tables with ones that may lack it.
    #[serde(rename = "possibly-undone")]
    PossiblyUndone = 5,
    /// A state from a later version.
    #[default]
    #[serde(other)]
    // Serde needs this variant last, and its number is stable.
    Unknown = 3,
}

/// The response of `GET /core/1.0/operations`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct OperationList {
    /// The running operations and then the others, each with the newest first.
    pub operations: Vec<OperationRecord>,
    /// Whether there are more than the limit allows.
    pub is_truncated: bool,
}

impl OperationProgress {
    /// A report that `done` of `total` units are done.
    #[must_use]
    pub fn new(step: impl Into<String>, done: u64, total: u64) -> OperationProgress {
        OperationProgress { step: step.into(), done, total }
    }

    /// The share that is done, from 0 to 100. `None` if the total is unknown.
    #[must_use]
    pub fn percent(&self) -> Option<u8> {
        let percent = (u128::from(self.done.min(self.total)) * 100).checked_div(self.total.into())?;
        percent.try_into().ok()
    }
}

impl fmt::Display for OperationProgress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let OperationProgress { step, done, total } = self;
        match self.percent() {
            Some(percent) => write!(f, "{step}: {done} of {total} ({percent}%)"),
            None if *done > 0 => write!(f, "{step}: {done}"),
            None => f.write_str(step),
        }
    }
}

impl fmt::Display for RunningRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let RunningRequest { member, route, caller, elapsed_ms } = self;
        let from = if caller.is_empty() { "" } else { " from " };
        write!(f, "{route}{from}{caller}, running on {member} for {} s", elapsed_ms / 1000)
    }
}
