//! Backup metadata, restore results and the status of S3 backups.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{SkippedWrite, lenient};
use crate::{Address, Fingerprint, Name, Timestamp};

/// The metadata of a backup, stored as the first file in the archive.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct BackupDescription {
    /// The version of the backup format.
    pub format: u32,
    /// When the backup was created.
    pub made_at: Timestamp,
    /// The member that created it.
    pub made_by: Name,
    /// The application version.
    pub version: String,
    /// The fingerprint of the cluster certificate.
    pub cluster: Fingerprint,
    /// The members of the cluster with their addresses.
    #[serde(default, deserialize_with = "lenient::null_default")]
    pub members: BTreeMap<Name, Address>,
    /// The Raft term of the last log entry in the backup.
    pub log_term: u64,
    /// The index of the last log entry in the backup.
    pub log_index: u64,
    /// The number of applied schema migrations: `internal` for the daemon's own tables, `external` for
    /// the application's, and `module` with a name for each module's.
    #[serde(default, deserialize_with = "lenient::null_default")]
    pub schema: BTreeMap<String, u64>,
    /// The size of the database in bytes.
    pub database_bytes: u64,
    /// Identifies the cluster and its incarnation, which changes with each recovery from a lost quorum. Absent in
    /// older backups.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
    /// The version of microcluster in the application. Absent in older backups.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sdk_version: Option<String>,
    /// The writes that point-in-time recovery has dropped from this state.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub skipped_writes: Vec<SkippedWrite>,
    /// The addresses of the corrupt objects that point-in-time recovery has bypassed. The state is complete.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub corrupt_objects: Vec<String>,
}

impl BackupDescription {
    /// Creates a description with only the required fields.
    #[must_use]
    pub fn new(format: u32, made_at: Timestamp, made_by: Name, cluster: Fingerprint) -> Self {
        BackupDescription {
            format,
            made_at,
            made_by,
            version: String::new(),
            cluster,
            members: BTreeMap::new(),
            log_term: 0,
            log_index: 0,
            schema: BTreeMap::new(),
            database_bytes: 0,
            owner: None,
            sdk_version: None,
            skipped_writes: Vec::new(),
            corrupt_objects: Vec::new(),
        }
    }
}

/// How a file is restored.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct RestoreOptions {
    /// Whether a backup also brings its users, and the cluster certificate that they trust.
    pub with_users: bool,
    /// Only for a bootstrap: whether the new cluster keeps the backup's settings of placement, and gives each member
    /// the labels, "never vote" and "never lead" that its name had.
    pub with_members: bool,
    /// How many of the application's migrations an SQLite database or an SQL script has. Inferred by default.
    pub schema_version: Option<u64>,
    /// The IDs of the migrations that the release has only edited since the backup, from the error of an earlier
    /// attempt.
    pub accepted_changes: Vec<String>,
    /// Whether access may return that the cluster does not grant now, such as a deleted service account or role
    /// binding. Otherwise such a restore fails with 409, and the error names the access.
    pub accepts_access: bool,
    /// Whether an SQLite database or an SQL script keeps its own definitions. Otherwise its rows are copied into the
    /// application's tables, and the restore fails with 400 if they do not fit.
    pub accepts_definitions: bool,
    /// Whether a counter may issue numbers again because the file lacks its row. Otherwise the restore fails with 409.
    pub accepts_repeated_numbers: bool,
    /// Only for a bootstrap: whether the file is restored before the hook `post_bootstrap`, which may then change its
    /// rows, or after it. By default the application decides.
    pub before_hook: Option<bool>,
}

impl RestoreOptions {
    /// The query string of a restore.
    pub(crate) fn query(&self) -> String {
        let mut query = format!("users={}", u8::from(self.with_users));
        query.extend(self.schema_version.map(|version| format!("&schema_version={version}")));
        query.extend(self.with_members.then_some("&members=1"));
        query.extend(self.accepts_access.then_some("&accept_access=1"));
        query.extend(self.accepts_definitions.then_some("&accept_definitions=1"));
        query.extend(self.accepts_repeated_numbers.then_some("&accept_repeated_numbers=1"));
        query.extend(self.before_hook.map(|before| format!("&before_hook={}", u8::from(before))));
        if !self.accepted_changes.is_empty() {
            let encode = |byte: u8| match byte.is_ascii_alphanumeric() {
                true => char::from(byte).to_string(),
                false => format!("%{byte:02X}"),
            };
            query.push_str("&accept_change=");
            query.extend(self.accepted_changes.join(",").bytes().map(encode));
        }
        query
    }
}

/// The result of a restore into a running cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct RestoreReport {
    /// The index of the log entry that restored the tables.
    pub log_index: u64,
    /// The backup's metadata; `null` for an SQLite database or an SQL script.
    pub backup: Option<BackupDescription>,
    /// The members that did not receive the file in time, with the reasons. They catch up from another
    /// member's snapshot.
    #[serde(deserialize_with = "lenient::null_default")]
    pub late_members: BTreeMap<String, String>,
    /// Whether the restored schema is older than the application's, so that the cluster must apply
    /// schema migrations first.
    pub is_upgrading: bool,
    /// How many of the application's migrations an SQLite database or an SQL script had, as stated or inferred. `null`
    /// for a cluster's own file.
    pub schema_version: Option<u64>,
    /// Whether this member kept the replaced tables, which `microctl restore --undo` brings back.
    pub is_kept: bool,
    /// Problems that did not prevent the restore but can cause trouble later, such as orphan rows.
    #[serde(deserialize_with = "lenient::null_default")]
    pub warnings: Vec<String>,
    /// The access that the restored tables grant and the replaced ones did not, such as deleted service accounts and
    /// role bindings.
    #[serde(deserialize_with = "lenient::null_default")]
    pub restored_access: Vec<String>,
    /// For a bootstrap that keeps the members: the failure domains that they had, which each needs for its join.
    #[serde(deserialize_with = "lenient::null_default", skip_serializing_if = "BTreeMap::is_empty")]
    pub failure_domains: BTreeMap<Name, u64>,
}

/// The status of the cluster's S3 backups, as seen by the leader.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct BucketStatus {
    /// The location of the backups: `s3://BUCKET/PREFIX`.
    pub address: String,
    /// When the latest full backup was created.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub newest_full: Option<Timestamp>,
    /// The latest point in time that can be restored.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restorable_until: Option<Timestamp>,
    /// The latest gap known to a running member.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gap: Option<BackupGap>,
    /// Why uploads to the bucket are failing.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// The settings of the responding member.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub settings: Option<BucketSettings>,
    /// The recoverable time ranges within the retention period, oldest first.
    #[serde(deserialize_with = "lenient::null_default", skip_serializing_if = "Vec::is_empty")]
    pub ranges: Vec<BackupRange>,
    /// For each member with other settings than the leader, or without access to the bucket: what is wrong.
    #[serde(deserialize_with = "lenient::null_default", skip_serializing_if = "Vec::is_empty")]
    pub mismatches: Vec<String>,
    /// Why the responding member could not use the bucket if it became the leader.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub access_error: Option<String>,
    /// Why old backups are not deleted. This is expected with Object Lock, and is not a failure.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deletion_error: Option<String>,
    /// The last time that objects had disappeared before retention would delete them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub loss: Option<BackupIncident>,
    /// The last time that another cluster, or a copy of this one, had written to the prefix.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub foreign_writer: Option<BackupIncident>,
    /// What a takeover would displace, and how to get that back. In the response to a takeover: what it has displaced.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub takeover_warning: Option<String>,
}

/// A member's settings for backups to S3.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct BucketSettings {
    /// Identifies the encryption key without revealing it. Absent if backups are not encrypted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_id: Option<String>,
    /// The interval between full backups.
    pub full_interval_seconds: u64,
    /// How many full backups retention keeps.
    pub fulls_kept: u64,
    /// The interval between log uploads.
    pub log_interval_ms: u64,
}

/// A time range in which every point in time can be restored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct BackupRange {
    /// The start of the range.
    pub from: Timestamp,
    /// The end of the range.
    pub until: Timestamp,
    /// The number of full backups in the range.
    pub full_backups: u64,
}

impl BackupRange {
    /// Creates a range.
    #[must_use]
    pub fn new(from: Timestamp, until: Timestamp, full_backups: u64) -> Self {
        BackupRange { from, until, full_backups }
    }
}

/// An unexpected change that the leader found in the bucket.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct BackupIncident {
    /// When the leader found it.
    pub at: Timestamp,
    /// What happened, and what to do.
    pub message: String,
}

impl BackupIncident {
    /// Creates an incident.
    #[must_use]
    pub fn new(at: Timestamp, message: String) -> Self {
        BackupIncident { at, message }
    }
}

/// A period for which point-in-time recovery is impossible, because its log is missing from the bucket.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct BackupGap {
    /// The last restorable point in time before the gap.
    pub since: Timestamp,
    /// The first restorable point in time after the gap.
    pub until: Timestamp,
}

impl BackupGap {
    /// Creates the gap between two restorable points in time.
    #[must_use]
    pub fn new(since: Timestamp, until: Timestamp) -> Self {
        BackupGap { since, until }
    }
}
