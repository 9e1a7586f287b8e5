//! Checks the application's counters, histories and credentials against its schema. A restore takes a missing table for
//! one that its file predates, so it would ignore a misspelt name.

use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use microcluster_client::Backoff;
use rusqlite::Connection;

use super::Restores;
use crate::db::{self, AsInternal, Consistency, Counter, Statement};
use crate::membership::upgrade::Replica;
use crate::node::Node;
use crate::supervisor::{RetryPolicy, Task};

const CREDENTIAL_TABLE_PROBLEM: &str = "SELECT CASE
    WHEN NOT EXISTS (SELECT 1 FROM pragma_table_xinfo(?1)) THEN 'does not exist'
    WHEN EXISTS (SELECT 1 FROM pragma_table_xinfo(?1) WHERE hidden > 1) THEN 'has a generated column'
    WHEN EXISTS (SELECT 1 FROM pragma_foreign_key_list(?1)) THEN 'has a foreign key'
    WHEN EXISTS (SELECT 1 FROM sqlite_schema WHERE type = 'trigger' AND tbl_name = ?1 COLLATE NOCASE)
        THEN 'has a trigger'
    END";

impl Restores {
    /// Fails `task` for as long as the declarations do not fit the schema of this release.
    pub async fn check_declarations(self: Arc<Self>, node: Arc<Node>, task: Arc<Task>) {
        if self.counters.is_empty() && self.credentials.tables.is_empty() && self.credentials.access_queries.is_empty()
        {
            return;
        }
        task.set_policy(RetryPolicy::strict(Backoff::new(Duration::from_secs(1), Duration::from_mins(1))));
        loop {
            node.upgrades.wait_for(Replica::Upgraded).await;
            let (unchanged, restores) = (vec![Statement::new("SELECT 1")], self.clone());
            let database = node.app_db.internal().accepting_unmigrated();
            let mistakes = database.internal().try_on_schema(unchanged, move |schema| restores.mistakes(schema)).await;
            let with_missing_rows = async {
                let (mistakes, updating) = mistakes?.unwrap_or_default();
                let missing =
                    node.system_db.read(Consistency::Local, move |db| Ok(missing_rows(&updating, db))).await?;
                Ok::<_, db::Error>([mistakes, missing].concat())
            };
            match with_missing_rows.await {
                Ok(mistakes) if mistakes.is_empty() => return task.succeeded(),
                Ok(mistakes) => task.failed(&format!(
                    "{}; correct the application, because a restore or a recovery could revive revoked keys or reuse \
                     numbers",
                    mistakes.join("; ")
                )),
                Err(error) => task.failed(&format!("cannot check the counters and credential tables: {error}")),
            }
            task.retry_due().await;
        }
    }

    /// `schema` is a copy without rows, which this changes. Also returns the counters whose jumps need an existing row.
    fn mistakes(&self, schema: &Connection) -> (Vec<String>, Vec<Counter>) {
        let (mut mistakes, mut updating) = (Vec::new(), Vec::new());
        for counter in &self.counters {
            match counter.internal().try_on(schema, counter.internal().far_above(0, UNIX_EPOCH)) {
                Ok(misses_row) => updating.extend(misses_row.then(|| counter.clone())),
                Err((sql, error)) => mistakes
                    .push(format!("the statement {sql:?} of a counter or a history fails on empty tables: {error}")),
            }
        }
        let tables = self.credentials.tables.iter().map(|table| &table.name).filter_map(|table| {
            let problem = schema.query_row(CREDENTIAL_TABLE_PROBLEM, [table], |row| row.get::<_, Option<String>>(0));
            let problem = problem.unwrap_or_else(|error| Some(format!("cannot be read: {error}")))?;
            Some(format!("the credential table {table} {problem}"))
        });
        let queries = self.credentials.access_queries.iter().map(|query| &query.sql);
        let queries = queries.filter_map(|sql| match schema.prepare(sql) {
            Ok(query) if query.column_count() >= 2 => None,
            Ok(_) => Some(format!("the access query {sql:?} needs two columns")),
            Err(error) => Some(format!("the access query {sql:?} fails: {error}")),
        });
        (mistakes.into_iter().chain(tables).chain(queries).collect(), updating)
    }
}

/// A backup from before such a counter's first number could not make it jump.
fn missing_rows(updating: &[Counter], db: &Connection) -> Vec<String> {
    let counters = updating.iter().map(AsInternal::internal).filter(|counter| counter.lacks_row_in(db));
    let mistake =
        |query| format!("the counter {query} has no row for its jump to update, so insert one in a migration");
    counters.map(|counter| mistake(counter.newest_expression())).collect()
}
