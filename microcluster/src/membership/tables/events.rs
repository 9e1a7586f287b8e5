//! The table of cluster events, and the events that a repair writes.

use microcluster_client::Name;

use crate::db;

/// The table of the events.
pub(crate) const TABLE: &str = "core_cluster_events";
/// The time of the log entry, in milliseconds since 1970.
pub(crate) const NOW: &str = "CAST(round(unixepoch('subsec') * 1000) AS INTEGER)";

/// Records why the rebuild of a member starts.
pub(crate) fn record_rebuild(tx: &db::Transaction<'_>, member: &Name, reason: &str) -> Result<(), db::Error> {
    let sql = format!("INSERT INTO {TABLE} (at, kind, member, detail) VALUES ({NOW}, 'member-rebuilding', ?1, ?2)");
    tx.execute(&sql, (member.as_str(), reason)).map(drop)
}

/// Records that a member has diverged, or that several differ without a majority. Idempotent.
pub(crate) fn replicas_differ(member: Option<&Name>, detail: &str) -> db::Statement {
    let sql = format!(
        "INSERT INTO {TABLE} (at, kind, member, detail) SELECT {NOW}, 'replicas-differ', ?1, ?2
         WHERE NOT EXISTS (SELECT 1 FROM {TABLE} WHERE kind = 'replicas-differ' AND member IS ?1 AND detail = ?2)"
    );
    db::Statement::new(sql).bind(member.map(Name::as_str)).bind(detail)
}
