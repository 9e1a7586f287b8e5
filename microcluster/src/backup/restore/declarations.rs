//! Checks the application's counters, histories and credentials against its schema. A restore takes a missing table for
//! one that its file predates, so it would ignore a misspelt name.

use std::sync::Arc;

use rusqlite::Connection;

use super::Restores;
use crate::cluster::Node;
use crate::db::{self, AsInternal, Statement};

const CREDENTIAL_TABLE_PROBLEM: &str = "SELECT CASE
    WHEN NOT EXISTS (SELECT 1 FROM pragma_table_xinfo(?1)) THEN 'does not exist'
    WHEN EXISTS (SELECT 1 FROM pragma_table_xinfo(?1) WHERE hidden > 1) THEN 'has a generated column'
    WHEN EXISTS (SELECT 1 FROM pragma_foreign_key_list(?1)) THEN 'has a foreign key'
    WHEN EXISTS (SELECT 1 FROM sqlite_schema WHERE type = 'trigger' AND tbl_name = ?1 COLLATE NOCASE)
        THEN 'has a trigger'
    END";

impl Restores {
    /// Logs the mistakes once the cluster has this release's schema.
    pub async fn check_declarations(self: Arc<Self>, node: Arc<Node>) -> Result<(), db::Error> {
        if self.counters.is_empty() && self.credentials.tables.is_empty() && self.credentials.access_queries.is_empty()
        {
            return Ok(());
        }
        node.upgrades.wait_until_upgraded().await;
        let unchanged = vec![Statement::new("SELECT 1")];
        let database = node.app_db.internal().accepting_unmigrated();
        let mistakes = database.internal().try_on_schema(unchanged, move |schema| self.mistakes(schema)).await?;
        for mistake in mistakes.into_iter().flatten() {
            tracing::warn!("{mistake}; correct the application before you rely on a restore or a recovery");
        }
        Ok(())
    }

    /// `schema` is a copy without rows, which this changes.
    fn mistakes(&self, schema: &Connection) -> Vec<String> {
        let counters = self.counters.iter().filter_map(|counter| {
            let (sql, error) = counter.internal().try_on(schema).err()?;
            Some(format!("the statement {sql:?} of a counter or a history fails on empty tables: {error}"))
        });
        let tables = self.credentials.tables.iter().map(|table| &table.name).filter_map(|table| {
            let problem = schema.query_row(CREDENTIAL_TABLE_PROBLEM, [table], |row| row.get::<_, Option<String>>(0));
            let problem = problem.unwrap_or_else(|error| Some(format!("cannot be read: {error}")))?;
            Some(format!("the credential table {table} {problem}"))
        });
        let queries = self.credentials.access_queries.iter().filter_map(|sql| match schema.prepare(sql) {
            Ok(query) if query.column_count() >= 2 => None,
            Ok(_) => Some(format!("the access query {sql:?} needs two columns")),
            Err(error) => Some(format!("the access query {sql:?} fails: {error}")),
        });
        counters.chain(tables).chain(queries).collect()
    }
}
