//! Behaviour that existing Kubernetes clients and operators rely on.

use microcluster::client::Message;
use microcluster::testing::eventually;
use microcluster_apiserver::Limits;
use serde_json::{Value, json};

use crate::members::DEFINITIONS;
use crate::watches::start;

const JSON: &str = "application/json";
const MAPS: &str = "/api/v1/namespaces/a/configmaps";

fn map(name: &str, version: Option<&str>, value: &str) -> Value {
    json!({
        "apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name, "resourceVersion": version},
        "data": {"x": value},
    })
}

fn box_definition(size: Value) -> Value {
    let spec = json!({"type": "object", "properties": {"size": size, "note": {"type": "string"}}});
    let status = json!({"type": "object", "properties": {"ok": {"type": "boolean"}}});
    let schema = json!({"type": "object", "properties": {"spec": spec, "status": status}});
    json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": "boxes.shop.example"},
        "spec": {
            "group": "shop.example", "scope": "Namespaced", "names": {"plural": "boxes", "kind": "Box"},
            "versions": [{
                "name": "v1", "served": true, "storage": true, "subresources": {"status": {}},
                "schema": {"openAPIV3Schema": schema},
            }],
        },
    })
}

/// helm stores its releases in this way.
#[tokio::test(flavor = "multi_thread")]
async fn core_kinds_can_be_updated_without_a_version() {
    let (_cluster, api) = start(Limits::default()).await;
    let path = format!("{MAPS}/m");
    assert_eq!(api.call("PUT", &path, map("m", None, "1")).await.0, 404);
    assert_eq!(api.call("POST", MAPS, map("m", None, "1")).await.0, 201);
    let (status, updated) = api.call("PUT", &path, map("m", None, "2")).await;
    assert_eq!((status, &updated["data"]["x"]), (200, &json!("2")));
    let (status, rejected) = api.call("PUT", &path, map("m", Some("1"), "3")).await;
    let message = "Operation cannot be fulfilled on configmaps \"m\": the object has been modified; please apply your \
                   changes to the latest version and try again";
    assert_eq!((status, &rejected["message"]), (409, &json!(message)));

    // An update creates a missing role, but leases need their version.
    let roles = "/apis/rbac.authorization.k8s.io/v1/namespaces/a/roles/r";
    let role = json!({"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "Role", "metadata": {"name": "r"}});
    assert_eq!(api.call("PUT", roles, role.clone()).await.0, 201);
    assert_eq!(api.call("PUT", roles, role).await.0, 200);
    let leases = "/apis/coordination.k8s.io/v1/namespaces/a/leases/l";
    let lease = json!({"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": {"name": "l"}});
    assert_eq!(api.call("PUT", leases, lease.clone()).await.0, 201);
    assert_eq!(api.call("PUT", leases, lease).await.0, 422);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stricter_schema_counts_only_for_what_changes() {
    let (_cluster, api) = start(Limits::default()).await;
    let (boxes, text) = ("/apis/shop.example/v1/namespaces/a/boxes", json!({"type": "string"}));
    assert_eq!(api.call("POST", DEFINITIONS, box_definition(text)).await.0, 201);
    let metadata = json!({"name": "b", "finalizers": ["a.example/wait"]});
    let huge = json!({
        "apiVersion": "shop.example/v1", "kind": "Box", "metadata": metadata, "spec": {"size": "huge", "note": "a"},
    });
    assert_eq!(api.call("POST", boxes, huge).await.0, 201);
    let merge = ["application/merge-patch+json", JSON];
    let rules = json!([{"rule": "self.startsWith('s')"}, {"rule": "self == oldSelf", "message": "stays"}]);
    let stricter = json!({"type": "string", "enum": ["small", "large"], "x-kubernetes-validations": rules});
    let definition = format!("{DEFINITIONS}/boxes.shop.example");
    let patch = json!({"spec": box_definition(stricter)["spec"]}).to_string();
    assert_eq!(api.exchange("PATCH", &definition, merge, patch).await.0, 200);

    let path = format!("{boxes}/b");
    let patch = async |path: &str, patch: Value| api.exchange("PATCH", path, merge, patch.to_string()).await.0;
    assert_eq!(patch(&path, json!({"metadata": {"labels": {"a": "b"}}})).await, 200);
    assert_eq!(patch(&path, json!({"spec": {"note": "b"}})).await, 200);
    assert_eq!(patch(&format!("{path}/status"), json!({"status": {"ok": true}})).await, 200);
    assert_eq!(patch(&path, json!({"spec": {"size": "vast"}})).await, 422);
    // The rule that compares always counts.
    assert_eq!(patch(&path, json!({"spec": {"size": "small"}})).await, 422);
    assert_eq!(api.call("DELETE", &path, Value::Null).await.0, 200);
    assert_eq!(patch(&path, json!({"metadata": {"finalizers": null}})).await, 200);
    assert_eq!(api.call("GET", &path, Value::Null).await.0, 404);
}

/// Clients that follow the metadata alone cannot read other kinds.
#[tokio::test(flavor = "multi_thread")]
async fn bookmarks_have_the_form_of_the_other_events() {
    let (_cluster, api) = start(Limits::default()).await;
    assert_eq!(api.call("POST", MAPS, map("m", None, "1")).await.0, 201);
    let query = "watch=true&allowWatchBookmarks=true&sendInitialEvents=true&resourceVersionMatch=NotOlderThan";
    for form in ["PartialObjectMetadata", "Table"] {
        let accept = format!("application/json;as={form};g=meta.k8s.io;v=v1");
        let path = format!("{MAPS}?{query}&timeoutSeconds=1&fieldSelector=metadata.name%3Dm");
        let (_, _, events) = api.exchange("GET", &path, [JSON, &accept], "").await;
        let events: Vec<Value> =
            events.split(|byte| *byte == b'\n').filter_map(|line| serde_json::from_slice(line).ok()).collect();
        assert_eq!(events.len(), 2, "{events:?}");
        assert_eq!((&events[1]["type"], &events[1]["object"]["kind"]), (&json!("BOOKMARK"), &json!(form)));
        assert!(events[1].to_string().contains("k8s.io/initial-events-end"), "{events:?}");
    }
}

/// In JSON the items of a list name their kind, so informers in Go would find them different from the events.
#[tokio::test(flavor = "multi_thread")]
async fn metadata_is_listed_in_protobuf_if_the_client_prefers_that() {
    let (_cluster, api) = start(Limits::default()).await;
    let (protobuf, form) = ("application/vnd.kubernetes.protobuf", "as=PartialObjectMetadataList;g=meta.k8s.io;v=v1");
    let accept = format!("{protobuf};{form},{JSON};{form},{JSON}");
    assert_eq!(api.exchange("GET", "/api/v1/namespaces", [JSON, &accept], "").await.1, protobuf);
}

/// Clients in Java ask for a websocket first.
#[tokio::test(flavor = "multi_thread")]
async fn a_watch_can_be_a_websocket() {
    let (_cluster, api) = start(Limits::default()).await;
    let path = format!("{MAPS}?watch=true&fieldSelector=metadata.name%3Dm");
    let mut socket = api.client().websocket(&path).await.expect("a websocket");
    assert_eq!(api.call("POST", MAPS, map("m", None, "1")).await.0, 201);
    let event = match socket.next().await {
        Some(Ok(Message::Text(event))) => serde_json::from_str::<Value>(&event).expect("an event"),
        other => panic!("{other:?}"),
    };
    assert_eq!((&event["type"], &event["object"]["metadata"]["name"]), (&json!("ADDED"), &json!("m")));
    // Everything else is an ordinary response.
    let rejected = api.client().websocket("/apis/none.example/v1/things?watch=true").await;
    assert!(rejected.is_err_and(|error| error.code() == Some(404)));
}

#[tokio::test(flavor = "multi_thread")]
async fn definitions_take_the_patches_of_kubectl() {
    let (_cluster, api) = start(Limits::default()).await;
    assert_eq!(api.call("POST", DEFINITIONS, box_definition(json!({"type": "string"}))).await.0, 201);
    let path = format!("{DEFINITIONS}/boxes.shop.example");
    let patch = json!({"metadata": {"labels": {"a": "b"}}}).to_string();
    let strategic = "application/strategic-merge-patch+json";
    let (status, _, patched) = api.exchange("PATCH", &path, [strategic, JSON], patch.clone()).await;
    let patched: Value = serde_json::from_slice(&patched).expect("an object");
    assert_eq!((status, &patched["metadata"]["labels"]), (200, &json!({"a": "b"})));
    let boxes = "/apis/shop.example/v1/namespaces/a/boxes/b";
    assert_eq!(api.exchange("PATCH", boxes, [strategic, JSON], patch).await.0, 415);
}

#[tokio::test(flavor = "multi_thread")]
async fn dependents_stay_if_an_old_option_says_so() {
    let (_cluster, api) = start(Limits::default()).await;
    for (owner, query, body) in [
        ("one", "", json!({"kind": "DeleteOptions", "apiVersion": "v1", "orphanDependents": true})),
        ("two", "?orphanDependents=true", Value::Null),
    ] {
        let (_, created) = api.call("POST", MAPS, map(owner, None, "1")).await;
        let reference =
            json!({"apiVersion": "v1", "kind": "ConfigMap", "name": owner, "uid": created["metadata"]["uid"]});
        let mut child = map(&format!("child-{owner}"), None, "1");
        child["metadata"]["ownerReferences"] = json!([reference]);
        assert_eq!(api.call("POST", MAPS, child).await.0, 201);
        assert_eq!(api.call("DELETE", &format!("{MAPS}/{owner}{query}"), body).await.0, 200);
        eventually("the owner goes alone", async || {
            let gone = api.call("GET", &format!("{MAPS}/{owner}"), Value::Null).await.0 == 404;
            let (_, child) = api.call("GET", &format!("{MAPS}/child-{owner}"), Value::Null).await;
            match gone && child["metadata"]["ownerReferences"].is_null() {
                true if child["metadata"]["name"].is_string() => Ok(()),
                _ => Err(child.to_string()),
            }
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn discovery_follows_the_definitions_also_when_their_changes_are_no_longer_kept() {
    let (cluster, api) = start(Limits::default()).await;
    let database = cluster.member(0).state().database().expect("the database");
    let has_boxes = async || {
        let (in_group, document) = (
            api.call("GET", "/apis/shop.example/v1", Value::Null).await.0 == 200,
            api.call("GET", "/openapi/v2", Value::Null).await.1,
        );
        assert_eq!(document["definitions"]["example.shop.v1.Box"].is_object(), in_group);
        in_group
    };
    for forgets in [false, true] {
        let forget = async || {
            let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"generateName": "m"}});
            assert_eq!(api.call("POST", "/api/v1/namespaces/a/configmaps", map).await.0, 201);
            let sql = "DELETE FROM apiserver_changes WHERE ?1 AND resource LIKE 'customresourcedefinitions.%'";
            database.execute(sql, [forgets]).await.expect("a shorter history");
        };
        assert!(!has_boxes().await);
        assert_eq!(api.call("POST", DEFINITIONS, box_definition(json!({"type": "string"}))).await.0, 201);
        forget().await;
        assert!(has_boxes().await);
        assert_eq!(api.call("DELETE", &format!("{DEFINITIONS}/boxes.shop.example"), Value::Null).await.0, 200);
        forget().await;
    }
    assert!(!has_boxes().await);
}

#[tokio::test(flavor = "multi_thread")]
async fn older_tools_find_all_kinds_in_one_document() {
    let (_cluster, api) = start(Limits::default()).await;
    assert_eq!(api.call("POST", DEFINITIONS, box_definition(json!({"type": "string"}))).await.0, 201);
    let (_, document) = api.call("GET", "/openapi/v2", Value::Null).await;
    let own = &document["definitions"]["example.shop.v1.Box"];
    assert_eq!(own["properties"]["spec"]["properties"]["size"], json!({"type": "string"}));
    let accept = "application/com.github.proto-openapi.spec.v2@v1.0+protobuf";
    let (status, content_type, bytes) = api.exchange("GET", "/openapi/v2", [JSON, accept], "").await;
    assert_eq!((status, content_type.contains("proto-openapi")), (200, true));
    assert!(bytes.windows(19).any(|part| part == b"example.shop.v1.Box"));
    // Programs send without delay if the server limits its requests itself.
    let (_, headers) = api.headers("HEAD", "/livez/ping").await;
    assert!(headers.contains_key("x-kubernetes-pf-flowschema-uid"), "{headers:?}");
}

/// Adds so many copies of the secret `m`.
const ADD_SECRETS: &str = "
    WITH RECURSIVE n (i) AS (VALUES (1) UNION ALL SELECT i + 1 FROM n WHERE i < ?1)
    INSERT INTO apiserver_objects
    SELECT resource, namespace, 'n' || i || '-' || ?1, 'u' || i || '-' || ?1,
      i + (SELECT max(version) FROM apiserver_changes), 0, body
    FROM n, apiserver_objects WHERE resource = 'secrets' AND name = 'm'";

#[tokio::test(flavor = "multi_thread")]
async fn pages_count_only_a_few_of_the_objects_behind_them() {
    let (cluster, api) = start(Limits::default()).await;
    let secrets = "/api/v1/namespaces/a/secrets";
    let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "m"}});
    assert_eq!(api.call("POST", secrets, secret).await.0, 201);
    let database = cluster.member(0).state().database().expect("the database");
    for (count, remaining) in [(900, json!(900)), (2_000, Value::Null)] {
        database.execute(ADD_SECRETS, [count]).await.expect("the objects");
        let (_, list) = api.call("GET", &format!("{secrets}?limit=1"), Value::Null).await;
        assert_eq!(list["metadata"]["remainingItemCount"], remaining);
        assert_ne!(list["metadata"]["continue"], "");
    }
}

/// One read of the database would take too long for millions.
#[tokio::test(flavor = "multi_thread")]
async fn selectors_find_a_few_objects_among_many() {
    let (cluster, api) = start(Limits::default()).await;
    let secrets = "/api/v1/namespaces/a/secrets";
    let secret = |name: &str, labels: Value| json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name, "labels": labels}});
    assert_eq!(api.call("POST", secrets, secret("m", Value::Null)).await.0, 201);
    let database = cluster.member(0).state().database().expect("the database");
    // One write of all 25,000 can exceed the time limit on a busy machine. The counts differ to keep the names unique.
    for count in 4_998..=5_002 {
        database.execute(ADD_SECRETS, [count]).await.expect("the objects");
    }
    for name in ["a", "n2", "z"] {
        assert_eq!(api.call("POST", secrets, secret(name, json!({"size": "large"}))).await.0, 201);
    }
    for (limit, expected) in [("", vec!["a", "n2", "z"]), ("&limit=2", vec!["a", "n2"])] {
        let (_, list) = api.call("GET", &format!("{secrets}?labelSelector=size%3Dlarge{limit}"), Value::Null).await;
        let items = list["items"].as_array().cloned().unwrap_or_default();
        let names: Vec<&str> = items.iter().filter_map(|item| item["metadata"]["name"].as_str()).collect();
        assert_eq!(names, expected, "{limit}");
    }
}
