//! Runs queries on a connection.

use std::num::NonZeroUsize;
use std::panic::Location;
use std::path::Path;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use microcluster::db::{RemainingRows, Statement, StatementResult, TransactionControl, Value};
use microcluster_db::internal::{Pragma, Verb};
use sqlx_core::executor::{Execute, Executor};
use sqlx_core::ext::async_stream::TryAsyncStream;
use sqlx_core::logger::QueryLogger;
use sqlx_core::sql_str::SqlStr;
use sqlx_core::{Either, Error};

use super::SqliteConnection;
use crate::sqlite::row::Columns;
use crate::sqlite::{Sqlite, SqliteError, SqliteQueryResult, SqliteRow, SqliteStatement, SqliteTypeInfo};

/// An item of `fetch_many`: a row, or the end of a statement.
type Step = Either<SqliteQueryResult, SqliteRow>;

struct Query {
    sql: SqlStr,
    values: Result<Vec<Value>, Error>,
    row_limit: Option<NonZeroUsize>,
    caller: &'static Location<'static>,
}

/// The results of a query's statements, and how the last one ended.
struct Output {
    results: Vec<(StatementResult, RemainingRows)>,
    outcome: Result<(), Error>,
    logger: QueryLogger,
}

impl Query {
    #[track_caller]
    fn of<'q>(mut query: impl Execute<'q, Sqlite>) -> Query {
        let values = query.take_arguments().map(|arguments| arguments.unwrap_or_default().0.0).map_err(Error::Encode);
        Query { sql: query.sql(), values, row_limit: None, caller: Location::caller() }
    }
}

impl SqliteConnection {
    /// Runs the statements of a query until one fails. All of them run, even if the caller wants only the first row.
    async fn run(&mut self, query: Query) -> Output {
        let (mut results, mut logger) = (Vec::new(), QueryLogger::new(query.sql, self.options.log.clone()));
        self.session.set_row_limit(query.row_limit);
        let all = async {
            let statements = Statement::split(logger.sql().as_str(), query.values?).map_err(SqliteError::wrap)?;
            if self.options.pool.is_some() {
                check_lasting(&statements, query.caller)?;
            }
            for statement in statements {
                self.make_ready().await?;
                let streamed = self.session.stream(&statement.sql, statement.parameters).await;
                let (result, remaining) = streamed.map_err(SqliteError::wrap)?;
                logger.increase_rows_affected(result.rows_affected);
                results.push((result, remaining));
            }
            Ok(())
        };
        Output { outcome: all.await, results, logger }
    }

    async fn prepare_statement(&mut self, sql: SqlStr) -> Result<SqliteStatement, Error> {
        self.make_ready().await?;
        let description = self.session.describe(sql.as_str()).await.map_err(SqliteError::wrap)?;
        let (parameters, columns) = (description.parameters.len(), Columns::new(description.columns));
        Ok(SqliteStatement { sql, parameters, columns })
    }
}

impl<'c> Executor<'c> for &'c mut SqliteConnection {
    type Database = Sqlite;

    #[track_caller]
    fn fetch_many<'e, 'q: 'e, E>(self, query: E) -> BoxStream<'e, Result<Step, Error>>
    where
        'c: 'e,
        E: 'q + Execute<'q, Sqlite>,
    {
        let query = Query::of(query);
        Box::pin(TryAsyncStream::new(move |yielder| async move {
            let Output { results, outcome, mut logger } = self.run(query).await;
            for (StatementResult { columns, rows, rows_affected, last_insert_rowid, .. }, mut remaining) in results {
                let columns = if rows.is_empty() { Arc::default() } else { Columns::new(columns) };
                let mut chunk = Some(rows);
                while let Some(rows) = chunk {
                    for values in rows {
                        logger.increment_rows_returned();
                        yielder.r#yield(Either::Right(SqliteRow { columns: Arc::clone(&columns), values })).await;
                    }
                    chunk = remaining.next_chunk().await.map_err(SqliteError::wrap)?;
                }
                yielder.r#yield(Either::Left(SqliteQueryResult { rows_affected, last_insert_rowid })).await;
            }
            outcome
        }))
    }

    #[track_caller]
    fn fetch_optional<'e, 'q: 'e, E>(self, query: E) -> BoxFuture<'e, Result<Option<SqliteRow>, Error>>
    where
        'c: 'e,
        E: 'q + Execute<'q, Sqlite>,
    {
        let query = Query { row_limit: Some(NonZeroUsize::MIN), ..Query::of(query) };
        Box::pin(async move {
            let Output { results, outcome, mut logger } = self.run(query).await;
            let first = results.into_iter().find_map(|(result, _)| {
                Some(SqliteRow { values: result.rows.into_iter().next()?, columns: Columns::new(result.columns) })
            });
            outcome.map(|()| first.inspect(|_| logger.increment_rows_returned()))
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

// Rejects a query on the pool itself whose effect would end with it, because its connection is then reset.

/// Fails if `caller` is a pool, and the statements leave a transaction open or writes forbidden.
///
/// sqlx does not tell a driver whether a query borrows its connection, so the place of the call has to. The version of
/// `sqlx-core` is pinned, and a test fails if that place moves.
fn check_lasting(statements: &[Statement], caller: &Location<'_>) -> Result<(), Error> {
    let Some(effect) = lasting_effect(statements) else { return Ok(()) };
    if !Path::new(caller.file()).ends_with("src/pool/executor.rs") {
        return Ok(());
    }
    Err(Error::InvalidArgument(format!(
        "{effect} on the pool would not apply to the next statement, which gets another connection; use begin(), or \
         one connection from acquire()"
    )))
}

fn lasting_effect(statements: &[Statement]) -> Option<&'static str> {
    use TransactionControl::{Commit, Release, Rollback, RollbackTo, Savepoint};
    // The open savepoints, after `None` for a transaction from `BEGIN`.
    let (mut open, mut is_query_only) = (Vec::<Option<String>>::new(), false);
    for Statement { sql, .. } in statements {
        match TransactionControl::parse(sql) {
            Some(Commit | Rollback) => open.clear(),
            Some(Savepoint(name)) => open.push(Some(name)),
            Some(Release(name)) => open.truncate(position(&open, &name).unwrap_or(usize::MAX)),
            Some(RollbackTo(name)) => open.truncate(position(&open, &name).map_or(usize::MAX, |at| at + 1)),
            Some(_) => open.push(None),
            None if Verb::of(sql) == Verb::Pragma => {
                let pragma = Pragma::parse(sql).filter(|pragma| pragma.name.eq_ignore_ascii_case("query_only"));
                is_query_only = pragma.and_then(|pragma| pragma.is_on()).unwrap_or(is_query_only);
            }
            None => {}
        }
    }
    match open.first() {
        Some(Some(_)) => Some("SAVEPOINT"),
        Some(None) => Some("BEGIN"),
        None => is_query_only.then_some("PRAGMA query_only"),
    }
}

fn position(open: &[Option<String>], savepoint: &str) -> Option<usize> {
    open.iter().rposition(|name| name.as_ref().is_some_and(|name| name.eq_ignore_ascii_case(savepoint)))
}
