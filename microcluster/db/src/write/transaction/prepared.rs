//! Prepared statements of a closure's transaction.

use rusqlite::Row;

use super::Transaction;
use crate::entry::{Error, Parameters};

/// A compiled statement, from [`Transaction::prepare`]. Its methods fail as those of [`Transaction`] do.
///
/// ```
/// # mod microcluster { pub use microcluster_db as db; }
/// use microcluster::db::{Error, Transaction};
///
/// fn add_all(tx: &Transaction<'_>, names: &[String]) -> Result<Vec<i64>, Error> {
///     let mut insert = tx.prepare("INSERT INTO hosts (name) VALUES (?1)")?;
///     names.iter().map(|name| insert.insert([name])).collect()
/// }
/// ```
pub struct Prepared<'a> {
    transaction: &'a Transaction<'a>,
    sql: String,
}

impl<'a> Prepared<'a> {
    pub(super) fn new(transaction: &'a Transaction<'a>, sql: &str) -> Prepared<'a> {
        Prepared { transaction, sql: sql.to_owned() }
    }

    /// See [`Transaction::execute`].
    pub fn execute(&mut self, parameters: impl Parameters) -> Result<u64, Error> {
        self.transaction.execute(&self.sql, parameters)
    }

    /// Runs an `INSERT` and returns the new rowid. Fails unless exactly one row was inserted.
    pub fn insert(&mut self, parameters: impl Parameters) -> Result<i64, Error> {
        expect_one_row(self.execute(parameters)?)?;
        Ok(self.transaction.last_insert_rowid())
    }

    /// Whether the query returns a row.
    pub fn exists(&mut self, parameters: impl Parameters) -> Result<bool, Error> {
        Ok(self.query_optional(parameters, |_| Ok(()))?.is_some())
    }

    /// See [`Transaction::query_row`].
    pub fn query_row<T>(
        &mut self,
        parameters: impl Parameters,
        map: impl FnOnce(&Row<'_>) -> rusqlite::Result<T>,
    ) -> Result<T, Error> {
        self.transaction.query_row(&self.sql, parameters, map)
    }

    /// See [`Transaction::query_optional`].
    pub fn query_optional<T>(
        &mut self,
        parameters: impl Parameters,
        map: impl FnOnce(&Row<'_>) -> rusqlite::Result<T>,
    ) -> Result<Option<T>, Error> {
        self.transaction.query_optional(&self.sql, parameters, map)
    }

    /// Maps all rows. As in rusqlite, the items are `Result`s, although all rows have already been mapped.
    pub fn query_map<T>(
        &mut self,
        parameters: impl Parameters,
        map: impl FnMut(&Row<'_>) -> rusqlite::Result<T>,
    ) -> Result<std::vec::IntoIter<Result<T, Error>>, Error> {
        Ok(as_results(self.transaction.query(&self.sql, parameters, map)?))
    }
}

pub(super) fn as_results<T>(rows: Vec<T>) -> std::vec::IntoIter<Result<T, Error>> {
    rows.into_iter().map(Ok).collect::<Vec<_>>().into_iter()
}

pub(super) fn expect_one_row(changed: u64) -> Result<(), Error> {
    match changed {
        1 => Ok(()),
        _ => Err(rusqlite::Error::StatementChangedRows(usize::try_from(changed).unwrap_or(usize::MAX)).into()),
    }
}
