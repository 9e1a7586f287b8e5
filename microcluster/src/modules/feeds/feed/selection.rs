//! The columns that a feed passes to its subscribers.
//!
//! Each member selects them when it reads a change. The selection therefore also covers retained changes, and those
//! that the triggers of another release have recorded.

use std::collections::BTreeMap;

use microcluster_client::Change;
use rusqlite::Connection;
use serde_json::value::RawValue;

use super::schema_index::SchemaIndex;
use super::table::{FeedTable, TableError};

/// The named columns of a feed's tables. A table without an entry has all its columns.
#[derive(Clone, Debug, Default)]
pub(super) struct Selection(BTreeMap<String, Vec<String>>);

impl Selection {
    pub fn add(&mut self, table: &str, columns: impl Iterator<Item = String>) {
        self.0.entry(table.to_ascii_lowercase()).or_default().extend(columns);
    }

    pub fn check_tables(&self, tables: &[String]) -> Result<(), String> {
        let unknown = self.0.keys().find(|table| !contains(tables, table));
        unknown.map_or(Ok(()), |table| Err(format!("it names columns of {table}, which is not among its tables")))
    }

    pub fn check_columns(&self, connection: &Connection) -> Result<(), String> {
        if self.0.is_empty() {
            return Ok(());
        }
        let index = SchemaIndex::read(connection).map_err(|e| TableError::from(e).to_string())?;
        for (table, named) in &self.0 {
            let FeedTable { name: table, columns, key, .. } =
                FeedTable::read(&index, table).map_err(|e| e.to_string())?;
            let existing: Vec<String> = columns.into_iter().map(|column| column.name).collect();
            if let Some(column) = named.iter().find(|column| !contains(&existing, column)) {
                return Err(format!("the table {table} has no column {column:?}"));
            }
            // The key of a table without a primary key is the rowid, which is no column.
            if let Some(key) = key.into_iter().find(|key| contains(&existing, &key.name) && !contains(named, &key.name))
            {
                return Err(format!(
                    "every change contains the primary key of {table}, so add {:?} to its columns",
                    key.name
                ));
            }
        }
        Ok(())
    }

    /// Removes the other columns from a change.
    pub fn apply(&self, change: &mut Change) {
        if let Some((_, named)) = self.0.iter().find(|(table, _)| table.eq_ignore_ascii_case(&change.table)) {
            change.row = change.row.take().and_then(|row| only(named, &row));
        }
    }
}

fn only(named: &[String], row: &RawValue) -> Option<Box<RawValue>> {
    let mut values: BTreeMap<String, &RawValue> = serde_json::from_str(row.get()).ok()?;
    let mut fields = Vec::new();
    for name in named {
        let stored = values.keys().find(|stored| stored.eq_ignore_ascii_case(name)).cloned();
        if let Some((stored, value)) = stored.and_then(|stored| values.remove_entry(&stored)) {
            fields.push(format!("{}:{value}", serde_json::Value::String(stored)));
        }
    }
    RawValue::from_string(format!("{{{}}}", fields.join(","))).ok()
}

fn contains(names: &[String], name: &str) -> bool {
    names.iter().any(|other| other.eq_ignore_ascii_case(name))
}
