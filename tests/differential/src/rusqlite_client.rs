//! A connection with rusqlite's API as a client. Both rusqlite and the adapter compile this file.

use microcluster::db::rusqlite::types::ValueRef;
use microcluster::db::rusqlite::{self, params_from_iter};
use serde_json::{Value, json};

use super::{Connection, Statement};
use crate::client::{Client, changes_rows, failure};
use crate::through_session::{cell, parameter};

impl Client for Connection {
    async fn execute(&mut self, sql: &str, values: &[Value]) -> Value {
        run(self, sql, values).unwrap_or_else(error)
    }

    async fn describe(&mut self, sql: &str) -> Value {
        self.prepare(sql).map_or_else(error, |it| {
            let parameters: Value = (1..=it.parameter_count()).map(|number| it.parameter_name(number)).collect();
            json!({"columns": columns(&it), "parameters": parameters, "kind": [it.readonly(), it.is_explain() != 0]})
        })
    }

    async fn batch(&mut self, statements: &[&str]) -> Value {
        let all = self.transaction().and_then(|transaction| {
            let results = statements.iter().map(|sql| run(&transaction, sql, &[])).collect::<Result<Value, _>>()?;
            transaction.commit().map(|()| json!({"results": results}))
        });
        all.unwrap_or_else(error)
    }

    async fn is_autocommit(&mut self) -> bool {
        Connection::is_autocommit(self)
    }
}

fn run(connection: &Connection, sql: &str, values: &[Value]) -> rusqlite::Result<Value> {
    let mut statement = connection.prepare(sql)?;
    let count = statement.column_count();
    let convert = |stored: ValueRef<'_>| match stored {
        ValueRef::Text(bytes) if str::from_utf8(bytes).is_err() => json!({"text": bytes}),
        stored => cell(&stored.into()),
    };
    let (mut rows, mut cursor) = (Vec::new(), statement.query(params_from_iter(values.iter().map(parameter)))?);
    while let Some(row) = cursor.next()? {
        rows.push((0..count).map(|index| convert(row.get_ref_unwrap(index))).collect::<Value>());
    }
    drop(cursor);
    let counters = changes_rows(sql).then(|| (connection.changes(), connection.last_insert_rowid()));
    Ok(json!({"columns": columns(&statement), "rows": rows, "counters": counters}))
}

fn columns(statement: &Statement<'_>) -> Value {
    statement.columns().map(|column| json!([column.name(), column.decl_type()])).collect()
}

fn error(error: rusqlite::Error) -> Value {
    match error {
        rusqlite::Error::SqlInputError { msg, .. } => failure(1, &msg),
        error => failure(error.sqlite_extended_error_code().unwrap_or(1), &error.to_string()),
    }
}
