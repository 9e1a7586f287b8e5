//! Makes the file of a restore from any SQLite file: checks it, and leaves the product's tables alone in it.

use std::path::Path;

use rusqlite::{Connection, OpenFlags};

use super::{drop_reserved, go_daemon, is_reserved};
use crate::db::entry::{Statement, Value, is_corruption};
use crate::db::state::authorizer::{Rules, SAME_MODULES};
use crate::db::state::determinism::{math, mend_checks};
use crate::db::state::dump::identifier;
use crate::db::state::executor::refused_key;
use crate::db::state::level::{Level, level};
use crate::db::state::readers::damage_in;

/// The most bytes of rows of the cluster that a restore takes along: they go through the log.
const KEPT_BYTES_MAX: usize = 8 << 20;

/// Why the tables of a file cannot take the place of the product's.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ProductFileError {
    #[error("its database is damaged: {reason}")]
    Damaged { reason: String },
    #[error("its database has texts in {encoding}: convert it with `sqlite3 FILE .dump`, and restore the result")]
    Encoding { encoding: String },
    #[error("{table} is a virtual table of a kind that members cannot replicate; only {} is", SAME_MODULES[0])]
    Virtual { table: String },
    #[error("its {kind} {name} has a name that belongs to the cluster: rename it")]
    ReservedName { kind: String, name: String },
    #[error("{reason}")]
    ForeignKey { reason: String },
    #[error("its database has no tables")]
    Empty,
    #[error("its users and certificates have more than {KEPT_BYTES_MAX} bytes; restore it without them")]
    TooManyRows,
    #[error("cannot read its database")]
    Sqlite(#[from] rusqlite::Error),
}

/// What was in a file beside the product's tables.
#[derive(Debug, Default)]
pub(crate) struct Found {
    /// The versions of the cluster; `None` if the file is not from a cluster.
    pub level: Option<Level>,
    /// Statements that write the rows of the tables that were asked for.
    pub rows: Vec<Statement>,
}

/// Checks the SQLite file, and removes all tables but the product's. Keeps the rows of these tables of the cluster as
/// statements. Blocks for as long as it takes to read the file.
pub(crate) fn keep_product_tables(path: &Path, kept: &[&str]) -> Result<Found, ProductFileError> {
    let flags = OpenFlags::SQLITE_OPEN_READ_WRITE | OpenFlags::SQLITE_OPEN_NO_MUTEX;
    let connection = Connection::open_with_flags(path, flags)?;
    math::install(&connection)?;
    prepare(&connection, kept).map_err(|error| match error {
        ProductFileError::Sqlite(error) if is_corruption(&error) => {
            ProductFileError::Damaged { reason: error.to_string() }
        }
        error => error,
    })
}

fn prepare(connection: &Connection, kept: &[&str]) -> Result<Found, ProductFileError> {
    connection.execute_batch(
        "PRAGMA trusted_schema = OFF; PRAGMA foreign_keys = OFF; PRAGMA journal_mode = DELETE; PRAGMA synchronous = OFF",
    )?;
    let encoding: String = connection.query_row("PRAGMA encoding", [], |row| row.get(0))?;
    if encoding != "UTF-8" {
        return Err(ProductFileError::Encoding { encoding });
    }
    go_daemon::drop_tables(connection)?;
    let sql =
        "SELECT name, type FROM pragma_table_list WHERE schema = 'main' AND name NOT LIKE 'sqlite\\_%' ESCAPE '\\'";
    let mut listed = connection.prepare(sql)?;
    let tables = listed.query_map([], |row| Ok((row.get(0)?, row.get(1)?)))?;
    let tables = tables.collect::<rusqlite::Result<Vec<(String, String)>>>()?;
    drop(listed);
    let is_of_cluster = tables.iter().any(|(name, _)| is_reserved(name));
    if tables.is_empty() {
        return Err(ProductFileError::Empty);
    }
    for (table, _) in tables.iter().filter(|(_, kind)| kind == "virtual") {
        let sql = "SELECT lower(sql) FROM sqlite_schema WHERE name = ?1";
        let definition: String = connection.query_row(sql, [table], |row| row.get(0))?;
        let module = definition.split_once(" using ").map_or("", |(_, rest)| rest.trim_start());
        if !SAME_MODULES.iter().any(|known| module.starts_with(known)) {
            return Err(ProductFileError::Virtual { table: table.clone() });
        }
    }
    if let Some(reason) = damage_in(connection) {
        return Err(ProductFileError::Damaged { reason });
    }
    let mut contents = Found::default();
    if is_of_cluster {
        if tables.iter().any(|(name, _)| name == "core_schema") {
            contents.level = Some(level(connection)?);
        }
        for table in kept.iter().filter(|kept| tables.iter().any(|(name, _)| name == *kept)) {
            contents.rows.extend(rows(connection, table)?);
        }
        if contents.rows.iter().map(Statement::size).sum::<usize>() > KEPT_BYTES_MAX {
            return Err(ProductFileError::TooManyRows);
        }
        connection.execute_batch("BEGIN IMMEDIATE")?;
        drop_reserved(connection)?;
        connection.execute_batch("COMMIT")?;
    }
    if let Err(error) = mend_definitions(connection) {
        // Only changes of the schema need it.
        tracing::warn!(%error, "the restored schema keeps its texts in double quotes");
    }
    check_names(connection)?;
    Ok(contents)
}

/// Writes the texts in double quotes of a schema in single quotes. SQLite reads a name in double quotes as a text if no
/// column has that name. The cluster does not, because a later column could have it, so no table could be renamed.
fn mend_definitions(connection: &Connection) -> rusqlite::Result<()> {
    let transaction = connection.unchecked_transaction()?;
    mend_checks(&transaction)?;
    // SQLite itself does this for the whole schema when a column gets another name. With a writable schema, it leaves
    // out the definitions that it cannot read.
    transaction.execute_batch(
        "PRAGMA writable_schema = ON; CREATE TABLE microcluster_quotes (a);
         ALTER TABLE microcluster_quotes RENAME COLUMN a TO b; DROP TABLE microcluster_quotes;
         PRAGMA writable_schema = OFF",
    )?;
    transaction.commit()
}

/// Refuses what the tables of the cluster, which come into the file, could not stand beside.
fn check_names(connection: &Connection) -> Result<(), ProductFileError> {
    let mut objects = connection.prepare("SELECT type, name FROM sqlite_schema")?;
    for object in objects.query_map([], |row| Ok((row.get(0)?, row.get(1)?)))? {
        let (kind, name): (String, String) = object?;
        if is_reserved(&name) {
            return Err(ProductFileError::ReservedName { kind, name });
        }
    }
    match refused_key(connection, Rules::Bounded)? {
        Some(reason) => Err(ProductFileError::ForeignKey { reason }),
        None => Ok(()),
    }
}

/// Statements that write the rows of a table. A later version may have more columns.
fn rows(connection: &Connection, table: &str) -> Result<Vec<Statement>, ProductFileError> {
    let table = identifier(table);
    let mut select = connection.prepare(&format!("SELECT * FROM {table}"))?;
    let columns: Vec<String> = select.column_names().map(identifier).collect();
    let places: Vec<String> = (1..=columns.len()).map(|number| format!("?{number}")).collect();
    let sql = format!("INSERT OR REPLACE INTO {table} ({}) VALUES ({})", columns.join(", "), places.join(", "));
    let rows = select.query_map([], |row| {
        let value = |index| -> rusqlite::Result<Value> { Ok(Value::from(row.get_ref(index)?)) };
        let parameters = (0..columns.len()).map(value).collect::<rusqlite::Result<_>>()?;
        Ok(Statement { sql: sql.clone(), parameters })
    })?;
    Ok(rows.collect::<rusqlite::Result<_>>()?)
}
