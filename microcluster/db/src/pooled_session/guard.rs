//! Runs a statement only if a setting that its session lacks makes no difference.

use super::PooledSession;
use crate::database::SessionError;
use crate::entry::{Error, InPlaceOrder, StatementResult, Value};
use crate::sql::{CHILDREN, Removal};

/// Another table that refers to the table `?1`, or a view or trigger of the application that has its name as a word.
const REFERRER: &str = r#"
    SELECT other.name FROM sqlite_schema other WHERE CASE other.type
        WHEN 'index' THEN FALSE
        WHEN 'table' THEN other.name <> ?1 COLLATE NOCASE
            AND EXISTS (SELECT 1 FROM pragma_foreign_key_list(other.name) WHERE "table" = ?1 COLLATE NOCASE)
        ELSE other.tbl_name NOT GLOB 'core_cluster_*'
            AND other.tbl_name NOT IN ('core_schema', 'core_token_records', 'core_certificates')
            AND instr(lower(other.sql), lower(?1))
            AND (?1 GLOB '*[^a-zA-Z0-9_]*' OR lower(other.sql) || ' ' GLOB lower('*[^a-z0-9_]' || ?1 || '[^a-z0-9_]*'))
        END
    LIMIT 1"#;

/// Rolls back when it is dropped, also with a cancelled statement.
struct OwnTransaction<'a>(&'a mut PooledSession);

impl PooledSession {
    /// Runs `sql`, which makes `removal`, unless that affects other objects.
    pub(super) async fn run_guarded(
        &mut self,
        removal: Removal,
        sql: &str,
        parameters: Vec<Value>,
    ) -> Result<StatementResult, SessionError> {
        match &removal {
            Removal::Table(table) => self.delete(table, false, sql, parameters).await,
            Removal::Rows(table) => self.delete(table, true, sql, parameters).await,
            Removal::Name(table, _) => match self.text(REFERRER, vec![Value::Text(table.clone())]).await? {
                None => self.session.execute(sql, InPlaceOrder(parameters)).await,
                Some(other) => {
                    let message = format!(
                        "{other} refers to {table}, so renaming it depends on PRAGMA legacy_alter_table, which was \
                         changed on another connection. {}. To rename without it, change the pragma back first",
                        self.advice()
                    );
                    Err(Error::Refused { message }.into())
                }
            },
            Removal::Trigger(_) | Removal::Column(_) => self.session.execute(sql, InPlaceOrder(parameters)).await,
        }
    }

    async fn delete(
        &mut self,
        table: &str,
        keeps_table: bool,
        sql: &str,
        parameters: Vec<Value>,
    ) -> Result<StatementResult, SessionError> {
        let arguments = vec![Value::Text(table.to_owned()), Value::Integer(keeps_table.into())];
        let Some(children) = self.text(CHILDREN, arguments).await? else {
            return self.session.execute(sql, InPlaceOrder(parameters)).await;
        };
        if !self.session.is_autocommit() {
            self.protect(&children, table, keeps_table, sql).await?;
            return self.session.execute(sql, InPlaceOrder(parameters)).await;
        }
        // Without a transaction, another client could add a child row after the check.
        let own = OwnTransaction(self);
        own.0.session.execute("BEGIN IMMEDIATE", ()).await?;
        own.0.protect(&children, table, keeps_table, sql).await?;
        let result = own.0.session.execute(sql, InPlaceOrder(parameters)).await?;
        own.0.session.execute("COMMIT", ()).await?;
        Ok(result)
    }

    /// Fails if the query `children` finds a table.
    async fn protect(&mut self, children: &str, table: &str, keeps_table: bool, sql: &str) -> Result<(), SessionError> {
        // Meanwhile, the session that has turned foreign keys off may have used them itself.
        let child = self.text(children, Vec::new()).await?.filter(|_| self.risk(sql).is_some());
        let Some(child) = child else { return Ok(()) };
        let effect = match keeps_table {
            true => format!("removing rows of {table} could"),
            false => format!("DROP TABLE {table} would"),
        };
        let on_purpose = match self.pool.as_ref().is_some_and(|pool| pool.is_remote && !keeps_table) {
            true => format!("DELETE FROM {table}"),
            false => "PRAGMA foreign_keys=ON".to_owned(),
        };
        // The first words select the result code.
        let message = format!(
            "constraint failed: {effect} delete or change rows of {child}, because foreign keys are on for this \
             connection. {}. To remove the rows, run {on_purpose} first",
            self.advice()
        );
        Err(Error::Constraint { unique: false, message }.into())
    }

    /// A value of a query with one column, if it has a row. One row is within every row limit of the session.
    async fn text(&mut self, sql: &str, parameters: Vec<Value>) -> Result<Option<String>, SessionError> {
        let value = self.session.execute(sql, InPlaceOrder(parameters)).await?.rows.pop().and_then(|mut row| row.pop());
        Ok(if let Some(Value::Text(text)) = value { Some(text) } else { None })
    }
}

impl Drop for OwnTransaction<'_> {
    fn drop(&mut self) {
        self.0.session.rollback();
    }
}
