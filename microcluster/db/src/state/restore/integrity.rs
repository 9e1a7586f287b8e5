//! Tells a corrupt file from one with inconsistencies that ordinary SQL can cause. `PRAGMA integrity_check` reports
//! both, but a cluster can hold the second kind, so a restore must accept it.

use std::path::Path;

use rusqlite::Connection;

use super::connection::{self, RestoredTable, TableKind, outcome};
use super::file_error::ApplicationFileError;
use super::reindex;
use crate::state::integrity::{Findings, Mismatch};
use crate::state::work_unit::without_depth_limit;

/// SQLite visits all tables to check one. Above this many, checking the whole file first is faster.
const SINGLE_CHECKS_MAX: usize = 100;

/// Fails if the file is corrupt, and returns warnings otherwise. For a cluster's file, intact tables are enough: its
/// indexes are rebuilt. No connection may have the file open.
pub(super) fn check(
    path: &Path,
    tables: &[RestoredTable],
    is_from_cluster: bool,
) -> Result<Vec<String>, ApplicationFileError> {
    let ((mut connection, mut findings), mut warnings) = (open_and_check(path)?, Vec::new());
    if let Some(reason) = findings.suspicion().filter(|_| is_from_cluster) {
        drop(connection);
        warnings.push(format!("{reason}, so the affected indexes were rebuilt"));
        warnings.extend(reindex::reindex_file(path)?);
        (connection, findings) = open_and_check(path)?;
        findings.mismatches.retain(|mismatch| !matches!(mismatch, Mismatch::Duplicates(_)));
    }
    if let Some(reason) = findings.suspicion() {
        return Err(ApplicationFileError::Corrupt { reason });
    }
    for table in tables.iter().filter(|table| table.kind == TableKind::Virtual) {
        let own = outcome(problems(&connection, "integrity_check", table))?.unwrap_or_else(|error| vec![error]);
        findings.warnings.retain(|problem| !own.contains(problem));
        warnings.extend(own.first().map(|problem| {
            format!("full-text table {} fails its integrity check ({problem}); rebuild or drop it", table.name)
        }));
    }
    if let Some(reason) = findings.warnings.first().filter(|_| !is_from_cluster) {
        let mut reason = reason.clone();
        if reason.contains("imprecise floating-point") {
            reason += "; another math library may have built it, so restore the `.dump` of this file instead";
        }
        return Err(ApplicationFileError::Corrupt { reason });
    }
    warnings.extend(findings.warnings.iter().map(|problem| format!("SQLite's integrity check reports: {problem}")));
    connection.pragma_update(None, "ignore_check_constraints", false)?;
    // Anything that SQLite finds only now is a violated constraint.
    for table in possible_violators(&connection, tables)? {
        let found = outcome(problems(&connection, "quick_check", table))?.unwrap_or_default();
        if found.iter().any(|problem| !findings.warnings.contains(problem)) {
            warnings.push(format!(
                "table {} has rows that violate a CHECK constraint; updating or copying them can fail",
                table.name
            ));
        }
    }
    Ok(warnings)
}

/// The tables whose rows may violate a CHECK constraint. Leaving out the others only saves time.
fn possible_violators<'a>(
    connection: &Connection,
    tables: &'a [RestoredTable],
) -> rusqlite::Result<Vec<&'a RestoredTable>> {
    let has_checks = |table: &&RestoredTable| table.stores_rows() && table.sql.to_lowercase().contains("check");
    let candidates: Vec<_> = tables.iter().filter(has_checks).collect();
    let check_all =
        || connection.query_row("PRAGMA quick_check(1)", [], |row| Ok(row.get_ref(0)?.as_bytes()? == b"ok"));
    if candidates.len() > SINGLE_CHECKS_MAX && outcome(without_depth_limit(check_all))? == Ok(true) {
        return Ok(Vec::new());
    }
    Ok(candidates)
}

fn open_and_check(path: &Path) -> rusqlite::Result<(Connection, Findings)> {
    let connection = connection::open(path)?;
    connection.pragma_update(None, "ignore_check_constraints", true)?;
    Findings::of_file(&connection).map(|findings| (connection, findings))
}

/// The problems that one of SQLite's checks reports for a table.
fn problems(connection: &Connection, pragma: &str, table: &RestoredTable) -> rusqlite::Result<Vec<String>> {
    let mut lines = Vec::new();
    connection.pragma(None, pragma, &table.name, |row| {
        lines.push(row.get::<_, String>(0)?);
        Ok(())
    })?;
    lines.retain(|line| line != "ok");
    Ok(lines)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_tables_are_checked_one_by_one_only_if_the_file_has_a_violation() {
        let database = Connection::open_in_memory().unwrap();
        for number in 0..=SINGLE_CHECKS_MAX {
            database.execute_batch(&format!("CREATE TABLE t{number} (a CHECK (a > 0))")).unwrap();
        }
        let tables = connection::tables(&database).unwrap();
        assert_eq!(possible_violators(&database, &tables).unwrap().len(), 0);
        let violate =
            "PRAGMA ignore_check_constraints = ON; INSERT INTO t7 VALUES (0); PRAGMA ignore_check_constraints = OFF";
        database.execute_batch(violate).unwrap();
        assert_eq!(possible_violators(&database, &tables).unwrap().len(), SINGLE_CHECKS_MAX + 1);
    }
}
