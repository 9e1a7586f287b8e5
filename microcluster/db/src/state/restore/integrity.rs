//! Tells a corrupt file from one with inconsistencies that ordinary SQL can cause. `PRAGMA integrity_check` reports
//! both, but a cluster can hold the second kind, so a restore must accept it.

use rusqlite::Connection;

use super::connection::{Kind, Table, outcome};
use super::prepare::ApplicationFileError;

/// Fails if the file is corrupt, and returns warnings otherwise. With `may_reindex`, indexes that do not match their
/// tables are rebuilt.
pub(super) fn check(
    connection: &Connection,
    tables: &[Table],
    may_reindex: bool,
) -> Result<Vec<String>, ApplicationFileError> {
    connection.pragma_update(None, "ignore_check_constraints", true)?;
    let Findings { corruption, mut warnings } = check_structure(connection, tables)?;
    if let Some(reason) = corruption {
        let is_reindexed = may_reindex && outcome(connection.execute_batch("REINDEX"))?.is_ok();
        if !is_reindexed || check_structure(connection, tables)?.corruption.is_some() {
            return Err(ApplicationFileError::Corrupt { reason });
        }
        warnings.push(format!("an index did not match its table ({reason}), so all indexes were rebuilt"));
    }
    connection.pragma_update(None, "ignore_check_constraints", false)?;
    // The structure is sound, so anything that SQLite finds now is a violated constraint. The filter only saves time.
    for table in tables.iter().filter(|table| table.stores_rows() && table.sql.to_lowercase().contains("check")) {
        if outcome(problems(connection, "quick_check", Some(table)))?.is_ok_and(|found| !found.is_empty()) {
            warnings.push(format!(
                "table {} has rows that violate a CHECK constraint; updating or copying them can fail",
                table.name
            ));
        }
    }
    Ok(warnings)
}

struct Findings {
    corruption: Option<String>,
    warnings: Vec<String>,
}

fn check_structure(connection: &Connection, tables: &[Table]) -> rusqlite::Result<Findings> {
    let mut found = match outcome(problems(connection, "integrity_check", None))? {
        Ok(found) if found.is_empty() => return Ok(Findings { corruption: None, warnings: Vec::new() }),
        Ok(found) => found,
        // One unknown function or collation stops the whole check, so check the tables that SQLite can read.
        Err(_) => {
            let mut found = Vec::new();
            for table in tables.iter().filter(|table| table.stores_rows()) {
                found.extend(outcome(problems(connection, "integrity_check", Some(table)))?.unwrap_or_default());
            }
            found
        }
    };
    let mut warnings = Vec::new();
    for table in tables.iter().filter(|table| table.kind == Kind::Virtual) {
        let own = outcome(problems(connection, "integrity_check", Some(table)))?.unwrap_or_else(|error| vec![error]);
        found.retain(|problem| !own.contains(problem));
        warnings.extend(own.first().map(|problem| {
            format!("full-text table {} fails its integrity check ({problem}); rebuild or drop it", table.name)
        }));
    }
    Ok(Findings { corruption: found.into_iter().next(), warnings })
}

/// The problems that one of SQLite's checks reports for a table, or for the whole file.
fn problems(connection: &Connection, pragma: &str, table: Option<&Table>) -> rusqlite::Result<Vec<String>> {
    let mut lines = Vec::new();
    let collect = |row: &rusqlite::Row<'_>| {
        lines.push(row.get::<_, String>(0)?);
        Ok(())
    };
    match table {
        Some(table) => connection.pragma(None, pragma, &table.name, collect)?,
        None => connection.pragma_query(None, pragma, collect)?,
    }
    lines.retain(|line| line != "ok");
    Ok(lines)
}
