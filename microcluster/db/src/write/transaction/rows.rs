//! Rows that were copied out of a transaction, and the functions that map them.
//!
//! Under the write lock, application code never gets a row of the connection itself. If it blocked there, the
//! transaction could not be rolled back, and the member could apply nothing.

use rusqlite::{Connection, Row};

use crate::entry::{Error, Value};

/// Turns the error for a missing row into `None`, like rusqlite's trait of the same name.
///
/// ```
/// # mod microcluster { pub use microcluster_db as db; }
/// use microcluster::db::{Error, OptionalExtension, Transaction};
///
/// fn zone(tx: &Transaction<'_>, host: &str) -> Result<Option<String>, Error> {
///     tx.query_row("SELECT zone FROM hosts WHERE name = ?1", [host], |row| row.get(0)).optional()
/// }
/// ```
pub trait OptionalExtension<T> {
    /// `Ok(None)` if the query returned no row.
    ///
    /// # Errors
    /// Any other error of the query.
    fn optional(self) -> Result<Option<T>, Error>;
}

impl<T> OptionalExtension<T> for Result<T, Error> {
    fn optional(self) -> Result<Option<T>, Error> {
        match self {
            // Released versions report a missing row with this variant and text, so it cannot have its own variant.
            Err(Error::Sql { message }) if message == rusqlite::Error::QueryReturnedNoRows.to_string() => Ok(None),
            result => result.map(Some),
        }
    }
}

/// The row of a query that must return one.
pub(super) fn required<T>(row: Option<T>) -> Result<T, Error> {
    Ok(row.ok_or(rusqlite::Error::QueryReturnedNoRows)?)
}

#[derive(Default)]
pub(super) struct Rows {
    pub columns: Vec<String>,
    pub rows: Vec<Vec<Value>>,
}

impl Rows {
    /// Passes the first row to `map`.
    pub fn map_first<T>(mut self, map: impl FnOnce(&Row<'_>) -> rusqlite::Result<T>) -> Result<Option<T>, Error> {
        self.rows.truncate(1);
        let mut map = Some(map);
        Ok(self.map(|row| map.take().map(|map| map(row)).transpose())?.pop().flatten())
    }

    /// Passes each row to `map`.
    pub fn map<T>(self, mut map: impl FnMut(&Row<'_>) -> rusqlite::Result<T>) -> Result<Vec<T>, Error> {
        let mut mapped = Vec::new();
        self.for_each(usize::MAX, &mut |row| map(row).map(|it| mapped.push(it)))?;
        Ok(mapped)
    }

    /// rusqlite makes a `Row` only from a statement, so an empty database selects the values.
    pub fn for_each(
        self,
        rows_max: usize,
        visit: &mut dyn FnMut(&Row<'_>) -> rusqlite::Result<()>,
    ) -> Result<(), Error> {
        thread_local! {
            static MIRROR: rusqlite::Result<Connection> = Connection::open_in_memory();
        }
        if self.rows.is_empty() {
            return Ok(());
        }
        let column = |name: &String| format!("? AS \"{}\"", name.replace('"', "\"\""));
        let sql = format!("SELECT {}", self.columns.iter().map(column).collect::<Vec<_>>().join(", "));
        MIRROR.with(|mirror| {
            let mirror = mirror.as_ref().map_err(|error| Error::Fatal(error.to_string()))?;
            let mut select = mirror.prepare_cached(&sql)?;
            let mut rows = self.rows.into_iter().take(rows_max);
            Ok(rows.try_for_each(|row| select.query_row(rusqlite::params_from_iter(row), &mut *visit))?)
        })
    }
}
