//! Replicas whose rows differ, as a member reports them in its health record.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

/// What a member knows about replicas that differ.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct DivergenceReport {
    /// How the member knows that its own rows are wrong.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// The log index of the write that has marked the member as diverged, if it has failed on this member itself.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failed_write_index: Option<u64>,
    /// The index of the log entry that the member's binary cannot apply, while it waits for another release or for a
    /// voter that has applied the entry.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waits_before_index: Option<u64>,
    /// The members that differed in the last comparison and were not rebuilt since, with the tables that differed.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub differing: BTreeMap<String, Vec<String>>,
    /// The member's diverged replicas that rebuilds have replaced, until an operator dismisses them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub replaced: Vec<ReplacedReplica>,
    /// The writes that were dropped from the cluster's history with `--skip-entry`, until an operator dismisses them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub skipped: Vec<SkippedWrite>,
}

/// A diverged replica that a rebuild has replaced. It may hold rows that the cluster lacks.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct ReplacedReplica {
    /// How the divergence was found.
    pub reason: String,
    /// The tables that differed. Empty if they could not be compared.
    pub tables: Vec<String>,
    /// The directory on the member that holds the replica. Omitted if it was deleted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
}

/// Writes in the Raft log that failed at the same statement, and that an operator has had dropped. They may have been
/// acknowledged.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct SkippedWrite {
    /// The log entry of the first write.
    pub first_index: u64,
    /// The log entry of the last write.
    pub last_index: u64,
    /// The number of writes. Each was dropped with all its statements.
    pub count: u64,
    /// The statement that failed, without its values.
    pub statement: String,
    /// Its error.
    pub cause: String,
    /// Where the log with these writes is kept.
    pub kept_in: String,
}

impl fmt::Display for SkippedWrite {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let SkippedWrite { first_index, last_index, count, statement, cause, kept_in } = self;
        match count {
            1 => write!(f, "skipped a write of log entry {first_index}")?,
            _ => write!(f, "skipped {count} writes of log entries {first_index} to {last_index}")?,
        }
        write!(
            f,
            ", which may have been acknowledged and failed ({cause}) in: {statement}. The old data is in {kept_in}"
        )
    }
}
