//! The SDK's session as a client.

use microcluster::db::{self, Column, Session, SessionError, Statement, StatementResult};
use serde_json::{Value, json};

use crate::client::{Client, changes_rows, failure, real};

impl Client for Session {
    async fn execute(&mut self, sql: &str, values: &[Value]) -> Value {
        let values: Vec<_> = values.iter().map(parameter).collect();
        Session::execute(self, sql, values).await.map_or_else(error, |it| result(sql, &it))
    }

    async fn describe(&mut self, sql: &str) -> Value {
        Session::describe(self, sql).await.map_or_else(error, |it| {
            let kind = [it.is_read_only, it.is_explain];
            json!({"columns": columns(&it.columns), "parameters": it.parameters, "kind": kind})
        })
    }

    async fn batch(&mut self, statements: &[&str]) -> Value {
        let all = Session::batch(self, statements.iter().map(|sql| Statement::new(*sql)).collect()).await;
        all.map_or_else(
            error,
            |all| json!({"results": statements.iter().zip(&all).map(|(sql, it)| result(sql, it)).collect::<Value>()}),
        )
    }

    async fn is_autocommit(&mut self) -> bool {
        Session::is_autocommit(self)
    }
}

pub fn parameter(value: &Value) -> db::Value {
    match value {
        Value::Number(number) => number.as_i64().map_or(number.as_f64().into(), db::Value::Integer),
        Value::Array(_) => db::Value::Blob(serde_json::from_value(value.clone()).unwrap()),
        _ => value.as_str().into(),
    }
}

pub fn cell(value: &db::Value) -> Value {
    match value {
        db::Value::Null => Value::Null,
        db::Value::Integer(integer) => json!(integer),
        db::Value::Real(number) => real(*number),
        db::Value::Text(text) => json!(text),
        db::Value::Blob(bytes) => json!(bytes),
    }
}

fn result(sql: &str, result: &StatementResult) -> Value {
    let rows: Value = result.rows.iter().map(|row| row.iter().map(cell).collect::<Value>()).collect();
    let counters = changes_rows(sql).then_some((result.rows_affected, result.last_insert_rowid));
    json!({"columns": columns(&result.columns), "rows": rows, "counters": counters})
}

fn columns(columns: &[Column]) -> Value {
    columns.iter().map(|column| json!([column.name, column.declared_type])).collect()
}

fn error(error: SessionError) -> Value {
    failure(error.code(), &error.to_string())
}
