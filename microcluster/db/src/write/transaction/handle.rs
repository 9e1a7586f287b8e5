//! The handle through which a closure uses its transaction.

use rusqlite::{Row, params_from_iter};
use serde::de::DeserializeOwned;

use super::rows::required;
use super::run::{Run, RunMode, affected};
use super::savepoint::Savepoint;
use crate::entry::{Error, Parameters, Value, from_row, require_returning};
use crate::state::reserve_row;

/// A closure's handle on its transaction: see [`Database::try_transaction`](crate::Database::try_transaction).
///
/// ```
/// # mod microcluster { pub use microcluster_db as db; }
/// use microcluster::db::{Database, Error};
///
/// async fn add_order(database: &Database, item: String) -> Result<i64, Error> {
///     database.try_transaction(move |tx| {
///         tx.execute("UPDATE stock SET count = count - 1 WHERE item = ?1", [&item])?;
///         tx.query_row("INSERT INTO orders (item) VALUES (?1) RETURNING id", [&item], |row| row.get(0))
///     })
///     .await
/// }
/// ```
///
/// The transaction reads its own writes. They take effect on all members when the closure returns `Ok`.
///
/// # Errors
/// After [`Error::Sql`], [`Error::Constraint`], [`Error::Refused`] or [`Error::Forbidden`], the statement has changed
/// nothing and the closure may continue. Any other error means that this run is over. Return it; whatever the closure
/// returns instead is ignored.
pub struct Transaction<'a> {
    pub(super) run: &'a Run,
}

impl<'a> Transaction<'a> {
    pub(super) fn new(run: &'a Run) -> Transaction<'a> {
        Transaction { run }
    }
}

impl Transaction<'_> {
    /// Runs one statement, and returns how many rows it inserted, updated or deleted. `SAVEPOINT`, `RELEASE` and
    /// `ROLLBACK TO` work as in SQLite.
    ///
    /// # Errors
    /// See [`Transaction`].
    pub fn execute(&self, sql: &str, parameters: impl Parameters) -> Result<u64, Error> {
        Ok(affected(&self.run.note_tables(sql).execute(sql, parameters.into_values(sql)?)?))
    }

    /// Runs a script of statements without parameters. If one fails, the earlier ones stay in the transaction.
    ///
    /// # Errors
    /// See [`Transaction`].
    pub fn execute_batch(&self, sql: &str) -> Result<(), Error> {
        self.run.note_tables(sql).execute_batch(sql)
    }

    /// Maps the first row of a query, or of a write with `RETURNING`.
    ///
    /// # Errors
    /// See [`Transaction`]. Without a row: [`Error::Sql`] with "Query returned no rows", which
    /// [`optional`](crate::OptionalExtension::optional) turns into `None`.
    pub fn query_row<T>(
        &self,
        sql: &str,
        parameters: impl Parameters,
        map: impl FnOnce(&Row<'_>) -> rusqlite::Result<T>,
    ) -> Result<T, Error> {
        required(self.query_optional(sql, parameters, map)?)
    }

    /// Like [`Transaction::query_row`], but returns `None` if there is no row.
    ///
    /// # Errors
    /// See [`Transaction`].
    pub fn query_optional<T>(
        &self,
        sql: &str,
        parameters: impl Parameters,
        map: impl FnOnce(&Row<'_>) -> rusqlite::Result<T>,
    ) -> Result<Option<T>, Error> {
        let (mut map, mut first) = (Some(map), None);
        self.for_each_row(sql, parameters.into_values(sql)?, 1, &mut |row| {
            first = map.take().map(|map| map(row)).transpose()?;
            Ok(())
        })?;
        Ok(first)
    }

    /// Maps all rows of a query, or of a write with `RETURNING`.
    ///
    /// # Errors
    /// See [`Transaction`].
    #[doc(alias = "query_map")]
    pub fn query<T>(
        &self,
        sql: &str,
        parameters: impl Parameters,
        mut map: impl FnMut(&Row<'_>) -> rusqlite::Result<T>,
    ) -> Result<Vec<T>, Error> {
        let mut rows = Vec::new();
        self.for_each_row(sql, parameters.into_values(sql)?, usize::MAX, &mut |row| map(row).map(|it| rows.push(it)))?;
        Ok(rows)
    }

    /// Deserializes each row into a `T`: a struct, a tuple or a single value, as [`from_row`] describes.
    ///
    /// # Errors
    /// See [`Transaction`]. If a column cannot be converted, [`Error::Sql`] names it, and a write stays in the
    /// transaction.
    pub fn query_as<T: DeserializeOwned>(&self, sql: &str, parameters: impl Parameters) -> Result<Vec<T>, Error> {
        self.query(sql, parameters, from_row)
    }

    /// Like [`Transaction::query_as`], but returns only the first row, or `None` if there is no row.
    ///
    /// # Errors
    /// Same as [`Transaction::query_as`].
    pub fn query_row_as<T: DeserializeOwned>(
        &self,
        sql: &str,
        parameters: impl Parameters,
    ) -> Result<Option<T>, Error> {
        self.query_optional(sql, parameters, from_row)
    }

    /// Runs one write, and deserializes each row of its `RETURNING` clause into a `T`.
    ///
    /// # Errors
    /// Same as [`Transaction::query_as`]. A write without `RETURNING` fails with [`Error::Sql`], and does not run.
    pub fn execute_as<T: DeserializeOwned>(&self, sql: &str, parameters: impl Parameters) -> Result<Vec<T>, Error> {
        require_returning(sql)?;
        self.query_as(sql, parameters)
    }

    /// Like [`Transaction::execute_as`], for a statement that writes one row. Returns `None` if no row was written.
    ///
    /// # Errors
    /// Same as [`Transaction::execute_as`].
    pub fn execute_row_as<T: DeserializeOwned>(
        &self,
        sql: &str,
        parameters: impl Parameters,
    ) -> Result<Option<T>, Error> {
        require_returning(sql)?;
        self.query_row_as(sql, parameters)
    }

    /// Compiles a statement for repeated use.
    ///
    /// # Errors
    /// See [`Transaction`].
    pub fn prepare(&self, sql: &str) -> Result<Prepared<'_>, Error> {
        self.run.analyze(sql)?;
        Ok(Prepared::new(self, sql))
    }

    /// The same as [`Transaction::prepare`]: all statements are cached.
    ///
    /// # Errors
    /// See [`Transaction`].
    pub fn prepare_cached(&self, sql: &str) -> Result<Prepared<'_>, Error> {
        self.prepare(sql)
    }

    /// Starts a savepoint, which is rolled back unless it is committed.
    ///
    /// # Errors
    /// See [`Transaction`].
    pub fn savepoint(&self) -> Result<Savepoint<'_>, Error> {
        Savepoint::new(self)
    }

    /// The rowid of the row that this transaction inserted last, or 0.
    pub fn last_insert_rowid(&self) -> i64 {
        self.run.last_insert_rowid.get()
    }

    /// Not generic, so that it is compiled once instead of for each query.
    fn for_each_row(
        &self,
        sql: &str,
        values: Vec<Value>,
        rows_max: usize,
        visit: &mut dyn FnMut(&Row<'_>) -> rusqlite::Result<()>,
    ) -> Result<(), Error> {
        let run = self.run.note_tables(sql);
        if run.access != RunMode::ReadOnly {
            return run.copy_rows(sql, values, rows_max)?.for_each(rows_max, visit);
        }
        // Without the write lock, the rows need no copy, because a slow `visit` delays no other transaction.
        let analysis = run.analyze(sql)?;
        if !analysis.is_reading {
            run.require_lock()?;
        }
        let visit = |row: &Row<'_>| reserve_row(row).and_then(|()| visit(row));
        run.read(sql, &analysis, |statement| {
            statement.query_map(params_from_iter(values), visit)?.take(rows_max).collect()
        })
    }
}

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
