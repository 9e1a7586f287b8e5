//! Accepts the state file of a stopped member as it is, for a cluster that has no sound replica left.

use std::path::Path;
use std::sync::Arc;

use rusqlite::Connection;

use super::{OfflineError, current, file_error};
use crate::entry::{is_checksum_mismatch, is_corruption};
use crate::state::disk::corruption;
use crate::state::disk::page_checksums::{PageChecksums, sidecar_of};
use crate::state::open_read_only;
use crate::state::operation::attempt;
use crate::state::verification::integrity::{Findings, table_names};
use crate::support::errors::ignore_missing;
use crate::support::files;

/// What is wrong with the database of a stopped member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct DamageReport {
    /// The tables that have a changed page, in their rows or their indexes. `sqlite_schema` stands for the definitions,
    /// and then any table may be affected.
    pub changed_tables: Vec<String>,
    /// The tables that fail SQLite's integrity check. Accepting the file does not repair them.
    pub malformed_tables: Vec<String>,
}

/// Reads all tables of the database in `dir`, and changes nothing.
///
/// # Errors
/// [`OfflineError::Corrupt`] if SQLite could not open the file even without checksums.
pub fn inspect(dir: &Path) -> Result<DamageReport, OfflineError> {
    let path = current(dir)?;
    let failed = |error: rusqlite::Error| match is_corruption(&error) {
        true => OfflineError::Corrupt {
            dir: dir.to_owned(),
            reason: format!("{error}; salvage another member, or restore a backup"),
        },
        false => OfflineError::State { dir: dir.join("state"), source: error.into() },
    };
    let mut report = DamageReport::default();
    let unverified = open_read_only(&path).map_err(failed)?;
    let tables = table_names(&unverified).map_err(failed)?;
    for table in &tables {
        if Findings::of_table(&unverified, table).map_err(failed)?.suspicion().is_some() {
            report.malformed_tables.push(table.clone());
        }
    }
    drop(unverified);
    let _checksums = PageChecksums::attach(&path, &Arc::default()).map_err(file_error("read", &path))?;
    match attempt(|| open_read_only(&path).and_then(|file| table_names(&file).map(|_| file))) {
        Err(error) if is_checksum_mismatch(&error) => report.changed_tables.push("sqlite_schema".to_owned()),
        verified => {
            let verified = verified.map_err(failed)?;
            for table in tables {
                report.changed_tables.extend(has_changed(&verified, &table).map_err(failed)?.then_some(table));
            }
        }
    }
    Ok(report)
}

/// Makes the next start compute the checksums of the database in `dir` again, and cancels a rebuild that corruption
/// has caused.
pub fn accept(dir: &Path) -> Result<(), OfflineError> {
    let sidecar = sidecar_of(&current(dir)?);
    ignore_missing(files::remove_file(sidecar.as_path()))
        .and_then(|()| files::sync(&dir.join("state")))
        .map_err(file_error("remove", &sidecar))?;
    corruption::pardon(dir).map_err(file_error("cancel the rebuild of", dir))
}

fn has_changed(connection: &Connection, table: &str) -> rusqlite::Result<bool> {
    // Visits every page, and needs none of the application's functions.
    let sql = "SELECT count(*) FROM sqlite_schema s CROSS JOIN dbstat d ON d.name = s.name WHERE s.tbl_name = ?1";
    let walked = attempt(|| connection.query_row(sql, [table], |_| Ok(())));
    // That leaves out the last page of each long value.
    match walked.and_then(|()| Findings::of_table(connection, table)) {
        Err(error) if is_checksum_mismatch(&error) => Ok(true),
        Err(error) if !is_corruption(&error) => Err(error),
        _ => Ok(false),
    }
}
