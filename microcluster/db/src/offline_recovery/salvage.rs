//! Accepts the state file of a stopped member as it is, for a cluster that has no sound replica left. Only this
//! module reads a state file without its checksums.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use microcluster_client::Timestamp;
use rusqlite::Connection;

use super::{Draft, OfflineError, Outline, current, file_error, open_log, standing};
use crate::entry::{is_checksum_mismatch, is_corruption};
use crate::state::disk::condemnation;
use crate::state::disk::corruption::verdict_of;
use crate::state::disk::page_checksums::{PageChecksums, sidecar_of};
use crate::state::integrity::{Findings, table_names};
use crate::state::work_unit::attempt;
use crate::state::{ApplyError, Deduplication, open_read_only, read_position};
use crate::support::errors::{chain, ignore_missing};
use crate::support::files;
use crate::support::state_files;

/// What is wrong with the database of a stopped member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct DamageReport {
    /// The tables that have a changed page, in their rows or their indexes. `sqlite_schema` stands for the definitions,
    /// and then any table may be affected.
    pub changed_tables: Vec<String>,
    /// The tables that fail SQLite's integrity check. Accepting the file does not repair them.
    pub malformed_tables: Vec<String>,
    /// Why the Raft log cannot be used. A salvage then starts a new one, and loses the writes after `applied_index`.
    pub log_damage: Option<String>,
    /// The last log entry that the database contains.
    pub applied_index: u64,
    /// The time of the last write in the database, if it is known. The database contains all writes before it.
    pub complete_until: Option<Timestamp>,
}

/// Reads the outline of the state in `dir` without its log, and `read` from it.
///
/// # Errors
/// If no daemon could start from this state.
pub fn look<T>(
    dir: &Path,
    read: impl FnOnce(&Connection) -> rusqlite::Result<T>,
) -> Result<(Outline, T), OfflineError> {
    let path = current(dir)?;
    let look = || -> Result<_, ApplyError> {
        let state = open_read_only(&path)?;
        let mut malformed = None;
        for table in table_names(&state)?.iter().filter(|table| table.starts_with("microcluster_")) {
            malformed = malformed.or(Findings::of_table(&state, table)?.suspicion());
        }
        Ok((read_position(&state)?, read(&state)?, malformed))
    };
    let (position, value, malformed) =
        look().map_err(|source| OfflineError::State { dir: dir.join(state_files::STATE), source })?;
    if let Some(reason) = malformed {
        return Err(OfflineError::Corrupt { dir: dir.to_owned(), reason });
    }
    let membership = position.membership.membership();
    let nodes = membership.nodes().map(|(id, peer)| (*id, peer.clone())).collect();
    Ok((Outline { last: position.last_applied, vote: None, voters: membership.voter_ids().collect(), nodes }, value))
}

/// Why the log in `dir` cannot continue the state that [`look`] has described.
pub fn log_damage(dir: &Path, state: &Outline) -> Result<Option<String>, OfflineError> {
    match open_log(dir) {
        Ok(log) => Ok(standing(dir, &log, state.last)?.check().err()),
        Err(error) if error.means_corruption() => Ok(Some(chain(&error))),
        Err(error) => Err(error),
    }
}

/// Copies the state in `from` as it is, for a recovery without the log.
pub fn copy(from: &Path, dir: &Path) -> Result<Draft, OfflineError> {
    Draft::of_state(from, dir)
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
        false => OfflineError::State { dir: dir.join(state_files::STATE), source: error.into() },
    };
    let mut report = DamageReport::default();
    let unverified = open_read_only(&path).map_err(failed)?;
    let tables = table_names(&unverified).map_err(failed)?;
    for table in &tables {
        if Findings::of_table(&unverified, table).map_err(failed)?.suspicion().is_some() {
            report.malformed_tables.push(table.clone());
        }
    }
    report.complete_until = last_write(&unverified);
    drop(unverified);
    let _checksums = match PageChecksums::attach(&path, &Arc::default()) {
        // It is unknown which pages have changed.
        Err(error) if error.kind() == std::io::ErrorKind::InvalidData => {
            return Ok(DamageReport { changed_tables: tables, ..report });
        }
        attached => attached.map_err(file_error("read", &path))?,
    };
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

/// Ends the verdict of the database in `dir`, makes the next start compute its checksums again, and cancels a rebuild
/// that corruption has caused.
pub fn accept(dir: &Path) -> Result<(), OfflineError> {
    let state = current(dir)?;
    for file in [verdict_of(&state), sidecar_of(&state)] {
        ignore_missing(files::remove_file(file.as_path()))
            .and_then(|()| files::sync(&dir.join(state_files::STATE)))
            .map_err(file_error("remove", &file))?;
    }
    condemnation::pardon(dir).map_err(file_error("cancel the rebuild of", dir))
}

fn last_write(connection: &Connection) -> Option<Timestamp> {
    let time_ms = Deduplication::load(connection).ok()?.last_request_ms()?;
    SystemTime::UNIX_EPOCH.checked_add(Duration::from_millis(time_ms.try_into().ok()?)).map(Timestamp::from)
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
