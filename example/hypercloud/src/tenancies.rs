//! Ties alerts and usage, which collectors send for a name, to the namespace that has the name at that time.
//!
//! A name can return with another owner. The first write for the new namespace renames the old rows to `NAME~UID`, so
//! operators keep them, and no average mixes two tenants. Until then, the new owner sees no rows.

use std::collections::{BTreeMap, BTreeSet};

use microcluster::db::{Error, Transaction};
use serde_json::json;

use crate::metering::Unit;

/// `uid` is that of the namespace which owns the rows with this name, or empty if there was none. Rows before
/// `visible_from`, in seconds since 1970, may be another tenant's. Late samples from before `created` belong to the
/// rows named `predecessor`.
pub(crate) const SCHEMA: &str = "CREATE TABLE tenancies (
    namespace TEXT PRIMARY KEY,
    uid TEXT NOT NULL,
    visible_from INTEGER NOT NULL,
    created INTEGER NOT NULL,
    predecessor TEXT
) STRICT, WITHOUT ROWID";

/// In SQL, so that the namespaces and their rows come from one state.
const NAMESPACES: &str = "(SELECT name, uid, unixepoch(body ->> '$.metadata.creationTimestamp') AS created
    FROM apiserver_objects WHERE resource = 'namespaces' AND namespace = '')";

/// An SQL expression for the time from which on the rows with this name belong to its present namespace, or NULL if
/// none do.
pub(crate) fn visible_from(name: &str) -> String {
    format!(
        "(SELECT CASE WHEN t.uid IS NULL THEN n.created WHEN t.uid = n.uid THEN t.visible_from END
          FROM {NAMESPACES} AS n LEFT JOIN tenancies AS t ON t.namespace = n.name WHERE n.name = {name})"
    )
}

/// Gives these names to their present namespaces. Call it in each transaction that adds rows.
pub(crate) fn update(tx: &Transaction<'_>, names: &BTreeSet<String>) -> Result<(), Error> {
    let outdated = format!(
        "SELECT value, ifnull(n.uid, ''), ifnull(n.created, 0), t.namespace || '~' || t.uid FROM json_each(?1)
         LEFT JOIN {NAMESPACES} AS n ON n.name = value LEFT JOIN tenancies AS t ON t.namespace = value
         WHERE t.uid IS NULL OR t.uid <> n.uid"
    );
    let outdated: Vec<(String, String, i64, Option<String>)> =
        tx.query(&outdated, [json!(names).to_string()], |row| row.try_into())?;
    for (name, uid, created, predecessor) in outdated {
        if let Some(predecessor) = &predecessor {
            for table in Unit::ALL.map(Unit::table).into_iter().chain(["metering_minutes", "alerts"]) {
                tx.execute(
                    &format!("UPDATE OR REPLACE {table} SET namespace = ?2 WHERE namespace = ?1"),
                    (&name, predecessor),
                )?;
            }
        }
        // Rows that are older than this table have no known owner, so their time has to tell.
        let record = "REPLACE INTO tenancies SELECT ?1, ?2, iif(
            EXISTS (SELECT 1 FROM metering_years WHERE namespace = ?1)
            OR EXISTS (SELECT 1 FROM alerts WHERE namespace = ?1), ?3, 0), ?3, ?4";
        tx.execute(record, (name, uid, created, predecessor))?;
    }
    Ok(())
}

/// For each name that had another owner less than `seconds` ago: since when it has the new one, and the name of the
/// former owner's rows.
pub(crate) fn recent_changes(tx: &Transaction<'_>, seconds: i64) -> Result<BTreeMap<String, (i64, String)>, Error> {
    let sql = "SELECT namespace, created, predecessor FROM tenancies
               WHERE predecessor NOT NULL AND created > unixepoch() - ?1";
    Ok(tx.query(sql, [seconds], |row| Ok((row.get(0)?, (row.get(1)?, row.get(2)?))))?.into_iter().collect())
}
