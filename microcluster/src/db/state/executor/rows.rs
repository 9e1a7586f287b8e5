//! Collects the rows of a prepared statement, up to a limit.

use crate::db::entry::Value;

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
        let mut values = Vec::with_capacity(count);
        for index in 0..count {
            let value = Value::from(row.get_ref(index)?);
            size += value.size();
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

fn names(statement: &rusqlite::Statement<'_>) -> Vec<String> {
    statement.column_names().map(str::to_owned).collect()
}
