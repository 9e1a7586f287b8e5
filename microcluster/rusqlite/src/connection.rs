//! A connection: a session of the SDK, whose calls block.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::fmt;
use std::num::NonZeroUsize;
use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use microcluster::db::{self, Consistency, Description, Session, SessionError, StatementResult, Value};
use microcluster_db::internal::Verb;
use rusqlite::{Error, Name, OpenFlags, Params, Result, Row, TransactionBehavior};
use tokio::sync::Mutex;

use crate::error::{of_session, unavailable};
use crate::migration::Migration;
use crate::mirror::Mirror;
use crate::pragma::switch;
use crate::registry::{DaemonSource, has_option};
use crate::runtime::{CALLS, run_call, wait_for};
use crate::statement::{CachedStatement, Statement};

/// How many statements a connection remembers.
const CACHED_MAX: usize = 128;

type Call<'a, T> = Pin<Box<dyn Future<Output = Result<T, SessionError>> + Send + 'a>>;

/// A connection to the local member. It needs no socket, file or thread of its own, so open one for each request
/// instead of keeping a pool. Each call blocks its thread until the cluster has responded.
pub struct Connection {
    /// Locked only by the running call.
    session: Arc<Mutex<Session>>,
    source: DaemonSource,
    path: Option<String>,
    pub(crate) mirror: Mirror,
    /// `None` unless the application has chosen one.
    pub(crate) behavior: Option<TransactionBehavior>,
    pub(crate) is_query_only: Cell<bool>,
    pub(crate) migration: RefCell<Option<Migration>>,
    cached: RefCell<HashMap<String, Description>>,
    is_autocommit: Cell<bool>,
    last_insert_rowid: Cell<i64>,
    changes: Cell<u64>,
    total_changes: Cell<u64>,
}

impl Connection {
    /// Opens the database of the daemon that [`cluster::start`](crate::cluster::start) has given this path.
    ///
    /// # Errors
    /// `SQLITE_CANTOPEN` if no daemon has the path, or the daemon is not ready within 10 s.
    pub fn open<P: AsRef<Path>>(path: P) -> Result<Connection> {
        Connection::open_with_flags(path, OpenFlags::default())
    }

    /// Opens a temporary cluster. Fails without the feature `test-util`.
    pub fn open_in_memory() -> Result<Connection> {
        Connection::open(":memory:")
    }

    /// Like [`Connection::open`]. Only `SQLITE_OPEN_READ_ONLY` and `SQLITE_OPEN_MEMORY` have an effect, and
    /// `SQLITE_OPEN_CREATE` for a temporary cluster.
    pub fn open_with_flags<P: AsRef<Path>>(path: P, flags: OpenFlags) -> Result<Connection> {
        let is_file = |path: &&Path| !["", ":memory:"].iter().any(|name| path.as_os_str() == *name);
        let path = Some(path.as_ref()).filter(is_file).filter(|_| !flags.contains(OpenFlags::SQLITE_OPEN_MEMORY));
        let is_read_only =
            flags.contains(OpenFlags::SQLITE_OPEN_READ_ONLY) || path.is_some_and(|path| has_option(path, "mode=ro"));
        let source = DaemonSource::of(path, flags.contains(OpenFlags::SQLITE_OPEN_CREATE) && !is_read_only)?;
        let connection = Connection {
            session: Arc::new(Mutex::new(wait_for(&CALLS, source.database())?.session())),
            source,
            path: path.and_then(Path::to_str).map(str::to_owned),
            mirror: Mirror::new()?,
            behavior: None,
            is_query_only: Cell::new(false),
            migration: RefCell::default(),
            cached: RefCell::default(),
            is_autocommit: Cell::new(true),
            last_insert_rowid: Cell::new(0),
            changes: Cell::new(0),
            total_changes: Cell::new(0),
        };
        if is_read_only {
            connection.execute_batch("PRAGMA query_only = ON")?;
        }
        Ok(connection)
    }

    /// Like [`Connection::open_in_memory`], with flags.
    pub fn open_in_memory_with_flags(flags: OpenFlags) -> Result<Connection> {
        Connection::open_with_flags(":memory:", flags)
    }

    /// Always fails, because the daemon has its own VFS. Libraries that wrap every constructor need it to compile.
    pub fn open_with_flags_and_vfs<P: AsRef<Path>, V: Name>(_path: P, _flags: OpenFlags, vfs: V) -> Result<Connection> {
        Err(unavailable(format!("a replicated database cannot use the VFS {vfs:?}; open it without one")))
    }

    /// Always fails, like [`Connection::open_with_flags_and_vfs`].
    pub fn open_in_memory_with_flags_and_vfs<V: Name>(flags: OpenFlags, vfs: V) -> Result<Connection> {
        Connection::open_with_flags_and_vfs(":memory:", flags, vfs)
    }

    /// Runs the statements of a script one by one, until one fails.
    pub fn execute_batch(&self, sql: &str) -> Result<()> {
        let statements = db::Statement::split(sql, Vec::new()).map_err(of_session)?;
        statements.into_iter().try_for_each(|statement| self.run(statement.sql, Vec::new(), Some(1)).map(drop))
    }

    /// See [`Statement::execute`].
    pub fn execute<P: Params>(&self, sql: &str, params: P) -> Result<usize> {
        self.prepare_cached(sql)?.execute(params)
    }

    /// See [`Statement::query_row`].
    pub fn query_row<T, P, F>(&self, sql: &str, params: P, f: F) -> Result<T>
    where
        P: Params,
        F: FnOnce(&Row<'_>) -> Result<T>,
    {
        self.prepare_cached(sql)?.query_row(params, f)
    }

    /// See [`Statement::query_one`].
    pub fn query_one<T, P, F>(&self, sql: &str, params: P, f: F) -> Result<T>
    where
        P: Params,
        F: FnOnce(&Row<'_>) -> Result<T>,
    {
        self.prepare_cached(sql)?.query_one(params, f)
    }

    /// Like [`Connection::query_row`], for a function with its own error type.
    pub fn query_row_and_then<T, E, P, F>(&self, sql: &str, params: P, f: F) -> Result<T, E>
    where
        P: Params,
        F: FnOnce(&Row<'_>) -> Result<T, E>,
        E: From<Error>,
    {
        self.query_row(sql, params, |row| Ok(f(row)))?
    }

    /// Compiles a statement on the cluster's latest schema, which costs about as much as a read.
    pub fn prepare(&self, sql: &str) -> Result<Statement<'_>> {
        Statement::new(self, sql, self.describe(sql)?)
    }

    /// Like [`Connection::prepare`], but compiles only at the first call. As in rusqlite, a cached statement learns of
    /// changed columns when it runs.
    pub fn prepare_cached(&self, sql: &str) -> Result<CachedStatement<'_>> {
        let mut cached = self.cached.borrow_mut();
        if let Some(description) = cached.get(sql) {
            return Statement::new(self, sql, description.clone());
        }
        let description = self.describe(sql)?;
        if cached.len() >= CACHED_MAX {
            cached.clear();
        }
        cached.insert(sql.to_owned(), description.clone());
        Statement::new(self, sql, description)
    }

    /// Has no effect.
    pub fn set_prepared_statement_cache_capacity(&self, _capacity: usize) {}

    /// Makes [`Connection::prepare_cached`] compile again.
    pub fn flush_prepared_statement_cache(&self) {
        self.cached.borrow_mut().clear();
    }

    /// Has no effect: the daemon's [`WriteTimeouts`](db::WriteTimeouts) say how long a write waits for the lock.
    pub fn busy_timeout(&self, _timeout: Duration) -> Result<()> {
        Ok(())
    }

    /// Sets the consistency of reads. The default is [`Consistency::Linearizable`].
    pub fn set_consistency(&self, consistency: Consistency) {
        let session = Arc::clone(&self.session);
        wait_for(&CALLS, async move { session.lock().await.set_consistency(consistency) });
    }

    /// The path that was opened.
    pub fn path(&self) -> Option<&str> {
        self.path.as_deref()
    }

    /// The rowid of the row that this connection inserted last, or 0.
    pub fn last_insert_rowid(&self) -> i64 {
        self.last_insert_rowid.get()
    }

    /// How many rows the last successful `INSERT`, `UPDATE` or `DELETE` has changed.
    pub fn changes(&self) -> u64 {
        self.changes.get()
    }

    /// How many rows the statements of this connection have changed, without those of triggers.
    pub fn total_changes(&self) -> u64 {
        self.total_changes.get()
    }

    /// Whether the connection is outside a transaction.
    pub fn is_autocommit(&self) -> bool {
        !self.has_transaction() || self.migration.borrow().as_ref().is_some_and(Migration::is_autocommit)
    }

    /// Rolls an open transaction back, as dropping the connection does. Never fails.
    #[allow(clippy::result_large_err, reason = "the signature is rusqlite's")]
    pub fn close(self) -> Result<(), (Connection, Error)> {
        Ok(())
    }

    /// Whether the session is in a transaction, including the one around a migration.
    pub(crate) fn has_transaction(&self) -> bool {
        !self.is_autocommit.get()
    }

    /// Makes [`Connection::prepare_cached`] compile one statement again.
    pub(crate) fn forget_cached(&self, sql: &str) {
        self.cached.borrow_mut().remove(sql);
    }

    /// Runs one statement. A read stops after `rows_max` rows.
    pub(crate) fn run(&self, sql: String, values: Vec<Value>, rows_max: Option<usize>) -> Result<StatementResult> {
        if let Some(migration) = &mut *self.migration.borrow_mut()
            && migration.intercept(self, &sql)?
        {
            return Ok(StatementResult::default());
        }
        let (changes_rows, is_query_only) = (Verb::of(&sql).changes_rows(), switch(&sql, "query_only"));
        let result = self.call(move |session| {
            session.set_row_limit(rows_max.and_then(NonZeroUsize::new));
            Box::pin(async move { session.execute(&sql, microcluster_db::internal::InPlaceOrder(values)).await })
        })?;
        self.is_query_only.set(is_query_only.unwrap_or(self.is_query_only.get()));
        if changes_rows {
            self.changes.set(result.rows_affected);
            self.total_changes.set(self.total_changes.get() + result.rows_affected);
        }
        Ok(result)
    }

    fn describe(&self, sql: &str) -> Result<Description> {
        if Verb::of(sql) == Verb::None {
            self.mirror.check_empty(sql)?;
        }
        let sql = sql.to_owned();
        self.call(move |session| Box::pin(async move { session.describe(&sql).await }))
    }

    pub(crate) fn call<T: Send + 'static>(
        &self,
        call: impl FnOnce(&mut Session) -> Call<'_, T> + Send + 'static,
    ) -> Result<T> {
        let (session, database) = (Arc::clone(&self.session), self.source.database());
        let (result, is_autocommit, rowid) = run_call(async move {
            let mut session = session.lock().await;
            if session.is_autocommit() {
                session.set_database(database.await?);
            }
            Ok::<_, Error>((call(&mut session).await, session.is_autocommit(), session.last_insert_rowid()))
        })?;
        self.is_autocommit.set(is_autocommit);
        self.last_insert_rowid.set(rowid);
        result.map_err(of_session)
    }
}

impl fmt::Debug for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connection").field("path", &self.path).finish_non_exhaustive()
    }
}
