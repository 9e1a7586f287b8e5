//! Lets the daemon use its own tables within an application's transaction, and the application's tables within its own.
//! The application's SQL keeps its restrictions in both.

use rusqlite::{Row, params_from_iter};

use super::handle::Transaction;
use crate::entry::{Error, Parameters, Statement};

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

    /// Writes to a table of the application, whose triggers cannot change the cluster's tables. Deferred foreign keys
    /// are checked immediately. After an error, the transaction must not commit.
    pub fn write_for_application(&self, sql: &str, parameters: impl Parameters) -> Result<u64, Error> {
        let switch = |is_application_sql: bool| {
            self.0.run.with(|connection| {
                connection.executor.set_application_sql(is_application_sql);
                Ok(connection.executor.violates_deferred_keys())
            })
        };
        // An earlier transaction of the group may have left a violation. Then only the commit can tell.
        let was_violated = switch(true)?;
        let changed = self.0.execute(sql, parameters)?;
        if switch(false)? && !was_violated {
            return Err(Error::Constraint { unique: false, message: "FOREIGN KEY constraint failed".to_owned() });
        }
        Ok(changed)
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
