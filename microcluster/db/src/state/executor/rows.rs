//! Collects the rows of a prepared statement, up to a limit.

use crate::entry::Value;
use crate::state::operation;

/// The memory of a row without its values, with the spare capacity of the list of rows.
const ROW_BYTES: usize = 2 * size_of::<Vec<Value>>();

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
    Ok(match fetch(prepared, parameters, bytes_max, rows_max)? {
        Ok(rows) => Queried::Rows { columns: names(prepared), rows },
        Err(size) => Queried::TooLarge { size },
    })
}

/// Like [`query`], without the names of the columns. The inner error is the size that has exceeded `bytes_max`.
///
/// Ask for the columns afterwards: after a change of the schema, SQLite compiles a cached statement again in its first
/// step, and then `*` may mean other columns.
pub(crate) fn fetch(
    prepared: &mut rusqlite::Statement<'_>,
    parameters: &[Value],
    bytes_max: usize,
    rows_max: usize,
) -> rusqlite::Result<Result<Vec<Vec<Value>>, usize>> {
    let (mut rows, mut size) = (Vec::new(), 0);
    let mut cursor = prepared.query(rusqlite::params_from_iter(parameters))?;
    while let Some(row) = cursor.next()? {
        let count = row.as_ref().column_count();
        // Before any copy, because one row can repeat a large value in thousands of columns.
        size += reserve_values(row, count, bytes_max.saturating_sub(size))?;
        if size > bytes_max {
            return Ok(Err(size));
        }
        let mut values = Vec::with_capacity(count);
        for index in 0..count {
            let stored = row.get_ref(index)?;
            let value = Value::from(stored);
            // Text grows if it is not UTF-8.
            let added = value.size() - Value::size_of(stored);
            if added > 0 {
                operation::reserve(added)?;
                size += added;
            }
            values.push(value);
        }
        if size > bytes_max {
            return Ok(Err(size));
        }
        rows.push(values);
        if rows.len() >= rows_max {
            break;
        }
    }
    Ok(Ok(rows))
}

/// Counts a row that the caller is about to copy against the memory budget.
pub(crate) fn reserve_row(row: &rusqlite::Row<'_>) -> rusqlite::Result<()> {
    reserve_values(row, row.as_ref().column_count(), usize::MAX).map(drop)
}

/// Returns the size of a row's values, and reserves it unless it exceeds `bytes_max`.
fn reserve_values(row: &rusqlite::Row<'_>, count: usize, bytes_max: usize) -> rusqlite::Result<usize> {
    let mut size = 0;
    for index in 0..count {
        size += Value::size_of(row.get_ref(index)?);
        if size > bytes_max {
            return Ok(size);
        }
    }
    operation::reserve(size + ROW_BYTES).map(|()| size)
}

fn names(statement: &rusqlite::Statement<'_>) -> Vec<String> {
    statement.column_names().map(str::to_owned).collect()
}
