//! Executes the statements of a transaction, so that each has the result that it will have when it is applied. A
//! statement that fails leaves no trace.

use std::sync::Arc;

use super::{Analysis, TransactionExecutor};
use crate::entry::{Body, Error, Permissions, QueryResult, Scope, Seed, Statement};
use crate::sql::{Directive, Script, prepare_one};
use crate::state::execution::authorizer::Mode;
use crate::state::execution::determinism::Hazard;
use crate::state::execution::executor::counters::{ConnectionState, PUT_ROWID, RESET};
use crate::state::execution::executor::{Collected, Stop};
use crate::state::work_unit::{self, Stopped};

/// The place of a write in its transaction.
#[derive(Clone, Copy)]
pub(crate) struct Step {
    /// How many earlier writes are recorded.
    pub index: usize,
    /// The stream of its random values.
    pub stream: u64,
    /// The size of the earlier results, with which its own have to fit.
    pub results_bytes: usize,
    /// It runs in the savepoint that an earlier write has kept. A failure undoes all writes in that savepoint.
    pub has_savepoint: bool,
    /// After a success, the savepoint stays open until [`TransactionExecutor::end_series`].
    pub keeps_savepoint: bool,
}

impl TransactionExecutor {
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

    /// Runs a write. One that fails changes nothing. It also fails if it has a hazard that `accept` rejects.
    pub fn run_in_closure(
        &self,
        step: Step,
        statement: &Statement,
        analysis: &Analysis,
        accept: impl FnOnce(Hazard) -> Result<(), Error>,
    ) -> Result<QueryResult, Error> {
        // A part of the statement may have stayed in the transaction.
        self.try_in_closure(step, statement, analysis, accept).inspect_err(|_| self.roll_back())?
    }

    /// Releases the savepoint that a write has kept. After an error, the transaction is rolled back.
    pub fn end_series(&self) -> Result<(), Error> {
        self.engine_execute("RELEASE statement", ()).inspect_err(|_| self.roll_back())?;
        Ok(())
    }

    /// Rolls the whole transaction back, or else stops its work unit.
    pub fn roll_back(&self) {
        if self.is_in_transaction() && self.engine_execute("ROLLBACK", ()).is_err() {
            work_unit::note_fault(Stopped::Io(rusqlite::ffi::SQLITE_IOERR));
        }
    }

    /// After the outer error, the state of the transaction is unknown.
    fn try_in_closure(
        &self,
        step: Step,
        statement: &Statement,
        analysis: &Analysis,
        accept: impl FnOnce(Hazard) -> Result<(), Error>,
    ) -> Result<Result<QueryResult, Error>, Error> {
        self.clear_hazard();
        self.note_stored_vocabulary_keys()?;
        if step.index == 0 {
            self.reset_connection_state()?;
        }
        if !step.has_savepoint {
            self.engine_execute("SAVEPOINT statement", ())?;
        }
        if analysis.asks_for_connection_state || !analysis.counts_changes {
            self.restore_connection_state()?;
        }
        let mut collected = Collected { size: step.results_bytes, ..Collected::default() };
        let ran = self.as_applier(&statement.sql, || {
            self.environment.begin_statement(step.stream);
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
        if failure.is_some() || !step.keeps_savepoint {
            self.engine_execute("RELEASE statement", ())?;
        }
        Ok(failure
            .map_or_else(|| Ok(collected.results.pop().unwrap_or(QueryResult::Changed { rows_affected: 0 })), Err))
    }

    /// Checks the writes of a closure as a whole, before they are committed.
    pub fn finish_closure(&self) -> Result<(), Error> {
        self.check_growth()?;
        let mut checked = self.check_cascades();
        if self.is_restricted() {
            checked = checked.and_then(|()| self.check_schema_changes()).and_then(|()| self.check_disabled_keys());
        }
        checked.map_err(|stop| self.error_of(stop))
    }

    /// What the next statement of a closure gets from `last_insert_rowid()` and `changes()`.
    pub fn closure_state(&self) -> Option<ConnectionState> {
        self.seen.get()
    }

    /// Rolls back to a savepoint, at which [`TransactionExecutor::closure_state`] was `state`. The statements since
    /// then are not applied, so they must leave no trace.
    pub fn roll_back_closure_to(&self, savepoint: &str, state: Option<ConnectionState>) -> rusqlite::Result<()> {
        if self.seen.replace(state) != state {
            self.engine_execute(PUT_ROWID, [state.map_or(0, |state| state.rowid)])?;
        }
        self.engine_execute(&format!("ROLLBACK TO {savepoint}"), ()).map(drop)
    }

    /// Restores the results of `last_insert_rowid()` and `changes()` before a statement that uses them. A failed
    /// statement, or the pending changes of a full-text table, may have changed them. The caller must hold the write
    /// lock, because this method writes.
    pub fn restore_connection_state(&self) -> Result<(), Error> {
        match self.seen.get() {
            Some(seen) => Ok(self.set_connection_state(seen)?),
            None => self.reset_connection_state(),
        }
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
            self.first_run.distrust_cache();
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
