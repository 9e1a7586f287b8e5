//! Removes the Go daemon's own tables from a file that such a daemon wrote.

use rusqlite::Connection;

/// The Go daemon's tables whose names are not reserved here.
const OTHER_TABLES: [&str; 2] = ["schemas", "internal_token_records"];

/// Drops [`OTHER_TABLES`] if the file comes from a Go daemon.
///
/// Its early versions store the members in `internal_cluster_members`. That table gets its later name, also in the
/// application's foreign keys, so that the same rules apply to all versions.
pub(super) fn drop_tables(connection: &Connection) -> rusqlite::Result<()> {
    let sql = "SELECT m.name FROM pragma_table_list m
        WHERE m.schema = 'main' AND m.name IN ('core_cluster_members', 'internal_cluster_members')
        AND EXISTS (SELECT 1 FROM pragma_table_info(m.name) WHERE name = 'heartbeat')
        AND EXISTS (SELECT 1 FROM pragma_table_info('schemas') WHERE name = 'updated_at')";
    let members =
        connection.prepare(sql)?.query_map([], |row| row.get(0))?.collect::<rusqlite::Result<Vec<String>>>()?;
    let Some(members) = members.first() else { return Ok(()) };
    let drops = OTHER_TABLES.map(|table| format!("DROP TABLE IF EXISTS {table};")).concat();
    let rename = match &**members {
        "internal_cluster_members" => "ALTER TABLE internal_cluster_members RENAME TO core_cluster_members;",
        _ => "",
    };
    connection.execute_batch(&format!("BEGIN IMMEDIATE; {drops} {rename} COMMIT"))
}
