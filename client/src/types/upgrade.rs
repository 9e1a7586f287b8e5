//! Where an upgrade of the cluster stands.

use serde::{Deserialize, Serialize};

use crate::Name;

/// The state of an upgrade, as one member sees it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct UpgradeReport {
    /// The cluster has the newest versions of any member. Members that it went on without may still lack them.
    pub is_complete: bool,
    /// The member that answers has done its part, and no update is about to be applied: the next member can restart.
    pub is_settled: bool,
    /// The versions that the cluster has, in words.
    pub cluster: String,
    /// The newest versions of any member, in words.
    pub target: String,
    /// The members, by name.
    pub members: Vec<UpgradeMember>,
    /// The member that is best upgraded next.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next: Option<Name>,
    /// The members that the upgrade waits for, and that do not answer.
    pub blocked_by: Vec<Name>,
    /// Why the last try to apply the updates failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// What clients will notice of the remaining steps, in sentences.
    pub pauses: Vec<String>,
}

/// One member during an upgrade.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct UpgradeMember {
    /// Its name.
    pub name: Name,
    /// The version of its product. Left out if it does not answer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// It has the newest schema, API extensions and SQLite of any member.
    pub is_upgraded: bool,
    /// The upgrade goes on, or went on, without it.
    pub is_left_out: bool,
    /// It answers now.
    pub answers: bool,
    /// Its product has started.
    pub serves: bool,
    /// It is a voter.
    pub votes: bool,
    /// It is the leader.
    pub leads: bool,
}

impl UpgradeMember {
    /// A member that is not upgraded, and does not answer.
    #[must_use]
    pub fn new(name: Name) -> Self {
        UpgradeMember {
            name,
            version: None,
            is_upgraded: false,
            is_left_out: false,
            answers: false,
            serves: false,
            votes: false,
            leads: false,
        }
    }
}

/// Lets an upgrade go on.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct UpgradeRequest {
    /// The members that the upgrade no longer waits for, as long as they do not answer.
    pub without: Vec<Name>,
}
