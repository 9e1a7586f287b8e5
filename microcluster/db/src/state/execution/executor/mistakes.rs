//! Rejects a new statement that has a [`mistake`]. Only its first run decides, so entries of earlier versions apply as
//! they always did.

use super::{Executor, Stop};
use crate::entry::Scope;
use crate::sql::{may_have_mistake, mistake};
use crate::state::work_unit;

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
}
