//! Conversion webhooks.

use http_body_util::BodyExt as _;
use microcluster::testing::eventually;
use microcluster_apiserver::Limits;
use serde_json::{Value, json};

use crate::members::DEFINITIONS;
use crate::watches::start;
use crate::webhook_server::WebhookServer;
use crate::workloads::{patch, rejection};

const OLD: &str = "/apis/shop.example/v1/boxes";
const NEW: &str = "/apis/shop.example/v2/boxes";
const MERGE: &str = "application/merge-patch+json";

/// `v1` has centimetres, and `v2` millimetres.
fn respond(_: &str, request: &Value) -> Value {
    let convert = |object: &Value| {
        let mut converted =
            json!({"apiVersion": request["desiredAPIVersion"], "kind": "Box", "metadata": object["metadata"]});
        converted["metadata"]["uid"] = json!("changed");
        match object["cm"].as_i64() {
            Some(cm) => converted["mm"] = json!(cm * 10),
            None => converted["cm"] = json!(object["mm"].as_i64().map(|mm| mm / 10)),
        }
        converted
    };
    let converted: Value = request["objects"].as_array().expect("objects").iter().map(convert).collect();
    json!({"result": {"status": "Success"}, "convertedObjects": converted})
}

fn versions(stored: &str) -> Value {
    let version = |(name, field): (&str, &str)| {
        let schema = json!({"type": "object", "properties": {field: {"type": "integer"}}});
        json!({"name": name, "served": true, "storage": name == stored, "schema": {"openAPIV3Schema": schema}})
    };
    json!([("v1", "cm"), ("v2", "mm")].map(version))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_webhook_converts_and_its_failure_spares_the_stored_version() {
    let ((_cluster, api), mut server) = (start(Limits::default()).await, WebhookServer::start(respond).await);
    let mut definition = json!({
        "metadata": {"name": "boxes.shop.example"},
        "spec": {
            "group": "shop.example", "scope": "Cluster", "names": {"plural": "boxes", "kind": "Box"},
            "versions": versions("v1"), "conversion": {"strategy": "Webhook"},
        },
    });
    let rejected = api.call("POST", DEFINITIONS, definition.clone()).await;
    assert_eq!(rejection(rejected), (422, "spec.conversion.webhook.clientConfig.url".into()));
    let webhook = json!({"clientConfig": server.client_config("/"), "conversionReviewVersions": ["v1"]});
    definition["spec"]["conversion"]["webhook"] = webhook;
    api.create(DEFINITIONS, definition).await;
    let get = async |path: &str, name: &str| api.call("GET", &format!("{path}/{name}"), Value::Null).await;

    let a = json!({"apiVersion": "shop.example/v2", "kind": "Box", "metadata": {"name": "a"}, "mm": 25});
    let a = api.create(NEW, a).await;
    assert_eq!((&a["mm"], &get(OLD, "a").await.1["cm"]), (&json!(20), &json!(2)));
    assert_ne!(a["metadata"]["uid"], "changed");
    let version = a["metadata"]["resourceVersion"].as_str().expect("a version");
    let path = format!("{NEW}?watch=1&timeoutSeconds=60&resourceVersion={version}");
    let mut watch = api.follow(&path).await;
    let owners = json!([{"apiVersion": "shop.example/v1", "kind": "Box", "name": "a", "uid": a["metadata"]["uid"]}]);
    let metadata = json!({"name": "b", "ownerReferences": owners});
    api.create(OLD, json!({"apiVersion": "shop.example/v1", "kind": "Box", "metadata": metadata, "cm": 3})).await;
    let event = watch.frame().await.and_then(|frame| frame.ok()?.into_data().ok()).expect("an event");
    assert_eq!(serde_json::from_slice::<Value>(&event).expect("JSON")["object"]["mm"], 30);
    let calls = server.requests("/").len();
    let (_, list) = api.call("GET", NEW, Value::Null).await;
    assert_eq!([&list["items"][0]["mm"], &list["items"][1]["mm"]], [20, 30]);
    assert_eq!(server.requests("/").len(), calls + 1);
    assert_eq!(patch(&api, &format!("{NEW}/a"), MERGE, json!({"mm": 40})).await.1["mm"], 40);

    // A manager that moves to the other version loses what it no longer applies.
    let (apply, manager) = ("application/apply-patch+yaml", "c?fieldManager=ops");
    let old = json!({"apiVersion": "shop.example/v1", "kind": "Box", "cm": 5});
    assert_eq!(patch(&api, &format!("{OLD}/{manager}"), apply, old).await.0, 201);
    let new = json!({"apiVersion": "shop.example/v2", "kind": "Box"});
    let (status, applied) = patch(&api, &format!("{NEW}/{manager}"), apply, new).await;
    assert_eq!((status, &applied["mm"]), (200, &Value::Null));

    // An update that changes nothing moves `a` to the new version for storage. `b` keeps the old one.
    let change = json!({"spec": {"versions": versions("v2")}});
    assert_eq!(patch(&api, &format!("{DEFINITIONS}/boxes.shop.example"), MERGE, change).await.0, 200);
    assert_eq!(patch(&api, &format!("{NEW}/a"), MERGE, json!({})).await.0, 200);
    server.stop().await;
    assert_eq!((&get(NEW, "a").await.1["mm"], &get(OLD, "b").await.1["cm"]), (&json!(40), &json!(3)));
    let failure = (500, "conversion webhook for shop.example/v1, Kind=Box failed");
    api.expect_failure("GET", NEW, Value::Null, failure).await;
    assert_eq!(api.call("DELETE", &format!("{NEW}/a"), Value::Null).await.0, 200);
    eventually("the collector needs no webhook", async || match get(OLD, "b").await {
        (404, _) => Ok(()),
        (_, object) => Err(object),
    })
    .await;
}
