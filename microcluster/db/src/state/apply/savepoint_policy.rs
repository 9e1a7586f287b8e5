//! Decides which requests of a shared transaction run in a savepoint.
//!
//! A savepoint costs half as much as a small insert, and only a request that fails needs one. While failures are rare,
//! simple requests therefore run without. If one of them fails, the transaction is rolled back and runs again with
//! savepoints. Both ways give the same state, so each member decides for itself.

use crate::entry::{Body, Statement};
use crate::sql::Verb;
use crate::state::execution::executor::Executor;

/// How many requests must succeed after a failure. Their savepoints cost more than repeating a typical transaction.
const SUCCESSES_MIN: u32 = 1_024;

#[derive(Default)]
pub(super) struct SavepointPolicy {
    /// How many more requests must succeed before a transaction may omit savepoints.
    successes_needed: u32,
    /// Whether the open transaction may.
    is_optimistic: bool,
    /// Whether a request has run in it. The first one always has a savepoint, so that a lone write never runs twice.
    has_run: bool,
    /// Whether a request has failed in it without a savepoint.
    needs_rerun: bool,
    /// `None` if the schema may have changed.
    has_virtual_tables: Option<bool>,
}

impl SavepointPolicy {
    pub fn begin_transaction(&mut self) {
        (self.is_optimistic, self.has_run, self.needs_rerun) = (self.successes_needed == 0, false, false);
    }

    pub fn is_needed(&mut self, executor: &Executor, body: &Body) -> rusqlite::Result<bool> {
        if !self.is_optimistic || !self.has_run || !only_changes_rows(body) {
            return Ok(true);
        }
        // A full-text table flushes at each savepoint, so its shadow tables would differ between members.
        let sql = "SELECT EXISTS (SELECT 1 FROM main.sqlite_schema WHERE type = 'table' AND ifnull(rootpage, 0) = 0)";
        match self.has_virtual_tables {
            Some(has_any) => Ok(has_any),
            None => Ok(*self.has_virtual_tables.insert(executor.engine_query_row(sql, [], |row| row.get(0))?)),
        }
    }

    pub fn note_success(&mut self) {
        (self.has_run, self.successes_needed) = (true, self.successes_needed.saturating_sub(1));
    }

    pub fn note_failure(&mut self, has_savepoint: bool) {
        (self.is_optimistic, self.needs_rerun, self.successes_needed) = (false, !has_savepoint, SUCCESSES_MIN);
    }

    pub fn needs_rerun(&self) -> bool {
        self.needs_rerun
    }

    pub fn forget_schema(&mut self) {
        self.has_virtual_tables = None;
    }
}

fn only_changes_rows(body: &Body) -> bool {
    let changes_rows = |statement: &Statement| Verb::of(&statement.sql).changes_rows();
    match body {
        Body::Statements(statements) => statements.iter().all(changes_rows),
        Body::Recorded(recording) => {
            !recording.has_counters && recording.texts.iter().all(|sql| Verb::of(sql).changes_rows())
        }
        // A part without parameters may have further statements.
        Body::Parts { parts, .. } => parts.iter().all(|part| !part.parameters.is_empty() && changes_rows(part)),
        _ => false,
    }
}
