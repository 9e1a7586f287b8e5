//! The calls that programs consist of, and what a caller can observe of them.

use serde_json::{Value, json};

/// A connection. Each method returns what its interface tells the caller, or a [`failure`].
pub trait Client {
    async fn execute(&mut self, sql: &str, values: &[Value]) -> Value;
    async fn describe(&mut self, sql: &str) -> Value;
    /// Runs all statements or none, outside a transaction.
    async fn batch(&mut self, statements: &[&str]) -> Value;
    async fn is_autocommit(&mut self) -> bool;

    /// Runs one line of a program: `SQL`, `SQL <- [VALUES]`, `describe SQL` or `batch SQL ;; SQL`.
    async fn call(&mut self, line: &str) -> Value {
        let mut observed = match line.split_once(' ') {
            Some(("describe", sql)) => self.describe(sql).await,
            Some(("batch", all)) => self.batch(&all.split(" ;; ").collect::<Vec<_>>()).await,
            _ => {
                let (sql, values) = line.split_once(" <- ").unwrap_or((line, "[]"));
                self.execute(sql, &serde_json::from_str::<Vec<_>>(values).unwrap()).await
            }
        };
        observed["autocommit"] = self.is_autocommit().await.into();
        observed
    }
}

pub fn failure(code: impl Into<Value>, message: &str) -> Value {
    json!({"code": code.into(), "error": message})
}

/// A real as text, because JSON has no infinity and its parser may round.
pub fn real(value: f64) -> Value {
    json!({"real": format!("{value:?}")})
}

/// Whether `sql` is an `INSERT`, `UPDATE` or `DELETE`. After others, SQLite still has the count of an earlier one.
pub fn changes_rows(sql: &str) -> bool {
    let sql = sql.split_once("/* main */ ").map_or(sql, |(_, main)| main);
    ["INSERT", "REPLACE", "UPDATE", "DELETE"].iter().any(|verb| sql.starts_with(verb))
}
