//! [`Session`], which gives a database driver the behaviour of an SQLite connection.
//!
//! A session has no connection of its own, and the log knows nothing of it. It repeats its pragmas at the start of each
//! write, appends `SELECT last_insert_rowid()` to each insert, and replaces calls of that function and of `changes()`
//! with its own values.

mod autocommit;
mod counters;
mod error;
mod failed_writes;
mod settings;
mod streaming;
pub(super) mod transaction;

use std::fmt;
use std::num::NonZeroUsize;

use super::scripts::without_end;
use super::{Consistency, Database};
use crate::entry::{Description, Error, Parameters, Statement, StatementResult, Value};
use crate::sql::{
    Directive, MIGRATION_MARKER, Pragma, TransactionControl, Verb, is_bare_vacuum, tokens, unsupported_vacuum,
};
use crate::state::reads::local_queries::Limits;
use crate::timeouts::WriteTimeouts;
use crate::write::AsyncTransaction;
use counters::Counters;
use settings::{SessionSettings, Setting, supported_pragma};
use transaction::TransactionState;

pub use error::SessionError;
pub use streaming::RemainingRows;

/// The default size limit of the rows of a read.
const RESULT_BYTES_DEFAULT: usize = 1 << 30;

/// The equivalent of an SQLite connection, for database drivers and for SQL that controls its own transactions. Get
/// one from [`Database::session`]. Dropping it rolls back its transaction.
///
/// ```
/// # mod microcluster { pub use microcluster_db as db; }
/// use microcluster::db::{Database, SessionError};
///
/// async fn add_order(database: &Database, item: &str) -> Result<i64, SessionError> {
///     let mut session = database.session();
///     session.execute("BEGIN IMMEDIATE", ()).await?;
///     session.execute("UPDATE stock SET count = count - 1 WHERE item = ?1", [item]).await?;
///     let order = session.execute("INSERT INTO orders (item) VALUES (?1)", [item]).await?;
///     session.execute("COMMIT", ()).await?;
///     Ok(order.last_insert_rowid)
/// }
/// ```
///
/// Outside a transaction, a statement costs about as much as [`Database::query`] or [`Database::execute`].
///
/// `BEGIN IMMEDIATE` takes the cluster's write lock, like [`Database::begin`]. After a plain `BEGIN`, reads see one
/// snapshot without the lock, and the first write takes it. That write fails with `SQLITE_BUSY_SNAPSHOT` if another
/// write has changed the result of an earlier read.
///
/// After that error, a timeout or a lost lock, all statements fail until `ROLLBACK` or `COMMIT`, so that none runs
/// outside its transaction.
///
/// `PRAGMA foreign_keys` and similar settings, `last_insert_rowid()` and `changes()` belong to the session. As in
/// SQLite, foreign keys that are off when a transaction or batch starts stay off until it is over.
///
/// After a plain `BEGIN`, a read can fail with `SQLITE_BUSY_SNAPSHOT` too, but only if the write-ahead log reaches half
/// of its limit meanwhile, or if the member has more than 128 such transactions.
///
/// Changing `foreign_keys`, `legacy_alter_table` or `ignore_check_constraints` slows writes down. An ignored pragma
/// returns the row that SQLite returns, and `wal_checkpoint` reports an empty log. Writes to `sqlite_schema` fail
/// despite `writable_schema`. A user with SQL permissions cannot inspect the file, or turn on
/// `ignore_check_constraints` or `writable_schema`. Temporary objects can be created only inside a transaction or
/// batch.
pub struct Session {
    database: Database,
    consistency: Consistency,
    limits: Limits,
    settings: SessionSettings,
    counters: Counters,
    state: TransactionState,
}

/// How a session handles a statement.
enum StatementHandling {
    /// The statement has no effect and no rows.
    Nothing,
    Control(TransactionControl),
    Set(Setting, bool),
    /// SQLite runs it.
    Run(Statement, Verb),
}

impl Database {
    /// Starts a [`Session`] with this handle's permissions and timeouts. An idle session holds no resources.
    pub fn session(&self) -> Session {
        Session {
            database: self.clone().in_order_with(self),
            consistency: Consistency::Linearizable,
            limits: Limits::new(RESULT_BYTES_DEFAULT, usize::MAX),
            settings: SessionSettings::default(),
            counters: Counters::default(),
            state: TransactionState::default(),
        }
    }
}

impl Session {
    /// Runs one statement. If the future is dropped, the statement may or may not run, but never after the next one.
    ///
    /// # Errors
    /// Any [`Error`], with SQLite's result code.
    pub async fn execute(&mut self, sql: &str, parameters: impl Parameters) -> Result<StatementResult, SessionError> {
        let statement = Statement::with(sql, parameters)?;
        self.state.fail_unfinished_batch();
        self.run(statement, self.limits).await
    }

    /// Runs the statements of a script one by one, until one fails. The script is not atomic unless it has a
    /// transaction. [`Statement::split`] describes how `values` are bound.
    ///
    /// # Errors
    /// As [`Session::execute`], with the [index of the statement](SessionError::statement).
    pub async fn execute_script(
        &mut self,
        sql: &str,
        values: Vec<Value>,
    ) -> Result<Vec<StatementResult>, SessionError> {
        let statements = Statement::split(without_end(sql)?, values)?;
        self.state.fail_unfinished_batch();
        self.run_each(statements).await
    }

    /// Runs all statements or none, and returns the result of each. Outside a transaction, this is a single write that
    /// does not hold the write lock between calls, or a read of one snapshot.
    ///
    /// # Errors
    /// As [`Session::execute_script`]. The statements must not begin or end a transaction.
    pub async fn batch(&mut self, statements: Vec<Statement>) -> Result<Vec<StatementResult>, SessionError> {
        let ends_transaction =
            |statement: &Statement| TransactionControl::parse(&statement.sql).is_some_and(|found| !found.is_nested());
        if let Some(index) = statements.iter().position(ends_transaction) {
            let message = "BEGIN, COMMIT and ROLLBACK are not allowed in a batch, which is atomic already".to_owned();
            return Err(SessionError::from(Error::Refused { message }).at(index));
        }
        for (index, statement) in statements.iter().enumerate() {
            self.check_may_set(&statement.sql).map_err(|error| SessionError::from(error).at(index))?;
        }
        self.state.fail_unfinished_batch();
        match self.is_autocommit() {
            true => {
                self.database.note_tables(statements.iter().map(|statement| statement.sql.as_str()));
                self.settings.keep_foreign_keys_off(true);
                self.batch_alone(statements).await
            }
            false => self.batch_in_transaction(statements).await,
        }
    }

    /// Compiles one statement without running it.
    ///
    /// # Errors
    /// As [`Session::execute`].
    pub async fn describe(&mut self, sql: &str) -> Result<Description, SessionError> {
        self.state.fail_unfinished_batch();
        self.compile(sql).await
    }

    async fn compile(&mut self, sql: &str) -> Result<Description, SessionError> {
        match self.settings.step(Statement::new(sql))? {
            StatementHandling::Run(statement, _) if self.is_autocommit() => {
                self.database.reach(self.consistency).await?;
                Ok(self.describe_locally(&statement.sql).await?)
            }
            StatementHandling::Run(statement, _) => self.describe_in_transaction(statement.sql).await,
            step => {
                let is_read_only = !matches!(step, StatementHandling::Control(TransactionControl::BeginImmediate));
                Ok(Description { is_read_only, ..Description::default() })
            }
        }
    }

    /// Whether the session is outside a transaction.
    pub fn is_autocommit(&self) -> bool {
        matches!(self.state, TransactionState::Autocommit { .. })
    }

    /// Whether a statement has reported that the transaction is lost, so that all fail until `ROLLBACK` or `COMMIT`.
    pub fn is_aborted(&self) -> bool {
        matches!(self.state, TransactionState::Failed { .. })
    }

    /// The rowid of the row that this session inserted last, or 0.
    pub fn last_insert_rowid(&self) -> i64 {
        self.counters.last_insert_rowid
    }

    /// Rolls the transaction back, if there is one. Does not wait until the write lock is released.
    pub fn rollback(&mut self) {
        self.end_transaction();
    }

    /// Sets the consistency of reads. The default is [`Consistency::Linearizable`].
    pub fn set_consistency(&mut self, consistency: Consistency) {
        self.consistency = consistency;
    }

    /// Sets the size limit of the rows that one call reads, in bytes. The default is 1 GiB. The rows that a write
    /// returns have a fixed limit of 16 MiB instead.
    pub fn set_result_limit(&mut self, bytes: usize) {
        self.limits.bytes = bytes;
    }

    /// Makes each read stop after `rows` rows, for a driver that needs only the first. Writes always run to their end.
    pub fn set_row_limit(&mut self, rows: Option<NonZeroUsize>) {
        self.limits.rows = rows.map_or(usize::MAX, NonZeroUsize::get);
    }

    /// The timeouts of the session's writes and transactions.
    pub fn timeouts(&self) -> WriteTimeouts {
        self.database.caller.timeouts
    }

    /// Sets the timeouts. A transaction that already holds the write lock keeps its own.
    pub fn set_timeouts(&mut self, timeouts: WriteTimeouts) {
        self.database.caller.timeouts = timeouts;
    }

    /// Continues with another handle of the same database, for example one with a caller's current permissions. A
    /// transaction that already holds the write lock keeps its permissions and timeouts.
    pub fn set_database(&mut self, database: Database) {
        self.database = database.in_order_with(&self.database);
    }

    async fn run_each(&mut self, statements: Vec<Statement>) -> Result<Vec<StatementResult>, SessionError> {
        let (mut results, mut limits) = (Vec::with_capacity(statements.len()), self.limits);
        for (index, statement) in statements.into_iter().enumerate() {
            let result = self.run(statement, limits).await.map_err(|error| error.at(index))?;
            limits.bytes = limits.bytes.saturating_sub(result.size());
            results.push(result);
        }
        Ok(results)
    }

    async fn run(&mut self, statement: Statement, limits: Limits) -> Result<StatementResult, SessionError> {
        self.check_may_set(&statement.sql)?;
        if statement.sql == MIGRATION_MARKER && !self.is_autocommit() {
            return Box::pin(self.mark_migration()).await.map(|()| StatementResult::default());
        }
        let step = self.settings.step(statement)?;
        if self.is_autocommit() {
            self.settings.keep_foreign_keys_off(matches!(step, StatementHandling::Control(_)));
        }
        // All but reads outside a transaction are boxed, so that the future stays small.
        let (mut statement, verb) = match step {
            StatementHandling::Run(statement, verb) => (statement, verb),
            other => {
                Box::pin(self.carry_out(other)).await?;
                return Ok(self.counters.note(Verb::None, StatementResult::default()));
            }
        };
        self.database.note_tables([statement.sql.as_str()]);
        self.state.forget_failed_commit();
        let substitutions = self.counters.substitute(&mut statement, verb, Counters::FUNCTIONS);
        let change = verb.changes_rows().then(|| (statement.sql.clone(), statement.parameters.len()));
        let result = match self.is_autocommit() {
            true => self.run_alone(statement, verb, limits).await,
            false => Box::pin(self.run_in_transaction(statement, verb, limits)).await,
        };
        if let (Err(error), Some((sql, parameters))) = (&result, change) {
            Box::pin(self.count_failure(&sql, parameters, error)).await;
        }
        Ok(self.counters.note(verb, substitutions.undo(result?)))
    }
}

impl SessionSettings {
    /// Decides how a session with these settings handles a statement.
    fn step(&self, mut statement: Statement) -> Result<StatementHandling, Error> {
        let length = without_end(&statement.sql)?.len();
        statement.sql.truncate(length);
        let step = match Verb::of(&statement.sql) {
            Verb::None => Some(StatementHandling::Nothing),
            Verb::Other if is_bare_vacuum(&statement.sql) => Some(StatementHandling::Nothing),
            Verb::Other => match unsupported_vacuum(&statement.sql) {
                Some(message) => return Err(Error::Refused { message }),
                None => parse_control(&statement.sql)?.map(StatementHandling::Control),
            },
            Verb::Pragma => supported_pragma(&statement.sql)?.and_then(|pragma| self.pragma_step(&pragma)),
            verb => return Ok(StatementHandling::Run(statement, verb)),
        };
        match step {
            None => Ok(StatementHandling::Run(statement, Verb::Other)),
            Some(step) if statement.parameters.is_empty() => Ok(step),
            Some(_) => Err(rusqlite::Error::InvalidParameterCount(statement.parameters.len(), 0).into()),
        }
    }

    fn pragma_step(&self, pragma: &Pragma) -> Option<StatementHandling> {
        let query = |sql: String| StatementHandling::Run(Statement::new(sql), Verb::Other);
        Some(match (Setting::named(&pragma.name), pragma.is_on()) {
            (Some(setting), Some(is_on)) => StatementHandling::Set(setting, is_on),
            (Some(setting), None) => query(format!("SELECT {} AS {}", u8::from(self.is_on(setting)), setting.name())),
            (None, _) => {
                Directive::of_pragma(&pragma.name, pragma.value.as_deref())?;
                pragma.response().map_or(StatementHandling::Nothing, query)
            }
        })
    }
}

/// Fails with SQLite's syntax error for a malformed `BEGIN` or similar, which the authorizer would reject too early.
fn parse_control(sql: &str) -> Result<Option<TransactionControl>, Error> {
    let control = TransactionControl::parse(sql);
    let first = tokens(sql).next().map_or("", |(_, token)| token);
    let is_control = ["BEGIN", "COMMIT", "END", "ROLLBACK"].iter().any(|word| word.eq_ignore_ascii_case(first));
    if control.is_none() && is_control {
        // Only the first statement, because this connection has no authorizer.
        rusqlite::Connection::open_in_memory()?.prepare(sql.split(';').next().unwrap_or_default())?;
    }
    Ok(control)
}

impl fmt::Debug for Session {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Session").field("is_autocommit", &self.is_autocommit()).finish_non_exhaustive()
    }
}

/// Takes the write lock, and applies the session's settings.
async fn begin_under_lock(database: &Database, directives: Vec<Statement>) -> Result<AsyncTransaction, Error> {
    let transaction = database.begin().await?;
    for directive in directives {
        transaction.execute(&directive.sql, ()).await?;
    }
    Ok(transaction)
}
