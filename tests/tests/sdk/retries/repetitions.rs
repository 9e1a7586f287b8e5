//! Which requests are the same, and on which routes `Client::once` works.

use http_body_util::BodyExt;
use serde_json::json;

use super::*;

#[tokio::test]
async fn json_that_differs_only_in_its_layout_is_the_same_request() {
    let (cluster, _) = start(1, |builder| builder).await;
    let send = async |key: &str, body: &'static str| {
        let client = with_header(&cluster.member(0).client(), "idempotency-key", key);
        let response = client.query_raw(Method::POST, "/1.0/echo", body).await.unwrap();
        let status = response.status().as_u16();
        let envelope: Value = serde_json::from_slice(&response.collect().await.unwrap().to_bytes()).unwrap();
        (status, envelope["metadata"].clone())
    };
    let first = r#"{"size": 1.0, "pool": "fast"}"#;
    for body in [first, r#"{"pool":"fast","size":1.0}"#] {
        assert_eq!(send("a", body).await, (200, json!(first)), "the handler gets the first client's bytes");
    }
    assert_eq!(send("a", r#"{"size": 1, "pool": "fast"}"#).await.0, 422);
    for (body, status) in [(r#"{"a":1,"a":2}"#, 200), (r#"{"a":1,"a":2}"#, 200), (r#"{"a":2,"a":1}"#, 422)] {
        assert_eq!(send("duplicates", body).await.0, status, "{body}");
    }
}

#[tokio::test]
async fn once_also_works_on_idempotent_routes_and_for_sql() {
    let (cluster, _) = start(2, |builder| builder).await;
    let client = cluster.member(0).client();
    assert_eq!(post(&client, "harmless", "a", "x").await.unwrap(), 1);
    let sql = async |path, key: &str, query: &str| {
        client.once().key(key).query::<Value>(Method::POST, path, json!({ "query": query })).await
    };
    for path in ["/core/internal/sql", "/core/internal/sql?target=n2", "/core/control/sql"] {
        sql(path, "a", &insert("NULL")).await.unwrap();
        assert_fails(sql(path, "a", "DELETE FROM items").await, 422, "a new key may repeat");
    }
    let large = "INSERT INTO items (name) VALUES (hex(zeroblob(5000))) RETURNING name";
    sql("/core/internal/sql", "large", large).await.unwrap();
    assert_outcome(sql("/core/internal/sql", "large", large).await, 500, Outcome::FinishedWithoutBody, "was applied");
    assert_eq!(count(cluster.member(0), "items").await, 2);
    let keyless = with_header(&client, "microcluster-require-key", "1");
    let keyless = keyless.query::<Value>(Method::POST, "/core/internal/sql", json!({ "query": "DELETE FROM items" }));
    assert_fails(keyless.await, 400, "needs an Idempotency-Key");
}
