//! Parses the columns of system tables.

use microcluster_client::{Labels, Timestamp};
use rusqlite::Row;
use rusqlite::types::{FromSql, Type};

/// Reads a column that is missing until the cluster has applied the migration that adds it.
pub fn new_column<T: FromSql>(row: &Row<'_>, name: &str) -> rusqlite::Result<Option<T>> {
    match row.get(name) {
        Err(rusqlite::Error::InvalidColumnName(_)) => Ok(None),
        value => value,
    }
}

/// A [`new_column`] with text, read with `parse`.
pub fn new_parsed<T, E>(row: &Row<'_>, name: &str, parse: fn(&str) -> Result<T, E>) -> rusqlite::Result<Option<T>>
where
    E: std::error::Error + Send + Sync + 'static,
{
    let parsed = new_column::<String>(row, name)?.as_deref().map(parse).transpose();
    parsed.map_err(|e| bad_text(row.as_ref().column_index(name).unwrap_or_default(), e))
}

/// A text column, read with the parser of its type.
pub fn parsed<T>(row: &Row<'_>, column: usize) -> rusqlite::Result<T>
where
    T: std::str::FromStr<Err: std::error::Error + Send + Sync + 'static>,
{
    row.get::<_, String>(column)?.parse().map_err(|e| bad_text(column, e))
}

pub fn bad_text(column: usize, error: impl std::error::Error + Send + Sync + 'static) -> rusqlite::Error {
    rusqlite::Error::FromSqlConversionFailure(column, Type::Text, Box::new(error))
}

/// A time in seconds since 1970; 0 for none.
pub fn time(row: &Row<'_>, column: usize) -> rusqlite::Result<Timestamp> {
    match row.get::<_, i64>(column)? {
        0 => Ok(Timestamp::ZERO),
        seconds => {
            Timestamp::from_unix_seconds(seconds).ok_or(rusqlite::Error::IntegralValueOutOfRange(column, seconds))
        }
    }
}

pub fn labels(row: &Row<'_>, column: usize) -> rusqlite::Result<Labels> {
    serde_json::from_str(&row.get::<_, String>(column)?).map_err(|e| bad_text(column, e))
}
