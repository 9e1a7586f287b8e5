//! Records the history of recoveries from quorum loss in the state file.

use rusqlite::{Connection, OptionalExtension};

use crate::entry::RecoveryId;

pub(crate) const TABLE: &str = "CREATE TABLE IF NOT EXISTS microcluster_recovery(
    log_index INTEGER PRIMARY KEY,
    term INTEGER NOT NULL,
    node INTEGER NOT NULL,
    nonce INTEGER NOT NULL
) STRICT";

/// The recoveries in the history of the state behind `connection`, the last one first.
pub fn recoveries(connection: &Connection) -> rusqlite::Result<Vec<RecoveryId>> {
    let has_table = "SELECT 1 FROM sqlite_schema WHERE name = 'microcluster_recovery'";
    if connection.query_row(has_table, [], |_| Ok(())).optional()?.is_none() {
        return Ok(Vec::new());
    }
    let mut rows =
        connection.prepare("SELECT term, node, log_index, nonce FROM microcluster_recovery ORDER BY log_index DESC")?;
    let mark = |row: &rusqlite::Row<'_>| {
        let number = |column| row.get::<_, i64>(column).map(i64::cast_unsigned);
        Ok(RecoveryId { term: number(0)?, node: number(1)?, index: number(2)?, nonce: number(3)? })
    };
    rows.query_map([], mark)?.collect()
}
