//! Tests the protocol against in-process clusters. `.ci/drivers` tests real drivers.
#![allow(clippy::unwrap_used)]

#[path = "protocol/discarded_state.rs"]
mod discarded_state;
#[path = "protocol/large_results.rs"]
mod large_results;
#[path = "protocol/schema_tools.rs"]
mod schema_tools;
#[path = "protocol/stalled_reads.rs"]
mod stalled_reads;

use std::time::Duration;

use microcluster::axum::body::{Body, to_bytes};
use microcluster::axum::http::Method;
use microcluster::client::{Client, Fingerprint, Secret, ServerTrust, SqlPermissions, UserRequest};
use microcluster::db::WriteTimeouts;
use microcluster::testing::{Cluster, eventually};
use microcluster::{Builder, Name};
use microcluster_hrana::Hrana;
use serde_json::{Value, json};

const LONG: Duration = Duration::from_mins(10);
const DUPLICATE_KEY: &str = "SQLITE_CONSTRAINT_PRIMARYKEY";
const CLOSED: &str = "TRANSACTION_CLOSED";

/// A cluster whose group `shop` may write `items`. Only a test's own timeouts can expire.
async fn start(size: usize, hrana: Hrana, more: impl Fn(Builder) -> Builder + Send + Sync + 'static) -> Cluster {
    let cluster = Cluster::start(size, move |builder| {
        let schema = ["CREATE TABLE items (id INTEGER PRIMARY KEY, value ANY) STRICT; CREATE TABLE secrets (value)"];
        let timeouts = WriteTimeouts::default().idle(LONG).execution(LONG);
        more(builder.schema(schema).write_timeouts(timeouts).module(hrana.clone()))
    })
    .await;
    let permissions = SqlPermissions::default().write(["items".parse().unwrap()]);
    cluster.member(0).client().grant_sql("shop", &permissions).await.unwrap();
    cluster
}

fn patient() -> Hrana {
    Hrana::new().with_version_1().stream_timeout(LONG)
}

async fn token(cluster: &Cluster, user: &str) -> Secret {
    let mut request = UserRequest::token(user.parse().unwrap());
    request.groups = vec!["shop".parse().unwrap()];
    cluster.member(0).client().add_user(&request).await.unwrap()
}

struct Driver(Client);

impl Driver {
    fn new(cluster: &Cluster, member: usize, token: &Secret) -> Driver {
        let member = cluster.member(member);
        let trust = ServerTrust::Pinned(Fingerprint::of_pem(&member.state().cluster_certificate().unwrap()).unwrap());
        Driver(Client::tls(member.address(), None, &trust).unwrap().bearer(token.clone()))
    }

    async fn post(&self, path: &str, body: impl ToString) -> (u16, String) {
        let response = self.0.query_raw(Method::POST, path, body.to_string()).await.unwrap();
        let status = response.status().as_u16();
        let body = to_bytes(Body::new(response.into_body()), usize::MAX).await.unwrap();
        (status, String::from_utf8(body.into()).unwrap())
    }

    /// A user who may change the schema of all the application's tables.
    async fn owner(cluster: &Cluster) -> Driver {
        let permissions = SqlPermissions::default().schema(["*".parse().unwrap()]);
        cluster.member(0).client().grant_sql("shop", &permissions).await.unwrap();
        Driver::new(cluster, 0, &token(cluster, "ann").await)
    }

    /// The response of a pipeline, or its error with the HTTP status.
    async fn send(&self, baton: &Value, requests: Value) -> Value {
        self.call("/v3/pipeline", json!({"baton": baton, "requests": requests})).await
    }

    async fn call(&self, path: &str, body: impl ToString) -> Value {
        let (status, body) = self.post(path, body).await;
        let mut body: Value = serde_json::from_str(&body).unwrap();
        body["status"] = status.into();
        body
    }

    async fn run(&self, baton: &Value, statements: &[&str]) -> Value {
        self.send(baton, statements.iter().map(|sql| execute(sql)).collect()).await
    }

    /// Opens a transaction that has deleted all items, and returns its baton.
    async fn lock(&self) -> Value {
        let response = self.run(&Value::Null, &["BEGIN IMMEDIATE", "DELETE FROM items"]).await;
        assert_eq!(codes(&response), ["ok", "ok"]);
        response["baton"].clone()
    }
}

fn execute(sql: &str) -> Value {
    json!({"type": "execute", "stmt": {"sql": sql}})
}

/// The steps with which drivers send an atomic batch.
fn atomic(statements: &[&str]) -> Value {
    let mut steps = vec![json!({"stmt": {"sql": "BEGIN IMMEDIATE"}})];
    for sql in statements.iter().chain(&["COMMIT"]) {
        steps.push(json!({"condition": {"type": "ok", "step": steps.len() - 1}, "stmt": {"sql": sql}}));
    }
    let condition = json!({"type": "not", "cond": {"type": "ok", "step": steps.len() - 1}});
    steps.push(json!({"condition": condition, "stmt": {"sql": "ROLLBACK"}}));
    json!({"type": "batch", "batch": {"steps": steps}})
}

/// "ok" or the error code of each request; for a failed pipeline, its status and code.
fn codes(response: &Value) -> Vec<String> {
    match response["results"].as_array() {
        Some(results) => results.iter().map(|result| result["error"]["code"].as_str().unwrap_or("ok").into()).collect(),
        None => vec![format!("{} {}", response["status"], response["code"].as_str().unwrap())],
    }
}

/// "ok", "skipped" or the error code of each step of a batch.
fn step_codes(batch: &Value) -> Vec<&str> {
    let steps = batch["step_results"].as_array().unwrap().iter().zip(batch["step_errors"].as_array().unwrap());
    steps
        .map(|(result, error)| error["code"].as_str().unwrap_or(if result.is_null() { "skipped" } else { "ok" }))
        .collect()
}

fn result(response: &Value, index: usize) -> &Value {
    &response["results"][index]["response"]["result"]
}

/// The first value of a request's first row.
fn scalar(response: &Value, index: usize) -> &Value {
    &result(response, index)["rows"][0][0]["value"]
}

#[tokio::test]
async fn serves_all_requests() {
    let cluster = start(1, patient(), |builder| builder).await;
    let driver = Driver::new(&cluster, 0, &token(&cluster, "ann").await);
    values_and_arguments(&driver).await;
    stored_sql_sequence_and_describe(&driver).await;
    batches(&driver).await;
    cursors(&driver).await;
    foreign_keys_stay_off_in_a_transaction(&driver).await;
    malformed_requests(&driver).await;
    version_1(&driver).await;
    for (path, status) in [("/v2", 200), ("/v3", 200), ("/v3-protobuf", 404)] {
        let untrusted = Driver::new(&cluster, 0, &"".into());
        assert_eq!(untrusted.0.query_raw(Method::GET, path, "").await.unwrap().status(), status);
    }
}

async fn values_and_arguments(driver: &Driver) {
    let values = json!([
        {"type": "null"},
        {"type": "integer", "value": "-9223372036854775808"},
        {"type": "float", "value": 0.1},
        {"type": "text", "value": "é\u{0}\""},
        {"type": "blob", "base64": "AP8"},
    ]);
    let statement = |sql, args: &Value, named: &[(&str, usize)]| {
        let named: Vec<_> = named.iter().map(|(name, index)| json!({"name": name, "value": values[index]})).collect();
        json!({"type": "execute", "stmt": {"sql": sql, "args": args, "named_args": named}, "unknown": 1})
    };
    let requests = json!([
        statement("SELECT ?, ?, ?, ?, ?", &values, &[]),
        statement("SELECT ?, :a, @b, :a", &json!([values[4], values[4]]), &[("a", 1), ("@b", 3)]),
        statement("SELECT ?", &json!([{"type": "blob", "base64": "AP8="}]), &[]),
        statement("SELECT :a, :b", &json!([]), &[("a", 0)]),
        statement("SELECT :a", &json!([]), &[("a", 0), ("b", 0)]),
        statement("SELECT ?", &values, &[]),
        {"type": "execute", "stmt": {"sql": "INSERT INTO items VALUES (7, 1) RETURNING id", "want_rows": false}},
        execute("INSERT INTO items VALUES (7, 2)"),
        {"type": "close"},
        execute("DELETE FROM items"),
    ]);
    let response = driver.send(&Value::Null, requests).await;
    let failed = ["ARGS_INVALID", "ARGS_INVALID", "SQLITE_ERROR", "ok", DUPLICATE_KEY, "ok", "STREAM_CLOSED"];
    assert_eq!(codes(&response)[3..], failed);
    assert_eq!(result(&response, 0)["rows"], json!([values]));
    assert_eq!(result(&response, 1)["rows"], json!([[values[4], values[1], values[3], values[1]]]));
    assert_eq!(result(&response, 2)["rows"], json!([[values[4]]]));
    let cols = json!([{"name": "id", "decltype": "INTEGER"}]);
    let duration = result(&response, 6)["query_duration_ms"].as_f64().filter(|duration| *duration > 0.0).unwrap();
    let inserted = json!({
        "cols": cols, "rows": [], "affected_row_count": 1, "last_insert_rowid": "7",
        "rows_read": 1, "rows_written": 1, "query_duration_ms": duration,
    });
    assert_eq!((result(&response, 6), &response["baton"]), (&inserted, &Value::Null));

    let infinity = r#"{"type":"float","value":-1e999}"#;
    let body = format!(r#"{{"requests":[{{"type":"execute","stmt":{{"sql":"SELECT ?","args":[{infinity}]}}}}]}}"#);
    assert!(driver.post("/v2/pipeline", body).await.1.contains(infinity));

    let cut = r#"{"sql":"SELECT ? || '\ud83c'","args":[{"type":"text","value":"\udf75\\ud83c\ud83c\ud83c\udf75"}]}"#;
    let response = driver.call("/v2/pipeline", format!(r#"{{"requests":[{{"type":"execute","stmt":{cut}}}]}}"#)).await;
    assert_eq!(scalar(&response, 0), "\u{fffd}\\ud83c\u{fffd}\u{1f375}\u{fffd}");
    let unbound = driver.run(&Value::Null, &["EXPLAIN QUERY PLAN SELECT ?, :a", "SELECT ?"]).await;
    assert_eq!(codes(&unbound), ["ok", "SQLITE_ERROR"]);
}

async fn version_1(driver: &Driver) {
    let statements = ["BEGIN", "DELETE FROM items", "SELECT x", "COMMIT"];
    let series = json!({"batch": {"steps": statements.map(|sql| json!({"stmt": {"sql": sql}}))}});
    assert_eq!(codes(&driver.call("/v1/batch", series).await), ["400 SQLITE_ERROR"]);
    let response = driver.call("/v1/batch", atomic(&statements[1..3])).await;
    assert_eq!(step_codes(&response["result"]), ["ok", "ok", "SQLITE_ERROR", "skipped", "ok"]);
    assert_eq!(codes(&driver.call("/v1/execute", execute("SELECT * FROM secrets")).await), ["400 FORBIDDEN"]);

    let args = json!([{"type": "real", "value": 0.5}, {"type": "blob", "value": "AP8="}]);
    let query = json!({"stmt": {"sql": "SELECT count(*), ?, ? FROM items", "args": args}});
    let row = json!([
        {"type": "integer", "value": "2"},
        {"type": "float", "value": 0.5},
        {"type": "blob", "base64": "AP8", "value": "AP8="},
    ]);
    assert_eq!(driver.call("/v1/execute", query).await["result"]["rows"][0], row);
}

async fn stored_sql_sequence_and_describe(driver: &Driver) {
    let store = |id, sql: &str| json!({"type": "store_sql", "sql_id": id, "sql": sql});
    let requests =
        json!([store(1, "SELECT id FROM items WHERE id > :least"), store(1, ""), store(2, &" ".repeat(600_000))]);
    let response = driver.send(&Value::Null, requests).await;
    assert_eq!(codes(&response), ["ok", "SQL_ID_IN_USE", "SQL_STORE_FULL"]);
    let requests = json!([
        {"type": "describe", "sql_id": 1},
        {"type": "close_sql", "sql_id": 1},
        {"type": "execute", "stmt": {"sql_id": 1}},
        {"type": "sequence", "sql": "DELETE FROM items; INSERT INTO items VALUES (1, 1); SELECT x; DELETE FROM items"},
        execute("SELECT count(*) FROM items"),
    ]);
    let response = driver.send(&response["baton"], requests).await;
    assert_eq!(codes(&response), ["ok", "ok", "SQL_NOT_FOUND", "SQLITE_ERROR", "ok"]);
    let cols = json!([{"name": "id", "decltype": "INTEGER"}]);
    let description = json!({"params": [{"name": ":least"}], "cols": cols, "is_explain": false, "is_readonly": true});
    assert_eq!((result(&response, 0), scalar(&response, 4)), (&description, &json!("1")));
}

async fn batches(driver: &Driver) {
    let (ok, failed) = (json!({"type": "ok", "step": 0}), json!({"type": "error", "step": 1}));
    let step = |condition: Value| json!({"condition": condition, "stmt": {"sql": "SELECT 1"}});
    let steps = json!([
        {"stmt": {"sql": "BEGIN"}},
        {"stmt": {"sql": "SELECT x"}},
        step(json!({"type": "is_autocommit"})),
        step(json!({"type": "and", "conds": [ok, failed]})),
        step(json!({"type": "and", "conds": [ok, {"type": "not", "cond": failed}]})),
        step(json!({"type": "or", "conds": [{"type": "ok", "step": 2}, {"type": "error", "step": 2}]})),
    ]);
    let requests = json!([
        atomic(&["INSERT INTO items VALUES (2, 2)", "SELECT count(*) FROM items"]),
        atomic(&["DELETE FROM items WHERE id = 2 RETURNING id", "INSERT INTO items VALUES (1, 1)", "SELECT 1"]),
        execute("SELECT count(*) FROM items"),
        {"type": "batch", "batch": {"steps": steps}},
        {"type": "get_autocommit"},
        {"type": "close"},
    ]);
    let response = driver.send(&Value::Null, requests).await;
    assert_eq!(step_codes(result(&response, 0)), ["ok", "ok", "ok", "ok", "skipped"]);
    assert_eq!(result(&response, 0)["step_results"][2]["rows"][0][0]["value"], "2");
    assert_eq!(step_codes(result(&response, 1)), ["ok", "ok", DUPLICATE_KEY, "skipped", "skipped", "ok"]);
    assert_eq!(result(&response, 1)["step_results"][1]["rows"][0][0]["value"], "2");
    assert_eq!(scalar(&response, 2), "2");
    assert_eq!(step_codes(result(&response, 3)), ["ok", "SQLITE_ERROR", "skipped", "ok", "skipped", "skipped"]);
    assert_eq!(response["results"][4]["response"]["is_autocommit"], false);
}

async fn cursors(driver: &Driver) {
    let steps = json!([
        {"stmt": {"sql": "SELECT id FROM items ORDER BY id"}},
        {"condition": {"type": "error", "step": 0}, "stmt": {"sql": "SELECT 1"}},
        {"stmt": {"sql": "SELECT x"}},
    ]);
    let (_, body) = driver.post("/v3/cursor", json!({"baton": null, "batch": {"steps": steps}})).await;
    let lines: Vec<Value> = body.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let types: Vec<_> = lines[1..].iter().map(|line| line["type"].as_str().unwrap()).collect();
    assert_eq!(types, ["step_begin", "row", "row", "step_end", "step_error"]);
    assert_eq!((&lines[3]["row"], &lines[5]["step"]), (&json!([{"type": "integer", "value": "2"}]), &json!(2)));
    assert_eq!(codes(&driver.run(&lines[0]["baton"], &["SELECT 1"]).await), ["ok"]);
}

async fn foreign_keys_stay_off_in_a_transaction(driver: &Driver) {
    let (off, on, show) = ("PRAGMA foreign_keys=OFF", "PRAGMA foreign_keys=ON", "PRAGMA foreign_keys");
    let response = driver.run(&Value::Null, &[off, "BEGIN", on, show, "COMMIT", on, show]).await;
    assert_eq!([scalar(&response, 3), scalar(&response, 6)], ["0", "1"]);
    let batch = atomic(&[on, "UPDATE items SET value = 0"]);
    let response =
        driver.send(&Value::Null, json!([execute(off), batch, execute(show), execute(on), execute(show)])).await;
    assert_eq!([scalar(&response, 2), scalar(&response, 4)], ["0", "1"]);
}

async fn malformed_requests(driver: &Driver) {
    let with_argument = |value: Value| json!({"type": "execute", "stmt": {"sql": "SELECT ?", "args": [value]}});
    let with_condition = |condition: &str| {
        format!(r#"{{"type":"batch","batch":{{"steps":[{{"condition":{condition},"stmt":{{"sql":""}}}}]}}}}"#)
    };
    let deep = format!(r#"{}{{"type":"is_autocommit"}}{}"#, r#"{"type":"not","cond":"#.repeat(5000), "}".repeat(5000));
    let requests = [
        "{".into(),
        json!({"type": "open_stream"}).to_string(),
        json!({"type": "execute"}).to_string(),
        json!({"type": "execute", "stmt": {"sql": "", "sql_id": 1}}).to_string(),
        with_argument(json!({"type": "integer", "value": "9223372036854775808"})).to_string(),
        with_argument(json!({"type": "float", "value": "NaN"})).to_string(),
        with_argument(json!({"type": "text"})).to_string(),
        with_argument(json!({"type": "blob", "base64": "*"})).to_string(),
        with_condition(r#"{"type":"ok","step":0}"#),
        with_condition(&deep),
        vec![r#"{"type":"close"}"#; 65_536].join(","),
    ];
    for request in requests {
        let body = format!(r#"{{"requests":[{},{request}]}}"#, execute("DELETE FROM items"));
        let (status, body) = driver.post("/v2/pipeline", body).await;
        let error: Value = serde_json::from_str(&body).unwrap();
        assert_eq!((status, &error["code"]), (400, &json!("REQUEST_INVALID")), "{request:.100}");
        assert!(error["message"].as_str().unwrap().starts_with("invalid request body: "), "{error}");
    }
    assert_eq!(scalar(&driver.run(&Value::Null, &["SELECT count(*) FROM items"]).await, 0), "2");
}

#[tokio::test]
async fn enforces_permissions_batons_and_limits() {
    let directory = tempfile::tempdir().unwrap();
    let log = directory.path().join("audit.log");
    let hrana = patient().streams_max(2).result_limit(10_000);
    let cluster = start(1, hrana, {
        let log = log.clone();
        move |builder| builder.audit_log(&log)
    })
    .await;
    let ann = Driver::new(&cluster, 0, &token(&cluster, "ann").await);
    let bob = Driver::new(&cluster, 0, &token(&cluster, "bob").await);
    let new = &Value::Null;

    assert_eq!(codes(&Driver::new(&cluster, 0, &"mcu_wrong".into()).run(new, &[]).await), ["401 UNAUTHORIZED"]);
    assert_eq!(codes(&ann.run(new, &["SELECT * FROM secrets", "DROP TABLE items"]).await), ["FORBIDDEN"; 2]);
    eventually("the denied statement is logged", async || {
        let text = std::fs::read_to_string(&log).unwrap_or_default();
        text.lines().any(|line| line.contains(r#""denied":"#) && line.contains(r#""ann""#)).then_some(()).ok_or(text)
    })
    .await;

    assert_eq!(codes(&ann.run(&json!("guess"), &[]).await), ["400 BATON_INVALID"]);
    for (first, last) in [("SELECT 1", "SELECT 1"), ("BEGIN", "COMMIT")] {
        let baton = &ann.run(new, &[first]).await["baton"];
        assert_eq!(codes(&bob.run(baton, &[last]).await), ["400 BATON_INVALID"]);
        assert_eq!(codes(&ann.run(baton, &[last]).await), ["ok"]);
        assert_eq!(codes(&ann.run(baton, &[last]).await), ["400 STREAM_EXPIRED"]);
    }

    let half = "SELECT zeroblob(4000)";
    let insert = "INSERT INTO items VALUES (1, zeroblob(4000)) RETURNING value";
    let response = ann.run(new, &["SELECT zeroblob(20000)", half, half, insert, "SELECT count(*) FROM items"]).await;
    assert_eq!(codes(&response), ["RESPONSE_TOO_LARGE", "ok", "RESPONSE_TOO_LARGE", "RESULT_LOST", "ok"]);
    assert_eq!(scalar(&response, 4), "1");
    assert_eq!(codes(&ann.run(&response["baton"], &[half]).await), ["ok"]);

    let (first, _second) = (ann.run(new, &["BEGIN"]).await, ann.run(new, &["BEGIN"]).await);
    assert_eq!(codes(&ann.run(new, &["BEGIN"]).await), ["429 TOO_MANY_REQUESTS"]);
    assert_eq!(codes(&ann.send(new, json!([execute("SELECT 1"), {"type": "close"}])).await), ["ok", "ok"]);
    ann.run(&first["baton"], &["COMMIT"]).await;
    assert_eq!(codes(&ann.run(new, &["BEGIN"]).await), ["ok"]);
}

/// Waits for the write lock, and checks that no transaction has deleted the item.
async fn assert_rolled_back(cluster: &Cluster, member: usize) {
    let database = cluster.member(member).state().database().unwrap();
    let updated = eventually("the lock is released", async || database.execute("UPDATE items SET value = 1", ()).await);
    assert_eq!(updated.await, 1);
}

#[tokio::test]
async fn an_abandoned_transaction_releases_the_lock() {
    let short = Duration::from_millis(300);
    let idle_stream = start(1, Hrana::new().stream_timeout(short), |builder| builder).await;
    let timeouts = WriteTimeouts::default().idle(short);
    let idle_lock = start(1, patient(), move |builder| builder.write_timeouts(timeouts)).await;
    // A statement after the timeout must not run in autocommit mode.
    for cluster in &[idle_stream, idle_lock] {
        let driver = Driver::new(cluster, 0, &token(cluster, "ann").await);
        driver.run(&Value::Null, &["INSERT INTO items VALUES (1, 1)"]).await;
        let baton = &driver.run(&Value::Null, &["BEGIN IMMEDIATE", "DELETE FROM items"]).await["baton"];
        assert_rolled_back(cluster, 0).await;
        assert_eq!(codes(&driver.run(baton, &["DELETE FROM items", "DELETE FROM items", "COMMIT"]).await), [CLOSED; 3]);
        assert_rolled_back(cluster, 0).await;
    }
}

#[tokio::test]
async fn revocation_rolls_back_an_idle_transaction() {
    let cluster = start(1, patient(), |builder| builder).await;
    let admin = cluster.member(0).client();
    let ann = Driver::new(&cluster, 0, &token(&cluster, "ann").await);
    let bob = Driver::new(&cluster, 0, &token(&cluster, "bob").await);
    ann.run(&Value::Null, &["INSERT INTO items VALUES (1, 1)"]).await;

    // Revoking is a write, so the transactions cannot hold the lock yet.
    let (of_ann, of_bob) = (ann.run(&Value::Null, &["BEGIN"]).await, bob.run(&Value::Null, &["BEGIN"]).await);
    admin.remove_user(&"ann".parse::<Name>().unwrap()).await.unwrap();
    let successor = Driver::new(&cluster, 0, &token(&cluster, "ann").await);
    let response = successor.run(&of_ann["baton"], &["DELETE FROM items", "COMMIT"]).await;
    assert!(response["status"] != 200 || codes(&response) == [CLOSED; 2], "{response}");

    admin.grant_sql("shop", &SqlPermissions::default().read(["items".parse().unwrap()])).await.unwrap();
    let mut baton = of_bob["baton"].clone();
    eventually("the transaction is revoked", async || {
        let response = bob.run(&baton, &["SELECT 1"]).await;
        baton = response["baton"].clone();
        (codes(&response) != ["ok"]).then_some(()).ok_or(response)
    })
    .await;
    assert_eq!(codes(&bob.run(&Value::Null, &["DELETE FROM items"]).await), ["FORBIDDEN"]);
    assert_rolled_back(&cluster, 0).await;
}

#[tokio::test]
async fn any_member_continues_a_stream() {
    let mut cluster = start(3, patient(), |builder| builder).await;
    let token = token(&cluster, "ann").await;
    let leader = cluster.leader().await;
    let others = [(leader + 1) % 3, (leader + 2) % 3];
    let [first, second, third] = [leader, others[0], others[1]].map(|member| Driver::new(&cluster, member, &token));

    let response = second.run(&first.lock().await, &["INSERT INTO items VALUES (7, 1)", "SELECT * FROM secrets"]).await;
    assert_eq!(codes(&response), ["ok", "FORBIDDEN"]);
    // Forwarded, and still with the user's permissions.
    let response = third.run(&response["baton"], &["COMMIT", "SELECT * FROM secrets"]).await;
    assert_eq!(codes(&response), ["ok", "FORBIDDEN"]);
    let idle = &response["baton"];
    let response = first.run(&Value::Null, &["PRAGMA legacy_alter_table=ON"]).await;
    assert_eq!(scalar(&second.run(&response["baton"], &["PRAGMA legacy_alter_table"]).await, 0), "1");
    let pragmas = first.run(&Value::Null, &["PRAGMA foreign_keys=OFF", "PRAGMA query_only=ON", "SELECT 1"]).await;

    let locked = first.lock().await;
    cluster.member_mut(leader).kill();
    let lost = eventually("the member notices that its connection is closed", async || {
        let response = second.run(&locked, &["COMMIT"]).await;
        if response["status"] == 504 { Err(response) } else { Ok(response) }
    })
    .await;
    assert_eq!(codes(&lost), [CLOSED]);
    assert_rolled_back(&cluster, others[0]).await;
    let requests = json!([
        {"type": "get_autocommit"},
        {"type": "sequence", "sql": "DELETE FROM items"},
        {"type": "describe", "sql": "ROLLBACK"},
        atomic(&["DELETE FROM items"]),
    ]);
    let response = third.send(&lost["baton"], requests).await;
    assert_eq!(response["results"][0]["response"]["is_autocommit"], false);
    assert_eq!(codes(&response), ["ok", CLOSED, "ok", "ok"]);
    assert_eq!(step_codes(result(&response, 3)), [CLOSED, "skipped", "skipped", "ok"]);
    assert_eq!(scalar(&third.run(&response["baton"], &["SELECT count(*) FROM items"]).await, 0), "1");
    assert_eq!(scalar(&third.run(idle, &["SELECT last_insert_rowid()"]).await, 0), "7");
    // These pragmas outlast the member that has received them.
    let response = third.run(&pragmas["baton"], &["PRAGMA foreign_keys"]).await;
    assert_eq!(scalar(&response, 0), "0", "{response}");
    assert_eq!(codes(&second.run(&response["baton"], &["DELETE FROM items"]).await), ["SQLITE_READONLY"]);
}

#[tokio::test]
async fn dropping_a_table_keeps_the_rows_of_others() {
    let cluster = start(1, patient(), |builder| builder).await;
    let (driver, new) = (Driver::owner(&cluster).await, &Value::Null);
    let create = r#"CREATE TABLE "pa""rent" (id INTEGER PRIMARY KEY, up REFERENCES "pa""rent" ON DELETE CASCADE)"#;
    let (fill, drop) = (r#"INSERT INTO [pa"rent] VALUES (1, 1)"#, r#"/**/ drop table if exists main."PA""RENT";"#);

    for action in ["CASCADE", "SET NULL", "SET DEFAULT"] {
        let child = format!(r#"CREATE TABLE child (parent REFERENCES [pa"rent] ON DELETE {action})"#);
        assert_eq!(codes(&driver.run(new, &[create, &child, fill, "INSERT INTO child VALUES (1)"]).await), ["ok"; 4]);
        let response =
            driver.send(new, json!([execute(drop), {"type": "sequence", "sql": drop}, atomic(&[drop])])).await;
        assert_eq!(codes(&response), ["SQLITE_AUTH", "SQLITE_AUTH", "ok"], "{response}");
        assert_eq!(step_codes(result(&response, 2)), ["ok", "ok", "SQLITE_AUTH", "ok"], "{response}");
        assert!(response["results"][0].to_string().contains("/foreign-keys-off/"), "{response}");

        let rebuild = ["BEGIN", "PRAGMA foreign_keys=OFF", drop, create, fill, "COMMIT"];
        assert_eq!(codes(&driver.run(new, &rebuild).await), ["ok"; 6]);
        for sql in [drop, create, fill] {
            let body = json!({"requests": [execute(sql), {"type": "close"}]});
            assert_eq!(codes(&driver.call("/foreign-keys-off/v2/pipeline", body).await), ["ok"; 2], "{sql}");
        }
        assert_eq!(scalar(&driver.run(new, &["SELECT count(parent) FROM child"]).await, 0), "1");

        let deliberate = match action {
            "CASCADE" => ["DROP TABLE child", drop, drop],
            "SET NULL" => [drop, "DROP TABLE child", drop],
            _ => [r#"DELETE FROM [pa"rent]"#, drop, "DROP TABLE child"],
        };
        let response = driver.send(new, json!([atomic(&deliberate)])).await;
        assert_eq!(step_codes(result(&response, 0))[..5], ["ok"; 5], "{response}");
    }
}
