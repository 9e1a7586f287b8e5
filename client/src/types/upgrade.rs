//! The progress of a rolling upgrade.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::Name;

/// The progress of an upgrade, as seen by one member.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct UpgradeReport {
    /// The cluster is at the newest versions that any member has, and there are no `declaration_differences`. Members
    /// that the upgrade skipped may still be behind.
    pub is_complete: bool,
    /// The responding member has finished its step, it has no `application_problems`, and no migration is about to be
    /// applied. The next member can restart if there are also no `quorum_risks`.
    pub is_settled: bool,
    /// The errors that `status` finds in the responding member, and its member jobs, member tasks and caches that have
    /// not succeeded yet, as sentences. They are listed once the member has otherwise finished its step.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub application_problems: Vec<String>,
    /// The parts of the responding member's application that could not be tested, in human-readable form.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub untested: Vec<String>,
    /// Why the next restart could cost a quorum that the complete cluster would keep, in human-readable form. Empty if
    /// it cannot.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub quorum_risks: Option<Vec<String>>,
    /// The responding member.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reported_by: Option<Name>,
    /// The cluster's current versions, in human-readable form.
    pub cluster: String,
    /// The newest versions on any member, in human-readable form.
    pub target: String,
    /// The members, by name.
    pub members: Vec<UpgradeMember>,
    /// The recommended member to upgrade next.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next: Option<Name>,
    /// The unresponsive members that block the upgrade.
    pub blocked_by: Vec<Name>,
    /// The SQL functions and collations that only some members declare.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub declaration_differences: Vec<DeclarationDifference>,
    /// Why the last attempt to apply the schema migrations failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// Human-readable descriptions of the interruptions that clients will see during the remaining steps.
    pub pauses: Vec<String>,
    /// The application's mutating requests that have been running for ten seconds or more.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub running_requests: Vec<crate::RunningRequest>,
}

/// One member during an upgrade.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct UpgradeMember {
    /// Its name.
    pub name: Name,
    /// Its application version. Omitted if the member is unresponsive.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// Whether it has the newest schema, API extensions and SQLite version of any member. False for an unresponsive
    /// member whose declared SQL functions differ from those of all responsive ones.
    pub is_upgraded: bool,
    /// Whether the upgrade is skipping, or has skipped, this member.
    pub is_left_out: bool,
    /// Whether it is responding.
    pub answers: bool,
    /// Whether its application has started.
    pub serves: bool,
    /// Whether it is a voter.
    pub votes: bool,
    /// Whether it is the leader.
    pub leads: bool,
}

impl UpgradeMember {
    /// Creates the entry of a member that is unresponsive and not upgraded.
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

/// An SQL function or collation that only some members declare. Writes that need it are rejected.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct DeclarationDifference {
    /// The declared name, in lower case.
    pub name: String,
    /// The number of arguments, if only that overload is missing; -1 for an overload that accepts any number.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub arguments: Option<i32>,
    /// The members that lack it, in the order of their latest join or rebuild.
    pub missing_on: Vec<Name>,
    /// The members that declare it, in the same order.
    pub declared_on: Vec<Name>,
}

impl DeclarationDifference {
    /// Creates a difference that lists no members yet.
    #[must_use]
    pub fn new(name: String, arguments: Option<i32>) -> Self {
        DeclarationDifference { name, arguments, ..DeclarationDifference::default() }
    }

    /// What is missing, such as `slug` or `slug with 2 arguments`.
    #[must_use]
    pub fn subject(&self) -> String {
        let name = &self.name;
        match self.arguments {
            None => name.clone(),
            Some(..=-1) => format!("{name} with any number of arguments"),
            Some(1) => format!("{name} with 1 argument"),
            Some(count) => format!("{name} with {count} arguments"),
        }
    }
}

impl fmt::Display for DeclarationDifference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let list = |names: &[Name]| names.iter().map(Name::as_str).collect::<Vec<_>>().join(", ");
        let (subject, declared, missing) = (self.subject(), list(&self.declared_on), list(&self.missing_on));
        write!(
            f,
            "the SQL function or collation {subject} is declared on {declared} but not on {missing}, so writes that \
             need it are rejected"
        )
    }
}

/// A request to let an upgrade proceed without some members.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct UpgradeRequest {
    /// The members to skip for as long as they are unresponsive.
    pub without: Vec<Name>,
}
