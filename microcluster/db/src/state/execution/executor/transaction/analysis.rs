//! Finds what a statement of a transaction would do, before it runs.

use super::{Footprint, TransactionExecutor};
use crate::entry::{AccessedTables, Description, Error};
use crate::sql::{Verb, compile_anonymous, expect_one, tokens};
use crate::state::execution::authorizer::{Mode, SEQUENCES};
use crate::state::execution::replay::Rules;

/// What a statement would do.
#[derive(Debug, Clone, Default)]
pub(crate) struct Analysis {
    pub touched: AccessedTables,
    pub description: Description,
    /// The statement, or one of its triggers, uses `last_insert_rowid()` or `changes()`.
    pub asks_for_connection_state: bool,
    /// The statement changes the result of `changes()`.
    pub counts_changes: bool,
    /// The statement only reads.
    pub is_reading: bool,
    /// The statement changes a setting of the connection, which no rollback undoes.
    pub is_directive: bool,
    /// The statement reads something that may differ between members, such as `sqlite_version()`. A closure may do
    /// that, because its reads are not logged.
    pub is_local: bool,
    /// The statement is a query or changes rows, depends on no state of the connection, and can be interrupted.
    pub is_ordinary: bool,
    /// The statement is an `INSERT` whose values come from no table.
    pub is_blind_insert: bool,
    /// Unknown until the caller sets it from [`TransactionExecutor::footprint`].
    pub footprint: Footprint,
}

impl TransactionExecutor {
    /// Finds what `sql` would do.
    pub fn analyze(&self, sql: &str) -> Result<Analysis, Error> {
        match self.analyze_in(Mode::Write(self.scope.get()), sql) {
            Err(rejection @ Error::Refused { .. }) if self.rules.get() >= Rules::Savepoints => {
                self.analyze_in(Mode::Read, sql).ok().filter(|analysis| analysis.is_reading).ok_or(rejection)
            }
            analysis => analysis,
        }
    }

    fn analyze_in(&self, mode: Mode, sql: &str) -> Result<Analysis, Error> {
        self.guard.set_mode(mode);
        self.guard.take_touched();
        self.guard.take_asks_for_connection_state();
        let prepared = self
            .begin_restricted_statement()
            .and_then(|()| expect_one(&self.connection, sql))
            .and_then(|()| compile_anonymous(sql, |sql| self.connection.prepare(sql)))
            .map(|prepared| Description::of(&prepared, sql));
        let (touched, asks_for_connection_state) =
            (self.guard.take_touched(), self.guard.take_asks_for_connection_state());
        let is_directive = self.guard.take_directive().is_some();
        self.guard.take_suspects();
        let description =
            prepared.or_else(|error| self.sort(error).map_err(Error::from).and_then(|failure| Err(failure.into())))?;
        if let Some(message) = self.find_mistake(sql)? {
            return Err(Error::Sql { message });
        }
        let is_reading = description.is_read_only || description.is_explain;
        // The authorizer sees the pragma behind such a table only when it runs, and hides where tables are in the file.
        let reads_file = touched.reads.iter().any(|table| table.starts_with("pragma_") || table == "sqlite_master");
        let is_local =
            is_reading && !is_directive && self.rules.get() >= Rules::Savepoints && (mode == Mode::Read || reads_file);
        // SQLite does not count a statement as reading if it could write, such as `CREATE TABLE IF NOT EXISTS` for an
        // existing table.
        let counts_changes = !is_reading && !touched.schema && !touched.writes.is_empty();
        let has = |keyword: &str| tokens(sql).any(|(_, token)| token.eq_ignore_ascii_case(keyword));
        // SQLite empties a table in a single step.
        let is_special = is_directive || is_local || asks_for_connection_state || has("DELETE") && !has("WHERE");
        let writes_own_table = touched.schema || touched.writes.contains(SEQUENCES);
        Ok(Analysis {
            is_ordinary: (is_reading || counts_changes) && !is_special && !writes_own_table,
            is_blind_insert: Verb::of(sql) == Verb::Insert && !["SELECT", "IN", "UPDATE"].into_iter().any(has),
            touched,
            description,
            asks_for_connection_state,
            counts_changes,
            is_reading,
            is_directive,
            is_local,
            footprint: Footprint::default(),
        })
    }
}
