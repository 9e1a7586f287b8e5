//! The comment in which a dump names its cluster and its schema versions, so that a restore need not infer them.

use std::collections::BTreeMap;

use rusqlite::{Connection, OptionalExtension};
use serde::{Deserialize, Serialize};

use crate::state::versions::feature_level::{Level, level};
use crate::state::versions::module_versions::ModuleVersions;

/// Starts the comment. JSON follows.
const COMMENT: &str = "-- microcluster dump: ";
/// The comment follows `PRAGMA foreign_keys` and `BEGIN`.
const LINE_INDEX: usize = 2;
/// Carries the comment from the script to the preparation of its file, which drops all tables with this prefix.
const TABLE: &str = "microcluster_dump";

/// Where a dump comes from.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DumpOrigin {
    /// The checksum of the cluster certificate. A cluster has an ID only after its first backup.
    cluster: u32,
    /// The rows of `core_schema` for the application and its modules.
    schema: BTreeMap<String, u64>,
}

impl DumpOrigin {
    /// Describes a cluster's state; `None` for any other database.
    pub(crate) fn of_cluster(db: &Connection) -> rusqlite::Result<Option<DumpOrigin>> {
        if !db.table_exists(None, "core_certificates")? {
            return Ok(None);
        }
        let sql = "SELECT CAST(certificate AS BLOB) FROM core_certificates WHERE name = 'cluster'";
        let Some(certificate) = db.query_row(sql, [], |row| row.get::<_, Vec<u8>>(0)).optional()? else {
            return Ok(None);
        };
        let level = level(db)?;
        let schema = level.all_kinds().filter(|(kind, _)| kind == "external" || ModuleVersions::is_kind(kind));
        Ok(Some(DumpOrigin { cluster: crc32c::crc32c(&certificate), schema: schema.collect() }))
    }

    /// The versions of the application and its modules.
    pub fn level(&self) -> Level {
        Level::from_rows(self.schema.clone())
    }

    /// Whether this state has the same cluster certificate.
    pub fn is_of_cluster(&self, db: &Connection) -> rusqlite::Result<bool> {
        Ok(DumpOrigin::of_cluster(db)?.is_some_and(|own| own.cluster == self.cluster))
    }

    /// The line of the dump.
    pub(crate) fn comment(&self) -> String {
        // Serializing strings and numbers to JSON cannot fail.
        format!("{COMMENT}{}\n", serde_json::to_string(self).unwrap_or_default())
    }

    /// Stores the comment in `file`, if the script with this start has one.
    pub(crate) fn store(start: &str, file: &Connection) -> rusqlite::Result<()> {
        let Some(json) = start.lines().nth(LINE_INDEX).and_then(|line| line.strip_prefix(COMMENT)) else {
            return Ok(());
        };
        file.execute_batch(&format!("CREATE TABLE {TABLE} (origin TEXT)"))?;
        file.execute(&format!("INSERT INTO {TABLE} VALUES (?1)"), [json]).map(drop)
    }

    /// Reads what [`DumpOrigin::store`] has stored. A dump with an unreadable comment is like any other script.
    pub(crate) fn stored_in(file: &Connection) -> Option<DumpOrigin> {
        let json: String = file.query_row(&format!("SELECT origin FROM {TABLE}"), [], |row| row.get(0)).ok()?;
        serde_json::from_str(&json).ok()
    }
}
