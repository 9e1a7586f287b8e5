//! Rejects a `DROP TABLE` that would delete or change the rows of another table through a foreign key.
//!
//! Migration tools turn foreign keys off before they rebuild a table. But drivers close the stream after a statement
//! outside a transaction, so the `DROP TABLE` arrives on a new stream, with foreign keys on, and on any member. The
//! only setting that every driver repeats is its URL, so such tools use [`FOREIGN_KEYS_OFF_PATH`].

use microcluster::client::sql::tokens::{statement_tokens, tokens, unquoted};
use microcluster::db::{Statement, StatementResult, Value};

use super::Stream;
use crate::error::{Code, Error};

/// Below this path, streams start with foreign keys off.
pub(crate) const FOREIGN_KEYS_OFF_PATH: &str = "foreign-keys-off/";
/// Bounds the memory for an invalid statement. A valid one has seven tokens, plus one for each quote in the name.
const TOKENS_MAX: usize = 10_000;
/// For each foreign key that acts when the table `?1` is dropped: its table, and a query for an affected row.
const CHILDREN: &str = r#"
    SELECT child.name, format('SELECT 1 FROM "%w" WHERE %s AND EXISTS (SELECT 1 FROM "%w") LIMIT 1',
        child.name, group_concat(format('"%w" IS NOT NULL', link."from"), ' AND '), parent.name)
    FROM sqlite_schema parent, sqlite_schema child, pragma_foreign_key_list(child.name) link
    WHERE parent.type = 'table' AND parent.name = ?1 COLLATE NOCASE
        AND child.type = 'table' AND child.name <> parent.name
        AND link."table" = ?1 COLLATE NOCASE AND link.on_delete NOT IN ('NO ACTION', 'RESTRICT')
    GROUP BY child.name, link.id"#;

impl Stream {
    /// Runs the statement that drops `table`, unless it would affect the rows of another table.
    pub(super) async fn drop_table(&mut self, table: &str, statement: Statement) -> Result<StatementResult, Error> {
        let children = if self.has_foreign_keys().await? { self.children(table).await? } else { Vec::new() };
        // Without a transaction, another client could add a child row after the check.
        let needs_transaction = !children.is_empty() && self.is_autocommit();
        if needs_transaction {
            self.run_sql("BEGIN IMMEDIATE", Vec::new()).await?;
        }
        let dropped = async {
            self.protect(children, table).await?;
            let result = self.run_sql(&statement.sql, statement.parameters).await?;
            if needs_transaction {
                self.run_sql("COMMIT", Vec::new()).await?;
            }
            Ok(result)
        };
        dropped.await.inspect_err(|_| {
            if needs_transaction {
                self.session.rollback();
            }
        })
    }

    async fn children(&mut self, parent: &str) -> Result<Vec<Vec<Value>>, Error> {
        Ok(self.run_sql(CHILDREN, vec![Value::Text(parent.to_owned())]).await?.rows)
    }

    async fn protect(&mut self, children: Vec<Vec<Value>>, parent: &str) -> Result<(), Error> {
        for row in children {
            let [Value::Text(child), Value::Text(affected)] = &row[..] else {
                return Err(Error::new(Code::Internal, format!("cannot list the foreign keys to {parent}")));
            };
            if !self.run_sql(affected, Vec::new()).await?.rows.is_empty() {
                let message = format!(
                    "DROP TABLE {parent} would delete or change rows of {child}, because foreign keys are on. A driver \
                     forgets PRAGMA foreign_keys=OFF outside a transaction: to rebuild the table, run the pragma \
                     after BEGIN, or append /{FOREIGN_KEYS_OFF_PATH} to the migration tool's URL. To remove the rows, \
                     run DELETE FROM {parent} first"
                );
                return Err(Error::new(Code::SqliteConstraint, message));
            }
        }
        Ok(())
    }

    pub(super) async fn has_foreign_keys(&mut self) -> Result<bool, Error> {
        Ok(self.run_sql("PRAGMA foreign_keys", Vec::new()).await?.rows != [[Value::Integer(0)]])
    }

    pub async fn disable_foreign_keys(&mut self) -> Result<(), Error> {
        self.run_sql("PRAGMA foreign_keys=OFF", Vec::new()).await.map(drop)
    }
}

/// The name of the table, if the statement drops one.
pub(super) fn dropped_table(sql: &str) -> Option<String> {
    let mut words = tokens(sql).map(|(_, token)| token).skip_while(|token| *token == ";");
    if !["DROP", "TABLE"].iter().all(|word| words.next().is_some_and(|token| token.eq_ignore_ascii_case(word))) {
        return None;
    }
    let mut numbered = tokens(sql).skip_while(|(_, token)| *token == ";").enumerate();
    let end = numbered.find_map(|(number, (at, token))| (token == ";" || number == TOKENS_MAX).then_some(at));
    unquoted(statement_tokens(&sql[..end.unwrap_or(sql.len())]).last()?)
}
