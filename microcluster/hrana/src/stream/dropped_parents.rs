//! Rejects a `DROP TABLE` that would delete or change the rows of another table through a foreign key.
//!
//! Migration tools turn foreign keys off before they rebuild a table. But drivers close the stream after a statement
//! outside a transaction, so the `DROP TABLE` arrives on a new stream, with foreign keys on, and on any member.

use microcluster::client::sql::tokens::{statement_tokens, tokens, unquoted};
use microcluster::db::{Parameters, Value};

use super::Stream;
use crate::error::{Code, Error};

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
    /// Fails if dropping `parent` would affect the rows of another table.
    pub(super) async fn protect_children(&mut self, parent: &str) -> Result<(), Error> {
        if !self.has_foreign_keys().await? {
            return Ok(());
        }
        for row in self.rows(CHILDREN, [parent]).await? {
            let [Value::Text(child), Value::Text(affected)] = &row[..] else {
                return Err(Error::new(Code::Internal, format!("cannot list the foreign keys to {parent}")));
            };
            if !self.rows(affected, ()).await?.is_empty() {
                let message = format!(
                    "DROP TABLE {parent} would delete or change rows of {child}, because foreign keys are on. A driver \
                     forgets PRAGMA foreign_keys=OFF outside a transaction: to rebuild the table, run the pragma \
                     after BEGIN. To remove the rows, run DELETE FROM {parent} first"
                );
                return Err(Error::new(Code::SqliteConstraint, message));
            }
        }
        Ok(())
    }

    pub(super) async fn has_foreign_keys(&mut self) -> Result<bool, Error> {
        Ok(self.rows("PRAGMA foreign_keys", ()).await? != [[Value::Integer(0)]])
    }

    async fn rows(&mut self, sql: &str, parameters: impl Parameters) -> Result<Vec<Vec<Value>>, Error> {
        let outcome = self.session.execute(sql, parameters).await;
        Ok(outcome.map_err(|error| self.failed(error))?.rows)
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
