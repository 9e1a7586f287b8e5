//! sqlx as a client. `sqlx-reference` compiles the same code with sqlx's own driver.

use futures_util::TryStreamExt;
use serde_json::{Value, json};
use sqlx::sqlite::{SqliteColumn, SqliteRow};
use sqlx::{
    AssertSqlSafe, Column, Connection, Either, Executor, Row, SqlSafeStr, SqliteConnection, Statement, TypeInfo,
    ValueRef,
};

use crate::client::{Client, changes_rows, failure, real};

impl Client for SqliteConnection {
    async fn execute(&mut self, sql: &str, values: &[Value]) -> Value {
        run(self, sql, values).await.unwrap_or_else(error)
    }

    async fn describe(&mut self, sql: &str) -> Value {
        // A cached statement would keep the columns of an earlier schema.
        let unique = format!("/*{:?}*/ {sql}", std::time::Instant::now());
        self.prepare(AssertSqlSafe(unique).into_sql_str()).await.map_or_else(error, |statement| {
            json!({"columns": columns(statement.columns()), "parameters": statement.parameters().unwrap().right()})
        })
    }

    async fn batch(&mut self, statements: &[&str]) -> Value {
        let all = async {
            let (mut transaction, mut results) = (self.begin().await?, Vec::new());
            for sql in statements {
                let mut savepoint = transaction.begin().await?;
                results.push(run(&mut savepoint, sql, &[]).await?);
                savepoint.commit().await?;
            }
            transaction.commit().await.map(|()| json!({"results": results}))
        };
        all.await.unwrap_or_else(error)
    }

    /// sqlx knows only the transactions of `begin()`.
    async fn is_autocommit(&mut self) -> bool {
        run(self, "BEGIN", &[]).await.is_ok() && run(self, "ROLLBACK", &[]).await.is_ok()
    }
}

async fn run(connection: &mut SqliteConnection, sql: &str, values: &[Value]) -> sqlx::Result<Value> {
    let query = sqlx::query(AssertSqlSafe(sql)).persistent(false);
    let query = values.iter().fold(query, |query, value| match value {
        Value::Number(number) if number.is_i64() => query.bind(number.as_i64()),
        Value::Number(number) => query.bind(number.as_f64()),
        Value::Array(_) => query.bind(serde_json::from_value::<Vec<u8>>(value.clone()).unwrap()),
        _ => query.bind(value.as_str()),
    });
    let (mut observed, mut rows, mut steps) = (json!({}), Vec::new(), connection.fetch_many(query));
    while let Some(step) = steps.try_next().await? {
        match step {
            Either::Left(done) if changes_rows(sql) => {
                observed["counters"] = json!([done.rows_affected(), done.last_insert_rowid()]);
            }
            Either::Left(_) => {}
            Either::Right(row) => {
                observed["columns"] = columns(row.columns());
                rows.push((0..row.len()).map(|index| cell(&row, index)).collect::<Value>());
            }
        }
    }
    observed["rows"] = rows.into();
    Ok(observed)
}

fn columns(columns: &[SqliteColumn]) -> Value {
    columns.iter().map(|column| json!([column.name(), column.type_info().name()])).collect()
}

fn cell(row: &SqliteRow, index: usize) -> Value {
    let raw = row.try_get_raw(index).unwrap();
    match raw.type_info().name() {
        _ if raw.is_null() => Value::Null,
        "INTEGER" => row.get::<i64, _>(index).into(),
        "REAL" => real(row.get(index)),
        "TEXT" => row.get::<String, _>(index).into(),
        _ => row.get::<Vec<u8>, _>(index).into(),
    }
}

fn error(error: sqlx::Error) -> Value {
    match error.as_database_error() {
        Some(error) => failure(json!([error.code(), format!("{:?}", error.kind())]), error.message()),
        None => failure(Value::Null, &error.to_string()),
    }
}
