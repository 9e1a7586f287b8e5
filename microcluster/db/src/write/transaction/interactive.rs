//! Transactions that the caller drives statement by statement, from `begin()`.
//!
//! The caller sends commands to the transaction's group. No thread waits for the next one.

mod commands;
mod loan;
mod session;

use std::mem::DropGuard;
use std::ops::Deref;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::sync::{Arc, Weak};

use microcluster_client::internal::CallScope;
use parking_lot::Mutex;
use rusqlite::Row;
use serde::de::DeserializeOwned;
use tokio::sync::oneshot;
use tokio::task::coop::consume_budget;

use super::Transactions;
use super::handle::{as_results, expect_one_row};
use super::queue::{Queued, Work};
use super::rows::{Rows, required};
use super::run::{self, Run, affected, lock_lost};
use crate::entry::{Error, Parameters, Precondition, Scope, Statement, from_row, require_returning};
use crate::sql::Verb;
use crate::state::TablesRead;
use crate::state::work_unit::{CancelOnDrop, Stopped, WorkUnit};
use crate::write::Requester;
use crate::write::authorization::{Authorization, HeldLock};
use crate::write::{Forwarder, WriteContext};

use commands::CommandSender;
pub(super) use commands::{Call, Command, Commands};

/// An open transaction that holds the cluster's write lock, from [`Database::begin`](crate::Database::begin).
/// Dropping it stops its running statement and rolls it back.
///
/// ```
/// # mod microcluster { pub use microcluster_db as db; }
/// use microcluster::db::{Database, Error, params};
///
/// async fn transfer(database: &Database, from: i64, to: i64, amount: i64) -> Result<bool, Error> {
///     let tx = database.begin().await?;
///     let balance: i64 = tx.query_row("SELECT balance FROM account WHERE id = ?1", [from], |row| row.get(0)).await?;
///     if balance < amount {
///         return Ok(false);
///     }
///     let add = "UPDATE account SET balance = balance + ?2 WHERE id = ?1";
///     tx.execute(add, params![from, -amount]).await?;
///     tx.execute(add, params![to, amount]).await?;
///     tx.commit().await?;
///     Ok(true)
/// }
/// ```
///
/// # Errors
/// After [`Error::Sql`], [`Error::Constraint`] or [`Error::Refused`], the statement has changed nothing and the
/// transaction may continue. After [`Error::RolledBack`], [`Error::TooLong`], [`Error::Cancelled`], [`Error::NoRoom`]
/// or [`Error::Busy`], and once its writes exceed 16 MiB, the transaction is over, and all further calls fail the same
/// way.
#[must_use = "a transaction is rolled back when it is dropped"]
pub struct AsyncTransaction {
    commands: CommandSender,
    work_unit: Arc<WorkUnit>,
    queued: Queued,
    last_insert_rowid: AtomicI64,
    /// Set once a call was dropped before its result, so that its statement may still be running.
    unfinished: Mutex<Option<CancelOnDrop>>,
    open_writes: OpenWrites,
    tables: Option<Arc<TablesRead>>,
    /// For the request's authorization, which has to learn of the commit.
    committer: (Weak<Forwarder>, Scope),
    _lock: Option<Arc<HeldLock>>,
}

/// Tells the request of writes that end in neither a commit nor a rollback. If it succeeds, it has probably lost them.
#[derive(Default)]
struct OpenWrites(AtomicBool);

impl OpenWrites {
    fn note(&self, sql: &str) {
        if !self.0.load(Ordering::Relaxed) {
            self.0.fetch_or(Verb::of(sql).writes(), Ordering::Relaxed);
        }
    }

    fn clear(&self) {
        self.0.store(false, Ordering::Relaxed);
    }
}

impl Drop for OpenWrites {
    fn drop(&mut self) {
        if *self.0.get_mut() {
            CallScope::note_dropped_writes();
        }
    }
}

/// A nested transaction, from [`AsyncTransaction::savepoint`]. Dropping it rolls back the statements since it started.
#[must_use = "a savepoint is rolled back when it is dropped"]
pub struct AsyncSavepoint<'a> {
    transaction: &'a AsyncTransaction,
    id: u64,
}

/// A compiled statement, from [`AsyncTransaction::prepare`]. Its methods are those of [`Prepared`](super::Prepared).
pub struct AsyncPrepared<'a> {
    transaction: &'a AsyncTransaction,
    sql: String,
}

impl AsyncTransaction {
    pub(super) async fn begin(
        transactions: &Arc<Transactions>,
        caller: &WriteContext,
        preconditions: Vec<Precondition>,
    ) -> Result<AsyncTransaction, Error> {
        let (started, has_started) = oneshot::channel();
        let (commands, receiver) = Commands::channel(started);
        let mut queued = transactions.enqueue(caller, preconditions, Work::Interactive(Some(receiver)))?;
        tokio::select! {
            biased;
            Ok(work_unit) = has_started => {
                let (last_insert_rowid, unfinished, open_writes) = Default::default();
                let (tables, committer) = (caller.tables_read(), (Arc::downgrade(&transactions.forwarder), caller.scope));
                let _lock = Authorization::current().map(|request| request.note_lock(&work_unit, caller.scope));
                Ok(AsyncTransaction {
                    commands, work_unit, queued, last_insert_rowid, unfinished, open_writes, tables, committer, _lock
                })
            }
            outcome = queued.outcome() => Err(outcome.err().unwrap_or_else(lock_lost)),
        }
    }

    /// Commits the transaction. If it only read, this confirms that it saw the latest state.
    ///
    /// # Errors
    /// See [`AsyncTransaction`]; [`Error::Constraint`] for a deferred foreign key. Only [`Error::OutcomeUnknown`]
    /// leaves it open whether the transaction was committed. After [`Error::ResultMismatch`], it was.
    pub async fn commit(mut self) -> Result<(), Error> {
        self.unfinished.get_mut().iter_mut().for_each(CancelOnDrop::disarm);
        self.open_writes.clear();
        self.queued.note_commit();
        // If the transaction is already over, the outcome says why.
        self.commands.send(Command::Commit);
        let returned = self.queued.commit_outcome().await?;
        if !returned.is_ok {
            return Err(lock_lost());
        }
        let (forwarder, scope) = &self.committer;
        forwarder.upgrade().filter(|_| !returned.is_void).inspect(|forwarder| forwarder.note_write(*scope));
        Ok(())
    }

    /// Rolls the transaction back, like dropping it, and waits until that is done.
    ///
    /// # Errors
    /// None at present: a transaction that is already over has been rolled back too.
    pub async fn rollback(self) -> Result<(), Error> {
        self.open_writes.clear();
        let AsyncTransaction { commands, mut queued, unfinished, .. } = self;
        drop((unfinished, commands));
        drop(queued.outcome().await);
        Ok(())
    }

    /// See [`Transaction::execute`](super::Transaction::execute).
    pub async fn execute(&self, sql: &str, parameters: impl Parameters) -> Result<u64, Error> {
        let it = Statement::with(sql, parameters)?;
        self.note(sql);
        self.call_for(it, |run, it| Ok(affected(&run.execute(&it.sql, it.parameters.clone())?))).await
    }

    /// See [`Transaction::execute_batch`](super::Transaction::execute_batch).
    pub async fn execute_batch(&self, sql: &str) -> Result<(), Error> {
        self.note(sql);
        let sql = sql.to_owned();
        self.call(sql.len(), move |run| run.execute_batch(&sql)).await
    }

    /// See [`Transaction::query_row`](super::Transaction::query_row).
    pub async fn query_row<T>(
        &self,
        sql: &str,
        parameters: impl Parameters,
        map: impl FnOnce(&Row<'_>) -> rusqlite::Result<T>,
    ) -> Result<T, Error> {
        required(self.query_optional(sql, parameters, map).await?)
    }

    /// See [`Transaction::query_optional`](super::Transaction::query_optional).
    pub async fn query_optional<T>(
        &self,
        sql: &str,
        parameters: impl Parameters,
        map: impl FnOnce(&Row<'_>) -> rusqlite::Result<T>,
    ) -> Result<Option<T>, Error> {
        self.rows(sql, parameters, 1).await?.map_first(map)
    }

    /// See [`Transaction::query`](super::Transaction::query).
    pub async fn query<T>(
        &self,
        sql: &str,
        parameters: impl Parameters,
        map: impl FnMut(&Row<'_>) -> rusqlite::Result<T>,
    ) -> Result<Vec<T>, Error> {
        self.rows(sql, parameters, usize::MAX).await?.map(map)
    }

    /// See [`Transaction::query_as`](super::Transaction::query_as).
    pub async fn query_as<T: DeserializeOwned>(&self, sql: &str, parameters: impl Parameters) -> Result<Vec<T>, Error> {
        self.query(sql, parameters, from_row).await
    }

    /// See [`Transaction::query_row_as`](super::Transaction::query_row_as).
    pub async fn query_row_as<T: DeserializeOwned>(
        &self,
        sql: &str,
        parameters: impl Parameters,
    ) -> Result<Option<T>, Error> {
        self.query_optional(sql, parameters, from_row).await
    }

    /// See [`Transaction::execute_as`](super::Transaction::execute_as).
    pub async fn execute_as<T: DeserializeOwned>(
        &self,
        sql: &str,
        parameters: impl Parameters,
    ) -> Result<Vec<T>, Error> {
        require_returning(sql)?;
        self.query_as(sql, parameters).await
    }

    /// See [`Transaction::execute_row_as`](super::Transaction::execute_row_as).
    pub async fn execute_row_as<T: DeserializeOwned>(
        &self,
        sql: &str,
        parameters: impl Parameters,
    ) -> Result<Option<T>, Error> {
        require_returning(sql)?;
        self.query_row_as(sql, parameters).await
    }

    /// Compiles a statement for repeated use.
    pub async fn prepare(&self, sql: &str) -> Result<AsyncPrepared<'_>, Error> {
        let sql = sql.to_owned();
        let sql = self.call(sql.len(), move |run| run.analyze(&sql).map(|_| sql.clone())).await?;
        Ok(AsyncPrepared { transaction: self, sql })
    }

    /// Starts a savepoint, which is rolled back unless it is committed.
    pub async fn savepoint(&self) -> Result<AsyncSavepoint<'_>, Error> {
        Ok(AsyncSavepoint { transaction: self, id: self.call_briefly(|run| run.start_savepoint(None)).await? })
    }

    /// The rowid of the row that this transaction inserted last, or 0.
    pub fn last_insert_rowid(&self) -> i64 {
        self.last_insert_rowid.load(Ordering::Relaxed)
    }

    async fn rows(&self, sql: &str, parameters: impl Parameters, rows_max: usize) -> Result<Rows, Error> {
        let it = Statement::with(sql, parameters)?;
        self.note(sql);
        self.call_for(it, move |run, it| run.copy_rows(&it.sql, it.parameters.clone(), rows_max)).await
    }

    fn note(&self, sql: &str) {
        self.open_writes.note(sql);
        if let Some(tables) = &self.tables {
            tables.note(sql);
        }
    }

    /// Runs `work` for one statement: on this thread if the statement is known to be brief.
    async fn call_for<T: Send + 'static>(
        &self,
        statement: Statement,
        work: impl Fn(&Run, &Statement) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        // A loop of brief statements would otherwise never yield.
        consume_budget().await;
        if let Some(result) = self.call_here(|run| run.is_brief(&statement).then(|| work(run, &statement))) {
            return result;
        }
        let bytes = statement.size();
        self.call(bytes, move |run| work(run, &statement).and_then(|done| run.examine(&statement).map(|()| done))).await
    }

    /// Runs `work`, which is always brief.
    async fn call_briefly<T: Send + 'static>(
        &self,
        work: impl Fn(&Run) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        consume_budget().await;
        match self.call_here(|run| Some(work(run))) {
            Some(result) => result,
            None => self.call(0, work).await,
        }
    }

    /// Runs `work` on this thread, if the group has [lent](loan) the run.
    fn call_here<T>(&self, work: impl FnOnce(&Run) -> Option<Result<T, Error>>) -> Option<Result<T, Error>> {
        let (result, rowid) = self.commands.with_lent(|run| Some((work(run)?, run.last_insert_rowid.get())))?;
        self.last_insert_rowid.store(rowid, Ordering::Relaxed);
        Some(result.inspect_err(|_| Requester::note_failure()))
    }

    /// Runs `work`, which holds `bytes` of SQL and parameters, inside the transaction.
    async fn call<T: Send + 'static>(
        &self,
        bytes: usize,
        work: impl Fn(&Run) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let (command, result) = Command::run(bytes, work);
        self.commands.send(command);
        // A call that is dropped leaves the transaction unfinished.
        let waiting = DropGuard::new((), |()| {
            self.unfinished.lock().get_or_insert_with(|| CancelOnDrop::new(&self.work_unit));
        });
        let result = result.await;
        DropGuard::dismiss(waiting);
        if !matches!(result, Ok((Ok(_), _))) {
            Requester::note_failure();
        }
        let Ok((result, rowid)) = result else {
            return Err(run::error(&self.work_unit, self.work_unit.stopped().unwrap_or(Stopped::LockLost)));
        };
        self.last_insert_rowid.store(rowid, Ordering::Relaxed);
        result
    }
}

impl AsyncSavepoint<'_> {
    /// Keeps the statements as part of the enclosing transaction.
    #[doc(alias = "release")]
    pub async fn commit(self) -> Result<(), Error> {
        let id = self.id;
        self.call_briefly(move |run| run.end_savepoint(id, true)).await?;
        // Nothing is left to roll back.
        std::mem::forget(self);
        Ok(())
    }

    /// Undoes the statements.
    pub async fn rollback(self) -> Result<(), Error> {
        let id = self.id;
        self.call(0, move |run| run.end_savepoint(id, false)).await?;
        // Nothing is left to roll back.
        std::mem::forget(self);
        Ok(())
    }
}

impl Deref for AsyncSavepoint<'_> {
    type Target = AsyncTransaction;

    fn deref(&self) -> &AsyncTransaction {
        self.transaction
    }
}

impl Drop for AsyncSavepoint<'_> {
    fn drop(&mut self) {
        let id = self.id;
        // Commands run in order, so this comes before the next statement or the commit.
        let (command, _) = Command::run(0, move |run| {
            run.abandon_savepoint(id);
            Ok(())
        });
        self.transaction.commands.send(command);
    }
}

impl AsyncPrepared<'_> {
    /// See [`Transaction::execute`](super::Transaction::execute).
    pub async fn execute(&mut self, parameters: impl Parameters) -> Result<u64, Error> {
        self.transaction.execute(&self.sql, parameters).await
    }

    /// See [`Prepared::insert`](super::Prepared::insert).
    pub async fn insert(&mut self, parameters: impl Parameters) -> Result<i64, Error> {
        expect_one_row(self.execute(parameters).await?)?;
        Ok(self.transaction.last_insert_rowid())
    }

    /// Whether the query returns a row.
    pub async fn exists(&mut self, parameters: impl Parameters) -> Result<bool, Error> {
        Ok(self.query_optional(parameters, |_| Ok(())).await?.is_some())
    }

    /// See [`Transaction::query_row`](super::Transaction::query_row).
    pub async fn query_row<T>(
        &mut self,
        parameters: impl Parameters,
        map: impl FnOnce(&Row<'_>) -> rusqlite::Result<T>,
    ) -> Result<T, Error> {
        self.transaction.query_row(&self.sql, parameters, map).await
    }

    /// See [`Transaction::query_optional`](super::Transaction::query_optional).
    pub async fn query_optional<T>(
        &mut self,
        parameters: impl Parameters,
        map: impl FnOnce(&Row<'_>) -> rusqlite::Result<T>,
    ) -> Result<Option<T>, Error> {
        self.transaction.query_optional(&self.sql, parameters, map).await
    }

    /// See [`Prepared::query_map`](super::Prepared::query_map).
    pub async fn query_map<T>(
        &mut self,
        parameters: impl Parameters,
        map: impl FnMut(&Row<'_>) -> rusqlite::Result<T>,
    ) -> Result<std::vec::IntoIter<Result<T, Error>>, Error> {
        Ok(as_results(self.transaction.query(&self.sql, parameters, map).await?))
    }
}
