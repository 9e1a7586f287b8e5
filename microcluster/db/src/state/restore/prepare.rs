//! Prepares any SQLite file for a restore: validates it, and removes everything but the application's tables.
//!
//! An SQLite file or script with the rowid 9223372036854775807 is rejected, and so is a script with `ROLLBACK`.

use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;
use rusqlite::hooks::{AuthAction, AuthContext, Authorization};
use rusqlite::{Connection, OptionalExtension};

use super::connection::{self, RestoredTable, TableKind, outcome};
use super::file_error::{ApplicationFileError, KEPT_BYTES_MAX, largest_rowid};
use super::kept_cluster_tables::{drop_reserved, is_reserved};
use super::{integrity, warnings};
use crate::entry::{Statement, Value, is_corruption};
use crate::sql::identifier;
use crate::state::dump::{DumpOrigin, columns, is_without_rowid, rowid_name};
use crate::state::execution::determinism::add_clock_to_checks;
use crate::state::execution::determinism::allow_list::TABLE_MODULES;
use crate::state::execution::executor::rejected_key;
use crate::state::execution::replay::Rules;
use crate::state::state_file::set_journal_mode;
use crate::state::versions::feature_level::{Level, level};

/// What the preparation has learned about a file.
#[derive(Debug, Default)]
pub struct PreparedFile {
    /// The versions of the cluster; `None` if the file does not come from a cluster.
    pub level: Option<Level>,
    /// Set for the dump of a cluster, from version 0.3.0 on.
    pub dump: Option<DumpOrigin>,
    /// Whether the file has the tables of the Go daemon.
    pub is_from_go_daemon: bool,
    /// Statements that write the rows of the requested cluster tables.
    pub rows: Vec<Statement>,
    /// Problems that do not prevent the restore, but will cause trouble after it.
    pub warnings: Vec<String>,
}

/// Validates the SQLite file, and drops all tables but the application's. The rows of the cluster tables in `kept` are
/// returned as statements. `cluster_schema` creates the cluster tables that the restore will add. Blocks while it
/// reads the whole file.
pub fn keep_application_tables(
    path: &Path,
    kept: &[&str],
    cluster_schema: &[&str],
) -> Result<PreparedFile, ApplicationFileError> {
    keep_application_tables_after(path, kept, cluster_schema, &mut |_| Ok(()))
}

/// Like [`keep_application_tables`]. If the file comes from a cluster, `save` first gets it whole and validated, and
/// can copy rows of the cluster's tables into tables that stay.
pub fn keep_application_tables_after(
    path: &Path,
    kept: &[&str],
    cluster_schema: &[&str],
    save: &mut dyn FnMut(&Connection) -> rusqlite::Result<()>,
) -> Result<PreparedFile, ApplicationFileError> {
    prepare(path, kept, cluster_schema, save).map_err(|error| match error {
        ApplicationFileError::Sqlite(error) if is_corruption(&error) => {
            ApplicationFileError::Corrupt { reason: error.to_string() }
        }
        error => error,
    })
}

fn prepare(
    path: &Path,
    kept: &[&str],
    cluster_schema: &[&str],
    save: &mut dyn FnMut(&Connection) -> rusqlite::Result<()>,
) -> Result<PreparedFile, ApplicationFileError> {
    let connection = connection::open(path)?;
    set_journal_mode(&connection, "delete")?;
    let encoding: String = connection.query_row("PRAGMA encoding", [], |row| row.get(0))?;
    if encoding != "UTF-8" {
        return Err(ApplicationFileError::Encoding { encoding });
    }
    let is_from_go_daemon = drop_go_daemon_tables(&connection)?;
    let tables = connection::tables(&connection)?;
    if tables.is_empty() {
        return Err(ApplicationFileError::Empty);
    }
    tables.iter().filter(|table| table.kind == TableKind::Virtual).try_for_each(check_module)?;
    let has_table = |name: &str| tables.iter().any(|table| table.name == name);
    // Whatever a cluster has held must remain restorable, so some errors are only warnings for its files.
    let is_from_cluster = has_table("core_schema");
    let dump = DumpOrigin::stored_in(&connection);
    drop(connection);
    let warnings = integrity::check(path, &tables, is_from_cluster)?;
    let mut prepared = PreparedFile { dump, is_from_go_daemon, warnings, ..PreparedFile::default() };
    let connection = connection::open(path)?;
    for table in tables.iter().filter(|table| table.stores_rows()) {
        if outcome(has_largest_rowid(&connection, &table.name))? == Ok(true) {
            if !is_from_cluster {
                return Err(ApplicationFileError::LargestRowid { table: table.name.clone() });
            }
            prepared.warnings.push(largest_rowid(&table.name));
        }
    }
    if is_from_cluster {
        prepared.level = Some(level(&connection)?);
    }
    for table in kept.iter().filter(|table| has_table(table)) {
        prepared.rows.extend(rows(&connection, table)?);
    }
    if prepared.rows.iter().map(Statement::size).sum::<usize>() > KEPT_BYTES_MAX {
        return Err(ApplicationFileError::TooManyRows);
    }
    connection.execute_batch("BEGIN IMMEDIATE")?;
    if is_from_cluster {
        save(&connection)?;
    }
    drop_reserved(&connection)?;
    connection.execute_batch("COMMIT")?;
    if let Err(error) = outcome(normalise_definitions(&connection))? {
        prepared.warnings.push(format!("the schema cannot be normalised ({error}), so ALTER TABLE can fail"));
    }
    drop(connection);

    // Only a new connection sees the normalised definitions.
    let connection = connection::open(path)?;
    check_names(&connection)?;
    let tables = connection::tables(&connection)?;
    prepared.warnings.extend(warnings::find(connection, &tables, cluster_schema)?);
    Ok(prepared)
}

/// Rejects a virtual table that members cannot replicate. SQLite tells the authorizer the module when it compiles the
/// definition.
fn check_module(table: &RestoredTable) -> Result<(), ApplicationFileError> {
    let mut scratch = Connection::open_in_memory()?;
    let module = Arc::new(Mutex::new(String::new()));
    let reported = Arc::clone(&module);
    scratch.authorizer(Some(move |context: AuthContext<'_>| {
        if let AuthAction::CreateVtable { module_name, .. } = context.action {
            *reported.lock() = module_name.to_ascii_lowercase();
        }
        Authorization::Allow
    }))?;
    scratch.prepare(&table.sql)?;
    let module = module.lock().clone();
    if TABLE_MODULES.contains(&module.as_str()) {
        return Ok(());
    }
    Err(ApplicationFileError::Virtual { table: table.name.clone(), module })
}

/// Whether the table has the largest rowid, which the cluster does not let any statement write.
fn has_largest_rowid(connection: &Connection, table: &str) -> rusqlite::Result<bool> {
    if is_without_rowid(connection, table)? {
        return Ok(false);
    }
    let columns = columns(connection, table)?;
    let alias = || columns.iter().find(|column| column.is_key).map(|column| identifier(&column.name));
    let Some(rowid) = rowid_name(connection, table, &columns)?.map(str::to_owned).or_else(alias) else {
        return Ok(false);
    };
    let sql = format!("SELECT EXISTS (SELECT 1 FROM {} WHERE {rowid} = ?1)", identifier(table));
    connection.query_row(&sql, [i64::MAX], |row| row.get(0))
}

/// Rewrites tables and indexes as the cluster would have stored them: CHECK constraints read the request's time, and
/// string literals have single quotes. The cluster does not read a double-quoted name as a string there, so no table
/// could be renamed otherwise.
fn normalise_definitions(connection: &Connection) -> rusqlite::Result<()> {
    let transaction = connection.unchecked_transaction()?;
    add_clock_to_checks(&transaction)?;
    // Renaming any column makes SQLite fix the quotes in the whole schema. With a writable schema, it skips the
    // definitions that it cannot resolve. Views and triggers may keep their double quotes.
    let others = "SELECT rowid, sql FROM sqlite_schema WHERE type IN ('view', 'trigger')";
    let others: Vec<(i64, String)> =
        transaction.prepare(others)?.query_map([], |row| row.try_into())?.collect::<Result<_, _>>()?;
    transaction.execute_batch(
        "PRAGMA writable_schema = ON; CREATE TABLE microcluster_quotes (a);
         ALTER TABLE microcluster_quotes RENAME COLUMN a TO b; DROP TABLE microcluster_quotes",
    )?;
    for definition in others {
        transaction.execute("UPDATE sqlite_schema SET sql = ?2 WHERE rowid = ?1", definition)?;
    }
    transaction.commit()
}

/// Rejects objects that would collide with the cluster's own tables, which the restore adds to the file.
fn check_names(connection: &Connection) -> Result<(), ApplicationFileError> {
    let mut objects = connection.prepare("SELECT type, name FROM sqlite_schema")?;
    for object in objects.query_map([], |row| Ok((row.get(0)?, row.get(1)?)))? {
        let (kind, name): (String, String) = object?;
        if is_reserved(&name) {
            return Err(ApplicationFileError::ReservedName { kind, name });
        }
    }
    rejected_key(connection, Rules::WorkLimits)?
        .map_or(Ok(()), |reason| Err(ApplicationFileError::ForeignKey { reason }))
}

/// Statements that write the rows of a table. They name the columns, because a later version may have more.
fn rows(connection: &Connection, table: &str) -> Result<Vec<Statement>, ApplicationFileError> {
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

/// The Go daemon's tables whose names are not reserved here.
const GO_DAEMON_TABLES: [&str; 2] = ["schemas", "internal_token_records"];

/// The name of the member table, if the file comes from a Go daemon.
pub fn go_member_table(connection: &Connection) -> rusqlite::Result<Option<String>> {
    let sql = "SELECT m.name FROM pragma_table_list m
        WHERE m.schema = 'main' AND m.name IN ('core_cluster_members', 'internal_cluster_members')
        AND EXISTS (SELECT 1 FROM pragma_table_info(m.name) WHERE name = 'heartbeat')
        AND EXISTS (SELECT 1 FROM pragma_table_info('schemas') WHERE name = 'updated_at')";
    connection.query_row(sql, [], |row| row.get(0)).optional()
}

/// Drops [`GO_DAEMON_TABLES`] if the file comes from a Go daemon, and returns whether it does.
///
/// Its early versions store the members in `internal_cluster_members`. That table gets its later name, also in the
/// application's foreign keys, so that the same rules apply to all versions.
fn drop_go_daemon_tables(connection: &Connection) -> rusqlite::Result<bool> {
    let Some(members) = go_member_table(connection)? else { return Ok(false) };
    let drops = GO_DAEMON_TABLES.map(|table| format!("DROP TABLE IF EXISTS {table};")).concat();
    let rename = match members.as_str() {
        "internal_cluster_members" => "ALTER TABLE internal_cluster_members RENAME TO core_cluster_members;",
        _ => "",
    };
    connection.execute_batch(&format!("BEGIN IMMEDIATE; {drops} {rename} COMMIT")).map(|()| true)
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use super::*;

    #[test]
    fn the_work_for_one_table_does_not_grow_with_the_number_of_tables() {
        let steps_among = |others: usize| {
            let mut connection = Connection::open_in_memory().unwrap();
            let others: String = (0..others).map(|number| format!("CREATE TABLE other{number} (a);")).collect();
            connection.execute_batch(&format!("{others} CREATE TABLE t (a)")).unwrap();
            let steps = Arc::new(AtomicU64::new(0));
            let counted = Arc::clone(&steps);
            let count = move || {
                counted.fetch_add(1, Ordering::Relaxed);
                false
            };
            connection.progress_handler(1, Some(count)).unwrap();
            assert!(!has_largest_rowid(&connection, "t").unwrap());
            steps.load(Ordering::Relaxed)
        };
        assert_eq!(steps_among(200), steps_among(2));
    }
}
