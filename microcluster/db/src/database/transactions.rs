//! The ways to start a transaction.

use rusqlite::TransactionBehavior;

use super::Database;
use crate::entry::Error;
use crate::support::internal_handle::Internal;
use crate::write::{AsyncTransaction, Start, Transaction};

impl Database {
    /// Runs a closure as one strictly serializable transaction, with the application's own error type.
    ///
    /// The closure starts without the cluster's write lock, so one that only reads delays no write. At its first write
    /// that run is abandoned, and the closure runs again once it has the lock. It also runs again after a failover. So
    /// it **runs more than once**, and should have no effect outside its [`Transaction`].
    ///
    /// The first write of the abandoned run fails with [`Error::RolledBack`]. Pass that on with `?`: **`expect` or
    /// `unwrap` on a write panics**, however valid the write is. The panic is caught, but it poisons any mutex that the
    /// closure holds. Closures therefore need unwinding: with `panic = "abort"`, any panic in one ends the process.
    ///
    /// Transactions wait for each other and never fail from contention. If the closure returns without a write, the
    /// member confirms with the leader that it saw all acknowledged writes.
    ///
    /// ```
    /// # mod microcluster { pub use microcluster_db as db; }
    /// use microcluster::db::{Database, Error};
    ///
    /// #[derive(Debug, thiserror::Error)]
    /// enum OrderError {
    ///     #[error("sold out")]
    ///     SoldOut,
    ///     #[error(transparent)]
    ///     Database(#[from] Error),
    /// }
    ///
    /// async fn reserve(database: &Database, item: String) -> Result<(), OrderError> {
    ///     database.try_transaction(move |tx| {
    ///         let sql = "SELECT count FROM stock WHERE item = ?1";
    ///         match tx.query_optional(sql, [&item], |row| row.get::<_, i64>(0))? {
    ///             None | Some(0) => return Err(OrderError::SoldOut),
    ///             Some(count) => tx.execute("UPDATE stock SET count = ?2 WHERE item = ?1", (&item, count - 1))?,
    ///         };
    ///         Ok(())
    ///     })
    ///     .await
    /// }
    /// ```
    ///
    /// The closure runs on a blocking thread, in its caller's tracing span. On each member, up to 16 closures run
    /// concurrently without the lock.
    ///
    /// The members run the writes again when they commit them. If a count, a rowid or a returned row then differs, the
    /// result is `ResultMismatch`, which `microcluster_result_mismatches_total` counts. The cause is a bug, or a
    /// function that is wrongly declared deterministic.
    ///
    /// # Errors
    /// The closure's own error, after which nothing is changed; [`Error::TooLong`] and [`Error::Busy`] after the
    /// [timeouts](crate::WriteTimeouts); [`Error::ResultMismatch`] after a commit; and as [`Database::execute`].
    ///
    /// # Panics
    /// If the closure panics. Then nothing is changed.
    pub async fn try_transaction<T, E, F>(&self, body: F) -> Result<T, E>
    where
        T: Send + 'static,
        E: From<Error> + Send + 'static,
        F: Fn(&Transaction<'_>) -> Result<T, E> + Send + Sync + 'static,
    {
        self.transaction_with_behavior(TransactionBehavior::Deferred, body).await
    }

    /// Like [`Database::try_transaction`]. With `Immediate` or `Exclusive`, the closure takes the write lock before it
    /// starts, which saves the first run of a closure that always writes.
    ///
    /// # Errors
    /// As [`Database::try_transaction`].
    pub async fn transaction_with_behavior<T, E, F>(&self, behavior: TransactionBehavior, body: F) -> Result<T, E>
    where
        T: Send + 'static,
        E: From<Error> + Send + 'static,
        F: Fn(&Transaction<'_>) -> Result<T, E> + Send + Sync + 'static,
    {
        let start = if matches!(behavior, TransactionBehavior::Deferred) { Start::Confirmed } else { Start::Locked };
        self.inner.transactions.run(&self.caller, start, body).await
    }

    /// Like [`Database::try_transaction`], with two differences. The closure returns this crate's [`Error`]: see
    /// [`Error::other`]. And a closure that succeeds without a write needs no quorum: it sees the local replica, with
    /// the writes that this member has acknowledged unless they take more than a second to arrive.
    ///
    /// # Errors
    /// As [`Database::try_transaction`].
    ///
    /// # Panics
    /// If the closure panics. Then nothing is changed.
    pub async fn local_transaction<T, F>(&self, body: F) -> Result<T, Error>
    where
        T: Send + 'static,
        F: Fn(&Transaction<'_>) -> Result<T, Error> + Send + Sync + 'static,
    {
        self.inner.transactions.run(&self.caller, Start::Local, body).await
    }

    /// Waits for the cluster's write lock and starts a transaction, like `BEGIN IMMEDIATE`.
    ///
    /// Nothing runs twice, so the caller may await between statements. But all other writes of the cluster wait until
    /// the commit, including those of the same task. Transactions that wait on one member share a commit.
    ///
    /// The transaction can therefore start before the previous one is committed, and is rolled back if that one fails.
    /// Two transactions do not share a commit if one may have read what the other has just changed.
    ///
    /// # Errors
    /// [`Error::NoQuorum`]; [`Error::Busy`] after the [queue timeout](crate::WriteTimeouts::queue);
    /// [`Error::Forbidden`] for a caller (`Caller::database`) who may only read.
    pub async fn begin(&self) -> Result<AsyncTransaction, Error> {
        self.check_may_write()?;
        self.inner.transactions.begin(&self.caller).await
    }
}

impl Internal<Database> {
    /// Like [`Database::local_transaction`], but the closure returns an error type of its own.
    pub async fn try_local_transaction<T, E, F>(&self, body: F) -> Result<T, E>
    where
        T: Send + 'static,
        E: From<Error> + Send + 'static,
        F: Fn(&Transaction<'_>) -> Result<T, E> + Send + Sync + 'static,
    {
        self.inner.transactions.run(&self.caller, Start::Local, body).await
    }
}
