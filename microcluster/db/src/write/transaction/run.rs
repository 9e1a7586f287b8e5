//! One run of a transaction: executes its statements on the local replica, and records those that write.

mod series;

use std::cell::{Cell, RefCell};
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::Transactions;
use super::connection::{Connection, ConnectionSlot, note_corruption};
use super::rows::Rows;
use super::savepoint::Mark;
use super::trial::Trial;
use crate::entry::{
    Body, EncodedValues, Error, Outcome, Permissions, QueryResult, REQUEST_BYTES_MAX, Randomness, Receipt, Recording,
    Scope, Seed, Statement, Value, Write,
};
use crate::sql::{Script, TransactionControl, Verb, tokens};
use crate::state::execution::determinism::Hazard;
use crate::state::reads::local_queries::Limits;
use crate::state::work_unit::{Stopped, WorkUnit, allocated_bytes};
use crate::state::{Analysis, Effects, Level, Queried, Replica, Step, TablesRead, TransactionExecutor, run_query};
use crate::write::forwarder::Recorded;
use series::Series;

/// The size limit of the rows of one query under the write lock.
const ROWS_BYTES_MAX: usize = 1 << 30;

/// What a run may do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RunMode {
    /// It stops at its first write.
    ReadOnly,
    /// The member holds the write lock.
    Locked,
}

/// A statement that has succeeded, and will be logged.
pub(super) struct RecordedWrite {
    pub sql: Arc<str>,
    values: EncodedValues,
    /// No earlier write has this text.
    pub is_new_text: bool,
    /// What it counts for in the size limit.
    pub bytes: usize,
    /// It changes a setting of the connection, which no rollback undoes.
    pub is_directive: bool,
    pub changes_schema: bool,
    /// The write has changed nothing: it could only change rows, and neither it nor its triggers have changed any.
    pub is_void: bool,
    pub result_bytes: usize,
    stream: u64,
    seen: Seen,
}

pub(super) struct Run {
    session: Arc<ConnectionSlot>,
    pub shared: Arc<Replica>,
    pub work_unit: Arc<WorkUnit>,
    pub access: RunMode,
    scope: Scope,
    /// The time in milliseconds, and the random seed.
    pub environment: (i64, Seed),
    /// Set during a call on trial.
    pub trial: Option<Trial>,
    /// A checksum of the results of the writes, as long as the transaction may have to be replayed.
    pub digest: Cell<Option<u32>>,
    pub writes: RefCell<Vec<RecordedWrite>>,
    /// The texts of those writes.
    pub texts: RefCell<HashSet<Arc<str>>>,
    /// Only for 0.2.0: the log repeats the text of each write.
    repeats_texts: bool,
    /// Set while the savepoint of the last writes is open.
    series: Cell<Option<Series>>,
    /// The daemon's own write, after all others.
    pub epilogue: RefCell<Option<Statement>>,
    /// How many writes have started. Each gets the next stream of random values, also if it fails or is undone.
    attempts: Cell<u64>,
    pub writes_bytes: Cell<usize>,
    /// The size of the results of the writes. They share one limit when they are applied.
    pub results_bytes: Cell<usize>,
    pub savepoints: RefCell<Vec<Mark>>,
    /// Counts the savepoints, so that each has its own id.
    pub savepoints_made: Cell<u64>,
    pub last_insert_rowid: Cell<i64>,
    /// The row count, rowid and result code of the last write, even if it failed.
    pub effects: Cell<Effects>,
    /// Whether one of the writes calls `last_insert_rowid()` or `changes()`.
    asks_for_connection_state: Cell<bool>,
    pub is_isolated: Cell<bool>,
    /// Whether the statements of a long interactive transaction are brief, by their text without values. A definition
    /// or a pragma clears this, because it can change the programs of other statements.
    pub brief: RefCell<HashMap<String, bool>>,
}

impl Run {
    pub fn start(
        session: &Arc<ConnectionSlot>,
        shared: &Arc<Replica>,
        work_unit: &Arc<WorkUnit>,
        scope: Scope,
        permissions: Option<Arc<Permissions>>,
        access: RunMode,
        replayed: Option<(i64, Seed)>,
    ) -> Result<Run, Error> {
        shared.divergence.check(scope)?;
        let mut run = Run {
            session: Arc::clone(session),
            shared: Arc::clone(shared),
            work_unit: Arc::clone(work_unit),
            access,
            scope,
            environment: (0, Seed::Predictable(0)),
            trial: None,
            digest: Cell::default(),
            writes: RefCell::default(),
            texts: RefCell::default(),
            repeats_texts: access == RunMode::Locked && !shared.has_version(Level::EXACT_GUARDS),
            series: Cell::default(),
            epilogue: RefCell::default(),
            attempts: Cell::default(),
            writes_bytes: Cell::default(),
            results_bytes: Cell::default(),
            savepoints: RefCell::default(),
            savepoints_made: Cell::default(),
            last_insert_rowid: Cell::default(),
            effects: Cell::default(),
            asks_for_connection_state: Cell::default(),
            is_isolated: Cell::default(),
            brief: RefCell::default(),
        };
        run.environment = run.with(|connection| {
            let environment = replayed.unwrap_or_else(|| (shared.clock.now_ms(), connection.new_seed()));
            // An upgrade must not need more temporary space than when its migrations were released.
            connection.overwrite_freed_pages(scope == Scope::User && shared.overwrites_freed_pages())?;
            connection.begin_closure(environment, scope, permissions)?;
            Ok(environment)
        })?;
        Ok(run)
    }

    /// What the client has seen of the recorded writes.
    pub fn seen(&self) -> Vec<Seen> {
        self.writes.borrow().iter().map(|write| write.seen).collect()
    }

    /// Takes the recorded writes. `None` if there are none.
    pub fn take_writes(&self) -> Option<Recorded> {
        let (writes, epilogue) = (self.writes.take(), self.epilogue.take());
        if writes.is_empty() && epilogue.is_none() {
            return None;
        }
        let recorded = writes.iter().map(|write| (&*write.sql, &write.values));
        let mut body = Body::Recorded(Arc::new(Recording::new(recorded, self.asks_for_connection_state.get())));
        if self.repeats_texts {
            body.expand();
        }
        let streams = writes.iter().map(|write| write.stream).collect();
        let (seed, random) = match self.environment.1 {
            Seed::Predictable(seed) => (seed, None),
            Seed::Secret(key) => (0, Some(Box::new(Randomness { key, streams }))),
        };
        let write = Write { random, epilogue: epilogue.map(Box::new), ..body.into() };
        Some(Recorded { scope: self.scope, time_ms: self.environment.0, seed, write })
    }

    /// Runs and records a statement. A failed statement changes nothing.
    pub fn execute(&self, sql: &str, parameters: Vec<Value>) -> Result<QueryResult, Error> {
        if let Some(control) = TransactionControl::parse(sql).filter(TransactionControl::is_nested) {
            return self.control(control).map(|()| QueryResult::Changed { rows_affected: 0 });
        }
        if parameters.is_empty() && Verb::of(sql) == Verb::None {
            return self.check().map(|()| QueryResult::Changed { rows_affected: 0 });
        }
        let analysis = self.analyze(sql)?;
        self.write(sql, parameters, &analysis)
    }

    /// Runs a script whose statements have no parameters.
    pub fn execute_batch(&self, script: &str) -> Result<(), Error> {
        let mut script = Script::new(script);
        loop {
            // SQLite's parser would call the authorizer, which rejects savepoints.
            let statement = match is_about_savepoint(script.rest()) {
                true => Some(script.next_text().to_owned()),
                false => self.with(|connection| connection.executor.next_statement(&mut script))?,
            };
            let Some(statement) = statement else { return Ok(()) };
            // The progress handler never runs in a script of short statements.
            self.trial.as_ref().and_then(|trial| trial.work_unit.check());
            self.execute(&statement, Vec::new())?;
        }
    }

    /// Copies at most `rows_max` rows of a query, or all rows of a write with `RETURNING`.
    pub fn copy_rows(&self, sql: &str, parameters: Vec<Value>, rows_max: usize) -> Result<Rows, Error> {
        let analysis = self.analyze(sql)?;
        if !analysis.is_reading {
            return Ok(match self.write(sql, parameters, &analysis)? {
                QueryResult::Rows { columns, rows } => Rows { columns, rows },
                QueryResult::Changed { .. } => Rows::default(),
            });
        }
        match self.read(sql, &analysis, |statement| run_query(statement, &parameters, ROWS_BYTES_MAX, rows_max))? {
            Queried::Rows { columns, rows } => {
                self.check_rows(sql, &analysis, &parameters, Limits::new(ROWS_BYTES_MAX, rows_max), &rows)?;
                Ok(Rows { columns, rows })
            }
            Queried::None => Ok(Rows::default()),
            Queried::TooLarge { size } => Err(Error::TooLarge { what: "the result", size, limit: ROWS_BYTES_MAX }),
        }
    }

    /// Records the tables of a closure's SQL, if its caller has a [`TablesRead`].
    pub fn note_tables(&self, sql: &str) -> &Run {
        if let Some(tables) = TablesRead::current().filter(|_| self.scope == Scope::User) {
            tables.note(sql);
        }
        self
    }

    /// Compiles a statement.
    pub fn analyze(&self, sql: &str) -> Result<Arc<Analysis>, Error> {
        self.work_unit.note_statement(sql);
        let analysis = self.within_series(|connection| connection.analyze(sql))?;
        self.check_ordinary(&analysis).map(|()| analysis)
    }

    /// Runs a statement that only reads.
    pub fn read<T>(
        &self,
        sql: &str,
        analysis: &Analysis,
        query: impl FnOnce(&mut rusqlite::Statement<'_>) -> rusqlite::Result<T>,
    ) -> Result<T, Error> {
        if analysis.asks_for_connection_state {
            // Setting `last_insert_rowid()` and `changes()` to their values at apply takes a write.
            self.require_lock()?;
            self.with(|connection| connection.executor.restore_connection_state())?;
        }
        self.with(|connection| connection.executor.read_in_closure(sql, analysis, query))
    }

    /// Runs and records a statement that does not only read.
    pub fn write(&self, sql: &str, parameters: Vec<Value>, analysis: &Analysis) -> Result<QueryResult, Error> {
        self.require_lock()?;
        if !analysis.is_ordinary {
            self.brief.borrow_mut().clear();
        }
        let (statement, index) = (Statement { sql: sql.to_owned(), parameters }, self.writes.borrow().len());
        let values = EncodedValues::of(&statement.parameters).map_err(Error::other)?;
        let known_text = self.texts.borrow().get(sql).cloned();
        let is_new_text = known_text.is_none();
        let growth = Recording::growth(is_new_text.then_some(sql), &values);
        let bytes = if self.repeats_texts { statement.size() } else { growth };
        let total = self.writes_bytes.get() + bytes;
        if total > REQUEST_BYTES_MAX {
            self.work_unit.stop(Stopped::TooLarge(total));
        }
        let is_independent = self.is_independent(analysis, &statement.parameters)?;
        let stream = match self.environment.1 {
            // Its entry has no space for stream numbers.
            Seed::Predictable(_) => index as u64,
            Seed::Secret(_) => self.attempts.replace(self.attempts.get() + 1),
        };
        let result = self.within_series(|connection| {
            let series = self.series_for(connection, analysis)?;
            let (has_savepoint, keeps_savepoint) = (self.series.take().is_some(), series.is_some());
            let step = Step { index, stream, results_bytes: self.results_bytes.get(), has_savepoint, keeps_savepoint };
            let run = |executor: &TransactionExecutor| {
                executor.run_in_closure(step, &statement, analysis, |hazard| match hazard {
                    Hazard::ConnectionState => {
                        self.is_isolated.set(true);
                        Ok(())
                    }
                    Hazard::Random(message) => Err(Error::Refused { message }),
                    Hazard::Unknown(message) => Err(Error::Sql { message }),
                })
            };
            let result = if analysis.touched.schema { connection.define(sql, run) } else { run(&connection.executor) };
            connection.is_spent |= connection.executor.has_removed_names();
            self.effects.set(connection.executor.take_effects());
            let rows = connection.executor.take_written_rows();
            match series {
                _ if result.is_ok() => self.series.set(series),
                Some(series) if has_savepoint && connection.executor.is_in_transaction() => {
                    self.repeat_series(connection, series)?;
                }
                _ => {}
            }
            // Otherwise the transaction neither runs on trial nor gets a successor that does.
            if self.digest.get().is_some() && result.is_ok() {
                connection.changes.note(analysis, rows, is_independent);
            }
            result.inspect(|_| self.last_insert_rowid.set(connection.executor.last_insert_rowid()))
        })?;
        self.asks_for_connection_state.set(self.asks_for_connection_state.get() | analysis.asks_for_connection_state);
        self.check_write(analysis, &result, is_independent)?;
        if let Some(digest) = self.digest.get() {
            let seen = postcard::to_vec(&(&result, self.last_insert_rowid.get())).map_err(Error::other)?;
            self.digest.set(Some(crc32c::crc32c_append(digest, &seen)));
        }
        self.writes_bytes.set(total);
        let result_bytes = result.size();
        self.results_bytes.set(self.results_bytes.get() + result_bytes);
        self.work_unit.keep(bytes + size_of::<RecordedWrite>());
        let (is_directive, changes_schema) = (analysis.is_directive, analysis.touched.schema);
        let seen = Seen::of(sql, &result, self.effects.get().rowid);
        let is_void = analysis.counts_changes && !self.effects.get().has_written;
        let sql = known_text.unwrap_or_else(|| {
            let text = Arc::<str>::from(sql);
            self.texts.borrow_mut().insert(Arc::clone(&text));
            text
        });
        self.writes.borrow_mut().push(RecordedWrite {
            sql,
            values,
            is_new_text,
            bytes,
            is_directive,
            changes_schema,
            is_void,
            result_bytes,
            stream,
            seen,
        });
        Ok(result)
    }

    /// Stops a run without the write lock, so that it is repeated with it.
    pub fn require_lock(&self) -> Result<(), Error> {
        if self.access == RunMode::ReadOnly {
            self.work_unit.stop(Stopped::NeedsLock);
        }
        self.check()
    }

    /// Works on the connection, inside the transaction and under its deadline.
    pub fn with<T>(&self, work: impl FnOnce(&mut Connection) -> Result<T, Error>) -> Result<T, Error> {
        self.within_series(|connection| self.end_series(connection).and_then(|()| work(connection)))
    }

    /// The same, in the savepoint of the last writes if that is open.
    fn within_series<T>(&self, work: impl FnOnce(&mut Connection) -> Result<T, Error>) -> Result<T, Error> {
        self.work_unit.check();
        self.check()?;
        let Some(mut slot) = self.session.0.try_lock() else {
            // Otherwise another thread is rolling the transaction back, and has stopped the work unit.
            self.check()?;
            let message = "a transaction cannot be used inside the function that maps its rows".to_owned();
            return Err(Error::Refused { message });
        };
        let Some(connection) = slot.as_mut() else {
            self.work_unit.stop(Stopped::LockLost);
            return Err(error(&self.work_unit, Stopped::LockLost));
        };
        // After `RAISE(ROLLBACK)`, further writes would be outside any transaction, and stay.
        if !connection.executor.is_in_transaction() {
            return Err(Error::Sql { message: "the transaction was rolled back by a statement in it".to_owned() });
        }
        let allocated = allocated_bytes();
        let work_unit = self.trial.as_ref().map_or(&*self.work_unit, |trial| &trial.work_unit);
        let result = work_unit.run(|| work(connection));
        // The schema was loaded before the trial, and SQLite recovers from the progress handler's interruption.
        connection.is_spent |= result.is_err() && !(self.trial.is_some() && work_unit.is_only_late());
        connection.executor.limit_cache(allocated);
        result.map_err(|reason| error(&self.work_unit, reason))?.map_err(|error| note_corruption(&self.shared, error))
    }

    pub fn check(&self) -> Result<(), Error> {
        self.work_unit.stopped().map_or(Ok(()), |reason| Err(error(&self.work_unit, reason)))
    }
}

/// Whether the first statement of a script is about a savepoint, or is `ROLLBACK`.
fn is_about_savepoint(script: &str) -> bool {
    let first = tokens(script).map(|(_, token)| token).find(|token| *token != ";");
    first.is_some_and(|first| ["SAVEPOINT", "RELEASE", "ROLLBACK"].iter().any(|word| word.eq_ignore_ascii_case(first)))
}

/// How many rows a statement has inserted, updated, deleted or returned.
pub(super) fn affected(result: &QueryResult) -> u64 {
    match result {
        QueryResult::Changed { rows_affected } => *rows_affected,
        QueryResult::Rows { rows, .. } => rows.len() as u64,
    }
}

/// The error of a transaction that was stopped for `reason`.
pub(super) fn error(work_unit: &WorkUnit, reason: Stopped) -> Error {
    match reason {
        Stopped::LockLost => lock_lost(),
        Stopped::NeedsLock => Error::RolledBack {
            reason: "a closure's first run has no write lock; return this error, and it runs again with the lock"
                .to_owned(),
        },
        Stopped::Idle(timeout) => Error::RolledBack {
            reason: format!(
                "it was idle for {timeout:?} while it held the write lock; do slow work, and writes through other \
                 handles, before or after the transaction, or raise the idle timeout (WriteTimeouts::idle, \
                 --transaction-idle-timeout)"
            ),
        },
        reason => work_unit.error("the transaction", reason),
    }
}

pub(super) fn lock_lost() -> Error {
    Error::RolledBack { reason: "this member lost the write lock, for example in a failover; run it again".to_owned() }
}

// Compares what a transaction's writes gave its client with what they gave when the leader applied them.
//
// Both runs start on the same state with the same time and seed, so a difference is a bug. It cannot be undone, but it
// must not be silent. The leader has no receipts for a group that was resent, and then nothing is compared.

/// What the client has seen of one write. `None` unless the write changes rows: the count of any other statement is a
/// leftover of its connection.
#[derive(Debug, Clone, Copy)]
pub(super) struct Seen(Option<Receipt>);

impl Seen {
    /// `rowid` is that of the last row that this very statement has inserted, or 0.
    pub fn of(sql: &str, result: &QueryResult, rowid: i64) -> Seen {
        let verb = Verb::of(sql);
        Seen(verb.changes_rows().then(|| Receipt::of(result, if verb == Verb::Insert { rowid } else { 0 })))
    }

    fn agrees_with(self, applied: Receipt) -> bool {
        self.0.is_none_or(|seen| seen.checksum == applied.checksum && (seen.rowid == 0 || seen.rowid == applied.rowid))
    }
}

impl Transactions {
    /// Fails if the `outcome` of a committed transaction contradicts what its `client` has `seen`.
    pub(super) fn compare(&self, client: &str, seen: &[Seen], outcome: &Outcome) -> Result<(), Error> {
        let Outcome::Committed(receipts) = outcome else { return Ok(()) };
        let differs = |(seen, applied): (&Seen, &Receipt)| !seen.agrees_with(*applied);
        let Some(index) = seen.iter().zip(receipts).position(differs) else { return Ok(()) };
        self.mismatches.fetch_add(1, Ordering::Relaxed);
        let error = Error::ResultMismatch { write: index + 1 };
        tracing::error!(client, %error, "a transaction has committed something else than its client saw");
        Err(error)
    }

    /// How many committed transactions of this member differed from what their clients saw.
    pub fn mismatches(&self) -> u64 {
        self.mismatches.load(Ordering::Relaxed)
    }
}
