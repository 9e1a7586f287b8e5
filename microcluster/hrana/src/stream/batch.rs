//! Runs batches: steps with conditions on earlier steps.
//!
//! Drivers send an atomic batch as `BEGIN`, statements that each require the previous one, `COMMIT`, and a `ROLLBACK`
//! unless that succeeded. Such steps run as one ordinary write: it takes no lock, shares a log entry with other writes,
//! and continues after a failover.

use std::time::Instant;

use microcluster::MemoryReservation;
use microcluster::db::{self, Statement, TransactionControl};
use tokio::task::coop::consume_budget;

use super::{COPIES, Stream, arguments, last_use};
use crate::error::Error;
use crate::request::{Condition, Step};
use crate::response::{BatchResult, StmtResult};

/// The limit of one write. Steps that refer to stored SQL can have far more than their HTTP request.
const ATOMIC_SQL_BYTES_MAX: usize = microcluster_db::internal::REQUEST_BYTES_MAX;

impl Stream {
    /// Fails as a whole only if an atomic batch fails for a reason other than one of its statements.
    pub(super) async fn batch(&mut self, steps: &[Step], is_followed: bool) -> Result<BatchResult, Error> {
        let (mut done, last_use) = (BatchResult::default(), last_use(steps, |step| self.is_use(&step.stmt.sql)));
        while let Some(step) = steps.get(done.len()) {
            consume_budget().await;
            if !step.condition.as_ref().is_none_or(|condition| self.holds(condition, &done)) {
                done.push(None);
            } else if let Some(results) = self.try_atomic(steps, done.len()).await? {
                // With `BEGIN` and `COMMIT`. The `ROLLBACK` is then skipped by its condition.
                let control = || std::iter::once(StmtResult::default());
                control().chain(results).chain(control()).for_each(|result| done.push(Some(Ok(result))));
            } else {
                let result = self.execute(&step.stmt, is_followed || done.len() < last_use).await;
                done.push(Some(result.map_err(|error| self.counted(error))));
            }
        }
        Ok(done)
    }

    /// Runs the steps until one fails.
    pub(super) async fn series(&mut self, steps: &[Step], is_followed: bool) -> Result<BatchResult, Error> {
        let (mut done, last_use) = (BatchResult::default(), last_use(steps, |step| self.is_use(&step.stmt.sql)));
        for step in steps {
            consume_budget().await;
            let result = self.execute(&step.stmt, is_followed || done.len() < last_use).await?;
            done.push(Some(Ok(result)));
        }
        Ok(done)
    }

    fn holds(&self, condition: &Condition, done: &BatchResult) -> bool {
        match condition {
            Condition::Ok(step) => done.has_succeeded(*step),
            Condition::Error(step) => done.has_failed(*step),
            Condition::Not(inner) => !self.holds(inner, done),
            Condition::And(all) => all.iter().all(|inner| self.holds(inner, done)),
            Condition::Or(any) => any.iter().any(|inner| self.holds(inner, done)),
            Condition::IsAutocommit => self.is_autocommit(),
        }
    }

    /// Commits the atomic batch that starts at the step `begin`, and returns the results of its statements. `None` if
    /// nothing was changed, and the steps have to run one by one.
    async fn try_atomic(&mut self, steps: &[Step], begin: usize) -> Result<Option<Vec<StmtResult>>, Error> {
        let Some(statements) = self.atomic_statements(steps, begin) else { return Ok(None) };
        let started_at = Instant::now();
        let results = match self.session.batch(statements).await {
            Ok(Some(results)) => results,
            Ok(None) => return Ok(None),
            // The client needs the results of the steps before the failed one.
            Err(error) if is_of_statement(error.error()) => return Ok(None),
            Err(error) => return Err(self.failed(error)),
        };
        // The statements have run as one write, so they share its time.
        let duration = started_at.elapsed().div_f64(results.len().max(1) as f64);
        let encode = |(result, step): (_, &Step)| StmtResult::new(result, step.stmt.want_rows, duration);
        let results: Vec<_> = results.into_iter().zip(&steps[begin + 1..]).map(encode).collect();
        // A statement without columns may have changed the schema.
        let has_written = results.iter().any(|result| result.has_changed_rows() || result.size() == 0);
        self.spend(results.iter().map(StmtResult::size).sum(), has_written)?;
        Ok(Some(results))
    }

    /// The statements between `BEGIN` and `COMMIT`, if an atomic batch starts at the step `begin`.
    fn atomic_statements(&self, steps: &[Step], begin: usize) -> Option<Vec<Statement>> {
        let control = |step: &Step| TransactionControl::parse(self.stored.text(&step.stmt.sql).ok()?);
        let is_begin =
            matches!(control(&steps[begin])?, TransactionControl::Begin | TransactionControl::BeginImmediate);
        if !is_begin || !self.is_autocommit() {
            return None;
        }
        let (mut statements, mut bytes) = (Vec::new(), 0);
        for (index, step) in steps.iter().enumerate().skip(begin + 1) {
            if step.condition != Some(Condition::Ok(index - 1)) {
                return None;
            }
            if let Some(last) = control(step) {
                let next = steps.get(index + 1)?;
                let rolls_back = control(next) == Some(TransactionControl::Rollback)
                    && matches!(&next.condition, Some(Condition::Not(inner)) if **inner == Condition::Ok(index));
                return (last == TransactionControl::Commit && rolls_back && !statements.is_empty())
                    .then_some(statements);
            }
            let sql = self.stored.text(&step.stmt.sql).ok()?;
            bytes += sql.len();
            if bytes > ATOMIC_SQL_BYTES_MAX || MemoryReservation::working_memory(COPIES * bytes).is_err() {
                return None;
            }
            statements.push(Statement { sql: sql.to_owned(), parameters: arguments::bind(sql, &step.stmt).ok()? });
        }
        None
    }
}

/// Whether a statement caused the error, rather than the cluster or a timeout.
fn is_of_statement(error: &db::Error) -> bool {
    use db::Error::{Constraint, Forbidden, Refused, Sql};
    matches!(error, Constraint { .. } | Forbidden { .. } | Refused { .. } | Sql { .. })
}
