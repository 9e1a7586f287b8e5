//! Applies a request in its own transaction, and determines whether an error is deterministic or local to this machine.
//!
//! If a request fails on every member, its changes are rolled back and the caller gets the error. A member that stopped
//! on such an error would crash-loop on the same log entry. An error therefore becomes the request's outcome once it
//! recurs on a new connection, and only machine-specific errors are returned.

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};

use rusqlite::Connection;

use super::{Applier, ApplyError, RESET, RequestPosition, rolled_back};
use crate::entry::{CompletedWrite, Entry, Failure, Outcome, Request, is_corruption, is_local_fault};
use crate::state::execution::executor::cut;
use crate::state::execution::schema_copy::SchemaCopy;
use crate::state::work_unit;
use crate::support::errors::chain;

impl Applier {
    /// Applies a request in a transaction of its own, and records its outcome.
    pub(super) fn apply_alone(&mut self, request: &Request, place: RequestPosition) -> Result<Outcome, ApplyError> {
        if let Some(outcome) = self.outcome_of_retry(request)? {
            self.renew_key(request, place.log_id.index, &outcome)?;
            return Ok(outcome);
        }
        if let Some((_, failure)) = self.group_ended_by.take_if(|(id, _)| *id == request.id) {
            return self.record_failure(request, place.log_id.index, failure);
        }
        if place.conflicts(request) {
            return self.record_failure(request, place.log_id.index, Failure::Conflict);
        }
        let error = match catch_panic(|| self.run_alone(request, place)) {
            Ok(outcome) => return Ok(outcome),
            Err(error) if work_unit::is_stopped() => return Err(error),
            Err(error) => error,
        };
        self.reopen()?;
        self.reindex(&error)?;
        match catch_panic(|| self.run_alone(request, place)) {
            Ok(outcome) => Ok(outcome),
            Err(error) if work_unit::is_stopped() => Err(error),
            Err(error) => {
                let failure = self.failure_for(request, error)?;
                self.reopen()?;
                self.record_failure(request, place.log_id.index, failure)
            }
        }
    }

    /// Applies the only request of an entry as one that has failed.
    pub fn reject(&mut self, entry: &Entry, request: &Request, failure: Failure) -> Result<CompletedWrite, ApplyError> {
        let outcome = self.record_failure(request, entry.log_id.index, failure)?;
        self.advance(entry)?;
        Ok((request.id, entry.log_id.index, outcome))
    }

    fn run_alone(&mut self, request: &Request, place: RequestPosition) -> Result<Outcome, ApplyError> {
        let failure = match self.run_in_transaction(request, place, false)? {
            Ok(outcome) => return Ok(outcome),
            Err(failure) => failure,
        };
        // Before the rollback, which forgets the statements of the request.
        let may_be_in_any_order = self.executor.may_be_in_any_order(&failure);
        let statement = self.executor.take_failed_statement();
        self.roll_back()?;
        if may_be_in_any_order {
            if let Ok(outcome) = self.run_in_transaction(request, place, true)? {
                return Ok(outcome);
            }
            self.roll_back()?;
        }
        let failure = if self.has_contradiction { self.diverge(place, statement, failure)? } else { failure };
        self.record_failure(request, place.log_id.index, failure)
    }

    /// Runs a request and commits its changes with its outcome. After a failure, the caller rolls back.
    fn run_in_transaction(
        &mut self,
        request: &Request,
        place: RequestPosition,
        in_any_order: bool,
    ) -> Result<Result<Outcome, Failure>, ApplyError> {
        self.executor.engine_execute("BEGIN IMMEDIATE", [])?;
        self.executor.engine_execute(RESET, [])?;
        let outcome = match self.run(request, place, in_any_order)? {
            Ok(outcome) if self.executor.is_in_transaction() => outcome,
            Ok(_) => return Ok(Err(rolled_back())),
            Err(failure) => return Ok(Err(failure)),
        };
        self.reload_changed_schema()?;
        self.remember(request, place.log_id.index, &outcome)?;
        self.sessions.save(&self.executor)?;
        match self.executor.commit() {
            Ok(()) => Ok(Ok(outcome)),
            // A deferred foreign key.
            Err(error) if is_constraint(&error) => {
                Ok(Err(Failure::Constraint { unique: false, message: error.to_string() }))
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Records the failure of a request without changes.
    fn record_failure(&mut self, request: &Request, index: u64, failure: Failure) -> Result<Outcome, ApplyError> {
        let outcome = Outcome::Failed(failure);
        self.executor.engine_execute("BEGIN IMMEDIATE", [])?;
        self.remember(request, index, &outcome)?;
        self.sessions.save(&self.executor)?;
        self.executor.commit()?;
        Ok(outcome)
    }

    /// SQLite accepts an index whose condition changes its value later, for example with a new column. Such an index is
    /// wrong on every member. `REINDEX` also corrects an index that a disk has corrupted.
    pub(super) fn reindex(&mut self, error: &ApplyError) -> Result<(), ApplyError> {
        if error.is_index_corrupt() {
            tracing::warn!(error = %chain(error), "an index does not match its table; rebuilding all indexes");
            match self.executor.engine_execute("REINDEX", []) {
                Err(error) if !is_constraint(&error) => return Err(error.into()),
                _ => {}
            }
        }
        Ok(())
    }

    /// The failure of a request that ended with an error on a newly opened connection; the error itself if this machine
    /// may have caused it.
    pub(super) fn failure_for(&mut self, request: &Request, error: ApplyError) -> Result<Failure, ApplyError> {
        let message = match &error {
            ApplyError::Panicked { .. } => error.to_string(),
            error if error.is_index_corrupt() => {
                "an index does not fit its table: its condition has another value by now".to_owned()
            }
            ApplyError::Sqlite(source) if is_corruption(source) => {
                if !self.fails_without_file(request)? && !self.is_file_sound()? {
                    return Err(error);
                }
                source.to_string()
            }
            ApplyError::Sqlite(error) if !is_local_fault(error) => error.to_string(),
            _ => return Err(error),
        };
        tracing::warn!(error = %chain(&error), "a request failed with an unexpected error; it has no effect");
        Ok(Failure::Sql { message: cut(message) })
    }

    /// Whether SQLite reports a corrupt file for this request also in memory, with the same schema and without rows.
    /// Then no file is corrupt, and the long check is not needed.
    fn fails_without_file(&mut self, request: &Request) -> Result<bool, ApplyError> {
        self.reopen()?;
        let copy = SchemaCopy::of(self.executor.engine())?;
        let ran = catch_panic(|| Ok(copy.run(request)?));
        Ok(matches!(ran, Err(ApplyError::Sqlite(error)) if is_corruption(&error)))
    }

    /// Whether the structure of the state file is whole. Reads all of the file.
    fn is_file_sound(&mut self) -> Result<bool, ApplyError> {
        self.reopen()?;
        Ok(is_sound(self.executor.engine())?)
    }
}

/// Whether the pages of a file are whole. Does not compare indexes with their tables, because an index can differ on
/// every member.
pub(crate) fn is_sound(connection: &Connection) -> rusqlite::Result<bool> {
    match work_unit::without_depth_limit(|| {
        // SQL may store rows that violate a CHECK constraint.
        connection.pragma_update(None, "ignore_check_constraints", true)?;
        let line = connection.query_row("PRAGMA quick_check(1)", [], |row| row.get::<_, String>(0));
        connection.pragma_update(None, "ignore_check_constraints", false).and(line)
    }) {
        Ok(line) => Ok(line == "ok"),
        Err(error) if is_corruption(&error) => Ok(false),
        Err(error) => Err(error),
    }
}

/// Runs a part of the work, and turns a panic into an error.
pub(super) fn catch_panic<T>(work: impl FnOnce() -> Result<T, ApplyError>) -> Result<T, ApplyError> {
    // The caller opens the file again after an error, so it uses nothing that the panic has left half changed.
    catch_unwind(AssertUnwindSafe(work))
        .unwrap_or_else(|panic| Err(ApplyError::Panicked { message: message_of(&*panic).to_owned() }))
}

fn message_of(panic: &(dyn Any + Send)) -> &str {
    let text = panic.downcast_ref::<&str>().copied();
    text.or_else(|| panic.downcast_ref::<String>().map(String::as_str)).unwrap_or("without a message")
}

impl ApplyError {
    /// The message for the client whose request has caused the error.
    pub(super) fn into_cause(self) -> String {
        if let ApplyError::Sqlite(error) = self { error.to_string() } else { chain(&self) }
    }

    /// Whether an index lacks a row of its table.
    pub(super) fn is_index_corrupt(&self) -> bool {
        let code = Some(rusqlite::ffi::SQLITE_CORRUPT_INDEX);
        matches!(self, ApplyError::Sqlite(error) if error.sqlite_extended_error_code() == code)
    }
}

fn is_constraint(error: &rusqlite::Error) -> bool {
    error.sqlite_error_code() == Some(rusqlite::ffi::ErrorCode::ConstraintViolation)
}
