//! Moves values between rusqlite's types and a session, through an empty database in memory.
//!
//! rusqlite's `Params` and `RowIndex` are sealed, and only its statements make a `Row`. So parameters are bound to a
//! statement that returns them, and results are returned by a statement that selects them. All conversions and their
//! errors are therefore rusqlite's own.

use std::cell::Cell;
use std::collections::HashMap;
use std::sync::Arc;

use microcluster::db::{Column, Value};
use parking_lot::Mutex;
use rusqlite::functions::{Context, FunctionFlags};
use rusqlite::{CachedStatement, Connection, Result, Row, Rows, ToSql, types};

/// The rows that statements have yet to return, by the number of their [`Output`].
type Results = Mutex<HashMap<i64, Vec<Vec<Value>>>>;

pub(crate) struct Mirror {
    connection: Connection,
    results: Arc<Results>,
    outputs: Cell<i64>,
}

/// Returns the results of one statement.
pub(crate) struct Output<'a> {
    mirror: &'a Mirror,
    number: i64,
    select: Option<CachedStatement<'a>>,
}

impl Mirror {
    pub fn new() -> Result<Mirror> {
        let (connection, results) = (Connection::open_in_memory()?, Arc::<Results>::default());
        let shared = Arc::clone(&results);
        connection.create_scalar_function("cell", 3, FunctionFlags::SQLITE_UTF8, move |call| take(&shared, call))?;
        Ok(Mirror { connection, results, outputs: Cell::new(0) })
    }

    /// A statement with these parameters, which returns each as a row.
    pub fn input(&self, parameters: &[Option<String>]) -> Result<CachedStatement<'_>> {
        let names: Vec<&str> = parameters.iter().map(|name| name.as_deref().unwrap_or("?")).collect();
        match names.is_empty() {
            true => self.connection.prepare_cached("SELECT NULL LIMIT 0"),
            false => self.connection.prepare_cached(&format!("VALUES ({})", names.join("), ("))),
        }
    }

    pub fn output(&self) -> Output<'_> {
        Output { mirror: self, number: self.outputs.replace(self.outputs.get() + 1), select: None }
    }

    /// A value as SQL.
    pub fn literal(&self, value: impl ToSql) -> Result<String> {
        self.connection.query_row("SELECT quote(?1)", [value], |row| row.get(0))
    }

    /// Fails as rusqlite does for a text without a statement.
    pub fn check_empty(&self, sql: &str) -> Result<()> {
        self.connection.prepare(sql).map(drop)
    }
}

/// The values that were bound to a [`Mirror::input`].
pub(crate) fn values(rows: Rows<'_>) -> Result<Vec<Value>> {
    rows.mapped(|row: &Row<'_>| row.get_ref(0).map(Value::from)).collect()
}

/// `cell(output, row, column)`. Each value is selected once.
fn take(results: &Results, call: &Context<'_>) -> Result<types::Value> {
    let (row, column) = (call.get::<u32>(1)? as usize, call.get::<u32>(2)? as usize);
    let mut results = results.lock();
    let cell = results.get_mut(&call.get(0)?).and_then(|rows| rows.get_mut(row)?.get_mut(column));
    Ok(match std::mem::replace(cell.ok_or(rusqlite::Error::InvalidColumnIndex(column))?, Value::Null) {
        Value::Null => types::Value::Null,
        Value::Integer(integer) => types::Value::Integer(integer),
        Value::Real(real) => types::Value::Real(real),
        Value::Text(text) => types::Value::Text(text),
        Value::Blob(blob) => types::Value::Blob(blob),
    })
}

impl Output<'_> {
    /// Replaces the previous result.
    pub fn rows(&mut self, columns: &[Column], rows: Vec<Vec<Value>>) -> Result<Rows<'_>> {
        let cell = |(index, column): (usize, &Column)| format!("cell(?1, i, {index}) AS {}", quoted(&column.name));
        let cells: Vec<String> = columns.iter().enumerate().map(cell).collect();
        let cells = if cells.is_empty() { "NULL".to_owned() } else { cells.join(", ") };
        // The recursion needs a temporary table, which costs more than a point read.
        let further = if rows.len() > 1 { "UNION ALL SELECT i + 1 FROM n" } else { "" };
        let sql = format!("WITH n(i) AS (SELECT 0 {further} LIMIT ?2) SELECT {cells} FROM n");
        let count = i64::try_from(rows.len()).unwrap_or(i64::MAX);
        self.mirror.results.lock().insert(self.number, rows);
        // Returns to the cache first, so that the same statement is found there.
        self.select = None;
        self.select.insert(self.mirror.connection.prepare_cached(&sql)?).query((self.number, count))
    }
}

impl Drop for Output<'_> {
    fn drop(&mut self) {
        self.mirror.results.lock().remove(&self.number);
    }
}

/// A name as SQL.
pub(crate) fn quoted(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}
