//! Replicas whose rows differ, as a member reports them in its health record.

use std::collections::BTreeMap;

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
    /// The members that differed in the last comparison and were not rebuilt since, with the tables that differed.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub differing: BTreeMap<String, Vec<String>>,
    /// The member's diverged replicas that rebuilds have replaced, until an operator dismisses them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub replaced: Vec<ReplacedReplica>,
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
