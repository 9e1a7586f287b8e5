//! A session's transaction. It reads without the write lock until its first write, unless it began as `IMMEDIATE`.

use std::sync::Arc;

use super::counters::Counters;
use super::failed_writes::run_locked;
use super::settings::Setting;
use super::{Session, SessionError, StatementHandling, begin_under_lock};
use crate::database::{Consistency, Database};
use crate::entry::{Description, Error, Statement, StatementResult};
use crate::sql::{TransactionControl, Verb};
use crate::state::reads::local_queries::{self, Limits};
use crate::state::{ReadTransaction, Replica};
use crate::write::AsyncTransaction;

/// The name of the savepoint around a batch. SQL cannot contain it.
const BATCH: &str = "\0batch";

pub(super) enum TransactionState {
    Autocommit {
        /// The last statement was a failed `COMMIT`. Drivers then send `ROLLBACK`, which SQLite would accept.
        follows_failed_commit: bool,
    },
    Open(Box<OpenTransaction>),
    /// The transaction is over, but the caller has not ended it.
    Failed {
        reason: String,
    },
}

pub(super) struct OpenTransaction {
    access: TransactionMode,
    /// The names of the savepoints, outermost first.
    savepoints: Vec<String>,
    /// The transaction began with `SAVEPOINT`, and so commits when that savepoint is released.
    is_savepoint: bool,
    is_read_only: bool,
    is_in_batch: bool,
    /// See `Internal::open_transactions`.
    _counted: Arc<()>,
}

enum TransactionMode {
    Reading(Snapshot),
    Locked(AsyncTransaction),
}

/// The state of the local replica that a transaction reads. Its reads are never tried on the calling thread, because
/// stopping a slow one there could make SQLite roll the transaction back.
struct Snapshot {
    reads: Arc<ReadTransaction>,
    shared: Arc<Replica>,
    is_started: bool,
}

impl Default for TransactionState {
    fn default() -> TransactionState {
        TransactionState::Autocommit { follows_failed_commit: false }
    }
}

impl TransactionState {
    /// A batch whose future was dropped may have run in part, so its transaction must not commit.
    pub fn fail_unfinished_batch(&mut self) {
        if matches!(self, TransactionState::Open(open) if open.is_in_batch) {
            *self = TransactionState::Failed { reason: "a batch in it was cancelled".to_owned() };
        }
    }

    pub fn forget_failed_commit(&mut self) {
        if let TransactionState::Autocommit { follows_failed_commit } = self {
            *follows_failed_commit = false;
        }
    }

    fn open(&mut self) -> Result<&mut OpenTransaction, SessionError> {
        match self {
            TransactionState::Open(open) => Ok(open),
            TransactionState::Failed { reason } => {
                Err(Error::RolledBack { reason: format!("{reason} (send ROLLBACK to continue)") }.into())
            }
            TransactionState::Autocommit { .. } => Err(SessionError::sql("no transaction is active")),
        }
    }
}

impl Session {
    /// Carries out a statement that SQLite does not run.
    pub(super) async fn carry_out(&mut self, step: StatementHandling) -> Result<(), SessionError> {
        let done = match step {
            StatementHandling::Control(control) => self.control(control).await,
            StatementHandling::Set(setting, is_on) => self.set(setting, is_on).await,
            StatementHandling::Nothing | StatementHandling::Run(..) => Ok(()),
        };
        self.checked(done).await
    }

    pub(super) async fn run_in_transaction(
        &mut self,
        statement: Statement,
        verb: Verb,
        limits: Limits,
    ) -> Result<StatementResult, SessionError> {
        let ran = self.try_statement(statement, verb, limits).await;
        self.checked(ran).await
    }

    /// Makes the rest of the transaction a migration.
    pub(super) async fn mark_migration(&mut self) -> Result<(), SessionError> {
        let marked = async { Ok(self.lock().await?.execute(crate::sql::MIGRATION_MARKER, ()).await.map(drop)?) }.await;
        self.checked(marked).await
    }

    pub(super) async fn describe_in_transaction(&mut self, sql: String) -> Result<Description, SessionError> {
        let has_keys = self.settings.is_on(Setting::ForeignKeys);
        let described = match &mut self.state.open()?.access {
            TransactionMode::Reading(snapshot) => {
                snapshot.describe(&self.database, self.consistency, sql, has_keys).await
            }
            TransactionMode::Locked(transaction) => transaction.describe(sql).await,
        };
        self.checked(described.map_err(SessionError::from)).await
    }

    pub(super) async fn batch_in_transaction(
        &mut self,
        batch: Vec<Statement>,
    ) -> Result<Vec<StatementResult>, SessionError> {
        let step = |control: fn(String) -> TransactionControl| StatementHandling::Control(control(BATCH.to_owned()));
        self.state.open()?.is_in_batch = true;
        self.carry_out(step(TransactionControl::Savepoint)).await?;
        let results = self.run_each(batch).await;
        let mut ended = Ok(());
        if results.is_err() {
            ended = self.carry_out(step(TransactionControl::RollbackTo)).await;
        }
        ended = ended.and(self.carry_out(step(TransactionControl::Release)).await);
        if let TransactionState::Open(open) = &mut self.state {
            open.is_in_batch = false;
        }
        results.and_then(|results| ended.map(|()| results))
    }

    /// Runs a batch on one snapshot. `None` if one of its statements is not a read.
    pub(super) async fn read_batch(
        &mut self,
        batch: Vec<Statement>,
    ) -> Result<Option<Vec<StatementResult>>, SessionError> {
        let (mut snapshot, mut settings) = (Snapshot::new(&self.database), self.settings);
        let (mut results, mut limits) = (Vec::with_capacity(batch.len()), self.limits);
        for (index, statement) in batch.into_iter().enumerate() {
            let at = |error: Error| SessionError::from(error).at(index);
            let result = match settings.step(statement).map_err(at)? {
                StatementHandling::Run(mut statement, verb) => {
                    let substitutions = self.counters.substitute(&mut statement, verb, Counters::FUNCTIONS);
                    let read = snapshot.select(&self.database, self.consistency, &statement, limits).await;
                    let Some(result) = read.map_err(at)? else { return Ok(None) };
                    substitutions.undo(result)
                }
                StatementHandling::Set(setting, is_on) => {
                    settings.set(setting, is_on);
                    StatementResult::default()
                }
                StatementHandling::Control(_) => return Ok(None),
                StatementHandling::Nothing => StatementResult::default(),
            };
            limits.bytes = limits.bytes.saturating_sub(result.size());
            results.push(self.counters.note(Verb::Other, result));
        }
        self.settings = settings;
        Ok(Some(results))
    }

    /// Returns to autocommit, and returns the transaction that held the write lock.
    pub(super) fn end_transaction(&mut self) -> Option<AsyncTransaction> {
        if !self.is_autocommit() {
            // SQLite ignores the pragma in a transaction, so it must not outlast one. Keys that were off stay off.
            self.settings.set(Setting::ForeignKeys, true);
        }
        self.settings.set(Setting::DeferForeignKeys, false);
        let TransactionState::Open(open) = std::mem::take(&mut self.state) else { return None };
        match open.access {
            TransactionMode::Locked(transaction) => Some(transaction),
            TransactionMode::Reading(_) => None,
        }
    }

    async fn try_statement(
        &mut self,
        statement: Statement,
        verb: Verb,
        limits: Limits,
    ) -> Result<StatementResult, SessionError> {
        let open = self.state.open()?;
        let is_in_batch = open.is_in_batch;
        let is_read_only = open.is_read_only || self.settings.is_on(Setting::QueryOnly);
        let writes = match &mut open.access {
            _ if verb.writes() => true,
            TransactionMode::Reading(snapshot) => {
                match snapshot.select(&self.database, self.consistency, &statement, limits).await? {
                    Some(result) => return Ok(result),
                    None => true,
                }
            }
            TransactionMode::Locked(transaction) => {
                is_read_only && !transaction.describe(statement.sql.clone()).await?.is_read_only
            }
        };
        if writes && is_read_only {
            // SQLite reports invalid SQL first.
            self.compile(&statement.sql).await?;
            return Err(SessionError::read_only());
        }
        run_locked(self.lock().await?, statement, limits, is_in_batch).await
    }

    /// The transaction with the write lock. Takes the lock if the transaction has only read so far.
    async fn lock(&mut self) -> Result<&AsyncTransaction, SessionError> {
        let open = self.state.open()?;
        if let TransactionMode::Reading(snapshot) = &open.access {
            let transaction = begin_under_lock(&self.database, self.settings.directives()).await?;
            if snapshot.is_started && !transaction.confirms(Arc::clone(&snapshot.reads)).await? {
                transaction.while_busy(snapshot.confirm(&self.database)).await?;
            }
            for name in &open.savepoints {
                transaction.control(TransactionControl::Savepoint(name.clone())).await?;
            }
            open.access = TransactionMode::Locked(transaction);
        }
        match &open.access {
            TransactionMode::Locked(transaction) => Ok(transaction),
            TransactionMode::Reading(_) => Err(Error::Fatal("a transaction has lost the write lock".to_owned()).into()),
        }
    }

    /// Finds out whether the transaction has survived an error.
    async fn checked<T>(&mut self, result: Result<T, SessionError>) -> Result<T, SessionError> {
        let (Err(error), TransactionState::Open(open)) = (&result, &self.state) else { return result };
        let failure = match (&open.access, error.error()) {
            (TransactionMode::Reading(_), Error::Conflict { .. }) => SessionError::outdated(),
            (TransactionMode::Reading(_), _) => return result,
            (TransactionMode::Locked(transaction), _) => match transaction.is_open().await {
                Ok(true) => return result,
                Ok(false) => {
                    self.end_transaction();
                    return result;
                }
                Err(error) => error.into(),
            },
        };
        let reason = match failure.error() {
            Error::RolledBack { reason } => reason.clone(),
            other => other.to_string(),
        };
        self.state = TransactionState::Failed { reason };
        Err(failure)
    }

    async fn set(&mut self, setting: Setting, is_on: bool) -> Result<(), SessionError> {
        let access = if self.is_autocommit() { None } else { Some(&self.state.open()?.access) };
        if self.settings.set(setting, is_on)
            && let (Some(TransactionMode::Locked(transaction)), Some(directive)) = (access, setting.directive(is_on))
        {
            transaction.execute(&directive.sql, ()).await?;
        }
        Ok(())
    }

    async fn control(&mut self, control: TransactionControl) -> Result<(), SessionError> {
        let TransactionState::Autocommit { follows_failed_commit } = self.state else {
            return match control {
                TransactionControl::Commit => self.commit().await,
                TransactionControl::Rollback => match self.end_transaction() {
                    Some(transaction) => Ok(transaction.rollback().await?),
                    None => Ok(()),
                },
                control => self.nest(control).await,
            };
        };
        self.state.forget_failed_commit();
        let is_read_only = control == TransactionControl::BeginReadOnly;
        let reading = || TransactionMode::Reading(Snapshot::new(&self.database));
        let (access, savepoints) = match control {
            TransactionControl::Begin | TransactionControl::BeginReadOnly => (reading(), Vec::new()),
            TransactionControl::Savepoint(name) => (reading(), vec![name]),
            TransactionControl::BeginImmediate if self.settings.is_on(Setting::QueryOnly) => {
                return Err(SessionError::read_only());
            }
            TransactionControl::BeginImmediate => (
                TransactionMode::Locked(begin_under_lock(&self.database, self.settings.directives()).await?),
                Vec::new(),
            ),
            TransactionControl::Commit => return Err(SessionError::sql("cannot commit - no transaction is active")),
            TransactionControl::Rollback if follows_failed_commit => return Ok(()),
            TransactionControl::Rollback => {
                return Err(SessionError::sql("cannot rollback - no transaction is active"));
            }
            TransactionControl::Release(name) | TransactionControl::RollbackTo(name) => return Err(missing(&name)),
        };
        let is_savepoint = !savepoints.is_empty();
        self.state = TransactionState::Open(Box::new(OpenTransaction {
            access,
            savepoints,
            is_savepoint,
            is_read_only,
            is_in_batch: false,
            _counted: Arc::clone(&self.database.inner.open_transactions),
        }));
        Ok(())
    }

    /// Starts, releases or rolls back a savepoint of the open transaction.
    async fn nest(&mut self, control: TransactionControl) -> Result<(), SessionError> {
        let open = self.state.open()?;
        match &control {
            TransactionControl::Savepoint(name) => open.savepoints.push(name.clone()),
            TransactionControl::RollbackTo(name) => open.savepoints.truncate(open.depth(name)? + 1),
            TransactionControl::Release(name) => match open.depth(name)? {
                0 if open.is_savepoint => return self.commit().await,
                depth => open.savepoints.truncate(depth),
            },
            _ => return Err(SessionError::sql("cannot start a transaction within a transaction")),
        }
        match &open.access {
            TransactionMode::Locked(transaction) => Ok(transaction.control(control).await?),
            TransactionMode::Reading(_) => Ok(()),
        }
    }

    async fn commit(&mut self) -> Result<(), SessionError> {
        let prepared = match &self.state {
            TransactionState::Open(open) => open.prepare_commit(&self.database).await,
            TransactionState::Failed { reason } => Err(Error::RolledBack { reason: reason.clone() }),
            TransactionState::Autocommit { .. } => Ok(()),
        };
        // As in SQLite, the caller may still repair a deferred foreign key.
        if let Err(error @ Error::Constraint { .. }) = prepared {
            return Err(error.into());
        }
        let committed = match (self.end_transaction(), prepared) {
            (Some(transaction), Ok(())) => transaction.commit().await,
            (_, prepared) => prepared,
        };
        self.state = TransactionState::Autocommit { follows_failed_commit: committed.is_err() };
        Ok(committed?)
    }
}

impl OpenTransaction {
    /// The position of the innermost savepoint with this name. A batch cannot end the savepoints around it.
    fn depth(&self, name: &str) -> Result<usize, SessionError> {
        let depth = self.savepoints.iter().rposition(|known| known.eq_ignore_ascii_case(name) || known == BATCH);
        depth.filter(|depth| self.savepoints[*depth].eq_ignore_ascii_case(name)).ok_or_else(|| missing(name))
    }

    async fn prepare_commit(&self, database: &Database) -> Result<(), Error> {
        let TransactionMode::Locked(transaction) = &self.access else { return Ok(()) };
        let check = database.inner.schema_check.get().cloned();
        let violation = transaction.prepare_commit(move |connection| check.as_ref()?(connection)).await?;
        if violation.is_none() { Ok(()) } else { transaction.while_busy(database.reject_if_new(violation)).await }
    }
}

impl Snapshot {
    fn new(database: &Database) -> Snapshot {
        Snapshot { reads: Arc::default(), shared: Arc::clone(&database.inner.shared), is_started: false }
    }

    /// Runs a statement. `None` if it writes.
    async fn select(
        &mut self,
        database: &Database,
        consistency: Consistency,
        statement: &Statement,
        limits: Limits,
    ) -> Result<Option<StatementResult>, Error> {
        self.start(database, consistency).await?;
        let (reads, permissions, own) =
            (Arc::clone(&self.reads), database.caller.permissions.clone(), statement.clone());
        let selected = database.read_sql_blocking(&statement.sql, move |readers, work_unit| {
            readers.select_within(&reads, permissions.as_ref(), work_unit, &own, limits)
        });
        selected.await
    }

    async fn describe(
        &mut self,
        database: &Database,
        consistency: Consistency,
        sql: String,
        has_keys: bool,
    ) -> Result<Description, Error> {
        self.start(database, consistency).await?;
        let (reads, permissions, text) = (Arc::clone(&self.reads), database.caller.permissions.clone(), sql.clone());
        let described = database.read_sql_blocking(&sql, move |readers, work_unit| {
            let permissions = permissions.as_ref();
            readers.within(&reads, permissions, work_unit, |reader| {
                reader.with_foreign_keys(has_keys, || local_queries::describe(reader, permissions, &text))
            })
        });
        described.await
    }

    /// Fails unless the reads so far give the same rows on the latest state.
    async fn confirm(&self, database: &Database) -> Result<(), Error> {
        let (reads, permissions) = (Arc::clone(&self.reads), database.caller.permissions.clone());
        let confirmed = database.read_sql_blocking("the earlier reads of a transaction", move |readers, work_unit| {
            readers.confirm(&reads, permissions.as_ref(), work_unit)
        });
        confirmed.await
    }

    async fn start(&mut self, database: &Database, consistency: Consistency) -> Result<(), Error> {
        if !self.is_started {
            database.reach(consistency).await?;
            self.is_started = true;
        }
        Ok(())
    }
}

impl Drop for Snapshot {
    fn drop(&mut self) {
        self.shared.readers.unpin(&self.reads);
    }
}

fn missing(savepoint: &str) -> SessionError {
    SessionError::sql(format!("no such savepoint: {savepoint}"))
}
