//! Checks the foreign keys at the end of a request that has disabled them.
//!
//! Only new violations fail the request. A migration may rename tables and columns and change rowids, so an orphan row
//! is recognised by the key that it refers to.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use rusqlite::{Connection, ErrorCode, OptionalExtension, Statement};

use super::{Executor, Stop, cut};
use crate::entry::Failure;
use crate::sql::identifier;
use crate::state::execution::replay::Rules;

/// Stands for a table whose foreign keys SQLite cannot check, because they match no unique index.
const MISMATCH: &str = "mismatch";

/// How many rows refer to each missing key.
#[derive(Debug, Clone, Default)]
pub(super) struct Orphans(BTreeMap<String, u64>);

struct Violation {
    table: String,
    rowid: Option<i64>,
    parent: String,
    columns: String,
}

impl Orphans {
    fn add(&mut self, key: String) {
        *self.0.entry(key).or_default() += 1;
    }

    /// Removes one row with this key, and returns whether there was one.
    fn take(&mut self, key: &str) -> bool {
        self.0.get_mut(key).filter(|count| **count > 0).map(|count| *count -= 1).is_some()
    }
}

impl Executor {
    /// The present violations, which the request may keep. Earlier rules allow none.
    pub(super) fn orphans(&self) -> rusqlite::Result<Orphans> {
        self.orphans_of(|_| true)
    }

    /// The present violations in the tables whose names `is_wanted` accepts.
    pub(super) fn orphans_of(&self, is_wanted: impl Fn(&str) -> bool) -> rusqlite::Result<Orphans> {
        let mut orphans = Orphans::default();
        if self.rules.get() < Rules::Savepoints {
            return Ok(orphans);
        }
        self.as_engine(|connection| {
            for table in children(connection)?.into_iter().filter(|table| is_wanted(table)) {
                let mut add = |key: String| {
                    orphans.add(key);
                    false
                };
                match find_violation(connection, Some(&table), Some(&mut add)) {
                    Err(error) if is_mismatch(&error) => orphans.add(MISMATCH.to_owned()),
                    found => drop(found?),
                }
            }
            Ok(())
        })?;
        Ok(orphans)
    }

    /// Fails if a row refers to a missing row and is not among the `known` orphans. Checks these tables, or all.
    pub(super) fn check_keys(&self, tables: Option<Vec<String>>, mut known: Orphans) -> Result<(), Stop> {
        let violation = self.as_engine(|connection| {
            let tables = match tables {
                None if self.rules.get() < Rules::Savepoints => return find_violation(connection, None, None),
                None => children(connection)?,
                Some(tables) => tables,
            };
            for table in tables {
                let found = match known.0.is_empty() {
                    true => find_violation(connection, Some(&table), None),
                    false => find_violation(connection, Some(&table), Some(&mut |key| !known.take(&key))),
                };
                match found {
                    Ok(None) => {}
                    Err(error) if is_mismatch(&error) && known.take(MISMATCH) => {}
                    found => return found,
                }
            }
            Ok(None)
        })?;
        let Some(Violation { table, rowid, parent, columns }) = violation else { return Ok(()) };
        self.guard.check_readable(&table, "a table that you may not read violates a foreign key; ask an admin")?;
        let row = rowid.map_or_else(|| "a row".to_owned(), |rowid| format!("row {rowid}"));
        let message = format!(
            "FOREIGN KEY constraint failed: {row} of table {table} refers with {columns} to a row that table {parent} \
             does not have"
        );
        Err(Stop::Failure(Failure::Constraint { unique: false, message: cut(message) }))
    }
}

/// The tables that may have foreign keys.
fn children(connection: &Connection) -> rusqlite::Result<Vec<String>> {
    let sql = "SELECT name FROM sqlite_schema WHERE type = 'table' AND sql LIKE '%REFERENCES%' ORDER BY name";
    connection.prepare(sql)?.query_map([], |row| row.get(0))?.collect()
}

/// The first violation, in one table or in all. With `is_wanted`, the first whose key it accepts.
fn find_violation(
    connection: &Connection,
    table: Option<&str>,
    mut is_wanted: Option<&mut dyn FnMut(String) -> bool>,
) -> rusqlite::Result<Option<Violation>> {
    // Sorted, because SQLite's order of the tables depends on the connection.
    let mut check = connection.prepare(&format!(
        "SELECT \"table\", rowid, parent, fkid FROM pragma_foreign_key_check{} ORDER BY 1, 2, 3, 4",
        if table.is_some() { "(?1)" } else { "" }
    ))?;
    let mut rows = check.query(rusqlite::params_from_iter(table))?;
    let mut queries: BTreeMap<(String, i64), Statement<'_>> = BTreeMap::new();
    while let Some(row) = rows.next()? {
        let (table, rowid, parent, id): (String, Option<i64>, String, i64) = row.try_into()?;
        // SQLite does not identify a row without a rowid, so all of those count as having the same key.
        let key = match (rowid.filter(|_| is_wanted.is_some()), queries.entry((table.clone(), id))) {
            (None, _) => None,
            (Some(rowid), Entry::Occupied(query)) => key_of(query.into_mut(), rowid)?,
            (Some(rowid), Entry::Vacant(slot)) => key_of(slot.insert(key_query(connection, &table, id)?), rowid)?,
        };
        if is_wanted.as_mut().is_none_or(|is_wanted| is_wanted(key.unwrap_or_default())) {
            let columns = columns(connection, &table, id)?.join(", ");
            return Ok(Some(Violation { table, rowid, parent, columns }));
        }
    }
    Ok(None)
}

/// Selects a row's values for the foreign key `id`. A number and its text give the same result, because a migration may
/// change the column's type.
fn key_query<'c>(connection: &'c Connection, table: &str, id: i64) -> rusqlite::Result<Statement<'c>> {
    let values: Vec<_> =
        columns(connection, table, id)?.iter().map(|name| format!("hex({})", identifier(name))).collect();
    connection.prepare(&format!("SELECT {} FROM {} WHERE _rowid_ = ?1", values.join(" || ',' || "), identifier(table)))
}

fn key_of(query: &mut Statement<'_>, rowid: i64) -> rusqlite::Result<Option<String>> {
    query.query_row([rowid], |row| row.get(0)).optional()
}

fn columns(connection: &Connection, table: &str, id: i64) -> rusqlite::Result<Vec<String>> {
    let sql = "SELECT \"from\" FROM pragma_foreign_key_list(?1) WHERE id = ?2 ORDER BY seq";
    connection.prepare(sql)?.query_map((table, id), |row| row.get(0))?.collect()
}

/// Whether the schema is the cause of the error, and not this machine or a deadline.
fn is_mismatch(error: &rusqlite::Error) -> bool {
    error.sqlite_error_code() == Some(ErrorCode::Unknown)
}
