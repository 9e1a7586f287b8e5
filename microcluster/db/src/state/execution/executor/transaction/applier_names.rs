//! Runs the writes of a transaction with the names that the applier has, and no others.

use super::TransactionExecutor;
use crate::entry::Failure;
use crate::state::execution::determinism::{Reach, unknown_name};
use crate::state::execution::executor::Stop;

impl TransactionExecutor {
    /// Runs the write `sql` without the names for reads.
    pub(super) fn as_applier(&self, sql: &str, run: impl FnOnce() -> Result<(), Stop>) -> Result<(), Stop> {
        let Some(names) = &self.read_names else { return run() };
        let has_temporary = self.request_state.borrow().has_temporary;
        match self.as_engine(|connection| names.reach_of(connection, sql, has_temporary))? {
            Reach::None => return run(),
            Reach::Permanent(message) => return Err(Stop::sql(format!("{message}: it is registered only for reads"))),
            Reach::Removable => self.has_removed_names.set(true),
        }
        // At a savepoint, full-text tables write their pending changes, which the new schema would not know of.
        self.as_engine(|connection| connection.execute_batch("SAVEPOINT names; RELEASE names"))?;
        let removed = self.as_engine(|connection| names.remove(connection)).and_then(|()| self.reload_schema());
        let ran = match removed.map_err(Stop::from).and_then(|()| run()) {
            Err(Stop::Sqlite(error)) => Err(self.sort(error).map_or_else(Stop::Sqlite, with_remedy)),
            ran => ran,
        };
        self.as_engine(|connection| names.define(connection))?;
        ran
    }

    /// Whether a write has run without the names for reads. No other transaction may then use the connection: SQLite
    /// avoids the indexes that need those names, and no longer knows whether the transaction has changed the schema.
    pub fn has_removed_names(&self) -> bool {
        self.has_removed_names.get()
    }
}

fn with_remedy(failure: Failure) -> Stop {
    match failure {
        Failure::Sql { message } => Stop::sql(unknown_name(&message).unwrap_or(message)),
        failure => Stop::Failure(failure),
    }
}
