//! The progress of work whose duration grows with the database.

use std::fmt;

use serde::{Deserialize, Serialize};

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
