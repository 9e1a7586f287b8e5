//! sqlx's transactions and savepoints.
//!
//! sqlx calls `start_rollback` after every `begin`, `commit` or `rollback` that fails or is cancelled. So `begin`
//! counts its level before it can fail, and the other two remove theirs only when they have succeeded.

use microcluster::db::{self, rusqlite::ffi};
use sqlx_core::Error;
use sqlx_core::sql_str::SqlStr;
use sqlx_core::transaction::TransactionManager;

use super::SqliteConnection;
use crate::sqlite::{Sqlite, SqliteError};

/// Implements `begin`, `commit` and `rollback` for [`SqliteConnection`].
#[derive(Debug)]
pub struct SqliteTransactionManager;

/// The open `Transaction`s of a connection.
#[derive(Debug, Default)]
pub(super) struct Nesting {
    depth: usize,
    /// Whether `BEGIN` in SQL has started the transaction, so that even the first level is a savepoint.
    is_inside_sql: bool,
    /// The outermost level that was dropped, and is not rolled back yet.
    abandoned: Option<usize>,
}

impl Nesting {
    pub fn has_abandoned(&self) -> bool {
        self.abandoned.is_some()
    }

    fn is_savepoint(&self) -> bool {
        self.depth > 1 || self.is_inside_sql
    }
}

impl SqliteConnection {
    /// Checks that the transaction is still open, so that the rest of it does not run in autocommit mode.
    pub(super) async fn resume_transaction(&mut self) -> Result<(), Error> {
        if self.session.is_autocommit() {
            let reason = "an earlier statement has ended it".to_owned();
            return Err(SqliteError::wrap(db::Error::RolledBack { reason }));
        }
        self.undo_abandoned().await
    }

    /// Rolls back the savepoints that were dropped. Safe to repeat after a cancellation.
    pub(super) async fn undo_abandoned(&mut self) -> Result<(), Error> {
        let Some(level) = self.nesting.abandoned else { return Ok(()) };
        for verb in ["ROLLBACK TO", "RELEASE"] {
            match Box::pin(self.session.execute(&savepoint(verb, level), Vec::new())).await {
                Ok(_) => {}
                // There is no such savepoint, because its `begin` was cancelled or the transaction is over.
                Err(error) if error.code() == Some(ffi::SQLITE_ERROR) => break,
                Err(error) => return Err(SqliteError::wrap(error)),
            }
        }
        self.nesting.abandoned = None;
        Ok(())
    }

    /// Starts the rollback of the innermost level. The write lock is released immediately.
    fn abandon(&mut self) {
        if self.nesting.is_savepoint() {
            self.nesting.abandoned = Some(self.nesting.depth);
        } else {
            self.session.rollback();
            self.nesting.abandoned = None;
        }
    }

    async fn control(&mut self, sql: &str) -> Result<(), Error> {
        self.session.execute_script(sql, Vec::new()).await.map(drop).map_err(SqliteError::wrap)
    }
}

fn savepoint(verb: &str, level: usize) -> String {
    format!("{verb} _sqlx_savepoint_{level}")
}

impl TransactionManager for SqliteTransactionManager {
    type Database = Sqlite;

    async fn begin(connection: &mut SqliteConnection, statement: Option<SqlStr>) -> Result<(), Error> {
        if connection.nesting.depth == 0 {
            // A savepoint in another user's transaction would never be committed.
            if connection.is_left_open {
                connection.check_no_sql_transaction()?;
            }
            connection.nesting.is_inside_sql = !connection.session.is_autocommit();
        }
        connection.nesting.depth += 1;
        if connection.nesting.is_savepoint() {
            if statement.is_some() {
                return Err(Error::InvalidSavePointStatement);
            }
            connection.resume_transaction().await?;
            return connection.control(&savepoint("SAVEPOINT", connection.nesting.depth)).await;
        }
        connection.nesting.abandoned = None;
        connection.follow_daemon().await?;
        let default = if connection.options.is_deferred { "BEGIN DEFERRED" } else { "BEGIN IMMEDIATE" };
        connection.control(statement.as_ref().map_or(default, SqlStr::as_str)).await?;
        if connection.session.is_autocommit() { Err(Error::BeginFailed) } else { Ok(()) }
    }

    async fn commit(connection: &mut SqliteConnection) -> Result<(), Error> {
        connection.resume_transaction().await?;
        match connection.nesting.is_savepoint() {
            true => connection.control(&savepoint("RELEASE", connection.nesting.depth)).await?,
            false => connection.control("COMMIT").await?,
        }
        connection.nesting.depth = connection.nesting.depth.saturating_sub(1);
        Ok(())
    }

    async fn rollback(connection: &mut SqliteConnection) -> Result<(), Error> {
        connection.abandon();
        connection.undo_abandoned().await?;
        connection.nesting.depth = connection.nesting.depth.saturating_sub(1);
        Ok(())
    }

    fn start_rollback(connection: &mut SqliteConnection) {
        if connection.nesting.depth > 0 {
            connection.abandon();
            connection.nesting.depth -= 1;
        }
    }

    fn get_transaction_depth(connection: &SqliteConnection) -> usize {
        connection.nesting.depth
    }
}
