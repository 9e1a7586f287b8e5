//! Rebuilds the indexes of a backup from its tables, without reading the old ones.
//!
//! `REINDEX` alone fails if an index has a malformed page, or if its table has duplicate keys. A corrupt unique index
//! lets those in. Only the application knows which row is right, so all are kept, and the new index lists them all.

use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use rusqlite::{Connection, ErrorCode};

use super::connection::{self, outcome};
use super::file_error::ApplicationFileError;
use crate::entry::IncomingSnapshot;
use crate::sql::identifier;
use crate::state::integrity::{Findings, Mismatch, table_names};
use crate::support::files;

/// From SQLite's file format: the first page and the length of the list of free pages.
const FREE_LIST_OFFSET: u64 = 32;
const SCRATCH: &str = "microcluster_scratch";
/// How many duplicate keys of an index a warning names.
const KEYS_MAX: usize = 10;

/// Rebuilds the indexes of the file, which no connection may have open. Returns warnings.
pub(super) fn reindex_file(path: &Path) -> Result<Vec<String>, ApplicationFileError> {
    // The list may be corrupt too, and hand out pages of a table.
    files::open_for_writing(path)?.write_all_at(&[0; 8], FREE_LIST_OFFSET)?;
    let connection = connection::open(path)?;
    connection.execute_batch("PRAGMA ignore_check_constraints = ON")?;
    let mut indexes = Vec::new();
    for table in table_names(&connection)? {
        if Findings::of_table(&connection, &table)?.suspicion().is_some() {
            indexes.extend(empty_indexes(&connection, &table)?.into_iter().map(|index| (table.clone(), index)));
            let rest = Findings::of_table(&connection, &table)?;
            if rest.structural.is_some() || rest.mismatches.contains(&Mismatch::Rows(table.clone())) {
                return Err(ApplicationFileError::Corrupt { reason: format!("table {table} is malformed") });
            }
        }
    }
    // Drops the pages of the old indexes. Unlike a plain `VACUUM`, this keeps the rowids.
    let compact = IncomingSnapshot::create(path.parent().ok_or(io::Error::from(io::ErrorKind::NotFound))?)?;
    std::fs::set_permissions(compact.path(), path.metadata()?.permissions())?;
    connection.execute("VACUUM INTO ?1", [compact.path().to_string_lossy()])?;
    drop(connection);
    files::rename(compact.path(), path)?;

    let (connection, mut warnings) = (connection::open(path)?, Vec::new());
    for (table, index) in indexes {
        warnings.extend(fill(&connection, &table, &index)?);
    }
    Ok(warnings)
}

/// Gives each index of a table a new, empty B-tree, and returns their names.
fn empty_indexes(connection: &Connection, table: &str) -> rusqlite::Result<Vec<String>> {
    let indexes = strings(connection, "SELECT name FROM sqlite_schema WHERE type = 'index' AND tbl_name = ?1", table)?;
    for index in &indexes {
        // Such a table has the B-tree of an index.
        connection.execute_batch(&format!("CREATE TABLE {SCRATCH} (a PRIMARY KEY) WITHOUT ROWID"))?;
        swap_with_scratch(connection, index)?;
        edit_schema(connection, "DELETE FROM sqlite_schema WHERE name = ?1", [SCRATCH])?;
    }
    Ok(indexes)
}

/// Fills an empty index, and returns a warning if its table does not fit it.
fn fill(connection: &Connection, table: &str, index: &str) -> rusqlite::Result<Option<String>> {
    let reindex = || connection.execute_batch(&format!("REINDEX main.{}", identifier(index)));
    let sql = "SELECT sql FROM sqlite_schema WHERE type = 'index' AND name = ?1";
    let definition: Option<String> = connection.query_row(sql, [index], |row| row.get(0))?;
    match reindex() {
        Err(error) if error.sqlite_error_code() == Some(ErrorCode::ConstraintViolation) => {}
        reindexed => {
            let Err(error) = outcome(reindexed)? else { return Ok(None) };
            connection.execute_batch(&format!("DROP INDEX {}", identifier(index)))?;
            let definition = definition.unwrap_or_default();
            return Ok(Some(format!("index {index} cannot be rebuilt ({error}), and was dropped: {definition}")));
        }
    }
    if let Some(definition) = definition {
        let define = "UPDATE sqlite_schema SET sql = ?2 WHERE type = 'index' AND name = ?1";
        edit_schema(connection, define, (index, definition.replacen("CREATE UNIQUE", "CREATE", 1)))?;
        reindex()?;
        edit_schema(connection, define, (index, definition))?;
    } else {
        // The index of a constraint, which consists of plain columns.
        let sql = r#"SELECT format('"%w" COLLATE "%w" %s', name, coll, iif("desc", 'DESC', 'ASC'))
            FROM pragma_index_xinfo(?1) WHERE "key""#;
        let columns = strings(connection, sql, index)?.join(", ");
        connection.execute_batch(&format!("CREATE INDEX {SCRATCH} ON {} ({columns})", identifier(table)))?;
        swap_with_scratch(connection, index)?;
        connection.execute_batch(&format!("DROP INDEX {SCRATCH}"))?;
    }
    let keys = duplicate_keys(connection, index)?;
    Ok(Some(format!(
        "table {table} has duplicate keys in its unique index {index}: {keys}. All rows were kept; find them with \
         SELECT … FROM {table} NOT INDEXED, and delete or change the wrong ones"
    )))
}

/// Reads the index as if it were a table, which also covers expressions and partial indexes.
fn duplicate_keys(connection: &Connection, index: &str) -> rusqlite::Result<String> {
    let list = |item: &str, filter: &str, separator: &str| {
        let sql = format!("SELECT {item} FROM pragma_index_xinfo(?1) WHERE {filter}");
        strings(connection, &sql, index).map(|items| items.join(separator))
    };
    let columns = list(r#"format('c%d COLLATE "%w"', seqno, coll)"#, "true", ", ")?;
    let order = list(r#"format('c%d %s', seqno, iif("desc", 'DESC', 'ASC'))"#, "true", ", ")?;
    let key = list("'c' || seqno", r#""key""#, ", ")?;
    let quoted = list("format('quote(c%d)', seqno)", r#""key""#, ", ")?;
    let define = "INSERT INTO sqlite_schema SELECT 'table', ?2, ?2, rootpage, ?3 FROM sqlite_schema
        WHERE type = 'index' AND name = ?1";
    let definition = format!("CREATE TABLE {SCRATCH} ({columns}, PRIMARY KEY ({order})) WITHOUT ROWID");
    edit_schema(connection, define, (index, SCRATCH, definition))?;
    let select = format!(
        "SELECT format('(%!.200s)', concat_ws(?1, {quoted})) FROM {SCRATCH} WHERE 'NULL' NOT IN ({quoted})
         GROUP BY {key} HAVING count(*) > 1 LIMIT {KEYS_MAX} + 1"
    );
    let mut keys = strings(connection, &select, ", ")?;
    edit_schema(connection, "DELETE FROM sqlite_schema WHERE name = ?1", [SCRATCH])?;
    if let Some(further) = keys.get_mut(KEYS_MAX) {
        "and more".clone_into(further);
    }
    Ok(keys.join(", "))
}

fn swap_with_scratch(connection: &Connection, index: &str) -> rusqlite::Result<()> {
    let both = "rootpage > 0 AND name IN (?1, ?2)";
    let sum = format!("SELECT sum(rootpage) FROM sqlite_schema WHERE {both}");
    let sum: i64 = connection.query_row(&sum, [index, SCRATCH], |row| row.get(0))?;
    edit_schema(
        connection,
        &format!("UPDATE sqlite_schema SET rootpage = ?3 - rootpage WHERE {both}"),
        (index, SCRATCH, sum),
    )
}

fn edit_schema(connection: &Connection, sql: &str, parameters: impl rusqlite::Params) -> rusqlite::Result<()> {
    connection.execute_batch("PRAGMA writable_schema = ON")?;
    connection.execute(sql, parameters)?;
    connection.execute_batch("PRAGMA writable_schema = RESET")
}

fn strings(connection: &Connection, sql: &str, parameter: &str) -> rusqlite::Result<Vec<String>> {
    let text = |row: &rusqlite::Row<'_>| Ok(String::from_utf8_lossy(row.get_ref(0)?.as_bytes()?).into_owned());
    connection.prepare(sql)?.query_map([parameter], text)?.collect()
}
