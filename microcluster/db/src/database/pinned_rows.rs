//! Finds the tables whose rows were changed or deleted since an earlier state. Added rows do not count.
//!
//! It compares values, because SQLite's update hook misses the deletions of `REPLACE`, and reports updates that change
//! nothing. Only the tables that were written are read, and memory use does not depend on their size.

use std::path::Path;

use rusqlite::{Connection, Row, Statement, params_from_iter};

use super::{Database, RestoreError};
use crate::entry::{Borrowed, Error};
use crate::sql::identifier;
use crate::state::dump::{columns, rowid_name};
use crate::state::restore::Definition;
use crate::state::{Holder, open_read_only};
use crate::support::internal_handle::Internal;
use crate::support::tasks::blocking;

/// The tables of FTS5 that have one row for each document. Its other tables change when a document is added.
const DOCUMENT_TABLES: [&str; 2] = ["_content", "_docsize"];

/// Compares two states of this replica.
impl Internal<Database> {
    /// Runs `work`, and also returns the application's tables in which a row has changed or gone meanwhile. The
    /// write-ahead log cannot be reset until then.
    pub async fn changed_during<T>(&self, work: impl Future<Output = T>) -> Result<(T, Vec<String>), RestoreError> {
        self.linearize().await?;
        let shared = &self.inner.shared;
        let (_hold, pinned_at) = (shared.wal.hold(Holder::Verification), *shared.applied.borrow());
        let path = shared.readers.path();
        let pin = move || -> rusqlite::Result<_> {
            let before = snapshot(&path)?;
            let definitions = Definition::all(&before)?;
            Ok((before, definitions))
        };
        let (before, definitions) = blocking("pinned rows", pin).await?.map_err(Error::from)?;
        let output = work.await;
        self.linearize().await?;
        let mut written = Vec::new();
        for table in definitions.into_iter().filter(Definition::is_table) {
            if self.last_row_change(std::slice::from_ref(&table.table), pinned_at).await > pinned_at {
                written.push(table);
            }
        }
        let path = shared.readers.path();
        let compare = move || changed_tables(&before, &snapshot(&path)?, written);
        Ok((output, blocking("pinned rows", compare).await?.map_err(Error::from)?))
    }
}

/// A connection that stays at the state of its first read.
fn snapshot(path: &Path) -> rusqlite::Result<Connection> {
    let connection = open_read_only(path)?;
    connection.execute_batch("BEGIN")?;
    Ok(connection)
}

fn changed_tables(before: &Connection, after: &Connection, tables: Vec<Definition>) -> rusqlite::Result<Vec<String>> {
    let mut changed = Vec::new();
    for definition in tables {
        let suffixes = if definition.is_virtual() { &DOCUMENT_TABLES[..] } else { &[""] };
        for table in suffixes.iter().map(|suffix| format!("{}{suffix}", definition.table)) {
            if before.table_exists(None, table.as_str())? && !has_all_rows(before, after, &table)? {
                changed.push(definition.table.clone());
                break;
            }
        }
    }
    Ok(changed)
}

/// Whether `after` has each row that the table has in `before`.
fn has_all_rows(before: &Connection, after: &Connection, table: &str) -> rusqlite::Result<bool> {
    let (name, mut columns) = (identifier(table), columns(before, table)?);
    let rowid = rowid_name(before, table, &columns)?.filter(|_| !columns.iter().any(|column| column.is_key));
    columns.retain(|column| !column.is_generated);
    // Qualified, because SQLite would read the name of a dropped column as a string.
    let mut names: Vec<String> = columns.iter().map(|column| format!("t.{}", identifier(&column.name))).collect();
    let values: Vec<usize> = (0..names.len()).collect();
    let mut key: Vec<usize> = values.iter().copied().filter(|&index| columns[index].is_key).collect();
    if let Some(rowid) = rowid {
        key.push(names.len());
        names.push(format!("t.{rowid}"));
    }
    let select = format!("SELECT {} FROM {name} t", names.join(", "));
    let lookup = |indexes: &[usize]| {
        let conditions: String = indexes.iter().map(|&index| format!(" AND {} IS ?", names[index])).collect();
        after.prepare(&format!("{select} WHERE true{conditions}"))
    };
    let count = |db: &Connection| db.query_row(&format!("SELECT count(*) FROM {name}"), [], |row| row.get::<_, i64>(0));
    let (Ok(mut by_key), Ok(mut by_values)) = (lookup(&key), lookup(&values)) else { return Ok(count(before)? == 0) };
    if count(after)? < count(before)? {
        return Ok(false);
    }
    let mut select = before.prepare(&select)?;
    let mut rows = select.query([])?;
    while let Some(row) = rows.next()? {
        // A table without a primary key gives a replaced row another rowid.
        let is_kept =
            finds(&mut by_key, &key, row, &values)? || rowid.is_some() && finds(&mut by_values, &values, row, &values)?;
        if !is_kept {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Whether `lookup`, given the columns `key` of `row`, returns a row with exactly its `values`.
fn finds(lookup: &mut Statement<'_>, key: &[usize], row: &Row<'_>, values: &[usize]) -> rusqlite::Result<bool> {
    let key = key.iter().map(|&index| row.get_ref(index).map(Borrowed)).collect::<Result<Vec<_>, _>>()?;
    let mut candidates = lookup.query(params_from_iter(key))?;
    while let Some(candidate) = candidates.next()? {
        if values.iter().all(|&index| candidate.get_ref(index) == row.get_ref(index)) {
            return Ok(true);
        }
    }
    Ok(false)
}
