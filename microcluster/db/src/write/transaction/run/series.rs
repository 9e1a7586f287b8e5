//! Lets consecutive changes of rows share one savepoint.
//!
//! A write that fails must leave no trace, so it runs in a savepoint. But a full-text table writes a segment at each
//! savepoint, which costs several times as much as an insert. So a write continues in the savepoint of those just
//! before it. If it fails, the rollback undoes the whole *series*, and the earlier writes run again. They have the same
//! state, time and random values, and so the same results.
//!
//! Any other use of the connection ends the series first.

use std::time::Duration;

use tokio::time::Instant;

use super::Run;
use crate::entry::{Error, Statement};
use crate::state::{Analysis, Step};
use crate::write::transaction::connection::Connection;

/// No write joins an older series, so a failure repeats at most this much work.
const SERIES_TIME_MAX: Duration = Duration::from_millis(5);

/// The writes in the open savepoint.
#[derive(Clone, Copy)]
pub(super) struct Series {
    /// The position of the first among the recorded writes.
    first: usize,
    started_at: Instant,
}

impl Run {
    /// The series for the next write, which is a new one if the savepoint has yet to be opened. `None` for a write that
    /// needs a savepoint of its own.
    pub(super) fn series_for(&self, connection: &Connection, analysis: &Analysis) -> Result<Option<Series>, Error> {
        // The successors of a transaction on trial need the rows of each write.
        let may_share =
            analysis.is_ordinary && analysis.counts_changes && self.digest.get().is_none() && !self.is_isolated.get();
        if !may_share || self.series.get().is_some_and(|series| series.started_at.elapsed() > SERIES_TIME_MAX) {
            self.end_series(connection)?;
        }
        let new = || Series { first: self.writes.borrow().len(), started_at: Instant::now() };
        Ok(may_share.then(|| self.series.get().unwrap_or_else(new)))
    }

    pub(super) fn end_series(&self, connection: &Connection) -> Result<(), Error> {
        self.series.take().map_or(Ok(()), |_| connection.executor.end_series())
    }

    /// Runs the recorded writes of a `series` again, after a later one has failed. If they fail too, the transaction is
    /// rolled back.
    pub(super) fn repeat_series(&self, connection: &mut Connection, series: Series) -> Result<(), Error> {
        let writes = self.writes.borrow();
        let repeated = writes.iter().enumerate().skip(series.first).try_for_each(|(index, write)| {
            let parameters = write.values.decode().map_err(Error::other)?;
            let (statement, analysis) =
                (Statement { sql: write.sql.to_string(), parameters }, connection.analyze(&write.sql)?);
            let (has_savepoint, keeps_savepoint) = (index > series.first, index + 1 < writes.len());
            let step = Step { index, stream: write.stream, results_bytes: 0, has_savepoint, keeps_savepoint };
            // Their hazards were accepted the first time.
            connection.executor.run_in_closure(step, &statement, &analysis, |_| Ok(())).map(drop)
        });
        connection.executor.take_effects();
        repeated.inspect_err(|_| connection.executor.roll_back())
    }
}
