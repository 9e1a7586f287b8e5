//! Queries whose rows a function of the application converts.
//!
//! A read that turns out to be slow starts again elsewhere, but the function must see each row once. So a probe without
//! the function decides where the query runs.

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use rusqlite::{Row, params_from_iter};
use serde::de::DeserializeOwned;

use super::{Consistency, Database, Inner};
use crate::entry::{
    Error, Parameters, Permissions, QueryResult, Scope, Statement, from_row, from_values, require_returning,
};
use crate::sql::{Script, prepare_one};
use crate::state::work_unit::{WorkUnit, check_running};
use crate::state::{BRIEF_READ, Readers, reserve_row};
use crate::support::internal_handle::Internal;
use crate::support::tasks::Erased;
use crate::write::Requester;

/// A query with more rows does not run on the calling thread, because nothing is known about its function.
const INLINE_ROWS_MAX: usize = 256;

struct Query {
    statement: Statement,
    permissions: Option<Arc<Permissions>>,
}

impl Database {
    /// Runs a query and returns all rows, each converted by one call of `map`. Fast queries run on the calling thread.
    /// [`Database::query_as`] is faster for those.
    ///
    /// # Errors
    /// [`Error::Sql`] or [`Error::TooLong`]. A linearizable read can also fail with [`Error::NoQuorum`].
    pub async fn query<T, F>(
        &self,
        consistency: Consistency,
        sql: &str,
        parameters: impl Parameters,
        map: F,
    ) -> Result<Vec<T>, Error>
    where
        T: Send + 'static,
        F: Fn(&Row<'_>) -> rusqlite::Result<T> + Send + Sync + 'static,
    {
        let query = self.new_query(sql, parameters)?;
        self.reach(consistency).await?;
        let Inner { reads, shared, timings, forwarder, .. } = &**self.inner;
        let epoch = forwarder.await_migrations(&self.caller).await?;
        let probe = |work_unit: &WorkUnit| query.count(&shared.readers, work_unit, INLINE_ROWS_MAX + 1);
        let inline = reads.inline(&shared.quotas, Requester::current_key(), probe);
        let inline = inline.filter(|rows| !matches!(rows, Ok(rows) if *rows > INLINE_ROWS_MAX));
        if let Some(counted) = inline {
            let rows = counted.and_then(|_| {
                let work_unit = WorkUnit::new(timings.read).charged_to(&shared.quotas, self.caller.account());
                query.map_all(&shared.readers, &work_unit, &map)
            });
            forwarder.check_epoch(epoch).await?;
            if let Some(check) = self.check_read() {
                check.await?;
            }
            return rows;
        }
        // Boxed, so that the future of a quick read stays small.
        Box::pin(async move {
            let query = Arc::new(query);
            self.give_way_to_reset(Arc::clone(&query)).await?;
            self.read_sql_blocking(sql, move |readers, work_unit| query.map_all(readers, work_unit, &map)).await
        })
        .await
    }

    /// Like [`Database::query`], for a function without side effects, which needs no probe.
    pub(super) async fn query_repeatable<T: Send + 'static>(
        &self,
        consistency: Consistency,
        sql: &str,
        parameters: impl Parameters,
        map: fn(&Row<'_>) -> rusqlite::Result<T>,
    ) -> Result<Vec<T>, Error> {
        let query = self.new_query(sql, parameters)?;
        self.reach(consistency).await?;
        self.read_sql(sql, move |readers, work_unit| query.map_all(readers, work_unit, &map)).await
    }

    /// Runs a query and returns the first row, converted by `map`, or `None` if there are no rows.
    ///
    /// # Errors
    /// Same as [`Database::query`].
    pub async fn query_row<T, F>(
        &self,
        consistency: Consistency,
        sql: &str,
        parameters: impl Parameters,
        map: F,
    ) -> Result<Option<T>, Error>
    where
        T: Send + 'static,
        F: Fn(&Row<'_>) -> rusqlite::Result<T> + Send + Sync + 'static,
    {
        let query = self.new_query(sql, parameters)?;
        self.reach(consistency).await?;
        self.read_sql(sql, move |readers, work_unit| {
            let mut first = None;
            // No step follows the row, so a read that is still running here does not start again.
            query.for_each_row(readers, work_unit, 1, &mut |row| {
                check_running().and_then(|()| map(row)).map(|it| first = Some(it))
            })?;
            Ok(first)
        })
        .await
    }

    /// The same as [`Database::query_row`], under the name that it has in transactions.
    ///
    /// # Errors
    /// Same as [`Database::query`].
    pub async fn query_optional<T, F>(
        &self,
        consistency: Consistency,
        sql: &str,
        parameters: impl Parameters,
        map: F,
    ) -> Result<Option<T>, Error>
    where
        T: Send + 'static,
        F: Fn(&Row<'_>) -> rusqlite::Result<T> + Send + Sync + 'static,
    {
        self.query_row(consistency, sql, parameters, map).await
    }

    fn new_query(&self, sql: &str, parameters: impl Parameters) -> Result<Query, Error> {
        Ok(Query { statement: self.statement(sql, parameters)?, permissions: self.caller.permissions.clone() })
    }

    /// While the write-ahead log is being reset, waits for that unless the query is brief.
    async fn give_way_to_reset(&self, query: Arc<Query>) -> Result<(), Error> {
        let (wal, sql) = (&self.inner.shared.wal, query.statement.sql.clone());
        if wal.holds_reads() {
            let probe = move |readers: &Readers, work_unit: &WorkUnit| query.count(readers, work_unit, usize::MAX);
            match self.read_sql_within(&sql, BRIEF_READ, probe).await {
                Err(Error::TooLong { .. }) => wal.admit_slow_read().await,
                counted => _ = counted?,
            }
        }
        Ok(())
    }
}

impl Query {
    fn run<T>(
        &self,
        readers: &Readers,
        work_unit: &WorkUnit,
        read: impl FnOnce(&mut rusqlite::Statement<'_>) -> rusqlite::Result<T>,
    ) -> Result<T, Error> {
        readers.with_work_unit(work_unit, |reader| {
            reader.restricted(self.permissions.as_ref(), &self.statement.sql, |sql| {
                let mut prepared = prepare_one(reader.connection(), sql)?;
                reader.check_mistakes(&prepared, sql)?;
                Ok(read(&mut prepared)?)
            })
        })
    }

    /// Steps through at most `rows_max` rows, and returns how many there were.
    fn count(&self, readers: &Readers, work_unit: &WorkUnit, rows_max: usize) -> Result<usize, Error> {
        self.run(readers, work_unit, |prepared| {
            let rows = prepared.query_map(params_from_iter(&self.statement.parameters), |_| Ok(1))?;
            rows.take(rows_max).sum()
        })
    }

    fn map_all<T>(
        &self,
        readers: &Readers,
        work_unit: &WorkUnit,
        map: &impl Fn(&Row<'_>) -> rusqlite::Result<T>,
    ) -> Result<Vec<T>, Error> {
        let mut rows = Vec::new();
        self.for_each_row(readers, work_unit, usize::MAX, &mut |row| map(row).map(|it| rows.push(it)))?;
        Ok(rows)
    }

    /// Not generic, so that it is compiled once instead of for each query.
    fn for_each_row(
        &self,
        readers: &Readers,
        work_unit: &WorkUnit,
        rows_max: usize,
        visit: &mut dyn FnMut(&Row<'_>) -> rusqlite::Result<()>,
    ) -> Result<(), Error> {
        self.run(readers, work_unit, |prepared| {
            let visit = |row: &Row<'_>| reserve_row(row).and_then(|()| visit(row));
            prepared.query_map(params_from_iter(&self.statement.parameters), visit)?.take(rows_max).collect()
        })
    }
}

// Reads that are too slow for the calling thread. They give way to a reset of the write-ahead log.

type RepeatableRead = dyn Fn(&Readers, &WorkUnit) -> Result<Erased, Error> + Send + Sync;

impl Database {
    /// Runs `read` on a blocking thread. While a reset is under way, a read that is not brief starts again after it.
    pub(super) async fn read_sql_slow(&self, sql: &str, read: Arc<RepeatableRead>) -> Result<Erased, Error> {
        let wal = &self.inner.shared.wal;
        let attempt = |limit: Duration| {
            let read = Arc::clone(&read);
            self.read_erased(sql, limit, Box::new(move |readers, work_unit| read(readers, work_unit)))
        };
        if wal.holds_reads() {
            match attempt(BRIEF_READ).await {
                Err(Error::TooLong { .. }) => wal.admit_slow_read().await,
                result => return result,
            }
        }
        attempt(self.inner.timings.read).await
    }
}

// Looks up the declared types of result columns. SQLite reports them for a prepared statement, but a write's result
// comes from the leader and does not include them.

/// The declared type of each column, such as `DATETIME`; `None` for a computed column.
pub type DeclaredTypes = Vec<Option<String>>;

/// Finds the declared types of result columns.
impl Internal<Database> {
    /// The declared types of the columns of `results`, on this replica. `results` has the column names of each result
    /// with rows, in the order of the statements in `sql`. The list ends before the first statement that no longer
    /// compiles, for example because the text has dropped its table.
    ///
    /// # Errors
    /// As [`Database::read`].
    pub async fn declared_types(&self, sql: &str, results: Vec<Vec<String>>) -> Result<Vec<DeclaredTypes>, Error> {
        let text = sql.to_owned();
        self.read_sql(sql, move |readers, work_unit| {
            readers.with_work_unit(work_unit, |reader| {
                let connection = reader.connection();
                // SQLite notices a schema change of another connection when a statement runs, not when it compiles one.
                connection.prepare_cached("SELECT count(*) FROM sqlite_schema")?.query_row((), |_| Ok(()))?;
                reader.as_writer(Scope::User);
                let (mut statements, mut types) = (Script::new(&text), Vec::new());
                while let Some(names) = results.get(types.len())
                    && let Ok(Some(statement)) = statements.next(connection)
                {
                    // Statements without rows have no columns.
                    if statement.column_names().eq(names) {
                        let columns = statement.columns();
                        types.push(columns.map(|column| column.decl_type().map(str::to_owned)).collect());
                    }
                }
                Ok(types)
            })
        })
        .await
    }
}

/// Queries and writes whose rows serde converts.
impl Database {
    /// Runs a query and deserializes each row into a `T`: a struct whose field names match the column names, a tuple in
    /// column order, or a single value. [`from_row`] lists the supported field types.
    ///
    /// ```
    /// # mod microcluster { pub use microcluster_db as db; }
    /// use microcluster::db::{Consistency, Database, Error};
    /// use serde::Deserialize;
    ///
    /// #[derive(Deserialize)]
    /// struct Host {
    ///     name: String,
    ///     zone: Option<String>,
    /// }
    ///
    /// async fn hosts(database: &Database, zone: &str) -> Result<Vec<Host>, Error> {
    ///     let sql = "SELECT name, zone FROM hosts WHERE zone = ?1 ORDER BY name";
    ///     database.query_as(Consistency::Linearizable, sql, (zone,)).await
    /// }
    /// ```
    ///
    /// A single blob or JSON array needs a tuple, such as `(Vec<u8>,)`. Serde's renames apply to columns: with
    /// `rename_all = "camelCase"`, select `due_at AS dueAt`. For a struct with `flatten`, a column that differs only in
    /// spelling is not detected.
    ///
    /// # Errors
    /// Same as [`Database::query`]. If a column cannot be converted, [`Error::Sql`] names it.
    pub async fn query_as<T>(
        &self,
        consistency: Consistency,
        sql: &str,
        parameters: impl Parameters,
    ) -> Result<Vec<T>, Error>
    where
        T: DeserializeOwned + Send + 'static,
    {
        self.query_repeatable(consistency, sql, parameters, from_row).await
    }

    /// Like [`Database::query_as`], but returns only the first row, or `None` if there are no rows.
    /// `OrNotFound` converts `None` to a 404 response.
    ///
    /// # Errors
    /// Same as [`Database::query_as`].
    pub async fn query_row_as<T>(
        &self,
        consistency: Consistency,
        sql: &str,
        parameters: impl Parameters,
    ) -> Result<Option<T>, Error>
    where
        T: DeserializeOwned + Send + 'static,
    {
        self.query_row(consistency, sql, parameters, from_row).await
    }

    /// Executes one write statement and deserializes each row of its `RETURNING` clause into a `T`.
    ///
    /// ```
    /// # mod microcluster { pub use microcluster_db as db; }
    /// use microcluster::db::{Database, Error};
    ///
    /// async fn add(database: &Database, text: &str) -> Result<Vec<(i64, String)>, Error> {
    ///     database.execute_as("INSERT INTO notes (text) VALUES (?1) RETURNING id, at", (text,)).await
    /// }
    /// ```
    ///
    /// # Errors
    /// Same as [`Database::execute`]. A write without `RETURNING` fails with [`Error::Sql`], and does not run. If the
    /// rows cannot be converted to `T`, the write is committed, the error is [`Error::ResultLost`], and the log names
    /// the column.
    pub async fn execute_as<T: DeserializeOwned>(
        &self,
        sql: &str,
        parameters: impl Parameters,
    ) -> Result<Vec<T>, Error> {
        require_returning(sql)?;
        let unfit = |reason: &dyn Display| {
            tracing::error!(%reason, "a write was committed, but its result cannot be converted");
            Error::ResultLost
        };
        let Some(QueryResult::Rows { columns, rows }) = self.batch(vec![self.statement(sql, parameters)?]).await?.pop()
        else {
            return Err(unfit(&"the statement returns no rows"));
        };
        rows.iter().map(|values| from_values(&columns, values)).collect::<Result<_, _>>().map_err(|error| unfit(&error))
    }

    /// Like [`Database::execute_as`], for a statement that writes one row. Returns `None` if no row was written.
    ///
    /// # Errors
    /// Same as [`Database::execute_as`].
    pub async fn execute_row_as<T: DeserializeOwned>(
        &self,
        sql: &str,
        parameters: impl Parameters,
    ) -> Result<Option<T>, Error> {
        Ok(self.execute_as(sql, parameters).await?.into_iter().next())
    }
}
