//! What a [`Session`](crate::Session) needs from its transaction, beyond the public methods.

use rusqlite::Connection;

use super::{AsyncTransaction, Command};
use crate::entry::{Description, Error, Statement, StatementResult};
use crate::sql::TransactionControl;
use crate::state::local_queries::{Limits, collect};

impl AsyncTransaction {
    /// Awaits the daemon's own `work`, which does not count as idle time. It must not use the transaction.
    pub(crate) async fn while_busy<T>(&self, work: impl Future<Output = T>) -> T {
        let (_busy, done) = tokio::sync::oneshot::channel();
        drop(self.commands.send(Command::Wait(done)));
        work.await
    }

    /// Runs a statement. The limits apply if it only reads.
    pub(crate) async fn run(&self, statement: Statement, limits: Limits) -> Result<StatementResult, Error> {
        let Statement { sql, parameters } = statement;
        self.call(move |run| {
            let analysis = run.analyze(&sql)?;
            if analysis.is_reading {
                return run.read(&sql, &analysis, |prepared| collect(prepared, &parameters, limits))?;
            }
            let result = run.write(&sql, parameters, &analysis)?;
            let result = StatementResult::of_write(result, &analysis.description.columns);
            Ok(StatementResult { last_insert_rowid: run.last_insert_rowid.get(), ..result })
        })
        .await
    }

    pub(crate) async fn describe(&self, sql: String) -> Result<Description, Error> {
        self.call(move |run| Ok(run.analyze(&sql)?.description.clone())).await
    }

    /// Starts, releases or rolls back a named savepoint.
    pub(crate) async fn control(&self, control: TransactionControl) -> Result<(), Error> {
        self.call(move |run| run.control(control)).await
    }

    /// `false` if a statement has rolled the transaction back; an error if it is over for another reason.
    pub(crate) async fn is_open(&self) -> Result<bool, Error> {
        match self.call(|run| run.with(|_| Ok(()))).await {
            Ok(()) => Ok(true),
            Err(Error::Sql { .. }) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Fails if a deferred foreign key is violated. If the schema may have changed, returns what `inspect` finds in it.
    pub(crate) async fn prepare_commit<T: Send + 'static>(
        &self,
        inspect: impl FnOnce(&Connection) -> Option<T> + Send + 'static,
    ) -> Result<Option<T>, Error> {
        self.call(|run| {
            run.with(|connection| {
                if connection.executor.violates_deferred_keys() {
                    let message = "FOREIGN KEY constraint failed".to_owned();
                    return Err(Error::Constraint { unique: false, message });
                }
                Ok(connection.is_spent.then(|| inspect(connection.executor.engine())).flatten())
            })
        })
        .await
    }
}
