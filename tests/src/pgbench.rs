//! Transactions in the manner of pgbench, for benchmarks and as a load during upgrades.

use http::Method;
use http_body_util::BodyExt;
use microcluster_client::Client;
use rand::random_range;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// The tables with their numbers of rows.
pub const TABLES: [(&str, i64); 3] = [("accounts", 400_000), ("tellers", 40), ("branches", 4)];
/// Returns 1 unless an update was lost, or a transaction was applied in part.
pub const IS_BALANCED: &str = "SELECT (SELECT sum(balance) FROM accounts) = (SELECT sum(delta) FROM history)";

/// Every transaction updates and reads one account, and adds a row to the history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Workload {
    /// The query comes first, as with an ORM.
    ReadThenWrite,
    /// The update comes first.
    SimpleUpdate,
    /// Also updates a teller and a branch.
    TpcbLike,
}

/// The schema and its rows, for SQLite and PostgreSQL.
#[must_use]
pub fn schema() -> Vec<String> {
    let tables = TABLES.map(|(table, rows)| {
        format!(
            "CREATE TABLE {table} (id INTEGER PRIMARY KEY, balance INTEGER, filler TEXT);
             WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < {rows})
             INSERT INTO {table} SELECT i, 0, '{:84}' FROM n",
            ""
        )
    });
    let history =
        "CREATE TABLE history (teller INTEGER, branch INTEGER, account INTEGER, delta INTEGER, time TIMESTAMP)";
    tables.into_iter().chain([history.to_owned()]).collect()
}

impl Workload {
    /// The statements between `BEGIN` and `COMMIT`, with their parameters.
    pub fn statements<T: Copy>(self, [account, teller, branch]: [T; 3], delta: T) -> Vec<(&'static str, Vec<T>)> {
        let mut all = vec![
            ("UPDATE accounts SET balance = balance + ? WHERE id = ?", vec![delta, account]),
            ("SELECT balance FROM accounts WHERE id = ?", vec![account]),
        ];
        match self {
            Workload::ReadThenWrite => all.reverse(),
            Workload::SimpleUpdate => {}
            Workload::TpcbLike => all.extend([
                ("UPDATE tellers SET balance = balance + ? WHERE id = ?", vec![delta, teller]),
                ("UPDATE branches SET balance = balance + ? WHERE id = ?", vec![delta, branch]),
            ]),
        }
        all.push(("INSERT INTO history VALUES (?, ?, ?, ?, CURRENT_TIMESTAMP)", vec![teller, branch, account, delta]));
        all
    }

    /// The statements with random parameters.
    #[must_use]
    pub fn random(self) -> Vec<(&'static str, Vec<i64>)> {
        self.statements(TABLES.map(|(_, rows)| random_range(1..=rows)), random_range(-5_000..=5_000))
    }

    /// Runs one transaction through Hrana, as one batch or with a request for each statement.
    ///
    /// # Errors
    /// The response to the first request that fails.
    pub async fn through_hrana(self, member: &Client, is_batch: bool) -> Result<(), String> {
        let statement = |(sql, values): (&str, Vec<i64>)| {
            let args: Vec<_> =
                values.iter().map(|value| format!(r#"{{"type":"integer","value":"{value}"}}"#)).collect();
            format!(r#""stmt":{{"sql":"{sql}","args":[{}]}}"#, args.join(","))
        };
        let all = [vec![("BEGIN IMMEDIATE", vec![])], self.random(), vec![("COMMIT", vec![])]].concat();
        let requests: Vec<String> = if is_batch {
            let ok = |step: usize| json!({"type": "ok", "step": step});
            let failed = json!({"type": "not", "cond": ok(all.len() - 1)});
            let conditions = [Value::Null].into_iter().chain((0..all.len() - 1).map(ok)).chain([failed]);
            let steps = all.into_iter().chain([("ROLLBACK", vec![])]).map(statement).zip(conditions);
            let steps: Vec<_> =
                steps.map(|(step, condition)| format!(r#"{{{step},"condition":{condition}}}"#)).collect();
            vec![format!(r#"{{"type":"batch","batch":{{"steps":[{}]}}}}"#, steps.join(","))]
        } else {
            all.into_iter().map(|next| format!(r#"{{"type":"execute",{}}}"#, statement(next))).collect()
        };
        #[derive(Deserialize)]
        struct Stream {
            baton: Value,
        }
        let mut baton = Value::Null;
        for request in requests {
            let body = format!(r#"{{"baton":{baton},"requests":[{request}]}}"#);
            let response = member.query_raw(Method::POST, "/v2/pipeline", body).await.map_err(|e| e.to_string())?;
            let body = response.into_body().collect().await.map_err(|e| e.to_string())?.to_bytes();
            let text = String::from_utf8_lossy(&body);
            match serde_json::from_str::<Stream>(&text) {
                Ok(stream) if !text.contains(r#""message""#) => baton = stream.baton,
                _ => return Err(text.into_owned()),
            }
        }
        Ok(())
    }
}
