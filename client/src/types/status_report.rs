//! The status of a member.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::backup::BucketStatus;
use super::cluster::Role;
use super::daemon::{CertificateExpiry, DatabaseStatus, Leader};
use super::event::ClusterEvent;
use super::jobs::{JobStatus, TaskStatus};
use super::lenient;
use super::sql::RunningStatement;
use super::timestamp::Timestamp;
use crate::{Address, ClusterName, Name};

/// The status of a member, available to other members and to local callers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct DaemonStatus {
    /// The member's name.
    pub name: Name,
    /// Its cluster address.
    pub address: Address,
    /// The application version.
    pub version: String,
    /// Whether the member has started, has a quorum, keeps up with the leader, and can apply writes. False while its
    /// database is unusable, or has diverged and another member serves in its place.
    pub ready: bool,
    /// The member's role in Raft.
    pub role: Role,
    /// The leader, if this member knows it.
    pub leader: Option<Leader>,
    /// Whether a quorum is reachable.
    pub quorum: bool,
    /// This member's copy of the replicated database.
    pub database: DatabaseStatus,
    /// The number of members in the cluster.
    pub members: u64,
    /// When the certificates of this member expire.
    #[serde(default, deserialize_with = "lenient::null_default")]
    pub certificates: Vec<CertificateExpiry>,
    /// The upgrade that this member is waiting for. Omitted while its database serves requests.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub upgrade: Option<UpgradeStatus>,
    /// An upgrade that is installed on this member but not yet applied to the cluster. The member keeps
    /// serving at the older versions meanwhile.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub coming_upgrade: Option<UpgradeStatus>,
    /// The SQL functions and collations that only some members declare, according to this member's replica.
    #[serde(default, deserialize_with = "lenient::null_default", skip_serializing_if = "Vec::is_empty")]
    pub declaration_differences: Vec<crate::DeclarationDifference>,
    /// The version of SQLite with which this member applies statements.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sqlite: Option<String>,
    /// Additional servers that are not listening. The daemon keeps trying to open them.
    #[serde(default, deserialize_with = "lenient::null_default", skip_serializing_if = "BTreeMap::is_empty")]
    pub closed_servers: BTreeMap<Name, ClosedServer>,
    /// The jobs of the cluster by name.
    #[serde(default, deserialize_with = "lenient::null_default", skip_serializing_if = "BTreeMap::is_empty")]
    pub jobs: BTreeMap<String, JobStatus>,
    /// The failing `/readyz` checks by name, with the reasons.
    #[serde(default, deserialize_with = "lenient::null_default", skip_serializing_if = "BTreeMap::is_empty")]
    pub failed_checks: BTreeMap<String, String>,
    /// The status of this member's scheduled backups. Omitted if none are configured.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backups: Option<BackupStatus>,
    /// The members that this member can reach, but that cannot reach it at its cluster address.
    #[serde(default, deserialize_with = "lenient::null_default", skip_serializing_if = "Vec::is_empty")]
    pub not_reached_by: Vec<Name>,
    /// The machines that have a row in `core_machines`, but are not members.
    #[serde(default, deserialize_with = "lenient::null_default", skip_serializing_if = "Vec::is_empty")]
    pub absent_machines: Vec<Name>,
    /// The cluster's display name. Omitted if it has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_name: Option<ClusterName>,
    /// The status of the cluster's S3 backups. Omitted if this member has no bucket configured.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bucket: Option<BucketStatus>,
    /// The OIDC issuers whose keys this member cannot fetch, by name, with the reasons.
    #[serde(default, deserialize_with = "lenient::null_default", skip_serializing_if = "BTreeMap::is_empty")]
    pub failed_issuers: BTreeMap<Name, String>,
    /// The writes on any member that have been running for more than two seconds. Their SQL and client are omitted
    /// for users other than admins.
    #[serde(default, deserialize_with = "lenient::null_default", skip_serializing_if = "Vec::is_empty")]
    pub slow_writes: Vec<RunningStatement>,
    /// Why the member is too far behind to be ready, such as "is busy applying a long write".
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lag: Option<String>,
    /// When each of the `certificates` became valid, by name.
    #[serde(default, deserialize_with = "lenient::null_default", skip_serializing_if = "BTreeMap::is_empty")]
    pub certificates_valid_from: BTreeMap<String, Timestamp>,
    /// For those of the `certificates` whose intermediate or root CA expires first, its subject. Their dates are then
    /// those of that CA.
    #[serde(default, deserialize_with = "lenient::null_default", skip_serializing_if = "BTreeMap::is_empty")]
    pub certificates_limited_by: BTreeMap<String, String>,
    /// The `member-diverged` events of the last day. Each means that acknowledged writes may be lost.
    #[serde(default, deserialize_with = "lenient::null_default", skip_serializing_if = "Vec::is_empty")]
    pub divergences: Vec<ClusterEvent>,
    /// Whether the cluster has ever been recovered from a lost quorum.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_recovered: bool,
    /// The members that have not responded since the last recovery. Without its archive, they can form a second
    /// cluster. Omitted if there was no recovery.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub missed_recovery: Option<Vec<Name>>,
    /// The voters that this member knows only from log entries which it has yet to apply, as after a power loss. Its
    /// list of members lacks them.
    #[serde(default, deserialize_with = "lenient::null_default", skip_serializing_if = "Vec::is_empty")]
    pub unlisted_voters: Vec<Name>,
    /// While the voters are changing: the old and the new ones. A quorum needs a majority of each.
    #[serde(default, deserialize_with = "lenient::null_default", skip_serializing_if = "Vec::is_empty")]
    pub joint_voters: Vec<Vec<Name>>,
    /// The daemons that this member has met on the other side of a recovery.
    #[serde(default, deserialize_with = "lenient::null_default", skip_serializing_if = "Vec::is_empty")]
    pub other_side: Vec<OtherSideMember>,
    /// The members whose arrival or departure the application has not been told of yet, with the reasons. The daemon
    /// keeps retrying.
    #[serde(default, deserialize_with = "lenient::null_default", skip_serializing_if = "BTreeMap::is_empty")]
    pub failed_hooks: BTreeMap<Name, String>,
    /// The hook that is blocking its thread, if that stalls the application or has outlasted the hook's timeout.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub blocked_hook: Option<String>,
    /// The membership changes in progress, by member: "joining", "being rebuilt" or "being removed".
    #[serde(default, deserialize_with = "lenient::null_default", skip_serializing_if = "BTreeMap::is_empty")]
    pub operations: BTreeMap<Name, String>,
    /// The cluster has a leader that joined while this member was down, and that this member therefore does not trust.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_unknown_leader: bool,
    /// A leader is sending to this member, but has not confirmed its quorum in time, as over a congested link.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_unconfirmed_leader: bool,
    /// What running members have recently said about themselves although one side does not trust the other. It is
    /// unverified, and only changes the advice of `status`.
    #[serde(default, deserialize_with = "lenient::null_default", skip_serializing_if = "Vec::is_empty")]
    pub untrusted_peers: Vec<UntrustedPeer>,
    /// The member's background tasks and member jobs that have had an error, by name.
    #[serde(default, deserialize_with = "lenient::null_default", skip_serializing_if = "BTreeMap::is_empty")]
    pub tasks: BTreeMap<String, TaskStatus>,
}

/// A daemon of the same cluster that cannot replicate with the reporting member, because one joined while the other was
/// down.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct UntrustedPeer {
    /// Its name.
    pub name: Name,
    /// Whether it has a quorum.
    pub has_quorum: bool,
    /// The term of its last log entry.
    pub last_log_term: u64,
    /// The index of that entry.
    pub last_log_index: u64,
}

impl UntrustedPeer {
    /// Creates the entry of a daemon whose log ends at this term and index.
    #[must_use]
    pub fn new(name: Name, has_quorum: bool, (last_log_term, last_log_index): (u64, u64)) -> Self {
        UntrustedPeer { name, has_quorum, last_log_term, last_log_index }
    }
}

/// A daemon of the same cluster whose database stems from another recovery than the reporting member's, or from none.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct OtherSideMember {
    /// Its name.
    pub name: Name,
    /// Its cluster address.
    pub address: Address,
    /// Whether the reporting member's side still lists it as a member.
    #[serde(default)]
    pub is_member: bool,
    /// Whether it has responded or called recently.
    #[serde(default)]
    pub is_running: bool,
    /// Whether it is running, and its side has a quorum.
    #[serde(default)]
    pub has_quorum: bool,
    /// Whether its side has the later recovery.
    #[serde(default)]
    pub is_recovered: bool,
    /// Whether it or the reporting member shows that the other side of that recovery was never lost, as after a drill.
    #[serde(default)]
    pub was_recovery_needless: bool,
    /// The member on which the later recovery ran. Omitted if that was not recorded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recovered_on: Option<Name>,
    /// When it ran, by that member's clock.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recovered_at: Option<Timestamp>,
}

impl OtherSideMember {
    /// Creates the entry of a daemon about which nothing else is known.
    #[must_use]
    pub fn new(name: Name, address: Address) -> Self {
        OtherSideMember {
            name,
            address,
            is_member: false,
            is_running: false,
            has_quorum: false,
            is_recovered: false,
            was_recovery_needless: false,
            recovered_on: None,
            recovered_at: None,
        }
    }
}

/// The status of a member's scheduled backups.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct BackupStatus {
    /// When the latest backup was created.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub newest: Option<Timestamp>,
    /// Whether `newest` is absent because the member has not been able to read the directory since its start.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_newest_unknown: bool,
    /// Why new backups are failing.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// How many files in the directory have the name of this member's backups, but are foreign or incomplete.
    pub foreign_files: u64,
}

impl BackupStatus {
    /// Creates a backup status.
    #[must_use]
    pub fn new(newest: Option<Timestamp>, error: Option<String>) -> Self {
        BackupStatus { newest, is_newest_unknown: false, error, foreign_files: 0 }
    }
}

/// A pending upgrade.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct UpgradeStatus {
    /// The members that must be upgraded first.
    #[serde(deserialize_with = "lenient::null_default")]
    pub members: Vec<Name>,
    /// Why the last attempt to apply the schema migrations failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// The checksums of the member's pending SQL migrations without their comments, by `MODULE/NUMBER`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub migrations: BTreeMap<String, String>,
}

impl UpgradeStatus {
    /// Creates the status of an upgrade that is waiting for `members`, with the error of the last attempt.
    #[must_use]
    pub fn new(members: Vec<Name>, error: Option<String>) -> Self {
        UpgradeStatus { members, error, ..Self::default() }
    }
}

/// An additional server that is not listening.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct ClosedServer {
    /// The address that the server should listen on.
    pub address: Address,
    /// Why the server is not listening.
    pub reason: String,
}

impl DaemonStatus {
    /// Creates the status of a member about which nothing else is known.
    #[must_use]
    pub fn new(name: Name, address: Address) -> Self {
        DaemonStatus {
            name,
            address,
            version: String::new(),
            ready: false,
            role: Role::Unset,
            leader: None,
            quorum: false,
            database: DatabaseStatus::default(),
            members: 0,
            certificates: Vec::new(),
            upgrade: None,
            coming_upgrade: None,
            declaration_differences: Vec::new(),
            sqlite: None,
            closed_servers: BTreeMap::new(),
            jobs: BTreeMap::new(),
            failed_checks: BTreeMap::new(),
            backups: None,
            not_reached_by: Vec::new(),
            absent_machines: Vec::new(),
            cluster_name: None,
            bucket: None,
            failed_issuers: BTreeMap::new(),
            slow_writes: Vec::new(),
            lag: None,
            certificates_valid_from: BTreeMap::new(),
            certificates_limited_by: BTreeMap::new(),
            divergences: Vec::new(),
            is_recovered: false,
            missed_recovery: None,
            unlisted_voters: Vec::new(),
            joint_voters: Vec::new(),
            other_side: Vec::new(),
            failed_hooks: BTreeMap::new(),
            blocked_hook: None,
            operations: BTreeMap::new(),
            has_unknown_leader: false,
            has_unconfirmed_leader: false,
            untrusted_peers: Vec::new(),
            tasks: BTreeMap::new(),
        }
    }
}

impl ClosedServer {
    /// Creates the status of a server that is not listening on `address`.
    #[must_use]
    pub fn new(address: Address, reason: impl Into<String>) -> Self {
        ClosedServer { address, reason: reason.into() }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn optional_fields_are_omitted_while_they_are_empty() {
        let brief = json!({
            "name": "c1", "address": "127.0.0.1:9001", "version": "1", "ready": true, "role": "voter", "leader": null, "quorum": true,
            "database": {"state": "leader", "term": 1, "last_log_index": u64::MAX, "applied_index": 4}, "members": 1, "certificates": [],
        });
        let mut report: DaemonStatus = serde_json::from_value(brief.clone()).unwrap();
        assert_eq!(serde_json::to_value(&report).unwrap(), brief);
        let closed = ClosedServer::new("127.0.0.1:9443".parse().unwrap(), "its port is taken");
        report.closed_servers.insert("metrics".parse().unwrap(), closed);
        let full = serde_json::to_value(&report).unwrap();
        assert_eq!(full["closed_servers"]["metrics"]["reason"], "its port is taken");
        assert_eq!(serde_json::from_value::<DaemonStatus>(full).unwrap(), report);
    }
}
