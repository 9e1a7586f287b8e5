//! Deeply nested objects: every stored object can be read back, including those from earlier releases.

use microcluster::testing::eventually;
use microcluster_apiserver::Limits;
use serde_json::{Value, json};

use crate::members::{DEFINITIONS, definition};
use crate::watches::start;

const NOTES: &str = "/apis/notes.example/v1/namespaces/a/notes";
const JSON: &str = "application/json";
const JSON_PATCH: &str = "application/json-patch+json";

fn note(name: &str, text: Value) -> Value {
    json!({"apiVersion": "notes.example/v1", "kind": "Note", "metadata": {"name": name}, "text": text})
}

fn nested(levels: usize) -> String {
    format!("{}1{}", r#"{"a":"#.repeat(levels), "}".repeat(levels))
}

#[tokio::test(flavor = "multi_thread")]
async fn no_request_stores_a_value_that_is_too_deep() {
    let (_cluster, api) = start(Limits::default()).await;
    assert_eq!(api.call("POST", DEFINITIONS, definition("notes", "Note")).await.0, 201);
    assert_eq!(api.call("POST", NOTES, note("n", json!({"a": {}}))).await.0, 201);
    let path = format!("{NOTES}/n");
    // Each copy doubles the depth: 2 to the power of 14 in the end.
    let copy = |power: u32| json!({"op": "copy", "from": "/text", "path": format!("/text{}", "/a".repeat(1 << power))});
    let copies: Value = (0..14).map(copy).collect();
    assert_eq!(api.exchange("PATCH", &path, [JSON_PATCH, JSON], copies.to_string()).await.0, 422);
    for (levels, status) in [(99, 200), (100, 400), (127, 400), (100_000, 400)] {
        let body = format!(
            r#"{{"apiVersion":"notes.example/v1","kind":"Note","metadata":{{"name":"n"}},"text":{}}}"#,
            nested(levels)
        );
        let apply = format!("{path}?fieldManager=me&force=true");
        let types = ["application/apply-patch+yaml", JSON];
        assert_eq!(api.exchange("PATCH", &apply, types, body.clone()).await.0, status, "apply {levels}");
        let merge = ["application/merge-patch+json", JSON];
        assert_eq!(api.exchange("PATCH", &path, merge, body.clone()).await.0, status, "merge {levels}");
        let other = body.replace(r#""name":"n""#, &format!(r#""name":"n{levels}""#));
        let created = if status == 200 { 201 } else { status };
        assert_eq!(api.exchange("POST", NOTES, [JSON; 2], other).await.0, created, "create {levels}");
    }
    // With the record of its owners, the deepest object can be sent back as it is.
    let (_, stored) = api.call("GET", &path, Value::Null).await;
    assert!(stored["metadata"]["managedFields"].is_array());
    assert_eq!(api.call("PUT", &path, stored).await.0, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn objects_that_were_stored_too_deep_are_in_the_way_of_nobody() {
    let (cluster, api) = start(Limits::default()).await;
    assert_eq!(api.call("POST", DEFINITIONS, definition("notes", "Note")).await.0, 201);
    let names = ["kept", "old", "older"];
    for name in names {
        assert_eq!(api.call("POST", NOTES, note(name, json!("deep"))).await.0, 201);
    }
    // As earlier releases have stored them. SQLite reads a thousand levels.
    let database = cluster.member(0).state().database().expect("the database");
    for (name, levels) in [("old", 200), ("older", 5_000)] {
        let sql = "UPDATE apiserver_objects SET body = replace(body, '\"deep\"', ?1), \
                   version = (SELECT max(version) FROM apiserver_changes) + 1 WHERE name = ?2";
        database.execute(sql, (nested(levels), name)).await.expect("the object");
    }
    let list = api.call("GET", NOTES, Value::Null).await.1;
    assert_eq!(list["items"].as_array().map(Vec::len), Some(3));
    let table = [JSON, "application/json;as=Table;v=v1;g=meta.k8s.io"];
    assert_eq!(api.exchange("GET", NOTES, table, "").await.0, 200);
    for name in names {
        let path = format!("{NOTES}/{name}");
        let finalizer = json!({"metadata": {"finalizers": ["a.example/wait"]}}).to_string();
        let merge = ["application/merge-patch+json", JSON];
        assert_eq!(api.exchange("PATCH", &path, merge, finalizer).await.0, 200, "{name}");
        let without = json!({"metadata": {"finalizers": null}}).to_string();
        assert_eq!(api.exchange("PATCH", &path, merge, without).await.0, 200, "{name}");
    }
    let sql = "UPDATE apiserver_objects SET body = replace(body, '\"name\"', ?1 || '\"name\"'), \
               version = (SELECT max(version) FROM apiserver_changes) + 1 WHERE name = 'older'";
    database.execute(sql, [format!(r#""deep":{},"#, nested(5_000))]).await.expect("the object");
    assert_eq!(api.call("DELETE", "/api/v1/namespaces/a", Value::Null).await.0, 200);
    eventually("the namespace goes", async || match api.call("GET", "/api/v1/namespaces/a", Value::Null).await {
        (404, _) => Ok(()),
        (_, namespace) => Err(namespace.to_string()),
    })
    .await;
}
