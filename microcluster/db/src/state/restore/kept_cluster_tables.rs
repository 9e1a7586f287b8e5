//! A restore keeps the cluster's own tables, such as its members and certificates, and drops those in the file.

use std::path::Path;

use data_encoding::HEXLOWER;
use rusqlite::{Connection, Row};

use super::HeldTable;
use crate::entry::{Failure, Outcome, Statement, Undone};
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

// Keeps the stored outcomes of keyed writes in step with the data that a restore brings.
//
// The cluster keeps its table of keys, so no write runs twice. But a repetition must not report a success that the
// restore has undone. The preparation therefore copies the file's keys into a table that stays in the file, and the
// statements of the restore's entry compare the two.

/// The keys in a restore file.
#[derive(Debug, Default)]
pub struct KeyedWrites {
    /// The name of their copy; `None` for a file without keys.
    copy: Option<String>,
}

impl KeyedWrites {
    /// The table of the keys.
    pub const TABLE: &str = "core_cluster_idempotency_keys";

    /// Copies the keys in a file that still has the tables of its cluster.
    pub fn copy(&mut self, file: &Connection) -> rusqlite::Result<()> {
        if !file.table_exists(None, KeyedWrites::TABLE)? {
            return Ok(());
        }
        // Random, so that no application has it.
        let copy = self.copy.insert(format!("restored_{:016x}_keys", rand::random::<u64>()));
        file.execute_batch(&format!(
            "CREATE TABLE {copy} (name PRIMARY KEY, number, statements, outcome) WITHOUT ROWID;
             INSERT INTO {copy} SELECT name, number, statements, outcome FROM {}",
            KeyedWrites::TABLE
        ))
    }

    /// The statements for the restore's entry, one for each range of the cluster's rows. A write that the file lacks
    /// becomes `absent`. Any other gets the outcome that it has in the file, which also reverts the marks of a restore
    /// that is undone. A stored failure has written nothing, and stays.
    pub fn statements(&self, id_ranges: &[(i64, i64)], absent: Undone) -> Vec<Statement> {
        let (table, absent) = (KeyedWrites::TABLE, literal(Failure::Undone(absent)));
        let outcome = match &self.copy {
            None => absent,
            Some(copy) => format!(
                "ifnull((SELECT f.outcome FROM {copy} f WHERE f.name = {table}.name AND f.number IS {table}.number \
                 AND f.statements = {table}.statements), {absent})"
            ),
        };
        let marks = [true, false].map(|is_certain| literal(Failure::Undone(Undone { is_certain }))).join(", ");
        // The first byte is the variant, and `Outcome::Done` is the first one.
        let was_applied = format!("(outcome < x'01' OR outcome IN ({}, {marks}))", literal(Failure::ResultLost));
        let sql = format!(
            "UPDATE {table} SET outcome = {outcome} WHERE id BETWEEN ?1 AND ?2 AND {was_applied} \
             AND outcome <> {outcome}"
        );
        let updates = id_ranges.iter().map(|(first, last)| Statement::new(sql.as_str()).bind(*first).bind(*last));
        updates.chain(self.copy.iter().map(|copy| Statement::new(format!("DROP TABLE {copy}")))).collect()
    }
}

/// The stored form of a failure, as an SQL literal.
fn literal(failure: Failure) -> String {
    // Encoding an enum into a vector cannot fail.
    let bytes = postcard::to_vec(&Outcome::Failed(failure)).unwrap_or_default();
    format!("x'{}'", HEXLOWER.encode(&bytes))
}
