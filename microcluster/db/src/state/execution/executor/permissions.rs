//! Runs a request or a closure with a client's [`Permissions`]. This happens only before the SQL is logged.

use std::sync::Arc;

use super::{Executor, Stop, cut};
use crate::entry::{Error, Failure, Permissions};
use crate::state::execution::authorizer::{covers_whole_schema, may_query_schema};

impl Executor {
    /// Sets the permissions of the following statements; `None` lifts the restriction.
    pub(super) fn restrict(&self, permissions: Option<Arc<Permissions>>) -> rusqlite::Result<()> {
        match &permissions {
            Some(permissions) => self.guard.restrict(&self.connection, Arc::clone(permissions))?,
            None if self.is_restricted() => self.guard.lift_restriction(),
            None => return Ok(()),
        }
        self.permissions.replace(permissions);
        Ok(())
    }

    pub(super) fn is_restricted(&self) -> bool {
        self.permissions.borrow().is_some()
    }

    /// Whether the client may change the schema of all the application's tables.
    pub(super) fn has_whole_schema(&self) -> bool {
        self.permissions.borrow().as_deref().is_none_or(covers_whole_schema)
    }

    /// The text to run instead of a closure's query, if that could list hidden tables.
    pub(super) fn filter_schema(&self, sql: &str) -> Result<Option<String>, Error> {
        if !self.is_restricted() || !may_query_schema(sql) {
            return Ok(None);
        }
        self.begin_restricted_statement()?;
        self.guard.filter_schema(sql)
    }

    /// Called before a statement is compiled.
    pub(super) fn begin_restricted_statement(&self) -> rusqlite::Result<()> {
        if self.is_restricted() { self.guard.begin_restricted_statement(&self.connection) } else { Ok(()) }
    }

    /// Called before a statement runs.
    pub(super) fn check_text(&self, sql: &str) -> rusqlite::Result<()> {
        if self.is_restricted() { self.guard.check_text(sql) } else { Ok(()) }
    }

    /// The failure of a statement of which a part was denied. SQLite may have ignored that, and then the statement
    /// could have another effect on the members that apply it without restrictions.
    pub(super) fn take_denial(&self) -> Option<Failure> {
        let denial = if self.is_restricted() { self.guard.take_denial() } else { None };
        denial.map(|message| Failure::Forbidden { message: cut(message) })
    }

    /// Called after the last statement of a request.
    pub(super) fn check_schema_changes(&self) -> Result<(), Stop> {
        if !self.is_restricted() {
            return Ok(());
        }
        self.begin_compiling();
        // Later statements will use the new objects with foreign keys enabled.
        self.end_request()?;
        Ok(self.guard.check_schema_changes(&self.connection)?)
    }
}
