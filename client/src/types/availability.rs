//! Which failures and shutdowns a cluster survives.

use serde::{Deserialize, Serialize};

use crate::Name;

/// The failures that would leave the cluster with a quorum now, according to its leader.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct FaultTolerance {
    /// How many more members can fail simultaneously, whichever they are.
    pub members: u64,
    /// The failure domains of which any one can fail.
    pub domains: Vec<u64>,
    /// The failure domains without which there is no quorum.
    pub critical_domains: Vec<u64>,
    /// The failure domains whose loss costs the quorum if the voters without a domain are in them. Omitted if empty.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub uncertain_domains: Vec<u64>,
    /// The members without a failure domain, if others have one. Omitted if empty.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub members_without_domain: Vec<Name>,
    /// The voters of a better placement that the cluster has not reached. Empty if there is none.
    pub better_voters: Vec<Name>,
}

/// The options of a shutdown.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct ShutdownRequest {
    /// Do not pass the member's vote to another member.
    pub keep_vote: bool,
    /// Reject the shutdown of a voter if the cluster would have no quorum without it.
    pub require_quorum: bool,
}

/// What a shutdown means for the cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct ShutdownReport {
    /// The member stops with its vote, and the other voters have no quorum.
    pub loses_quorum: bool,
    /// If the member stops with its vote and has peers: the voters that are stopping or unreachable, including itself.
    pub missing_voters: Vec<Name>,
    /// If the member stops with its vote: why other voters do not count, in human-readable form. Omitted if empty.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub quorum_risks: Vec<String>,
}
