//! Connections to a file that is being prepared for a restore, and the list of its tables.

use std::path::Path;
use std::time::SystemTime;

use rusqlite::functions::FunctionFlags;
use rusqlite::{Connection, OpenFlags};

use crate::entry::{is_corruption, is_local_fault};
use crate::state::execution::determinism::install_for_schema;
use crate::state::work_unit::{self, vfs};

const STEPS_PER_CHECK: i32 = 10_000;
/// The Julian day number of the Unix epoch.
const UNIX_EPOCH_JULIAN_DAY: f64 = 2_440_587.5;

/// A table or a view.
pub(super) struct RestoredTable {
    pub name: String,
    pub kind: TableKind,
    pub sql: String,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum TableKind {
    Ordinary,
    /// Stores the content of a virtual table.
    Shadow,
    Virtual,
    View,
}

impl RestoredTable {
    pub fn stores_rows(&self) -> bool {
        matches!(self.kind, TableKind::Ordinary | TableKind::Shadow)
    }
}

/// Opens or creates the file, with the functions that a schema in the cluster may use. Foreign keys are off, as in
/// `sqlite3`. Nothing is synced, because a crash abandons the file.
pub(super) fn open(path: &Path) -> rusqlite::Result<Connection> {
    let mut connection = vfs::open(path, OpenFlags::default(), None)?;
    connection.progress_handler(STEPS_PER_CHECK, Some(work_unit::should_stop))?;
    install_for_schema(&connection)?;
    // CHECK constraints read the time through this function. SQLite's own version is rejected there.
    let flags = FunctionFlags::SQLITE_UTF8 | FunctionFlags::SQLITE_INNOCUOUS;
    connection.create_scalar_function(c"julianday", 0, flags, |_| {
        let elapsed = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        Ok(UNIX_EPOCH_JULIAN_DAY + elapsed.as_secs_f64() / 86_400.0)
    })?;
    connection.execute_batch("PRAGMA foreign_keys = OFF; PRAGMA synchronous = OFF")?;
    Ok(connection)
}

/// The tables and views, except SQLite's own.
pub(super) fn tables(connection: &Connection) -> rusqlite::Result<Vec<RestoredTable>> {
    let sql = "SELECT s.name, l.type, s.sql FROM pragma_table_list l JOIN sqlite_schema s ON s.name = l.name
        WHERE l.schema = 'main' AND s.type IN ('table', 'view') AND s.name NOT LIKE 'sqlite\\_%' ESCAPE '\\'
        ORDER BY s.name";
    let table = |row: &rusqlite::Row<'_>| {
        let kind = match row.get_ref(1)?.as_str()? {
            "shadow" => TableKind::Shadow,
            "virtual" => TableKind::Virtual,
            "view" => TableKind::View,
            _ => TableKind::Ordinary,
        };
        Ok(RestoredTable { name: row.get(0)?, kind, sql: row.get(2)? })
    };
    connection.prepare(sql)?.query_map([], table)?.collect()
}

/// Separates errors that the schema or the rows cause (the inner result) from a failed disk or a corrupt file.
/// An inconsistent full-text index is of the first kind, because ordinary SQL can cause it.
pub(super) fn outcome<T>(result: rusqlite::Result<T>) -> rusqlite::Result<Result<T, String>> {
    match result {
        Ok(value) => Ok(Ok(value)),
        Err(error) if is_local_fault(&error) || is_corruption(&error) => Err(error),
        // The statement is ours, so quoting it would not help.
        Err(rusqlite::Error::SqlInputError { msg, .. }) => Ok(Err(msg)),
        Err(error) => Ok(Err(error.to_string())),
    }
}
