//! Runs the statements of an interactive transaction on trial: where the group is polled, without a switch to another
//! thread, and possibly on top of uncommitted predecessors.
//!
//! A trial that turns out to be slow, unusual or dependent on a predecessor is discarded. The group then commits the
//! predecessors, replays the transaction's earlier calls, and repeats the call. So no client gets rows or errors that
//! rest on a transaction which never commits. It learns only that its own write has succeeded so far, and the new rows.
//! `overlap` finds the statements that no predecessor can have affected.

use std::cell::Cell;

use super::overlap::Test;
use super::run::{Run, affected, lock_lost};
use crate::entry::{Error, QueryResult, Statement, Value};
use crate::state::Analysis;
use crate::state::reads::local_queries::{Limits, select};
use crate::state::work_unit::{Stopped, WorkUnit};
use crate::write::durations::TRIAL_TIME_MAX;

/// One call on trial.
pub(super) struct Trial {
    /// Stands in for the transaction's work unit, which must survive this deadline.
    pub work_unit: WorkUnit,
    /// Whether the connection has uncommitted writes of other transactions.
    is_speculative: bool,
    verdict: Cell<TrialVerdict>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TrialVerdict {
    /// The client may have the result.
    Valid,
    /// The result may depend on a predecessor.
    NeedsCommit,
    /// The call is slow, or has effects that a replay or a successor could not cope with.
    NeedsThread,
}

impl Run {
    /// Runs `call`, which returns whether it has succeeded. Unless the verdict is valid, this run must be dropped.
    pub fn on_trial(&mut self, is_speculative: bool, call: impl FnOnce(&Run) -> bool) -> TrialVerdict {
        let work_unit = WorkUnit::new(TRIAL_TIME_MAX).charged_to(&self.shared.quotas, self.work_unit.client());
        self.trial = Some(Trial { work_unit, is_speculative, verdict: Cell::new(TrialVerdict::Valid) });
        let is_ok = call(self);
        let Some(trial) = self.trial.take() else { return TrialVerdict::NeedsThread };
        match (trial.work_unit.stopped(), trial.verdict.get()) {
            (Some(Stopped::Deadline), _) => TrialVerdict::NeedsThread,
            (Some(reason), _) => {
                self.work_unit.stop(reason);
                TrialVerdict::NeedsThread
            }
            // Large writes have to count against the transaction's own work unit.
            (None, _) if trial.work_unit.has_spilled() => TrialVerdict::NeedsThread,
            (None, TrialVerdict::Valid) if is_speculative && !is_ok => TrialVerdict::NeedsCommit,
            (None, verdict) => verdict,
        }
    }

    pub fn is_speculative(&self) -> bool {
        self.trial.as_ref().is_some_and(|trial| trial.is_speculative)
    }

    /// Ends a trial before a statement that is not an ordinary query or change of rows, or that the flush rule has not
    /// analysed.
    pub(super) fn check_ordinary(&self, analysis: &Analysis) -> Result<(), Error> {
        self.discard_if(!analysis.is_ordinary, TrialVerdict::NeedsThread)?;
        self.discard_if(self.is_speculative() && !analysis.footprint.is_analysed, TrialVerdict::NeedsCommit)
    }

    /// Ends a trial whose query may give other rows without the predecessors.
    pub(super) fn check_rows(
        &self,
        sql: &str,
        analysis: &Analysis,
        parameters: &[Value],
        limits: Limits,
        rows: &[Vec<Value>],
    ) -> Result<(), Error> {
        if !self.is_speculative() {
            return Ok(());
        }
        let is_valid = match self.with(|connection| Ok(connection.changes.test_for(analysis)))? {
            Test::None => true,
            Test::Result => self.committed_rows(sql, parameters, limits).is_some_and(|committed| committed == rows),
            Test::Rows => self.is_independent(analysis, parameters)?,
        };
        self.discard_if(!is_valid, TrialVerdict::NeedsCommit)
    }

    /// The rows of a query on the state below the group. `None` outside a trial, and after any error.
    pub(super) fn committed_rows(&self, sql: &str, parameters: &[Value], limits: Limits) -> Option<Vec<Vec<Value>>> {
        let (trial, readers) = (self.trial.as_ref()?, &self.shared.readers);
        let statement = Statement { sql: sql.to_owned(), parameters: parameters.to_vec() };
        let result = readers.with_work_unit(&trial.work_unit, |reader| select(reader, None, &statement, limits));
        result.ok()?.filter(|result| result.spool.is_none()).map(|result| result.rows)
    }

    /// Aborts a speculative write whose result may reveal uncommitted data: an application turns "no row" into a 404.
    pub(super) fn check_write(
        &self,
        analysis: &Analysis,
        result: &QueryResult,
        is_independent: bool,
    ) -> Result<(), Error> {
        let has_stored_rows = matches!(result, QueryResult::Rows { .. }) && !analysis.is_blind_insert;
        let has_only_succeeded = !has_stored_rows && Some(affected(result)) == analysis.footprint.success_count;
        self.discard_if(self.is_speculative() && !is_independent && !has_only_succeeded, TrialVerdict::NeedsCommit)
    }

    /// The error never reaches the client.
    fn discard_if(&self, condition: bool, verdict: TrialVerdict) -> Result<(), Error> {
        let Some(trial) = self.trial.as_ref().filter(|_| condition) else { return Ok(()) };
        trial.verdict.set(verdict);
        Err(lock_lost())
    }
}
