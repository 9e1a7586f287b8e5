//! Streams an SQL script, such as the output of `sqlite3 FILE .dump`, into a new SQLite file.

use std::io::{self, Read};
use std::path::Path;

use microcluster_client::sql::{PARTIAL_DUMP, ScriptReader, Span, Splitter};
use rusqlite::Connection;
use rusqlite::limits::Limit;

use super::connection;
use crate::sql::{begins_with, is_bare_vacuum, tokens, unsupported_vacuum};
use crate::state::dump::DumpOrigin;
use crate::state::error::SnapshotError;
use crate::state::execution::determinism::with_clock_in_checks;
use crate::state::snapshot::check_space;

/// The longest statement: two digits for each byte of the largest value.
const STATEMENT_BYTES_MAX: usize = 80 << 20;
const CHUNK_BYTES: usize = 256 << 10;

/// Why a script cannot be loaded.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs)]
pub enum SqlFileError {
    #[error("line {line}: {message}")]
    Statement { line: usize, message: String },
    #[error("the script stops inside a transaction, so it is truncated")]
    Incomplete,
    #[error(
        "it is a partial dump, and a restore would drop the tables that it lacks: {tables}. Dump the database as a \
         user who may read them, or delete the first line to restore only the others"
    )]
    Partial { tables: String },
    #[error(transparent)]
    Space(#[from] SnapshotError),
    #[error("cannot read the script")]
    Read(#[from] io::Error),
    #[error("cannot write the database")]
    Sqlite(#[from] rusqlite::Error),
}

/// Runs all statements of `text` on a new SQLite file.
pub fn load_sql(text: impl Read, file: &Path) -> Result<(), SqlFileError> {
    let (mut text, mut start) = (ScriptReader::new(text), Vec::new());
    text.by_ref().take(CHUNK_BYTES as u64).read_to_end(&mut start)?;
    let first_lines = String::from_utf8_lossy(&start);
    let comment = first_lines.lines().next().and_then(|line| line.trim_start_matches('\u{feff}').strip_prefix("-- "));
    if let Some(tables) = comment.and_then(|comment| comment.strip_prefix(PARTIAL_DUMP)) {
        return Err(SqlFileError::Partial { tables: tables.trim().to_owned() });
    }
    let mut text = start.as_slice().chain(text);
    let connection = connection::open(file)?;
    // The script must not access other files.
    connection.set_limit(Limit::SQLITE_LIMIT_ATTACHED, 0)?;
    // A dump can write to `sqlite_sequence` without creating a table with AUTOINCREMENT, so create that table first.
    connection.execute_batch(
        "PRAGMA journal_mode = MEMORY;
         CREATE TABLE microcluster_sequence (id INTEGER PRIMARY KEY AUTOINCREMENT); DROP TABLE microcluster_sequence",
    )?;
    let mut splitter = Splitter::new();
    // The bytes from `begin` on that are still needed.
    let (mut rest, mut begin) = (Vec::new(), 0);
    let mut chunk = vec![0; CHUNK_BYTES];
    let dir = file.parent().unwrap_or(Path::new("."));
    loop {
        check_space(dir, 0)?;
        let read = text.read(&mut chunk)?;
        if read == 0 {
            break;
        }
        rest.extend_from_slice(&chunk[..read]);
        while let Some(span) = splitter.read(&rest[splitter.position() - begin..]) {
            run(&connection, &rest[span.start - begin..span.end - begin], span)?;
        }
        let needed = splitter.open_statement().map_or(splitter.position(), |(start, _)| start);
        rest.drain(..needed - begin);
        begin = needed;
        if rest.len() > STATEMENT_BYTES_MAX {
            let line = splitter.open_statement().map_or(1, |(_, line)| line);
            let message = format!("the statement exceeds {STATEMENT_BYTES_MAX} bytes");
            return Err(SqlFileError::Statement { line, message });
        }
    }
    if let Some(span) = splitter.finish() {
        run(&connection, &rest[span.start - begin..span.end - begin], span)?;
    }
    if !connection.is_autocommit() {
        return Err(SqlFileError::Incomplete);
    }
    Ok(DumpOrigin::store(&first_lines, &connection)?)
}

fn run(connection: &Connection, statement: &[u8], Span { line, .. }: Span) -> Result<(), SqlFileError> {
    let failed = |message: String| SqlFileError::Statement { line, message };
    let statement = std::str::from_utf8(statement).map_err(|error| failed(error.to_string()))?;
    if statement.contains('\0') {
        return Err(failed("the statement contains a NUL character".to_owned()));
    }
    if begins_with(statement, &["ROLLBACK"]) && !tokens(statement).any(|(_, word)| word.eq_ignore_ascii_case("TO")) {
        let cause =
            "ROLLBACK discards a part of the script, as in a dump whose tool hit an error; dump the database again";
        return Err(failed(cause.to_owned()));
    }
    // SQLite attaches a file for it. The members compact the restored file themselves.
    if is_bare_vacuum(statement) {
        return Ok(());
    }
    if let Some(reason) = unsupported_vacuum(statement) {
        return Err(failed(reason));
    }
    let statement = with_clock_in_checks(statement);
    let result = match connection.execute_batch(&statement) {
        Err(error) if is_check_violation(&error) && begins_with(&statement, &["INSERT", "INTO"]) => {
            insert_unchecked(connection, &statement)
        }
        result => result,
    };
    result.map_err(|error| failed(error.to_string()))
}

fn is_check_violation(error: &rusqlite::Error) -> bool {
    error.sqlite_extended_error_code() == Some(rusqlite::ffi::SQLITE_CONSTRAINT_CHECK)
}

/// A row that was valid when it was written can violate its CHECK constraint today, for example `expires >
/// date('now')`. It is loaded anyway, and the restore warns about it.
fn insert_unchecked(connection: &Connection, statement: &str) -> rusqlite::Result<()> {
    connection.pragma_update(None, "ignore_check_constraints", true)?;
    connection.execute_batch(statement)?;
    connection.pragma_update(None, "ignore_check_constraints", false)
}
