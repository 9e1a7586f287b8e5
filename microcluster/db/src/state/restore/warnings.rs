//! Finds what will cause trouble after a restore: orphan rows, and tables or views that the cluster cannot use.

use rusqlite::Connection;

use super::connection::{RestoredTable, TableKind, outcome};
use crate::entry::Scope;
use crate::sql::identifier;
use crate::state::dump::columns;
use crate::state::execution::authorizer::{Guard, Mode};
use crate::state::execution::determinism::lacks_read_name;
use crate::state::execution::executor::time_zones::names_time_zone;
use crate::state::execution::executor::vocabulary_keys;
use crate::state::execution::replay::Rules;

/// Returns the warnings, and leaves the file unchanged. `cluster_schema` creates the cluster's own tables, which
/// views and triggers may read.
pub(super) fn find(
    mut connection: Connection,
    tables: &[RestoredTable],
    cluster_schema: &[&str],
) -> rusqlite::Result<Vec<String>> {
    let mut warnings = time_zones(&connection)?;
    let mut probes = Vec::new();
    let unenforceable = vocabulary_keys::children(&connection)?;
    for table in tables {
        // The search for orphans would report corruption.
        if unenforceable.contains(&table.name) {
            warnings.push(vocabulary_keys::warning(&table.name));
            continue;
        }
        if table.kind == TableKind::Ordinary {
            warnings.extend(orphans(&connection, &table.name)?);
        }
        probes.push((table, statements(&connection, table)?));
    }
    // Closing the connection rolls this transaction back.
    connection.execute_batch("PRAGMA foreign_keys = ON; BEGIN; CREATE TABLE core_schema(kind, version)")?;
    for update in cluster_schema {
        // An update that fails here costs at most a needless warning.
        drop(outcome(connection.execute_batch(update))?);
    }
    let guard = Guard::install(&mut connection)?;
    guard.set_rules(Rules::Savepoints);
    for (table, statements) in probes {
        for (verb, mode, sql) in statements {
            guard.set_mode(mode);
            // Only the connections of queries have the functions and collations for reads.
            let is_trouble = |error: &String| !(matches!(mode, Mode::Read) && lacks_read_name(error));
            if let Some(error) = outcome(connection.prepare(&sql))?.err().filter(is_trouble) {
                let kind = if table.kind == TableKind::View { "view" } else { "table" };
                let reason = guard.take_rejection().unwrap_or(error);
                warnings.push(format!("{verb} on {kind} {} will fail: {reason}", table.name));
                break;
            }
        }
    }
    Ok(warnings)
}

/// Statements whose compilation resolves every function, collation, trigger and foreign key of the table.
fn statements(connection: &Connection, table: &RestoredTable) -> rusqlite::Result<Vec<(&'static str, Mode, String)>> {
    let name = identifier(&table.name);
    let mut statements = vec![("SELECT", Mode::Read, format!("SELECT * FROM {name}"))];
    if table.kind == TableKind::Ordinary {
        let write = Mode::Write(Scope::User);
        let stored = columns(connection, &table.name)?.into_iter().filter(|column| !column.is_generated);
        let assignments: Vec<String> = stored.map(|column| format!("{} = NULL", identifier(&column.name))).collect();
        statements.extend([
            ("INSERT", write, format!("INSERT INTO {name} DEFAULT VALUES")),
            ("UPDATE", write, format!("UPDATE {name} SET {}", assignments.join(", "))),
            ("DELETE", write, format!("DELETE FROM {name}")),
        ]);
    }
    Ok(statements)
}

fn orphans(connection: &Connection, table: &str) -> rusqlite::Result<Vec<String>> {
    let sql = "SELECT parent, count(*) FROM pragma_foreign_key_check(?1) GROUP BY parent ORDER BY parent";
    let warning = |row: &rusqlite::Row<'_>| {
        let (parent, count): (String, i64) = row.try_into()?;
        Ok(format!(
            "table {table} has {count} orphan row{} whose foreign key matches no row of {parent}; copying or \
             updating such a row can fail, so fix what `PRAGMA foreign_key_check` lists",
            if count == 1 { "" } else { "s" }
        ))
    };
    let found = connection.prepare(sql).and_then(|mut check| check.query_map([table], warning)?.collect());
    // A foreign key that SQLite cannot check also fails the compilation of a write, which reports it.
    Ok(outcome(found)?.unwrap_or_default())
}

/// Applies the rule by which the cluster rejects such definitions.
fn time_zones(connection: &Connection) -> rusqlite::Result<Vec<String>> {
    let mut definitions = connection.prepare("SELECT type, name, sql FROM sqlite_schema WHERE sql NOT NULL")?;
    let mut warnings = Vec::new();
    for definition in definitions.query_map([], |row| row.try_into())? {
        let (kind, name, sql): (String, String, String) = definition?;
        if names_time_zone(&sql) {
            warnings.push(format!(
                "{kind} {name} uses 'localtime' or 'utc', and writes that evaluate it will fail, because time zones \
                 differ between members; store UTC instead"
            ));
        }
    }
    Ok(warnings)
}
