//! Rejects a new statement that has a [`mistake`]. Only its first run decides, so entries of earlier versions apply as
//! they always did.
//!
//! A migration may have mistakes, with one exception: it must not fill a column of the rows that it copies with that
//! column's own name.

use super::{Executor, Stop};
use crate::entry::Scope;
use crate::sql::{Verb, identifier, may_have_mistake, mistake, targets_read_as_strings};
use crate::state::work_unit;

/// A column whose double-quoted name an `INSERT` reads as a string.
#[derive(Debug)]
pub(super) struct StoredName {
    table: String,
    column: String,
    /// How many rows had the name as their value before the statement.
    rows: i64,
}

impl Executor {
    /// Lets all statements on this connection have mistakes, because they may be those of migrations.
    pub fn accept_mistakes(&mut self) {
        self.accepts_mistakes = true;
    }

    /// Whether the running statement is new SQL of the application or of a client, and so may still be rejected.
    pub(super) fn is_new_sql(&self) -> bool {
        self.scope.get() == Scope::User
            && !self.accepts_mistakes
            && !self.request_state.borrow().is_migration
            && work_unit::is_first_run()
    }

    /// Checks a statement of a plain write, which SQLite has compiled but has never run. A closure's statements are
    /// checked in their analysis.
    pub(super) fn check_mistakes(&self, sql: &str) -> Result<(), Stop> {
        if self.request_state.borrow().is_closure {
            return Ok(());
        }
        self.find_mistake(sql)?.map_or(Ok(()), |message| Err(Stop::sql(message)))
    }

    pub(super) fn find_mistake(&self, sql: &str) -> rusqlite::Result<Option<String>> {
        if !self.is_new_sql() || !may_have_mistake(sql) {
            return Ok(None);
        }
        self.as_engine(|connection| mistake(connection, sql))
    }

    /// Called before a statement runs.
    pub(super) fn find_stored_names(&self, sql: &str, verb: Verb) -> rusqlite::Result<()> {
        let state = &mut *self.request_state.borrow_mut();
        state.stored_names.clear();
        if state.is_migration && verb == Verb::Insert && may_have_mistake(sql) && work_unit::is_first_run() {
            for (table, column) in self.as_engine(|connection| targets_read_as_strings(connection, sql))? {
                let rows = self.rows_with_name(&table, &column)?;
                state.stored_names.push(StoredName { table, column, rows });
            }
        }
        Ok(())
    }

    /// Called after a statement has succeeded.
    pub(super) fn check_stored_names(&self) -> Result<(), Stop> {
        for StoredName { table, column, rows } in std::mem::take(&mut self.request_state.borrow_mut().stored_names) {
            if self.rows_with_name(&table, &column)? > rows {
                return Err(Stop::sql(format!(
                    "no such column: {column}; the copied rows of {table} would get the name \"{column}\" as their \
                     value. Remove the column from the statement, add it to the old table first, or put a string in \
                     single quotes"
                )));
            }
        }
        Ok(())
    }

    fn rows_with_name(&self, table: &str, column: &str) -> rusqlite::Result<i64> {
        let sql =
            format!("SELECT count(*) FROM {} WHERE {} = ?1 COLLATE NOCASE", identifier(table), identifier(column));
        self.as_engine(|connection| connection.query_row(&sql, [column], |row| row.get(0)))
    }
}
