//! Finds definitions that leave the permanent schema as it was: `CREATE TABLE IF NOT EXISTS` for an existing table, and
//! those of temporary objects. The authorizer reports them as changes, after which every connection would load the
//! schema again.

use super::Executor;
use crate::entry::AccessedTables;
use crate::sql::Verb;
use crate::state::execution::replay::Rules;

impl Executor {
    /// The version of the schema, if `sql` begins with a definition. Under earlier rules, each definition is a change.
    pub(super) fn version_before(&self, sql: &str) -> rusqlite::Result<Option<i32>> {
        let is_needed = self.rules.get() >= Rules::SecureRandom && Verb::of(sql) == Verb::Define;
        is_needed.then(|| self.schema_version()).transpose()
    }

    /// The tables of the statement that has just succeeded, if the schema still has the version from `before` it.
    pub(super) fn end_without_change(&self, before: Option<i32>) -> rusqlite::Result<Option<AccessedTables>> {
        let is_unchanged = before.is_some() && before == Some(self.schema_version()?);
        Ok(is_unchanged.then(|| AccessedTables { schema: false, ..self.guard.take_touched() }))
    }

    fn schema_version(&self) -> rusqlite::Result<i32> {
        let sql = self.privileged("PRAGMA main.schema_version");
        self.as_engine(|connection| connection.prepare_cached(&sql)?.query_row([], |row| row.get(0)))
    }
}
