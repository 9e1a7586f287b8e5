//! A restore keeps the cluster's own tables, such as its members and certificates, and drops those in the file.

use std::path::Path;

use rusqlite::{Connection, Row};

use super::HeldTable;
use crate::sql::identifier;
use crate::state::dump::{columns, rowid_name};
use crate::state::error::ApplyError;
use crate::state::execution::authorizer::{BOOKKEEPING_PREFIX, SEQUENCES, is_cluster_table};
use crate::state::execution::determinism::install_for_schema;
use crate::state::state_file;

/// Copies the tables of the cluster and of the replication from `present` into `file`, in one transaction.
pub(super) fn take_over(file: &Path, present: &Path) -> Result<(), ApplyError> {
    let new = state_file::connect(file)?;
    // Indexes of the application may use these functions.
    install_for_schema(&new)?;
    state_file::set_journal_mode(&new, "delete")?;
    new.execute_batch("PRAGMA synchronous = FULL; PRAGMA foreign_keys = OFF")?;
    new.execute("ATTACH ?1 AS present", [present.to_string_lossy()])?;
    // Deferred, because it must not lock the present state for a write.
    new.execute_batch("BEGIN")?;
    let held = HeldTable::all(&new)?;
    drop_reserved(&new)?;
    let sql = "SELECT type, tbl_name, sql FROM present.sqlite_schema WHERE sql NOT NULL
        ORDER BY CASE type WHEN 'table' THEN 1 WHEN 'index' THEN 2 WHEN 'view' THEN 3 ELSE 4 END, rowid";
    let object = |row: &Row<'_>| Ok((row.get(0)?, row.get(1)?, row.get(2)?));
    let objects =
        new.prepare(sql)?.query_map([], object)?.collect::<rusqlite::Result<Vec<(String, String, String)>>>()?;
    for (kind, table, sql) in objects.iter().filter(|(_, table, _)| is_reserved(table) && !HeldTable::is_one(table)) {
        new.execute_batch(sql)?;
        if kind == "table" {
            copy_rows(&new, table)?;
        }
    }
    held.iter().try_for_each(|held| held.fill(&new))?;
    copy_sequences(&new)?;
    new.execute_batch("COMMIT")?;
    Ok(())
}

/// Removes all tables of the cluster and of the replication.
pub(super) fn drop_reserved(connection: &Connection) -> rusqlite::Result<()> {
    let sql = "SELECT name FROM main.sqlite_schema WHERE type = 'table'";
    let names = connection.prepare(sql)?.query_map([], |row| row.get(0))?.collect::<rusqlite::Result<Vec<String>>>()?;
    let reserved = names.iter().filter(|name| is_reserved(name));
    reserved.into_iter().try_for_each(|name| connection.execute_batch(&format!("DROP TABLE main.{}", identifier(name))))
}

pub fn is_reserved(table: &str) -> bool {
    is_cluster_table(table) || table.to_ascii_lowercase().starts_with(BOOKKEEPING_PREFIX)
}

/// Copies all rows of a table with their rowids.
fn copy_rows(new: &Connection, table: &str) -> rusqlite::Result<()> {
    let columns = columns(new, table)?;
    let rowid = rowid_name(new, table, &columns)?.map(str::to_owned);
    let stored = columns.iter().filter(|column| !column.is_generated).map(|column| identifier(&column.name));
    let names: Vec<String> = rowid.into_iter().chain(stored).collect();
    let (table, names) = (identifier(table), names.join(", "));
    new.execute_batch(&format!("INSERT INTO main.{table} ({names}) SELECT {names} FROM present.{table}"))
}

/// AUTOINCREMENT must never reuse a number, so each table keeps the higher of its two counters.
fn copy_sequences(new: &Connection) -> rusqlite::Result<()> {
    let exists = |schema: &str| {
        let sql = format!("SELECT EXISTS (SELECT 1 FROM {schema}.sqlite_schema WHERE name = '{SEQUENCES}')");
        new.query_row(&sql, [], |row| row.get::<_, bool>(0))
    };
    if !exists("present")? || !exists("main")? {
        return Ok(());
    }
    new.execute_batch(
        "UPDATE main.sqlite_sequence SET seq = max(seq, ifnull(
             (SELECT p.seq FROM present.sqlite_sequence p WHERE p.name = main.sqlite_sequence.name), 0));
         INSERT INTO main.sqlite_sequence (name, seq) SELECT p.name, p.seq FROM present.sqlite_sequence p
             WHERE p.name NOT IN (SELECT name FROM main.sqlite_sequence)
             AND p.name IN (SELECT name FROM main.sqlite_schema WHERE type = 'table')",
    )
}
