//! Temporary tables, views and triggers. They are dropped at the end of their request, so that no connection has state
//! that a restarted member would lack.

use rusqlite::{OptionalExtension, Statement, TransactionState};

use super::reserved_names::is_reserved;
use super::{Executor, Stop};
use crate::sql::{Verb, identifier};
use crate::state::execution::replay::Rules;

impl Executor {
    /// Checks the temporary objects after a statement. It does not rely on the authorizer, which sees neither a cached
    /// statement nor the new name of a table.
    pub(super) fn check_temporary(&self, prepared: &Statement<'_>, verb: Verb) -> Result<(), Stop> {
        let may_define = !prepared.readonly() && !verb.changes_rows();
        if !may_define || self.connection.transaction_state(Some("temp"))? != TransactionState::Write {
            return Ok(());
        }
        let rules = self.rules.get();
        // SQLite looks for a name among the temporary objects first, also in the database's own statements.
        let reasons = format!(
            "SELECT type, name, CASE
                 WHEN name LIKE 'sqlite!_%' ESCAPE '!' THEN 'temporary tables support neither AUTOINCREMENT nor ANALYZE'
                 WHEN {} OR {} THEN 'its name or its table belongs to the cluster'
                 WHEN EXISTS (SELECT 1 FROM main.sqlite_schema AS m WHERE m.name = t.name COLLATE NOCASE)
                     THEN 'the name is in permanent use'
                 WHEN type = 'table' AND rootpage = 0 THEN 'it is a virtual table'
                 WHEN ?1 AND type IN ('view', 'trigger') THEN 'SQL permissions allow only temporary tables'
             END AS reason FROM temp.sqlite_schema AS t WHERE sql NOT NULL ORDER BY reason IS NULL, name",
            is_reserved("name", rules),
            is_reserved("tbl_name", rules),
        );
        let first: Option<(String, String, Option<String>)> = self.as_engine(|connection| {
            connection.query_row(&reasons, [self.is_restricted()], |row| row.try_into()).optional()
        })?;
        let Some((kind, name, reason)) = first else { return Ok(()) };
        self.request_state.borrow_mut().has_temporary = true;
        self.schema_changed.set(self.schema_changed.get() || rules < Rules::SecureRandom);
        match reason {
            Some(reason) => Err(Stop::refused(format!("the temporary {kind} {name} is not allowed: {reason}"))),
            None => Ok(()),
        }
    }

    /// Drops all temporary objects after the last statement of a request. After a failure, the rollback does that.
    pub(super) fn drop_temporary(&self) -> rusqlite::Result<()> {
        if !self.request_state.borrow().has_temporary {
            return Ok(());
        }
        // Otherwise SQLite would delete the rows first, and check the keys between the tables.
        self.set_keys(false)?;
        self.as_engine(|connection| {
            let sql =
                "SELECT type, name FROM temp.sqlite_schema WHERE type <> 'index' ORDER BY type <> 'trigger', name";
            let objects: Vec<(String, String)> =
                connection.prepare(sql)?.query_map([], |row| row.try_into())?.collect::<Result<_, _>>()?;
            let mut drops = objects.iter().map(|(kind, name)| format!("DROP {kind} temp.{}", identifier(name)));
            drops.try_for_each(|sql| connection.execute_batch(&sql))
        })
    }
}
