//! A daemon's status, configuration and certificates.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::lenient;
use super::timestamp::Timestamp;
use crate::{Address, Name, Secret};

/// The public status of a daemon.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct ServerStatus {
    /// The member's name, or the host name before initialisation.
    pub name: String,
    /// The cluster address; empty before initialisation.
    #[serde(with = "lenient::empty_none")]
    #[cfg_attr(feature = "schema", schemars(schema_with = "crate::schema::empty_or::<Address>"))]
    pub address: Option<Address>,
    /// The application version.
    pub version: String,
    /// Whether the daemon is a member of a cluster and has started.
    pub ready: bool,
    /// The API extensions that it supports.
    #[serde(deserialize_with = "lenient::null_default")]
    pub extensions: Vec<String>,
}

/// The leader of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct Leader {
    /// Its name.
    pub name: Name,
    /// Its cluster address.
    pub address: Address,
}

impl Leader {
    /// Creates the entry of a leader.
    #[must_use]
    pub fn new(name: Name, address: Address) -> Self {
        Leader { name, address }
    }
}

/// The replicated database of one member.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct DatabaseStatus {
    /// The member's state in Raft: leader, follower, candidate, learner or shutdown.
    pub state: String,
    /// The Raft term.
    pub term: u64,
    /// Index of the last log entry on this member.
    pub last_log_index: u64,
    /// The term of that entry. Members of 0.2.0 omit it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_log_term: Option<u64>,
    /// Index of the last log entry that this member has applied.
    pub applied_index: u64,
}

/// The expiry time of a certificate.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct CertificateExpiry {
    /// `cluster`, `server`, or the name of an additional server.
    pub name: String,
    /// When it expires.
    pub expires_at: Timestamp,
}

impl CertificateExpiry {
    /// Creates the entry of a certificate.
    #[must_use]
    pub fn new(name: String, expires_at: Timestamp) -> Self {
        CertificateExpiry { name, expires_at }
    }
}

/// The configuration of a daemon.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct DaemonConfig {
    /// The member's name. Read-only.
    pub name: Name,
    /// Its cluster address. Read-only.
    pub address: Address,
    /// Additional servers by name.
    #[serde(default, deserialize_with = "lenient::null_default")]
    pub servers: BTreeMap<Name, ServerConfig>,
    /// Members of one failure domain are expected to fail together; 0 means no domain.
    #[serde(default, rename = "failure-domain")]
    pub failure_domain: u64,
}

impl DaemonConfig {
    /// Creates a configuration without additional servers and without a failure domain.
    #[must_use]
    pub fn new(name: Name, address: Address) -> Self {
        DaemonConfig { name, address, servers: BTreeMap::new(), failure_domain: 0 }
    }
}

/// An update to a daemon's configuration. `PATCH` keeps omitted fields; `PUT` clears them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct DaemonConfigUpdate {
    /// The member's name. Read-only: `PUT` rejects a different name, and `PATCH` ignores it.
    #[serde(with = "lenient::empty_none", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(schema_with = "crate::schema::empty_or::<Name>"))]
    pub name: Option<Name>,
    /// The member's cluster address. Read-only: `PUT` rejects a different address, and `PATCH` ignores it.
    #[serde(with = "lenient::empty_none", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(schema_with = "crate::schema::empty_or::<Address>"))]
    pub address: Option<Address>,
    /// All additional servers by name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub servers: Option<BTreeMap<Name, ServerConfig>>,
    /// The failure domain; 0 means no domain.
    #[serde(rename = "failure-domain", skip_serializing_if = "Option::is_none")]
    pub failure_domain: Option<u64>,
}

/// The configuration of an additional server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ServerConfig {
    /// The address that the server listens on.
    pub address: Address,
}

/// A certificate with its private key.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct KeyPair {
    /// The certificate, PEM.
    pub cert: String,
    /// The private key, PEM.
    pub key: Secret,
    /// The certificate of the issuing CA, PEM; may be empty.
    #[serde(deserialize_with = "lenient::null_default")]
    pub ca: String,
}

/// A comparison of the members' databases at one log index.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct Verification {
    /// The log index at which the members were compared.
    pub index: u64,
    /// The SHA-256 of the schema and all rows that a majority of members agree on; empty if there is no
    /// such majority.
    pub digest: String,
    /// The result for each member.
    pub members: Vec<MemberVerdict>,
}

impl Verification {
    /// Creates the result of a comparison.
    #[must_use]
    pub fn new(index: u64, digest: String, members: Vec<MemberVerdict>) -> Self {
        Verification { index, digest, members }
    }
}

/// The state of a repair after one step.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct RepairProgress {
    /// Whether all members have the data of the named member.
    pub is_complete: bool,
    /// A description of the step in progress; empty when the repair is complete.
    pub step: String,
}

impl RepairProgress {
    /// A repair that has finished.
    #[must_use]
    pub fn complete() -> Self {
        RepairProgress { is_complete: true, step: String::new() }
    }

    /// A repair with this step in progress.
    #[must_use]
    pub fn pending(step: impl Into<String>) -> Self {
        RepairProgress { is_complete: false, step: step.into() }
    }
}

/// The result of a comparison for one member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct MemberVerdict {
    /// The member's name.
    pub name: String,
    /// Its cluster address.
    pub address: String,
    /// How the member's database compares with the others.
    pub verdict: Verdict,
    /// The reason for the verdict; may be empty.
    #[serde(default)]
    pub detail: String,
}

impl MemberVerdict {
    /// Creates the result for one member.
    #[must_use]
    pub fn new(name: String, address: String, verdict: Verdict, detail: String) -> Self {
        MemberVerdict { name, address, verdict, detail }
    }
}

/// How a member's database compares with the others.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Verdict {
    /// The database matches the majority.
    Same,
    /// The database differs from the majority.
    Different,
    /// The member cannot read its database.
    #[doc(alias = "Corrupt")]
    Damaged,
    /// The member did not respond in time.
    Unknown,
}
