//! Collects the rows of a prepared statement, up to a limit.

use crate::entry::Value;
use crate::state::work_unit;
use crate::support::internal_handle::AsInternal;

/// The memory of a row without its values, with the spare capacity of the list of rows.
const ROW_BYTES: usize = 2 * size_of::<Vec<Value>>();

/// The limits on the rows of a read.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// The read fails if its values are larger.
    pub bytes: usize,
    /// The read stops after this many rows.
    pub rows: usize,
    /// Rows beyond this size go to a temporary file.
    pub memory_bytes: usize,
}

impl Limits {
    /// The limits of a read that keeps all rows in memory.
    pub fn new(bytes: usize, rows: usize) -> Limits {
        Limits { bytes, rows, memory_bytes: usize::MAX }
    }
}

/// The result of [`query`]; `None` for a statement that returns no rows.
pub(crate) enum Queried {
    Rows { columns: Vec<String>, rows: Vec<Vec<Value>> },
    None,
    TooLarge { size: usize },
}

/// Runs one prepared statement and collects its rows. Stops after `rows_max` rows, and returns [`Queried::TooLarge`]
/// above `bytes_max`.
pub(crate) fn query(
    prepared: &mut rusqlite::Statement<'_>,
    parameters: &[Value],
    bytes_max: usize,
    rows_max: usize,
) -> rusqlite::Result<Queried> {
    if prepared.column_count() == 0 {
        prepared.execute(rusqlite::params_from_iter(parameters))?;
        return Ok(Queried::None);
    }
    let (size, rows) =
        fetch(&mut prepared.query(rusqlite::params_from_iter(parameters))?, Limits::new(bytes_max, rows_max))?;
    Ok(if size > bytes_max { Queried::TooLarge { size } } else { Queried::Rows { columns: names(prepared), rows } })
}

/// Copies rows until one of the limits is reached, and returns their size too. If that exceeds [`Limits::bytes`], the
/// rows are incomplete.
///
/// Ask for the columns afterwards: after a change of the schema, SQLite compiles a cached statement again in its first
/// step, and then `*` may mean other columns.
pub(crate) fn fetch(cursor: &mut rusqlite::Rows<'_>, limits: Limits) -> rusqlite::Result<(usize, Vec<Vec<Value>>)> {
    let (mut rows, mut size) = (Vec::new(), 0);
    while let Some(row) = cursor.next()? {
        let (added, values) = copy_row(row, limits.bytes - size, work_unit::reserve)?;
        size += added;
        rows.push(values);
        if size > limits.bytes.min(limits.memory_bytes) || rows.len() >= limits.rows {
            break;
        }
    }
    Ok((size, rows))
}

/// Returns the size of a row and, unless that exceeds `bytes_max`, its values.
pub(crate) fn copy_row(
    row: &rusqlite::Row<'_>,
    bytes_max: usize,
    mut reserve: impl FnMut(usize) -> rusqlite::Result<()>,
) -> rusqlite::Result<(usize, Vec<Value>)> {
    let count = row.as_ref().column_count();
    // Before any copy, because one row can repeat a large value in thousands of columns.
    let mut size = size_of_values(row, count, bytes_max)?;
    if size > bytes_max {
        return Ok((size, Vec::new()));
    }
    reserve(size + ROW_BYTES)?;
    let mut values = Vec::with_capacity(count);
    for index in 0..count {
        let stored = row.get_ref(index)?;
        let value = Value::from(stored);
        // Text grows if it is not UTF-8.
        let added = value.internal().size() - Value::size_of(stored);
        if added > 0 {
            reserve(added)?;
            size += added;
        }
        values.push(value);
    }
    Ok((size, values))
}

/// Counts a row that the caller is about to copy against the memory budget.
pub(crate) fn reserve_row(row: &rusqlite::Row<'_>) -> rusqlite::Result<()> {
    work_unit::reserve(size_of_values(row, row.as_ref().column_count(), usize::MAX)? + ROW_BYTES)
}

/// Stops counting above `bytes_max`.
fn size_of_values(row: &rusqlite::Row<'_>, count: usize, bytes_max: usize) -> rusqlite::Result<usize> {
    let mut size = 0;
    for index in 0..count {
        size += Value::size_of(row.get_ref(index)?);
        if size > bytes_max {
            break;
        }
    }
    Ok(size)
}

fn names(statement: &rusqlite::Statement<'_>) -> Vec<String> {
    statement.column_names().map(str::to_owned).collect()
}
