//! Applies a restore, which replaces the application's tables with those of another file.
//!
//! Every member receives the same file before the log entry is committed. The member copies the small cluster and
//! replication tables from its current state into the file, and then renames the file into place, as it does with a
//! snapshot. So the time to apply the entry does not depend on the size of the application's tables.
//!
//! After a crash, the entry is applied again. Each step is one transaction that also writes the log position, so the
//! file itself records which steps are complete.

mod autoincrement;
mod connection;
mod definitions;
mod file_error;
mod held_table;
mod integrity;
mod kept_cluster_tables;
mod prepare;
mod reindex;
mod sql_file;
#[cfg(test)]
mod tests;
mod warnings;

use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use openraft::EntryPayload;
use rusqlite::{Connection, OptionalExtension};

use super::apply::{Applier, is_sound};
use super::error::ApplyError;
use super::execution::executor::cut;
use super::layout::RESTORE_PREFIX;
use super::outcomes::deduplication::Deduplication;
use super::position::read_position;
use super::reads::reader_pool::open_read_only;
use super::state_file;
use super::work_unit::attempt;
use crate::entry::{
    Batch, Body, CompletedWrite, Counter, DecodeError, Entry, Failure, LogId, Outcome, Request, RestoreParameters,
    Scope, Statement, is_corruption, is_local_fault,
};
use kept_cluster_tables::take_over;

pub use autoincrement::Autoincrement;
pub use definitions::{Definition, adopt_definitions};
pub use file_error::ApplicationFileError;
pub use held_table::HeldTable;
pub use kept_cluster_tables::KeyedWrites;
pub use prepare::{PreparedFile, go_member_table, keep_application_tables, keep_application_tables_after};
pub use sql_file::{SqlFileError, load_sql};

/// A file that no entry has named after this time is removed.
const FILE_AGE_MAX: Duration = Duration::from_hours(24);

/// The path of a restore file in the state directory.
pub(crate) fn file_path(dir: &Path, file: u64) -> PathBuf {
    dir.join(format!("{RESTORE_PREFIX}{file:016x}.db"))
}

/// Removes the files of abandoned restores. The caller has applied all entries of the log, so no entry needs
/// a file of that age.
pub(crate) fn remove_old_files(dir: &Path) -> io::Result<()> {
    for path in old_files(dir)? {
        tracing::info!(path = %path.display(), "removing the file of an abandoned restore");
        state_file::remove(&path)?;
    }
    Ok(())
}

/// The files of abandoned restores.
pub(crate) fn old_files(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let mut old = Vec::new();
    for entry in std::fs::read_dir(dir)? {
        let entry = entry?;
        let is_old = || {
            let age = SystemTime::now().duration_since(entry.metadata()?.modified()?);
            io::Result::Ok(age.is_ok_and(|age| age > FILE_AGE_MAX))
        };
        if entry.file_name().to_str().is_some_and(|name| name.starts_with(RESTORE_PREFIX)) && is_old()? {
            old.push(entry.path());
        }
    }
    Ok(old)
}

/// The file that a restore needs.
pub(crate) fn needed_file(dir: &Path, entry: &Entry) -> Result<PathBuf, ApplyError> {
    let (_, restore_parameters) = decode(entry)?;
    Ok(file_path(dir, restore_parameters.file))
}

/// Applies the entry with the restore. `true`: `file` has the whole new state, and the caller puts it in place of the
/// one at `present`. `false`: the restore failed on every member or was done before, and the present state stays.
pub(crate) fn apply(
    applier: &mut Applier,
    present: &Path,
    file: &Path,
    entry: &Entry,
) -> Result<(Vec<CompletedWrite>, bool), ApplyError> {
    let (request, restore_parameters) = decode(entry)?;
    if applier.earlier_outcome(request.id).is_some() {
        return Ok((applier.apply(std::slice::from_ref(entry))?, false));
    }
    if !file.try_exists().map_err(ApplyError::Copy)? {
        return Err(ApplyError::LacksFile { index: entry.log_id.index });
    }
    match attempt(|| make_state(applier, present, file, entry, &request, restore_parameters)) {
        // All members have the same file, so this is the same on each.
        Err(ApplyError::Sqlite(error)) if !is_local_fault(&error) => {
            if is_corruption(&error) && !is_sound(&state_file::connect(file)?)? {
                return Err(ApplyError::LacksFile { index: entry.log_id.index });
            }
            let failure = Failure::Sql { message: cut(format!("the tables cannot be restored: {error}")) };
            return Ok((vec![applier.reject(entry, &request, failure)?], false));
        }
        made => made?,
    }
    // Without a write-ahead log, so that a rename moves all of it.
    let new = state_file::connect(file)?;
    state_file::set_journal_mode(&new, "delete")?;
    let missing = || ApplyError::Entry { index: entry.log_id.index, source: DecodeError::Empty };
    let outcome = Deduplication::load(&new)?.earlier_outcome(request.id).ok_or_else(missing)?;
    match outcome {
        Outcome::Failed(failure) => Ok((vec![applier.reject(entry, &request, failure)?], false)),
        outcome => Ok((vec![(request.id, entry.log_id.index, outcome)], true)),
    }
}

/// Turns the file into the complete new state, unless an earlier attempt has done so.
fn make_state(
    applier: &Applier,
    present: &Path,
    file: &Path,
    entry: &Entry,
    request: &Request,
    restore_parameters: RestoreParameters,
) -> Result<(), ApplyError> {
    let at = position_in(file)?;
    if at == Some(entry.log_id) {
        return Ok(());
    }
    if at.is_none() || at != applier.position().last_applied {
        take_over(file, present)?;
    }
    let statements = statements(present, file, restore_parameters)?;
    Applier::open(file)?.apply(&[with_statements(entry, request, statements)?]).map(drop)
}

fn decode(entry: &Entry) -> Result<(Request, RestoreParameters), ApplyError> {
    let failed = |source| ApplyError::Entry { index: entry.log_id.index, source };
    let EntryPayload::Normal(command) = &entry.payload else { return Err(failed(DecodeError::Empty)) };
    let mut batch = Batch::decode(command).map_err(failed)?;
    let request = batch.requests.pop().ok_or_else(|| failed(DecodeError::Empty))?;
    match &request.write.body {
        Body::Restore(restore_parameters) => Ok((request.clone(), restore_parameters.clone())),
        _ => Err(failed(DecodeError::Empty)),
    }
}

/// The last log id that was applied to the file; `None` for a file that is not a state yet.
fn position_in(file: &Path) -> Result<Option<LogId>, ApplyError> {
    let connection = state_file::connect(file)?;
    let sql = "SELECT EXISTS (SELECT 1 FROM sqlite_schema WHERE name = 'microcluster_raft')";
    if !connection.query_row(sql, [], |row| row.get::<_, bool>(0))? {
        return Ok(None);
    }
    Ok(read_position(&connection)?.last_applied)
}

/// The statements to run on the new tables: they record the schema versions, advance the counters, and finish with
/// those of the entry.
fn statements(
    present: &Path,
    file: &Path,
    restore_parameters: RestoreParameters,
) -> Result<Vec<Statement>, ApplyError> {
    let RestoreParameters { schema, counters, then, .. } = restore_parameters;
    let (present, new) = (open_read_only(present)?, open_read_only(file)?);
    let old = "DELETE FROM core_schema WHERE kind = 'external' OR kind LIKE 'module %'";
    let row = "INSERT INTO core_schema (kind, version) VALUES (?1, ?2)";
    let mut statements = vec![Statement::new(old)];
    let rows = schema.into_iter().map(|(kind, version)| Statement::new(row).bind(kind).bind(version.cast_signed()));
    statements.extend(rows);
    for Counter { newest, table, jump, .. } in counters {
        let Some(given) = number(&present, &newest)?.flatten() else { continue };
        if number(&new, &newest)?.is_none() {
            match table {
                Some(table) => statements.push(Statement::new(table)),
                // A later schema update creates the table.
                None => continue,
            }
        }
        let next = given.saturating_add(1);
        statements.extend(jump.into_iter().map(|sql| Statement::new(sql).bind(next)));
    }
    statements.extend(then);
    Ok(statements)
}

/// The result of a query for a number; `None` if it names a table that does not exist.
fn number(connection: &Connection, sql: &str) -> rusqlite::Result<Option<Option<i64>>> {
    match connection.query_row(sql, [], |row| row.get(0)).optional() {
        Ok(stored) => Ok(Some(stored.flatten())),
        // All members read the same schema, so this is the same on each.
        Err(error) if error.sqlite_error_code() == Some(rusqlite::ErrorCode::Unknown) => Ok(None),
        Err(rusqlite::Error::SqlInputError { .. }) => Ok(None),
        Err(error) => Err(error),
    }
}

/// The entry with statements instead of the restore. They run as any others, with the time and the seed of the request.
fn with_statements(entry: &Entry, request: &Request, statements: Vec<Statement>) -> Result<Entry, ApplyError> {
    let request = Request { scope: Scope::Core, write: Body::Statements(statements.into()).into(), ..request.clone() };
    let command = Batch { requests: vec![request] }.encode()?;
    Ok(Entry { log_id: entry.log_id, payload: EntryPayload::Normal(command) })
}
