//! A stream of Hrana as a client.

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use microcluster::axum::body::{Body, to_bytes};
use microcluster::axum::http::Method;
use microcluster::db::{self, rusqlite::ffi};
use serde_json::{Value, json};

use crate::client::{Client, changes_rows, failure, real};
use crate::through_session::parameter;

const CODES: &[(&str, i32)] = &[
    ("SQLITE_ERROR", ffi::SQLITE_ERROR),
    ("SQLITE_MISMATCH", ffi::SQLITE_MISMATCH),
    ("SQLITE_READONLY", ffi::SQLITE_READONLY),
    ("SQLITE_CONSTRAINT_CHECK", ffi::SQLITE_CONSTRAINT_CHECK),
    ("SQLITE_CONSTRAINT_DATATYPE", ffi::SQLITE_CONSTRAINT_DATATYPE),
    ("SQLITE_CONSTRAINT_FOREIGNKEY", ffi::SQLITE_CONSTRAINT_FOREIGNKEY),
    ("SQLITE_CONSTRAINT_NOTNULL", ffi::SQLITE_CONSTRAINT_NOTNULL),
    ("SQLITE_CONSTRAINT_PRIMARYKEY", ffi::SQLITE_CONSTRAINT_PRIMARYKEY),
    ("SQLITE_CONSTRAINT_ROWID", ffi::SQLITE_CONSTRAINT_ROWID),
    ("SQLITE_CONSTRAINT_TRIGGER", ffi::SQLITE_CONSTRAINT_TRIGGER),
    ("SQLITE_CONSTRAINT_UNIQUE", ffi::SQLITE_CONSTRAINT_UNIQUE),
];

pub struct Stream {
    http: microcluster::client::Client,
    baton: Value,
    is_autocommit: bool,
}

impl Stream {
    pub fn new(http: microcluster::client::Client) -> Stream {
        Stream { http, baton: Value::Null, is_autocommit: true }
    }

    async fn send(&mut self, request: Value, convert: impl FnOnce(&Value) -> Value) -> Value {
        // That pragma needs a statement after it in the same request.
        let user = json!({"type": "execute", "stmt": {"sql": "SELECT 1"}});
        let user = request.to_string().contains("foreign_keys").then_some(user);
        let requests: Value = [request, json!({"type": "get_autocommit"})].into_iter().chain(user).collect();
        let body = json!({"baton": self.baton, "requests": requests});
        let response = self.http.query_raw(Method::POST, "/v3/pipeline", body.to_string()).await.unwrap();
        let body = to_bytes(Body::new(response.into_body()), usize::MAX).await.unwrap();
        let body: Value = serde_json::from_slice(&body).unwrap();
        assert!(body["results"].is_array(), "{body}");
        self.baton = body["baton"].clone();
        self.is_autocommit = body["results"][1]["response"]["is_autocommit"].as_bool().unwrap();
        let first = &body["results"][0];
        first.get("error").map_or_else(|| convert(&first["response"]["result"]), error)
    }
}

impl Client for Stream {
    async fn execute(&mut self, sql: &str, values: &[Value]) -> Value {
        let args: Value = values.iter().map(argument).collect();
        self.send(json!({"type": "execute", "stmt": {"sql": sql, "args": args}}), |it| result(sql, it)).await
    }

    async fn describe(&mut self, sql: &str) -> Value {
        let convert = |it: &Value| {
            let parameters = map(&it["params"], |parameter| parameter["name"].clone());
            json!({"columns": columns(it), "parameters": parameters, "kind": [it["is_readonly"], it["is_explain"]]})
        };
        self.send(json!({"type": "describe", "sql": sql}), convert).await
    }

    async fn batch(&mut self, statements: &[&str]) -> Value {
        let after = |step: usize| json!({"type": "ok", "step": step});
        let step = |condition: Value, sql: &str| json!({"condition": condition, "stmt": {"sql": sql}});
        let mut steps = vec![step(Value::Null, "BEGIN")];
        steps.extend(statements.iter().chain(&["COMMIT"]).enumerate().map(|(index, sql)| step(after(index), sql)));
        steps.push(step(json!({"type": "not", "cond": after(statements.len() + 1)}), "ROLLBACK"));
        let convert = |it: &Value| {
            let results = statements.iter().zip(1..).map(|(sql, index)| result(sql, &it["step_results"][index]));
            let first_error = it["step_errors"].as_array().unwrap().iter().find(|error| !error.is_null());
            first_error.map_or_else(|| json!({"results": results.collect::<Value>()}), error)
        };
        self.send(json!({"type": "batch", "batch": {"steps": steps}}), convert).await
    }

    async fn is_autocommit(&mut self) -> bool {
        self.is_autocommit
    }
}

fn argument(value: &Value) -> Value {
    match parameter(value) {
        db::Value::Null => json!({"type": "null"}),
        db::Value::Integer(integer) => json!({"type": "integer", "value": integer.to_string()}),
        db::Value::Real(number) => json!({"type": "float", "value": number}),
        db::Value::Text(text) => json!({"type": "text", "value": text}),
        db::Value::Blob(bytes) => json!({"type": "blob", "base64": STANDARD_NO_PAD.encode(bytes)}),
    }
}

fn cell(cell: &Value) -> Value {
    match cell["type"].as_str().unwrap() {
        "integer" => integer(&cell["value"]).into(),
        "float" => real(cell["value"].as_f64().unwrap()),
        "blob" => STANDARD_NO_PAD.decode(cell["base64"].as_str().unwrap().trim_end_matches('=')).unwrap().into(),
        _ => cell["value"].clone(),
    }
}

fn integer(text: &Value) -> i64 {
    text.as_str().map_or(0, |text| text.parse().unwrap())
}

fn result(sql: &str, it: &Value) -> Value {
    let counters = changes_rows(sql).then(|| (&it["affected_row_count"], integer(&it["last_insert_rowid"])));
    json!({"columns": columns(it), "rows": map(&it["rows"], |row| map(row, cell)), "counters": counters})
}

fn columns(result: &Value) -> Value {
    map(&result["cols"], |column| json!([column["name"], column["decltype"]]))
}

fn map(list: &Value, convert: impl Fn(&Value) -> Value) -> Value {
    list.as_array().unwrap().iter().map(convert).collect()
}

fn error(error: &Value) -> Value {
    let known = CODES.iter().find(|(name, _)| error["code"] == *name);
    failure(known.map_or(error["code"].clone(), |(_, code)| json!(code)), error["message"].as_str().unwrap())
}
