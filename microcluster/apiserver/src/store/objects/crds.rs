//! Reads selected parts of CRDs, because the full set can take hundreds of megabytes.

use std::sync::LazyLock;

use microcluster::db::Consistency;
use microcluster::db::rusqlite::{self, Row};
use serde_json::Value;

use super::owner_references::found;
use super::{Found, Freshness, Key, LAST_JUMP, Store};
use crate::kind::crd::DEFINITIONS;
use crate::wire::api_error::Result;

/// Definitions of a group: their names are a plural name without dots, a dot, and the group.
const OF_GROUP: &str = "resource = ?1 AND namespace = '' AND substr(name, instr(name, '.') + 1) = ?2";
/// Reading more changes than this takes longer than reading the versions of all definitions.
const CHANGES_MAX: i64 = 4_096;

/// Reads each definition's [`Edition`] and name.
static EDITIONS: LazyLock<String> = LazyLock::new(|| {
    format!("SELECT version, {LAST_JUMP}, name FROM apiserver_objects WHERE resource = ?1 AND namespace = ''")
});
static EDITION: LazyLock<String> = LazyLock::new(|| format!("{} AND name = ?2", *EDITIONS));

/// Identifies the content of a definition. Its version alone does not, because another cluster's backup can bring a
/// different definition with the same version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Edition {
    pub version: u64,
    last_jump: i64,
}

impl Edition {
    fn read(row: &Row<'_>) -> rusqlite::Result<Edition> {
        Ok(Edition { version: row.get::<_, i64>(0)? as u64, last_jump: row.get(1)? })
    }

    /// The edition of a definition that was read after this one.
    pub fn with_version(self, version: u64) -> Edition {
        Edition { version, ..self }
    }
}

impl Store {
    /// The newest version, and whether it is certain that no definition has changed after `version`.
    pub async fn same_definitions_since(&self, version: u64) -> Result<(u64, bool)> {
        let consistency = self.reach(Freshness::Own).await?;
        let sql = "SELECT newest, CASE WHEN newest - ?2 BETWEEN 0 AND ?3 THEN \
                     NOT EXISTS (SELECT 1 FROM apiserver_changes WHERE version > ?2 AND resource = ?1) AND \
                     NOT EXISTS (SELECT 1 FROM apiserver_changes_lost WHERE version > ?2 AND resource IN ('', ?1)) \
                   ELSE false END FROM (SELECT max(version) AS newest FROM apiserver_changes)";
        let read = |row: &Row<'_>| Ok((row.get::<_, i64>(0)? as u64, row.get(1)?));
        let parameters = (DEFINITIONS, version as i64, CHANGES_MAX);
        Ok(self.database.query_row(consistency, sql, parameters, read).await?.unwrap_or_default())
    }

    /// The edition of a definition as this member has it.
    pub async fn edition(&self, name: &str) -> Result<Option<Edition>> {
        let consistency = self.reach(Freshness::Own).await?;
        Ok(self.database.query_row(consistency, &EDITION, (DEFINITIONS, name), Edition::read).await?)
    }

    /// The name and the edition of each definition.
    pub async fn editions(&self) -> Result<Vec<(String, Edition)>> {
        let consistency = self.reach(Freshness::Own).await?;
        let read = |row: &Row<'_>| Ok((row.get(2)?, Edition::read(row)?));
        Ok(self.database.query(consistency, &EDITIONS, [DEFINITIONS], read).await?)
    }

    /// The names that the other definitions of a group have, and the newest version among these definitions.
    pub async fn accepted_names(&self, group: &str, except: &str) -> Result<(u64, Vec<Value>)> {
        let consistency = self.reach(Freshness::Newest).await?;
        let sql = format!(
            "SELECT version, body -> '$.status.acceptedNames' FROM apiserver_objects WHERE {OF_GROUP} AND name <> ?3"
        );
        let read = |row: &Row<'_>| Ok((row.get::<_, i64>(0)? as u64, row.get::<_, Option<String>>(1)?));
        let rows = self.database.query(consistency, &sql, [DEFINITIONS, group, except], read).await?;
        let newest = rows.iter().map(|(version, _)| *version).max().unwrap_or_default();
        Ok((newest, rows.iter().filter_map(|(_, names)| serde_json::from_str(names.as_ref()?).ok()).collect()))
    }

    /// The first ten objects of a kind, as `namespace/name`.
    pub async fn first_names(&self, resource: &str) -> Result<Vec<String>> {
        let consistency = self.reach(Freshness::Newest).await?;
        let sql = "SELECT ltrim(namespace || '/' || name, '/') FROM apiserver_objects WHERE resource = ?1 \
                   ORDER BY namespace, name LIMIT 10";
        Ok(self.database.query(consistency, sql, [resource], |row| row.get(0)).await?)
    }

    /// The definitions of a group that may lack a name because another one has it.
    pub async fn definitions_in_conflict(&self, group: &str) -> Result<Vec<String>> {
        let consistency = self.reach(Freshness::Own).await?;
        let sql =
            format!("SELECT name FROM apiserver_objects WHERE {OF_GROUP} AND instr(body, '\"NameConflict\"') > 0");
        Ok(self.database.query(consistency, &sql, [DEFINITIONS, group], |row| row.get(0)).await?)
    }
}

/// Maximum number of objects in one read.
const OBJECTS_MAX: u32 = 100;

impl Store {
    /// The next objects of a kind that are not stored in this version. `api_version` has the group too.
    pub async fn in_other_version(&self, resource: &str, api_version: &str, after: &Key) -> Result<Vec<Found>> {
        let sql = "SELECT version, namespace, name, body, resource, deleting FROM apiserver_objects \
                   WHERE resource = ?1 AND (namespace, name) > (?2, ?3) AND substr(body, 1, length(?4)) <> ?4 \
                   ORDER BY namespace, name LIMIT ?5";
        let beginning = format!(r#"{{"apiVersion":"{api_version}","#);
        let parameters = (resource, after.namespace.as_str(), after.name.as_str(), beginning, OBJECTS_MAX);
        Ok(self.database.query(Consistency::Local, sql, parameters, found).await?)
    }
}
