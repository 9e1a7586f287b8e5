//! What a backup says of itself, and what a restore reports.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::lenient;
use crate::{Address, Fingerprint, Name, Timestamp};

/// The description of a backup, its first file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct BackupDescription {
    /// The version of the format.
    pub format: u32,
    /// When the backup was made.
    pub made_at: Timestamp,
    /// The member that made it.
    pub made_by: Name,
    /// The version of the product.
    pub version: String,
    /// The certificate of the cluster.
    pub cluster: Fingerprint,
    /// The members of the cluster with their addresses.
    #[serde(default, deserialize_with = "lenient::null_default")]
    pub members: BTreeMap<Name, Address>,
    /// The Raft term of the last log entry in the backup.
    pub log_term: u64,
    /// The index of the last log entry in the backup.
    pub log_index: u64,
    /// How many schema updates the cluster has applied: `internal` for the daemon's own tables, `external` for those
    /// of the product, and `module` with a name.
    #[serde(default, deserialize_with = "lenient::null_default")]
    pub schema: BTreeMap<String, u64>,
    /// The size of the database in the backup.
    pub database_bytes: u64,
}

impl BackupDescription {
    /// A description with only the fields that every backup has.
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
        }
    }
}

/// The result of a restore into a running cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct RestoreReport {
    /// The index of the log entry that has restored the tables.
    pub log_index: u64,
    /// What the backup says of itself; `null` for an SQLite file and for SQL text.
    pub backup: Option<BackupDescription>,
    /// The members that did not get the file in time, with the reasons. They get the state of another member.
    #[serde(deserialize_with = "lenient::null_default")]
    pub late_members: BTreeMap<String, String>,
    /// Whether the tables are older than the product, so that the cluster first applies schema updates.
    pub is_upgrading: bool,
    /// Whether this member keeps the tables that were replaced: `microctl restore --undo` brings them back.
    pub is_kept: bool,
}

/// The backups of a cluster in S3, as the leader knows them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct BucketStatus {
    /// Where the backups are: `s3://BUCKET/PREFIX`.
    pub address: String,
    /// When the newest full backup was made.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub newest_full: Option<Timestamp>,
    /// The last moment that can be restored.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restorable_until: Option<Timestamp>,
    /// The last gap that a running member knows of.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gap: Option<BackupGap>,
    /// Why the bucket does not get what is due.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// A time whose moments cannot be restored, because the bucket lacks its log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct BackupGap {
    /// The last moment before the gap.
    pub since: Timestamp,
    /// The first moment after the gap.
    pub until: Timestamp,
}

impl BackupGap {
    /// The gap between two moments that can be restored.
    #[must_use]
    pub fn new(since: Timestamp, until: Timestamp) -> Self {
        BackupGap { since, until }
    }
}
