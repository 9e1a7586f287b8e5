//! Executes the statements of a transaction closure, so that `last_insert_rowid()` and `changes()` return the same
//! values as when the statements are applied.
//!
//! Only successful statements are recorded and applied. A failed statement also changes the results of these functions,
//! and no savepoint restores them. So this module restores them with statements of its own, whose changes it rolls
//! back. SQLite has no other way to set `changes()`.
//!
//! If a statement uses these functions, the writes of the closure are applied as [`Body::WithCounters`], each in a
//! savepoint as in the closure. At a savepoint, a full-text table writes its pending changes, which SQLite counts too.

use std::sync::Arc;

use super::{Collected, Executor, Footprint, Stop};
use crate::entry::{AccessedTables, Body, Description, Error, Permissions, QueryResult, Scope, Seed, Statement};
use crate::sql::{Directive, Script, Verb, compile_anonymous, expect_one, prepare_one, tokens};
use crate::state::execution::authorizer::{Mode, SEQUENCES};
use crate::state::execution::determinism::Hazard;
use crate::state::execution::replay::Rules;
use crate::state::work_unit::{self, Stopped};

/// Replacing a row of this table sets the results of `last_insert_rowid()` and `changes()` to known values.
pub(crate) const RESET_TABLE: &str = "CREATE TABLE IF NOT EXISTS microcluster_reset(id INTEGER PRIMARY KEY) STRICT";
pub(crate) const RESET: &str = "REPLACE INTO microcluster_reset(id) VALUES (0)";
/// Sets the result of `last_insert_rowid()` to its parameter.
const PUT_ROWID: &str = "REPLACE INTO microcluster_reset(id) VALUES (?1)";
/// Adds as many rows as its parameter says, with ids from 1 on.
const FILL: &str = "INSERT INTO microcluster_reset(id) WITH RECURSIVE
    n(id) AS (SELECT 1 UNION ALL SELECT id + 1 FROM n LIMIT ?1) SELECT id FROM n";
const EMPTY: &str = "DELETE FROM microcluster_reset";
/// After [`FILL`], sets the result of `changes()` to its parameter.
const EMPTY_UP_TO: &str = "DELETE FROM microcluster_reset WHERE id BETWEEN 1 AND ?1";

/// The results of `last_insert_rowid()` and `changes()`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ConnectionState {
    rowid: i64,
    changes: u64,
}

/// What a statement would do.
#[derive(Debug, Clone, Default)]
pub(crate) struct Analysis {
    pub touched: AccessedTables,
    pub description: Description,
    /// The statement, or one of its triggers, uses `last_insert_rowid()` or `changes()`.
    pub asks_for_connection_state: bool,
    /// The statement changes the result of `changes()`.
    pub counts_changes: bool,
    /// The statement only reads.
    pub is_reading: bool,
    /// The statement changes a setting of the connection, which no rollback undoes.
    pub is_directive: bool,
    /// The statement reads something that may differ between members, such as `sqlite_version()`. A closure may do
    /// that, because its reads are not logged.
    pub is_local: bool,
    /// The statement is a query or changes rows, depends on no state of the connection, and can be interrupted.
    pub is_ordinary: bool,
    /// The statement is an `INSERT` whose values come from no table.
    pub is_blind_insert: bool,
    /// Unknown until the caller sets it from [`Executor::footprint`].
    pub footprint: Footprint,
}

impl Executor {
    /// Sets the time, the random numbers and the permissions of a closure.
    pub fn begin_closure(
        &self,
        time_ms: i64,
        seed: Seed,
        scope: Scope,
        permissions: Option<Arc<Permissions>>,
    ) -> rusqlite::Result<()> {
        self.environment.begin_request(time_ms, seed, &[]);
        self.scope.set(scope);
        self.begin_work(scope);
        self.seen.set(None);
        self.guard.take_touched();
        // Restores the settings that the previous closure changed.
        self.end_request()?;
        self.restrict(permissions)?;
        self.begin_request(&Body::Statements([].into()), false)?;
        let mut state = self.request_state.borrow_mut();
        state.is_closure = true;
        // A closure may ask at any time. Before its first write, the response is 0.
        state.has_written = true;
        Ok(())
    }

    /// Runs the `index`th writing statement of a closure, with the random values of `stream`. A failed statement
    /// changes nothing. It also fails if it has a hazard that `accept` rejects, or if its rows do not fit with the
    /// `results_bytes` of the earlier writes.
    pub fn run_in_closure(
        &self,
        (index, stream): (u64, u64),
        results_bytes: usize,
        statement: &Statement,
        analysis: &Analysis,
        accept: impl FnOnce(Hazard) -> Result<(), Error>,
    ) -> Result<QueryResult, Error> {
        self.try_in_closure((index, stream), results_bytes, statement, analysis, accept).unwrap_or_else(|error| {
            // A part of the statement may have stayed in the transaction.
            if self.is_in_transaction() && self.engine_execute("ROLLBACK", ()).is_err() {
                work_unit::note_fault(Stopped::Io(rusqlite::ffi::SQLITE_IOERR));
            }
            Err(error)
        })
    }

    /// After the outer error, the state of the transaction is unknown.
    fn try_in_closure(
        &self,
        (index, stream): (u64, u64),
        results_bytes: usize,
        statement: &Statement,
        analysis: &Analysis,
        accept: impl FnOnce(Hazard) -> Result<(), Error>,
    ) -> Result<Result<QueryResult, Error>, Error> {
        self.clear_hazard();
        self.note_stored_vocabulary_keys()?;
        if index == 0 {
            self.reset_connection_state()?;
        }
        self.engine_execute("SAVEPOINT statement", ())?;
        if analysis.asks_for_connection_state || !analysis.counts_changes {
            self.settle_connection_state()?;
        }
        let mut collected = Collected { results: Vec::new(), size: results_bytes };
        let ran = self.as_applier(&statement.sql, || {
            self.environment.begin_statement(stream);
            self.guard.take_touched();
            self.guard.set_mode(Mode::Write(self.scope.get()));
            let prepared = self.prepare(&statement.sql)?;
            self.observe(analysis, || self.run_prepared(prepared, statement, &mut collected).map(drop))
        });
        if analysis.touched.schema {
            self.forget_dependents();
        }
        let failure = match ran {
            Ok(()) => self.take_hazard().and_then(|hazard| accept(hazard).err()),
            Err(Stop::Failure(failure)) => Some(failure.into()),
            Err(Stop::Sqlite(error)) => Some(self.sort(error)?.into()),
        };
        if self.connection.is_autocommit() {
            // The statement rolled back the whole transaction, including the earlier writes of the closure.
            let rolled_back = || Error::Sql { message: "the statement rolled the whole transaction back".to_owned() };
            return Err(failure.unwrap_or_else(rolled_back));
        }
        match (&failure, self.seen.get()) {
            (None, _) => self.note_seen(),
            (Some(_), seen) => {
                // `changes()` is restored only before a statement that uses it, because that takes as long as the
                // changes.
                self.engine_execute(PUT_ROWID, [seen.map_or(0, |seen| seen.rowid)])?;
                self.engine_execute("ROLLBACK TO statement", ())?;
            }
        }
        self.engine_execute("RELEASE statement", ())?;
        Ok(failure
            .map_or_else(|| Ok(collected.results.pop().unwrap_or(QueryResult::Changed { rows_affected: 0 })), Err))
    }

    /// What the next statement of a closure gets from `last_insert_rowid()` and `changes()`.
    pub fn closure_state(&self) -> Option<ConnectionState> {
        self.seen.get()
    }

    /// Rolls back to a savepoint, at which [`Executor::closure_state`] was `state`. The statements since then are not
    /// applied, so they must leave no trace.
    pub fn roll_back_closure_to(&self, savepoint: &str, state: Option<ConnectionState>) -> rusqlite::Result<()> {
        if self.seen.replace(state) != state {
            self.engine_execute(PUT_ROWID, [state.map_or(0, |state| state.rowid)])?;
        }
        self.engine_execute(&format!("ROLLBACK TO {savepoint}"), ()).map(drop)
    }

    /// Restores the results of `last_insert_rowid()` and `changes()` before a statement that uses them. A failed
    /// statement, or the pending changes of a full-text table, may have changed them. The caller must hold the write
    /// lock, because this method writes.
    pub fn settle_connection_state(&self) -> Result<(), Error> {
        match self.seen.get() {
            Some(seen) => Ok(self.settle(seen)?),
            None => self.reset_connection_state(),
        }
    }

    fn settle(&self, seen: ConnectionState) -> rusqlite::Result<()> {
        if self.connection_state() != seen {
            let changes = seen.changes.cast_signed();
            self.engine_execute("SAVEPOINT settle", ())?;
            self.engine_execute(EMPTY, ())?;
            self.engine_execute(FILL, [changes])?;
            self.engine_execute(PUT_ROWID, [seen.rowid])?;
            self.engine_execute(EMPTY_UP_TO, [changes])?;
            self.engine_execute("ROLLBACK TO settle", ())?;
            self.engine_execute("RELEASE settle", ())?;
        }
        Ok(())
    }

    /// Applies the writes of a closure as they ran there.
    pub(super) fn run_with_counters(
        &self,
        statements: &[Statement],
        scope: Scope,
        collected: &mut Collected,
    ) -> Result<(), Stop> {
        self.engine_execute(RESET, ())?;
        self.request_state.borrow_mut().has_written = true;
        let mut seen = self.connection_state();
        for (index, statement) in (0..).zip(statements) {
            self.engine_execute("SAVEPOINT statement", ())?;
            self.settle(seen)?;
            self.guard.set_mode(Mode::Write(scope));
            self.run_statement(index, statement, scope, collected)?;
            if self.connection.is_autocommit() {
                // The statement rolled back the whole transaction, which is the outcome.
                return Ok(());
            }
            seen = self.connection_state();
            self.engine_execute("RELEASE statement", ())?;
        }
        Ok(())
    }

    /// Sets the same values as before an applied request, so that earlier work of the connection does not show.
    fn reset_connection_state(&self) -> Result<(), Error> {
        self.engine_execute(RESET, ())?;
        self.note_seen();
        Ok(())
    }

    fn note_seen(&self) {
        self.seen.set(Some(self.connection_state()));
    }

    fn connection_state(&self) -> ConnectionState {
        ConnectionState { rowid: self.connection.last_insert_rowid(), changes: self.connection.changes() }
    }

    /// Runs a reading statement of a closure.
    pub fn read_in_closure<T>(
        &self,
        sql: &str,
        analysis: &Analysis,
        query: impl FnOnce(&mut rusqlite::Statement<'_>) -> rusqlite::Result<T>,
    ) -> Result<T, Error> {
        self.guard_cascades_in_query(&analysis.touched).map_err(|stop| self.error_of(stop))?;
        self.environment.begin_read();
        let filtered = self.filter_schema(sql)?;
        let is_local = analysis.is_local || filtered.is_some();
        self.guard.set_mode(if is_local { Mode::Read } else { Mode::Write(self.scope.get()) });
        // A read is not applied, so its work does not count.
        let result = self.work.aside(|| {
            if !is_local {
                return query(&mut *self.prepare(sql)?);
            }
            // Not through the cache, where a write with the same text would find it.
            self.begin_restricted_statement()?;
            self.check_text(sql)?;
            query(&mut self.connection.prepare(filtered.as_deref().unwrap_or(sql))?)
        });
        // A query may use anything, but a later write must not find it compiled.
        if is_local || matches!(self.find_hazard(sql), Some(Hazard::Random(_))) {
            self.has_unsafe_statements.set(true);
        }
        self.guard.take_touched();
        if let Some(message) = self.environment.take_misread_length() {
            return Err(Error::Refused { message });
        }
        result.map_err(|error| match self.sort(error) {
            Ok(failure) => failure.into(),
            Err(error) => error.into(),
        })
    }

    fn prepare(&self, sql: &str) -> rusqlite::Result<rusqlite::CachedStatement<'_>> {
        self.begin_restricted_statement()?;
        self.check_text(sql)?;
        prepare_one(&self.connection, &self.keyed(sql, self.scope.get()))
    }

    /// Finds what `sql` would do.
    pub fn analyze(&self, sql: &str) -> Result<Analysis, Error> {
        match self.analyze_in(Mode::Write(self.scope.get()), sql) {
            Err(rejection @ Error::Refused { .. }) if self.rules.get() >= Rules::Savepoints => {
                self.analyze_in(Mode::Read, sql).ok().filter(|analysis| analysis.is_reading).ok_or(rejection)
            }
            analysis => analysis,
        }
    }

    fn analyze_in(&self, mode: Mode, sql: &str) -> Result<Analysis, Error> {
        self.guard.set_mode(mode);
        self.guard.take_touched();
        self.guard.take_asks_for_connection_state();
        let prepared = self
            .begin_restricted_statement()
            .and_then(|()| expect_one(&self.connection, sql))
            .and_then(|()| compile_anonymous(sql, |sql| self.connection.prepare(sql)))
            .map(|prepared| Description::of(&prepared, sql));
        let (touched, asks_for_connection_state) =
            (self.guard.take_touched(), self.guard.take_asks_for_connection_state());
        let is_directive = self.guard.take_directive().is_some();
        self.guard.take_suspects();
        let description =
            prepared.or_else(|error| self.sort(error).map_err(Error::from).and_then(|failure| Err(failure.into())))?;
        if let Some(message) = self.find_mistake(sql)? {
            return Err(Error::Sql { message });
        }
        let is_reading = description.is_read_only || description.is_explain;
        // The authorizer sees the pragma behind such a table only when it runs, and hides where tables are in the file.
        let reads_file = touched.reads.iter().any(|table| table.starts_with("pragma_") || table == "sqlite_master");
        let is_local =
            is_reading && !is_directive && self.rules.get() >= Rules::Savepoints && (mode == Mode::Read || reads_file);
        // SQLite does not count a statement as reading if it could write, such as `CREATE TABLE IF NOT EXISTS` for an
        // existing table.
        let counts_changes = !is_reading && !touched.schema && !touched.writes.is_empty();
        let has = |keyword: &str| tokens(sql).any(|(_, token)| token.eq_ignore_ascii_case(keyword));
        // SQLite empties a table in a single step.
        let is_special = is_directive || is_local || asks_for_connection_state || has("DELETE") && !has("WHERE");
        let writes_own_table = touched.schema || touched.writes.contains(SEQUENCES);
        Ok(Analysis {
            is_ordinary: (is_reading || counts_changes) && !is_special && !writes_own_table,
            is_blind_insert: Verb::of(sql) == Verb::Insert && !["SELECT", "IN", "UPDATE"].into_iter().any(has),
            touched,
            description,
            asks_for_connection_state,
            counts_changes,
            is_reading,
            is_directive,
            is_local,
            footprint: Footprint::default(),
        })
    }

    /// The next statement of a script; `None` after the last.
    pub fn next_statement(&self, script: &mut Script) -> Result<Option<String>, Error> {
        self.guard.set_mode(Mode::Write(self.scope.get()));
        self.guard.set_script(true);
        let analysis = self.find_statement(script);
        self.guard.set_script(false);
        analysis.or_else(|error| self.sort(error).map_err(Error::from).and_then(|failure| Err(failure.into())))
    }

    fn find_statement(&self, script: &mut Script) -> rusqlite::Result<Option<String>> {
        self.begin_restricted_statement()?;
        while let Some(statement) = script.next(&self.connection)? {
            // `BEGIN` and `COMMIT` have no effect, because a closure is one transaction.
            if matches!(self.guard.take_directive(), Some(Directive::Begin | Directive::Commit)) {
                continue;
            }
            return match statement.parameter_count() {
                0 => Ok(Some(script.sql().to_owned())),
                count => Err(rusqlite::Error::InvalidParameterCount(0, count)),
            };
        }
        Ok(None)
    }
}
