//! Queries whose rows a function of the application converts.
//!
//! A read that turns out to be slow starts again elsewhere, but the function must see each row once. So a probe without
//! the function decides where the query runs.

use std::sync::Arc;

use rusqlite::{Row, params_from_iter};

use super::{Consistency, Database, Inner};
use crate::entry::{Error, Parameters, Permissions, Statement};
use crate::sql::prepare_one;
use crate::state::work_unit::{WorkUnit, check_running};
use crate::state::{BRIEF_READ, Readers, reserve_row};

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
        let inline =
            reads.inline(&shared.quotas, probe).filter(|rows| !matches!(rows, Ok(rows) if *rows > INLINE_ROWS_MAX));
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
