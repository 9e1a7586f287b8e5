//! Executes requests on a write connection. Separates deterministic outcomes, which are the same on every member, from
//! local failures.
//!
//! The [`Executor`] does what decides the result of a request, by the [`Rules`] of its log entry. The checks that only
//! a first run makes are in `hazards`, and those of a transaction in [`TransactionExecutor`].

mod additions;
mod autoincrement;
mod cascades;
mod counters;
mod error_classification;
mod foreign_keys;
mod hazards;
mod mistakes;
mod permissions;
mod progress_handler;
mod request_state;
mod reserved_names;
mod rows;
mod statements;
pub(crate) mod time_zones;
mod transaction;
mod virtual_tables;
pub(crate) mod vocabulary_keys;

use std::borrow::Cow;
use std::cell::{Cell, RefCell};
use std::path::Path;
use std::sync::Arc;

use rusqlite::config::DbConfig;
use rusqlite::{CachedStatement, Connection, OpenFlags};

use super::authorizer::{Guard, Mode};
use super::determinism::{self, Environment, clock, with_clock_in_checks};
use super::replay::Rules;
use super::replay::step_limits::StepCounter;
use super::statement_cache::{CacheSize, STATEMENTS_CACHED};
use super::written_tables::{WriteNotes, Written};
use crate::entry::{AccessedTables, Failure, Outcome, Permissions, QueryResult, Receipt, Request, Scope};
use crate::state::journal_mode::set_journal_mode;
use crate::state::work_unit;
use error_classification::Stop;
use hazards::{FirstRunChecks, Rowids};
use request_state::RequestState;

pub(crate) use cascades::rebuild_marker;
pub(crate) use counters::{ConnectionState, RESET, RESET_TABLE};
pub(crate) use error_classification::cut;
pub(crate) use reserved_names::{APPLICATION_MARKERS, rejected_key};
pub(crate) use rows::{Limits, Queried, copy_row, fetch, query, reserve_row};
pub(crate) use transaction::{Analysis, Effects, Footprint, KnownTables, Step, TransactionExecutor};

/// A failure of this machine, which leaves a request without an outcome.
pub(crate) type MachineError = rusqlite::Error;

/// A connection that may write, with deterministic functions and an authorizer.
pub(crate) struct Executor {
    connection: Connection,
    guard: Guard,
    environment: Arc<Environment>,
    work: Arc<StepCounter>,
    /// The scope of the running request or closure.
    scope: Cell<Scope>,
    /// The permissions of a restricted client whose SQL is running.
    permissions: RefCell<Option<Arc<Permissions>>>,
    accepts_mistakes: bool,
    rowids: Arc<Rowids>,
    first_run: FirstRunChecks,
    /// The part of the schema with reserved names; `None` if it must be read again.
    reserved: RefCell<Option<String>>,
    /// Whether the schema had [`vocabulary_keys`] before the running write; `None` if it must be read again.
    has_vocabulary_keys: Cell<Option<bool>>,
    rules: Cell<Rules>,
    /// The effects of earlier statements of the running request.
    request_state: RefCell<RequestState>,
    cache_size: CacheSize,
    /// The random start of privileged statements, so that the text of a user never matches them in the statement cache.
    nonce: String,
    /// The nonce, followed by the last of the database's own statements. Its buffer is reused.
    cache_key: RefCell<String>,
    /// A statement has changed the schema since [`Executor::take_schema_changed`].
    schema_changed: Cell<bool>,
    notes: WriteNotes,
}

impl Executor {
    /// Opens the file, creating it if it is absent.
    pub fn open(path: &Path) -> rusqlite::Result<Executor> {
        Executor::open_with(path, |_| Ok(())).map(|(executor, ())| executor)
    }

    /// Sets whether a deletion writes zeros over the pages that it frees. Without that, it clears only the pages that
    /// it writes anyway.
    pub fn overwrite_freed_pages(&self, is_on: bool) -> rusqlite::Result<()> {
        let sql = if is_on { "PRAGMA secure_delete = ON" } else { "PRAGMA secure_delete = FAST" };
        self.as_engine(|connection| connection.execute_batch(sql))
    }

    /// Also returns the result of `install`, which may add functions before the connection is restricted.
    fn open_with<T>(path: &Path, install: fn(&Connection) -> rusqlite::Result<T>) -> rusqlite::Result<(Executor, T)> {
        let flags = OpenFlags::SQLITE_OPEN_READ_WRITE | OpenFlags::SQLITE_OPEN_CREATE | OpenFlags::SQLITE_OPEN_NO_MUTEX;
        let mut connection = clock::open(path, flags)?;
        determinism::install_declared(&connection)?;
        let installed = install(&connection)?;
        let first_run = FirstRunChecks::new(&connection)?;
        connection.set_prepared_statement_cache_capacity(STATEMENTS_CACHED);
        // With WAL and synchronous=NORMAL, a power loss may undo the newest transactions, but only as a whole. The log
        // replays them.
        set_journal_mode(&connection, "wal")?;
        connection.execute_batch(
            "PRAGMA synchronous = NORMAL; PRAGMA foreign_keys = ON;
             PRAGMA wal_autocheckpoint = 0; PRAGMA busy_timeout = 5000",
        )?;
        let environment = Arc::new(Environment::default());
        let work = Arc::new(StepCounter::default());
        determinism::install(&connection, &environment, &work)?;
        let rowids = Arc::<Rowids>::default();
        let (written, counted) = (Arc::clone(&rowids), Arc::clone(&work));
        connection.update_hook(Some(move |action, _: &str, table: &str, rowid: i64| {
            counted.add_changed_row();
            written.note(action, table, rowid);
        }))?;
        connection.set_db_config(DbConfig::SQLITE_DBCONFIG_DEFENSIVE, true)?;
        // Otherwise SQLite reads the name of a missing column as a string. An index with it would be wrong once the
        // column exists.
        connection.set_db_config(DbConfig::SQLITE_DBCONFIG_DQS_DDL, false)?;
        let guard = Guard::install(&mut connection)?;
        progress_handler::install(&mut connection, Arc::clone(&work), guard.clone())?;
        let nonce = format!("/*{:032x}*/", rand::random::<u128>());
        let executor = Executor {
            connection,
            guard,
            environment,
            work,
            scope: Cell::new(Scope::User),
            permissions: RefCell::default(),
            accepts_mistakes: false,
            rowids,
            first_run,
            reserved: RefCell::default(),
            has_vocabulary_keys: Cell::default(),
            rules: Cell::new(Rules::WorkLimits),
            request_state: RefCell::default(),
            cache_size: CacheSize::default(),
            cache_key: RefCell::new(nonce.clone()),
            nonce,
            schema_changed: Cell::new(false),
            notes: WriteNotes::default(),
        };
        executor.install_rules(Rules::WorkLimits)?;
        Ok((executor, installed))
    }

    /// The connection for the database's own statements, which the authorizer does not restrict.
    pub fn engine(&self) -> &Connection {
        self.guard.set_mode(Mode::Engine);
        &self.connection
    }

    /// As [`Executor::engine`], to set hooks.
    pub fn engine_mut(&mut self) -> &mut Connection {
        self.guard.set_mode(Mode::Engine);
        &mut self.connection
    }

    /// Runs one of the database's own statements.
    pub fn engine_execute(&self, sql: &str, parameters: impl rusqlite::Params) -> rusqlite::Result<usize> {
        self.work.aside(|| self.engine_statement(sql)?.execute(parameters))
    }

    /// Maps the first row of one of the database's own queries.
    pub fn engine_query_row<T>(
        &self,
        sql: &str,
        parameters: impl rusqlite::Params,
        map: impl FnOnce(&rusqlite::Row<'_>) -> rusqlite::Result<T>,
    ) -> rusqlite::Result<T> {
        self.work.aside(|| self.engine_statement(sql)?.query_row(parameters, map))
    }

    fn engine_statement(&self, sql: &str) -> rusqlite::Result<CachedStatement<'_>> {
        let mut key = self.cache_key.borrow_mut();
        key.truncate(self.nonce.len());
        key.push_str(sql);
        self.engine().prepare_cached(&key)
    }

    /// The text of one of the database's own statements in the statement cache.
    pub fn privileged(&self, sql: &str) -> String {
        [&self.nonce, sql].concat()
    }

    /// The text of a statement in the statement cache. It depends on the permissions, because SQLite asks the
    /// authorizer only when it compiles a statement.
    fn keyed<'a>(&self, sql: &'a str, scope: Scope) -> Cow<'a, str> {
        let sql = self.by_rules(sql);
        if let Some(permissions) = &*self.permissions.borrow() {
            return Cow::Owned(permissions.tagged(&sql));
        }
        match scope {
            Scope::User => sql,
            Scope::Core => Cow::Owned(self.privileged(&sql)),
        }
    }

    /// The text that SQLite gets for a text of a request.
    fn by_rules<'a>(&self, sql: &'a str) -> Cow<'a, str> {
        if self.rules.get() >= Rules::WorkLimits { with_clock_in_checks(sql) } else { Cow::Borrowed(sql) }
    }

    pub fn rules(&self) -> Rules {
        self.rules.get()
    }

    /// Whether [`Executor::set_rules`] can give this connection the present rules of the cluster.
    pub fn has_present_rules(&self) -> bool {
        self.rules.get() >= Rules::WorkLimits
            || Rules::of(self.engine()).is_ok_and(|present| present < Rules::WorkLimits)
    }

    /// Switches to the present rules of the cluster. Must not be called while a statement runs. Returns `false` if only
    /// a newly opened connection can have these rules.
    pub fn set_rules(&self, rules: Rules) -> rusqlite::Result<bool> {
        // Callers set the rules after each change of the schema.
        self.first_run.forget_schema();
        self.has_vocabulary_keys.set(None);
        if self.rules.get() < Rules::WorkLimits && rules >= Rules::WorkLimits {
            return Ok(false);
        }
        if self.rules.get() != rules {
            self.install_rules(rules)?;
        }
        Ok(true)
    }

    fn install_rules(&self, rules: Rules) -> rusqlite::Result<()> {
        let connection = self.engine();
        connection.execute_batch(match rules {
            Rules::First => "PRAGMA recursive_triggers = ON; PRAGMA trusted_schema = OFF",
            Rules::SqliteCompatibility => "PRAGMA recursive_triggers = OFF; PRAGMA trusted_schema = OFF",
            // With a trusted schema, views can use full-text search. The authorizer rejects what differs between
            // members, also in views and triggers.
            Rules::WorkLimits | Rules::Savepoints | Rules::SecureRandom | Rules::ExactGuards => {
                "PRAGMA recursive_triggers = OFF; PRAGMA trusted_schema = ON"
            }
        })?;
        determinism::set_rules(connection, &self.environment, rules)?;
        self.guard.set_rules(rules);
        self.rules.set(rules);
        self.reserved.replace(None);
        Ok(())
    }

    /// Runs all statements of a request in the open transaction. With `in_any_order`, its rows may refer to rows it
    /// adds later, and the foreign keys are checked at its end: see [`Executor::may_be_in_any_order`].
    /// With `as_receipts`, the outcome has a receipt in place of each result.
    pub fn run(
        &self,
        request: &Request,
        in_any_order: bool,
        as_receipts: bool,
    ) -> Result<Result<Outcome, Failure>, MachineError> {
        let allocated = work_unit::allocated_bytes();
        let (seed, streams) = request.randomness();
        self.environment.begin_request(request.time_ms, seed, streams);
        self.scope.set(request.scope);
        self.begin_work(request.scope);
        self.note_stored_vocabulary_keys()?;
        if self.reserved.borrow().is_none() {
            let reserved = reserved_names::reserved(self.engine(), self.rules.get())?;
            self.reserved.replace(Some(reserved));
        }
        self.restrict(request.write.permissions.clone())?;
        self.begin_request(&request.write.body, in_any_order)?;
        self.guard.set_mode(Mode::Write(request.scope));
        let mut collected = Collected { receipts: as_receipts.then(Vec::new), ..Collected::default() };
        let ran = self
            .run_body(request, &mut collected)
            .and_then(|()| match self.finish_request(request.scope) {
                Err(Stop::Sqlite(error)) => Err(Stop::Sqlite(error)),
                // A denial comes first, because a violated foreign key reveals what its parent table contains.
                finished => self.check_schema_changes().and(finished),
            })
            .and_then(|()| if self.schema_changed.get() { self.check_schema(request.scope) } else { Ok(()) })
            .and_then(|()| Ok(self.check_growth()?));
        let ran = match ran {
            Ok(()) => Ok(Ok(collected.receipts.map_or(Outcome::Done(collected.results), Outcome::Committed))),
            Err(Stop::Failure(failure)) => Ok(Err(failure)),
            Err(Stop::Sqlite(error)) => self.sort(error).map(Err),
        };
        if let Ok(Err(failure)) = &ran {
            self.note_failure(failure);
        }
        if request.scope == Scope::Core && self.schema_changed.get() {
            self.notes.note_everything();
        }
        self.end_request()?;
        self.limit_cache(allocated);
        // SQLite may have turned the interruption into another error, or ignored it.
        work_unit::check_running().and(ran)
    }

    /// Commits the open transaction, unless a failure that SQLite has ignored may have changed what it does.
    pub fn commit(&self) -> rusqlite::Result<()> {
        work_unit::check_running()?;
        self.engine_execute("COMMIT", []).map(drop)
    }

    /// Stops a first run whose new pages fit into the write-ahead log, but not into the state file as well.
    fn check_growth(&self) -> rusqlite::Result<()> {
        if work_unit::has_spilled() && work_unit::is_first_run() {
            let pragma = |name| self.as_engine(|db| db.pragma_query_value(None, name, |row| row.get::<_, u32>(0)));
            let bytes = u64::from(pragma("page_count")?) * u64::from(pragma("page_size")?);
            // If the size is unknown, all pages count as new.
            let present = self.connection.path().and_then(|path| std::fs::metadata(path).ok());
            work_unit::require_disk_space(bytes.saturating_sub(present.map_or(0, |file| file.len())));
        }
        Ok(())
    }

    /// See [`CacheSize::limit`].
    pub fn limit_cache(&self, allocated_before: i64) {
        self.cache_size.limit(&self.connection, &self.guard, allocated_before);
    }

    /// Sets whether the [step limits](super::replay::step_limits) apply to the following requests. Initially they do.
    pub fn limit_steps(&self, is_limited: bool) {
        self.work.set_limited(is_limited);
    }

    /// Begins to count the work of a request.
    fn begin_work(&self, scope: Scope) {
        self.work.begin(self.rules.get() >= Rules::WorkLimits && scope == Scope::User);
    }

    /// Runs the database's own SQL between the statements of a request.
    pub fn as_engine<T>(&self, work: impl FnOnce(&Connection) -> rusqlite::Result<T>) -> rusqlite::Result<T> {
        let mode = self.guard.swap_mode(Mode::Engine);
        let done = self.work.aside(|| work(&self.connection));
        self.guard.swap_mode(mode);
        done
    }

    /// Whether a transaction is open.
    pub fn is_in_transaction(&self) -> bool {
        !self.connection.is_autocommit()
    }

    /// SQLite's rowid of the last insert.
    pub fn last_insert_rowid(&self) -> i64 {
        self.connection.last_insert_rowid()
    }

    /// Whether the schema was changed since the last call.
    pub fn take_schema_changed(&self) -> bool {
        self.begin_compiling();
        self.schema_changed.take()
    }

    /// Whether the schema was changed since [`Executor::take_schema_changed`], or the last request had temporary
    /// objects.
    pub fn has_changed_schema(&self) -> bool {
        self.begin_compiling();
        self.schema_changed.get() || self.request_state.borrow().has_temporary
    }

    /// Makes all connections read the schema and the planner's statistics again, once they see this transaction.
    pub fn make_all_reload_schema(&self) -> rusqlite::Result<()> {
        let connection = self.engine();
        let version: i32 = connection.query_row("PRAGMA schema_version", [], |row| row.get(0))?;
        // In the DEFENSIVE mode, SQLite ignores a new schema version.
        connection.set_db_config(DbConfig::SQLITE_DBCONFIG_DEFENSIVE, false)?;
        let changed = connection.execute_batch(&format!("PRAGMA schema_version = {}", version.wrapping_add(1)));
        connection.set_db_config(DbConfig::SQLITE_DBCONFIG_DEFENSIVE, true)?;
        changed
    }

    /// Makes this connection read the schema and the planner's statistics again. SQLite then no longer knows that an
    /// open transaction has changed the schema, so this must be repeated after each rollback of such a change.
    pub fn forget_schema(&self) -> rusqlite::Result<()> {
        self.engine().execute_batch("PRAGMA writable_schema = RESET")
    }

    /// Counts all tables as written.
    pub fn note_everything_written(&self) {
        self.notes.note_everything();
    }

    /// The tables written since the last call, also by requests that were rolled back.
    pub fn take_written(&self) -> Written {
        self.notes.take()
    }

    /// Separates the tables of the next statement from those of earlier statements.
    fn begin_compiling(&self) {
        self.end_compiling();
    }

    /// The tables of the last statement; empty if the statement came from the cache.
    fn end_compiling(&self) -> AccessedTables {
        let touched = self.guard.take_touched();
        self.schema_changed.set(self.schema_changed.get() | touched.schema);
        touched
    }

    /// Whether any statement so far uses `last_insert_rowid()` or `changes()`.
    pub fn asks_for_connection_state(&self) -> bool {
        self.guard.asks_for_connection_state()
    }

    /// Reads the reserved names again, because a rollback may have changed them.
    pub fn forget_reserved(&self) {
        self.reserved.replace(None);
    }
}

/// The results of a request so far.
#[derive(Default)]
struct Collected {
    results: Vec<QueryResult>,
    /// Set for a transaction, which has had its results already.
    receipts: Option<Vec<Receipt>>,
    size: usize,
}

impl Collected {
    fn add(&mut self, result: QueryResult) {
        self.size += result.size();
        self.results.push(result);
    }

    /// Ends a statement, after which `last_insert_rowid()` is `rowid`.
    fn end_statement(&mut self, rowid: i64) {
        if let Some(receipts) = &mut self.receipts {
            receipts.extend(self.results.drain(..).map(|result| Receipt::of(&result, rowid)));
        }
    }

    /// The number of the next statement, from 0 on: each has one result.
    fn next(&self) -> u64 {
        (self.results.len() + self.receipts.as_ref().map_or(0, Vec::len)) as u64
    }
}
