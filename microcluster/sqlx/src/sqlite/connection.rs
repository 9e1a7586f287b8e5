//! A connection: a session of the SDK, and the state of sqlx's transactions on it.

mod executor;
#[cfg(feature = "migrate")]
mod migrate;
mod transaction;

use futures_util as futures_core;
use microcluster::db::Session;
use microcluster_db::internal::PooledSession;
use sqlx_core::Error;
use sqlx_core::connection::Connection;
use sqlx_core::transaction::Transaction;

use super::{Sqlite, SqliteConnectOptions};
use transaction::Nesting;

pub use transaction::SqliteTransactionManager;

/// A connection to the local member. It needs no socket, file or thread.
#[derive(Debug)]
pub struct SqliteConnection {
    session: PooledSession,
    options: SqliteConnectOptions,
    nesting: Nesting,
    /// The connection may have returned to its pool in a transaction that `BEGIN` in SQL has started.
    is_left_open: bool,
}

impl SqliteConnection {
    pub(super) fn new(mut session: Session, options: SqliteConnectOptions) -> Self {
        session.set_consistency(options.consistency);
        // Large results go to a temporary file, which has its own limit.
        session.set_result_limit(usize::MAX);
        let session = PooledSession::new(session, options.pool.clone());
        SqliteConnection { session, options, nesting: Nesting::default(), is_left_open: false }
    }

    /// Undoes what a user has left behind, because any other user could get the connection next.
    pub(crate) fn reset(&mut self) {
        self.session.reset();
        self.nesting = Nesting::default();
    }

    /// Fails in a transaction that `BEGIN` in SQL has started.
    fn check_no_sql_transaction(&self) -> Result<(), Error> {
        if self.is_in_transaction() || self.session.is_autocommit() {
            return Ok(());
        }
        Err(Error::InvalidArgument("a transaction from `BEGIN` in SQL is still open: use `begin()`".to_owned()))
    }

    /// Runs before each statement.
    async fn make_ready(&mut self) -> Result<(), Error> {
        if self.is_in_transaction() {
            self.resume_transaction().await
        } else {
            self.undo_abandoned().await?;
            self.follow_daemon().await
        }
    }

    /// Switches to the daemon's current database, which changes when the member rejoins or is rebuilt.
    async fn follow_daemon(&mut self) -> Result<(), Error> {
        if self.session.is_autocommit() {
            self.is_left_open = false;
            self.session.set_database(self.options.database().await?);
        }
        Ok(())
    }
}

impl Connection for SqliteConnection {
    type Database = Sqlite;
    type Options = SqliteConnectOptions;

    async fn close(self) -> Result<(), Error> {
        Ok(())
    }

    async fn close_hard(self) -> Result<(), Error> {
        Ok(())
    }

    /// Does not contact the cluster; a health check should run a query.
    ///
    /// A pool pings each connection that it gets back. As in sqlx's driver, a transaction from `BEGIN` in SQL stays
    /// open. But once a statement has reported its loss, the ping fails, so that the pool replaces the connection.
    async fn ping(&mut self) -> Result<(), Error> {
        let checked = self.check_no_sql_transaction();
        self.is_left_open = checked.is_err();
        if self.session.is_aborted() { checked } else { Ok(()) }
    }

    async fn begin(&mut self) -> Result<Transaction<'_, Sqlite>, Error> {
        Transaction::begin(self, None).await
    }

    fn shrink_buffers(&mut self) {}

    async fn flush(&mut self) -> Result<(), Error> {
        self.undo_abandoned().await
    }

    fn should_flush(&self) -> bool {
        self.nesting.has_abandoned()
    }
}

sqlx_core::impl_acquire!(Sqlite, SqliteConnection);
