//! Results that exceed the limit of a response: a single query streams, and anything else names that way.

use microcluster::axum::body::{Body, to_bytes};
use microcluster::axum::http::Method;
use microcluster::client::{SqlRequest, SqlResponse};
use microcluster::testing::{Cluster, eventually};
use serde_json::{Value, json};

use super::{Driver, patient, start, token};

const ROWS: usize = 400;
/// 40 MB.
const LARGE: &str = "SELECT id, printf('%.100000c', value), changes() FROM items WHERE id > ?";

async fn filled(hrana: microcluster_hrana::Hrana) -> (Cluster, Driver) {
    let cluster = start(1, hrana, |builder| builder).await;
    let fill = "WITH RECURSIVE n(i) AS (VALUES (1) UNION ALL SELECT i + 1 FROM n LIMIT 400)
        INSERT INTO items SELECT i, 'a' FROM n";
    cluster.member(0).client().sql(&SqlRequest::new(fill)).await.unwrap();
    let driver = Driver::new(&cluster, 0, &token(&cluster, "ann").await);
    (cluster, driver)
}

fn cursor(baton: &Value, sql: &str) -> Value {
    let stmt = json!({"sql": sql, "args": [{"type": "integer", "value": "0"}]});
    json!({"baton": baton, "batch": {"steps": [{"stmt": stmt}]}})
}

fn entries(body: &str) -> Vec<Value> {
    body.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

#[tokio::test]
async fn a_cursor_streams_one_state_at_the_pace_of_its_client() {
    let (_cluster, driver) = filled(patient()).await;
    let inserted = driver.run(&Value::Null, &["INSERT INTO items VALUES (-7, 'a')"]).await;
    let request = cursor(&inserted["baton"], LARGE).to_string();
    let unread = driver.0.query_raw(Method::POST, "/v3/cursor", request).await.unwrap();
    driver.0.sql(&SqlRequest::new("UPDATE items SET value = 'b'; SELECT count(*) FROM items")).await.unwrap();

    let body = to_bytes(Body::new(unread.into_body()), usize::MAX).await.unwrap();
    let entries = entries(str::from_utf8(&body).unwrap());
    let [head, begin, rows @ .., end] = &entries[..] else { panic!("{} entries", entries.len()) };
    assert_eq!((&begin["cols"][0]["decltype"], &begin["cols"][2]["name"]), (&json!("INTEGER"), &json!("changes()")));
    assert_eq!(end, &json!({"type": "step_end", "affected_row_count": 0, "last_insert_rowid": "-7"}));
    assert_eq!(rows.len(), ROWS);
    let (integer, text) = (|n: usize| json!({"type": "integer", "value": n.to_string()}), "a".repeat(100_000));
    for (index, row) in rows.iter().enumerate() {
        let values = json!([integer(index + 1), {"type": "text", "value": text}, integer(1)]);
        assert!(*row == json!({"type": "row", "row": values}), "row {index}");
    }
    assert_eq!(super::codes(&driver.run(&head["baton"], &["SELECT 1"]).await), ["ok"]);
}

#[tokio::test]
async fn a_remaining_limit_holds_and_names_the_way_that_streams() {
    let (_cluster, driver) = filled(patient()).await;
    let in_transaction = driver.run(&Value::Null, &["BEGIN"]).await;
    let error = &entries(&driver.post("/v3/cursor", cursor(&in_transaction["baton"], LARGE)).await.1)[1]["error"];
    assert_eq!(error["code"], "RESPONSE_TOO_LARGE");
    assert!(error["message"].as_str().unwrap().contains("alone to /v3/cursor"), "{error}");

    let (_cluster, driver) = filled(patient().result_limit(10_000)).await;
    let error = &entries(&driver.post("/v3/cursor", cursor(&Value::Null, LARGE)).await.1)[1]["error"];
    assert_eq!(error["code"], "RESPONSE_TOO_LARGE");
    assert!(!error["message"].as_str().unwrap().contains("cursor"), "{error}");
}

#[tokio::test]
async fn a_cursor_that_fails_after_its_start_is_aborted() {
    let (_cluster, driver) = filled(patient()).await;
    let failing = LARGE.replace("changes()", "abs(-9223372036854775807 - (id = 400))");
    let response = driver.0.query_raw(Method::POST, "/v3/cursor", cursor(&Value::Null, &failing).to_string()).await;
    let response = response.unwrap();
    assert_eq!(response.status(), 200);
    assert!(to_bytes(Body::new(response.into_body()), usize::MAX).await.is_err());
}

#[tokio::test]
async fn a_revocation_stops_a_stream() {
    let (cluster, driver) = filled(patient()).await;
    let endless = "WITH RECURSIVE n(i) AS (VALUES (1) UNION ALL SELECT i + 1 FROM n)
        SELECT printf('%.100000c', 'a') FROM n WHERE i > ?";
    let request = SqlRequest::new(endless).with_parameters(vec![json!(0)]);
    let SqlResponse::Streamed(mut rows) = driver.0.sql_stream(&request).await.unwrap() else { panic!("not streamed") };
    rows.next().await.unwrap().unwrap();
    // Another connection, because the unread rows fill the window of the first.
    let other = Driver::new(&cluster, 0, &token(&cluster, "bob").await);
    let cursor = other.0.query_raw(Method::POST, "/v3/cursor", cursor(&Value::Null, endless).to_string()).await;

    let admin = cluster.member(0).client();
    assert_eq!(admin.running_statements().await.unwrap().len(), 2);
    admin.remove_user(&"ann".parse().unwrap()).await.unwrap();
    admin.revoke_sql("shop").await.unwrap();
    while rows.next().await.expect("an error before the end").is_ok() {}
    assert!(to_bytes(Body::new(cursor.unwrap().into_body()), usize::MAX).await.is_err());
    eventually("both reads are over", async || {
        admin.running_statements().await.unwrap().is_empty().then_some(()).ok_or("a read is running")
    })
    .await;
}
