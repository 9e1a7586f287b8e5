//! Runs queries on a connection.

use std::num::NonZeroUsize;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use futures_util::stream::{self, BoxStream};
use futures_util::{FutureExt, StreamExt};
use microcluster::db::{Statement, StatementResult, Value};
use sqlx_core::executor::{Execute, Executor};
use sqlx_core::logger::QueryLogger;
use sqlx_core::sql_str::SqlStr;
use sqlx_core::{Either, Error};

use super::SqliteConnection;
use crate::sqlite::{Sqlite, SqliteColumn, SqliteError, SqliteQueryResult, SqliteRow, SqliteStatement, SqliteTypeInfo};

/// An item of `fetch_many`: a row, or the end of a statement.
type Step = Either<SqliteQueryResult, SqliteRow>;

struct Query {
    sql: SqlStr,
    values: Result<Vec<Value>, Error>,
    row_limit: Option<NonZeroUsize>,
}

impl Query {
    fn of<'q>(mut query: impl Execute<'q, Sqlite>) -> Query {
        let values = query.take_arguments().map(|arguments| arguments.unwrap_or_default().0.0).map_err(Error::Encode);
        Query { sql: query.sql(), values, row_limit: None }
    }
}

impl SqliteConnection {
    /// Runs the statements of a query until one fails, and passes each result to `receive`.
    async fn run(&mut self, query: Query, mut receive: impl FnMut(StatementResult) + Send) -> Result<(), Error> {
        let (values, mut logger) = (query.values?, QueryLogger::new(query.sql, self.options.log.clone()));
        self.session.set_row_limit(query.row_limit);
        for statement in Statement::split(logger.sql().as_str(), values).map_err(SqliteError::wrap)? {
            self.make_ready().await?;
            let result = self.session.execute(&statement.sql, statement.parameters).await.map_err(SqliteError::wrap)?;
            logger.increase_rows_affected(result.rows_affected);
            result.rows.iter().for_each(|_| logger.increment_rows_returned());
            receive(result);
        }
        Ok(())
    }

    async fn prepare_statement(&mut self, sql: SqlStr) -> Result<SqliteStatement, Error> {
        self.make_ready().await?;
        let description = self.session.describe(sql.as_str()).await.map_err(SqliteError::wrap)?;
        let (parameters, columns) = (description.parameters.len(), SqliteColumn::list(description.columns));
        Ok(SqliteStatement { sql, parameters, columns })
    }
}

impl<'c> Executor<'c> for &'c mut SqliteConnection {
    type Database = Sqlite;

    fn fetch_many<'e, 'q: 'e, E>(self, query: E) -> BoxStream<'e, Result<Step, Error>>
    where
        'c: 'e,
        E: 'q + Execute<'q, Sqlite>,
    {
        let query = Query::of(query);
        let all_steps = async move {
            let mut results = Vec::new();
            let failure = self.run(query, |result| results.push(result)).await.err();
            stream::iter(results.into_iter().flat_map(steps).map(Ok).chain(failure.map(Err)))
        };
        all_steps.flatten_stream().boxed()
    }

    fn fetch_optional<'e, 'q: 'e, E>(self, query: E) -> BoxFuture<'e, Result<Option<SqliteRow>, Error>>
    where
        'c: 'e,
        E: 'q + Execute<'q, Sqlite>,
    {
        let query = Query { row_limit: Some(NonZeroUsize::MIN), ..Query::of(query) };
        Box::pin(async move {
            let mut first = None;
            let keep_first = |result| first = first.take().or_else(|| steps(result).next()?.right());
            self.run(query, keep_first).await?;
            Ok(first)
        })
    }

    fn prepare_with<'e>(self, sql: SqlStr, _: &'e [SqliteTypeInfo]) -> BoxFuture<'e, Result<SqliteStatement, Error>>
    where
        'c: 'e,
    {
        Box::pin(self.prepare_statement(sql))
    }

    #[cfg(feature = "macros")]
    fn describe<'e>(self, sql: SqlStr) -> BoxFuture<'e, Result<sqlx_core::describe::Describe<Sqlite>, Error>>
    where
        'c: 'e,
    {
        Box::pin(async move {
            let SqliteStatement { parameters, columns, .. } = self.prepare_statement(sql).await?;
            let (parameters, nullable) = (Some(Either::Right(parameters)), vec![None; columns.len()]);
            Ok(sqlx_core::describe::Describe { columns: columns.to_vec(), parameters, nullable })
        })
    }
}

/// The rows of a statement, and then its result.
fn steps(result: StatementResult) -> impl Iterator<Item = Step> {
    let StatementResult { columns, rows, rows_affected, last_insert_rowid, .. } = result;
    let columns = if rows.is_empty() { Arc::default() } else { SqliteColumn::list(columns) };
    let rows = rows.into_iter().map(move |values| Either::Right(SqliteRow { columns: Arc::clone(&columns), values }));
    rows.chain([Either::Left(SqliteQueryResult { rows_affected, last_insert_rowid })])
}
