//! Switches a SQLite file between a write-ahead log and a rollback journal.

use rusqlite::{Connection, ffi};

/// Changes the journal mode to `wal` or `delete`. SQLite returns the new mode before it commits the change, so an error
/// appears only if the statement runs to its end. A database in memory keeps its mode.
pub(crate) fn set_journal_mode(connection: &Connection, mode: &str) -> rusqlite::Result<()> {
    let mut statement = connection.prepare(&format!("PRAGMA journal_mode = {mode}"))?;
    let modes = statement.query_map([], |row| row.get(0))?.collect::<rusqlite::Result<Vec<String>>>()?;
    if modes == [mode] || modes == ["memory"] {
        return Ok(());
    }
    let message = format!("cannot change the journal mode to {mode}");
    Err(rusqlite::Error::SqliteFailure(ffi::Error::new(ffi::SQLITE_IOERR), Some(message)))
}
