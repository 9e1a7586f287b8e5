//! What a [`Session`](crate::Session) needs from its transaction, beyond the public methods.

use std::sync::Arc;

use rusqlite::Connection;
use tokio::sync::oneshot;

use super::{AsyncTransaction, Command};
use crate::entry::{Description, Error, Statement, StatementResult};
use crate::sql::TransactionControl;
use crate::state::reads::local_queries::{Limits, collect};
use crate::state::{Effects, ReadTransaction};
use crate::write::transaction::run::Run;

impl AsyncTransaction {
    /// Awaits the daemon's own `work`, which does not count as idle time. It must not use the transaction. The local
    /// replica has the state on which the transaction runs.
    pub(crate) async fn while_busy<T>(&self, work: impl Future<Output = T>) -> T {
        let ((started, has_started), (_busy, done)) = (oneshot::channel(), oneshot::channel());
        self.commands.send(Command::Wait { started, done });
        drop(has_started.await);
        work.await
    }

    /// Whether a quick check shows that these reads give the same rows in this transaction.
    pub(crate) async fn confirms(&self, reads: Arc<ReadTransaction>) -> Result<bool, Error> {
        self.call(0, move |run| {
            let applied = *run.shared.applied.borrow();
            let index = (!run.is_speculative()).then_some(applied);
            let select = |Statement { sql, parameters }: &Statement, limits| {
                run.read(sql, &*run.analyze(sql)?, |prepared| collect(prepared, parameters, limits))?
            };
            Ok(run.digest.get().is_some() && reads.are_same(index, select))
        })
        .await
    }

    /// Runs a statement. The limits apply if it only reads.
    pub(crate) async fn run(&self, statement: Statement, limits: Limits) -> Result<StatementResult, Error> {
        self.call_for(statement, move |run, Statement { sql, parameters }| {
            let analysis = run.analyze(sql)?;
            if analysis.is_reading {
                let result = run.read(sql, &analysis, |prepared| collect(prepared, parameters, limits))??;
                return run.check_rows(sql, &analysis, parameters, limits, &result.rows).map(|()| result);
            }
            let result = run.write(sql, parameters.clone(), &analysis)?;
            let result = StatementResult::of_write(result, &analysis.description.columns);
            let Effects { rowid, changes, .. } = run.effects.get();
            Ok(StatementResult { last_insert_rowid: rowid, rows_affected: changes, ..result })
        })
        .await
    }

    /// After `sql` has violated a constraint with `message`: the result code, and whether SQLite would have kept some
    /// of its changes.
    pub(crate) async fn last_violation(&self, sql: String, message: String) -> Result<(Option<i32>, bool), Error> {
        self.call(sql.len(), move |run| {
            let Effects { code, changes, has_written, .. } = run.effects.get();
            let is_fail = || run.with(|connection| Ok(connection.executor.resolves_by_fail(&sql, code, &message)?));
            Ok((code, has_written && (changes > 0 || is_fail()?)))
        })
        .await
    }

    pub(crate) async fn describe(&self, sql: String) -> Result<Description, Error> {
        self.call(sql.len(), move |run| Ok(run.analyze(&sql)?.description.clone())).await
    }

    /// Starts, releases or rolls back a named savepoint.
    pub(crate) async fn control(&self, control: TransactionControl) -> Result<(), Error> {
        // A rollback takes as long as the writes that it undoes.
        let is_brief = !matches!(control, TransactionControl::RollbackTo(_));
        let work = move |run: &Run| run.control(control.clone());
        if is_brief { self.call_briefly(work).await } else { self.call(0, work).await }
    }

    /// `false` if a statement has rolled the transaction back; an error if it is over for another reason.
    pub(crate) async fn is_open(&self) -> Result<bool, Error> {
        match self.call(0, |run| run.with(|_| Ok(()))).await {
            Ok(()) => Ok(true),
            Err(Error::Sql { .. }) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Fails if a deferred foreign key is violated. If the schema may have changed, returns what `inspect` finds in it.
    pub(crate) async fn prepare_commit<T: Send + 'static>(
        &self,
        inspect: impl Fn(&Connection) -> Option<T> + Send + 'static,
    ) -> Result<Option<T>, Error> {
        self.call(0, move |run| {
            run.with(|connection| {
                if connection.executor.violates_deferred_keys() {
                    let message = "FOREIGN KEY constraint failed".to_owned();
                    return Err(Error::Constraint { unique: false, message });
                }
                Ok(connection.has_other_schema().then(|| inspect(connection.executor.engine())).flatten())
            })
        })
        .await
    }
}
