//! Lets the daemon use its own tables within an application's transaction, whose statements keep their restrictions.

use rusqlite::{Row, params_from_iter};

use super::handle::Transaction;
use crate::entry::{Error, Statement};

/// The daemon's access to a closure's transaction.
pub struct SystemTables<'a>(pub &'a Transaction<'a>);

impl SystemTables<'_> {
    /// Maps the first row of a query, whatever the handle's permissions.
    pub fn query_row<T>(
        &self,
        query: &Statement,
        map: fn(&Row<'_>) -> rusqlite::Result<T>,
    ) -> Result<Option<T>, Error> {
        self.0.run.with(|connection| {
            match connection.executor.engine_query_row(&query.sql, params_from_iter(&query.parameters), map) {
                Err(rusqlite::Error::QueryReturnedNoRows) => Ok(None),
                row => Ok(Some(row?)),
            }
        })
    }

    /// Makes the transaction's last write, outside any savepoint. It must start with `INSERT INTO table`, whose
    /// watches it wakes, and use neither the time nor random values.
    pub fn finish_with(self, write: Statement) -> Result<(), Error> {
        let run = self.0.run;
        run.require_lock()?;
        run.with(|connection| Ok(connection.executor.run_epilogue(&write)?))?;
        let earlier = run.epilogue.replace(Some(write));
        debug_assert!(earlier.is_none(), "a transaction has one epilogue");
        Ok(())
    }
}
