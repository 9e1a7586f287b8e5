//! Reads selected parts of CRDs, because the full set can take hundreds of megabytes.

use microcluster::db::rusqlite::Row;
use serde_json::Value;

use super::{Freshness, Store};
use crate::kind::crd::DEFINITIONS;
use crate::wire::api_error::Result;

/// Definitions of a group: their names are a plural name without dots, a dot, and the group.
const OF_GROUP: &str = "resource = ?1 AND namespace = '' AND substr(name, instr(name, '.') + 1) = ?2";
/// Reading more changes than this takes longer than reading the versions of all definitions.
const CHANGES_MAX: i64 = 4_096;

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

    /// The name and the version of each definition.
    pub async fn definition_versions(&self) -> Result<Vec<(String, u64)>> {
        let consistency = self.reach(Freshness::Own).await?;
        let sql = "SELECT name, version FROM apiserver_objects WHERE resource = ?1 AND namespace = ''";
        let read = |row: &Row<'_>| Ok((row.get(0)?, row.get::<_, i64>(1)? as u64));
        Ok(self.database.query(consistency, sql, [DEFINITIONS], read).await?)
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
