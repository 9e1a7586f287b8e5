//! Turns the members in a Go daemon's file into absent machines with the same IDs. The application's foreign keys,
//! views and triggers then refer to `core_machines`.

use std::path::Path;

use rusqlite::Connection;

use crate::db::{go_member_table, identifier};
use crate::membership::tables::machines::MACHINES_TABLE;

/// Does nothing to any other file. The member table stays, for the preparation to recognise and drop.
pub(super) fn convert(path: &Path) -> rusqlite::Result<()> {
    let file = Connection::open(path)?;
    // The preparation has the better error message for a corrupt file.
    let Ok(Some(members)) = go_member_table(&file) else { return Ok(()) };
    // SQLite rewrites all references to a renamed table.
    file.execute_batch(&format!("PRAGMA foreign_keys = OFF; BEGIN; ALTER TABLE {members} RENAME TO core_machines"))?;
    let sql = "SELECT name, sql FROM sqlite_schema WHERE type = 'trigger' AND tbl_name = 'core_machines'";
    let triggers: Vec<(String, String)> =
        file.prepare(sql)?.query_map([], |row| row.try_into())?.collect::<Result<_, _>>()?;
    // With the legacy behaviour, only the table's own triggers follow it back.
    file.execute_batch(&format!(
        "PRAGMA legacy_alter_table = ON; ALTER TABLE core_machines RENAME TO {members};
         {MACHINES_TABLE}
         INSERT INTO core_machines (id, name, address) SELECT id, name, address FROM {members}"
    ))?;
    for (name, definition) in triggers {
        file.execute_batch(&format!("DROP TRIGGER {}; {definition}", identifier(&name)))?;
    }
    file.execute_batch("COMMIT")
}
