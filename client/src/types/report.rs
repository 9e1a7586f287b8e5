//! The status of a member with the fields of later versions; the fields of [`DaemonStatus`] are fixed.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::backup::BucketStatus;
use super::daemon::DaemonStatus;
use super::jobs::JobStatus;
use super::lenient;
use super::timestamp::Timestamp;
use crate::{Address, ClusterName, Name};

/// The whole answer of `/core/1.0/daemon/status`. A daemon of an earlier version leaves out newer fields.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct DaemonReport {
    /// The fields of every version.
    #[serde(flatten)]
    pub status: DaemonStatus,
    /// The upgrade that this member waits for. Left out while its database serves requests.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub upgrade: Option<UpgradeStatus>,
    /// The upgrade that this member has and its cluster lacks, while the member serves with the older versions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub coming_upgrade: Option<UpgradeStatus>,
    /// The version of SQLite with which this member applies statements.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sqlite: Option<String>,
    /// Additional servers that do not listen. The daemon keeps trying to open them.
    #[serde(default, deserialize_with = "lenient::null_default", skip_serializing_if = "BTreeMap::is_empty")]
    pub closed_servers: BTreeMap<Name, ClosedServer>,
    /// The jobs of the cluster by name.
    #[serde(default, deserialize_with = "lenient::null_default", skip_serializing_if = "BTreeMap::is_empty")]
    pub jobs: BTreeMap<String, JobStatus>,
    /// The checks of `/readyz` that fail, by name, with their reasons.
    #[serde(default, deserialize_with = "lenient::null_default", skip_serializing_if = "BTreeMap::is_empty")]
    pub failed_checks: BTreeMap<String, String>,
    /// The backups that this member makes by itself. Left out if it makes none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backups: Option<BackupStatus>,
    /// The members that answer this one, and that do not reach it at its cluster address.
    #[serde(default, deserialize_with = "lenient::null_default", skip_serializing_if = "Vec::is_empty")]
    pub not_reached_by: Vec<Name>,
    /// The name that people have given to the cluster. Left out if it has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_name: Option<ClusterName>,
    /// The backups of the cluster in S3. Left out if this member has no bucket.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bucket: Option<BucketStatus>,
    /// The issuers of OpenID Connect whose keys this member cannot read, by name, with the reasons.
    #[serde(default, deserialize_with = "lenient::null_default", skip_serializing_if = "BTreeMap::is_empty")]
    pub failed_issuers: BTreeMap<Name, String>,
}

/// The backups that a member makes by itself.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct BackupStatus {
    /// When the newest one was made.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub newest: Option<Timestamp>,
    /// Why there is no new one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

impl BackupStatus {
    /// What a member says of its backups.
    #[must_use]
    pub fn new(newest: Option<Timestamp>, error: Option<String>) -> Self {
        BackupStatus { newest, error }
    }
}

/// An upgrade that a member waits for.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct UpgradeStatus {
    /// The members that must be upgraded first.
    #[serde(deserialize_with = "lenient::null_default")]
    pub members: Vec<Name>,
    /// Why the last try to apply the updates failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

impl UpgradeStatus {
    /// An upgrade that waits for these members, with the error of the last try.
    #[must_use]
    pub fn new(members: Vec<Name>, error: Option<String>) -> Self {
        UpgradeStatus { members, error }
    }
}

/// An additional server that does not listen.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct ClosedServer {
    /// The address that the server should listen on.
    pub address: Address,
    /// Why the server does not listen.
    pub reason: String,
}

impl DaemonReport {
    /// A report with only the fields of every version.
    #[must_use]
    pub fn new(status: DaemonStatus) -> Self {
        DaemonReport {
            status,
            upgrade: None,
            coming_upgrade: None,
            sqlite: None,
            closed_servers: BTreeMap::new(),
            jobs: BTreeMap::new(),
            failed_checks: BTreeMap::new(),
            backups: None,
            not_reached_by: Vec::new(),
            cluster_name: None,
            bucket: None,
            failed_issuers: BTreeMap::new(),
        }
    }
}

impl ClosedServer {
    /// A server that does not listen on `address`, with the reason.
    #[must_use]
    pub fn new(address: Address, reason: impl Into<String>) -> Self {
        ClosedServer { address, reason: reason.into() }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn earlier_daemons_and_clients_leave_out_the_new_fields() {
        let old = json!({
            "name": "c1", "address": "127.0.0.1:9001", "version": "1", "ready": true, "role": "voter", "leader": null, "quorum": true,
            "database": {"state": "leader", "term": 1, "last_log_index": u64::MAX, "applied_index": 4}, "members": 1, "certificates": [],
        });
        let mut report: DaemonReport = serde_json::from_value(old.clone()).unwrap();
        assert_eq!(serde_json::to_value(&report).unwrap(), old);
        let closed = ClosedServer::new("127.0.0.1:9443".parse().unwrap(), "its port is taken");
        report.closed_servers.insert("metrics".parse().unwrap(), closed);
        let new = serde_json::to_value(&report).unwrap();
        assert_eq!(new["closed_servers"]["metrics"]["reason"], "its port is taken");
        assert_eq!(serde_json::from_value::<DaemonReport>(new.clone()).unwrap(), report);
        assert_eq!(
            serde_json::from_value::<DaemonStatus>(new).unwrap(),
            report.status,
            "an earlier client reads the new answer"
        );
    }
}
