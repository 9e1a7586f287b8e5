//! Compares a file that does not come from a cluster with the application's schema.

use std::collections::BTreeSet;
use std::path::Path;

use crate::changes::schema_alone;
use crate::db::SchemaUpdate;
use crate::db::rusqlite::{self, Connection};

/// How much of a schema a file has.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Has {
    /// All columns, or the schema cannot be known without a cluster.
    All,
    None,
    /// Some columns, but not this one.
    Lacks(String),
}

/// Looks for the tables of these schema updates in an SQLite file.
pub(super) fn look_for(updates: &[SchemaUpdate], file: &Path) -> rusqlite::Result<Has> {
    let Some(schema) = schema_alone(updates) else { return Ok(Has::All) };
    let (needed, present) = (columns(&schema)?, columns(&Connection::open(file)?)?);
    let missing: Vec<&String> = needed.difference(&present).collect();
    Ok(match missing.first() {
        None => Has::All,
        Some(_) if missing.len() == needed.len() => Has::None,
        Some(column) => Has::Lacks((*column).clone()),
    })
}

/// The columns of all tables, each with its table.
fn columns(connection: &Connection) -> rusqlite::Result<BTreeSet<String>> {
    let sql = "SELECT lower(t.name || '.' || c.name) FROM pragma_table_list t, pragma_table_xinfo(t.name) c
               WHERE t.schema = 'main' AND t.type = 'table' AND t.name NOT LIKE 'sqlite\\_%' ESCAPE '\\'";
    connection.prepare(sql)?.query_map([], |row| row.get(0))?.collect()
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_column_is_named() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let schema = "CREATE TABLE Hosts(name, zone); CREATE TABLE more(a)";
        Connection::open(file.path()).unwrap().execute_batch(schema).unwrap();
        let has = |updates: &[&str]| {
            let updates: Vec<SchemaUpdate> = updates.iter().map(|update| (*update).into()).collect();
            look_for(&updates, file.path()).unwrap()
        };
        assert_eq!(has(&[]), Has::All);
        assert_eq!(has(&["CREATE TABLE hosts(name)", "ALTER TABLE hosts ADD COLUMN zone"]), Has::All);
        assert_eq!(has(&["CREATE TABLE hosts(name, rack)"]), Has::Lacks("hosts.rack".to_owned()));
        assert_eq!(has(&["CREATE TABLE other(name)"]), Has::None);
    }
}
