//! The core kinds, as clients use them.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use microcluster::testing::{Cluster, address_free, eventually};
use microcluster_apiserver::ApiServer;
use serde_json::{Value, json};

use crate::send::Api;

const JSON: &str = "application/json";
const PROTOBUF: &str = "application/vnd.kubernetes.protobuf";

async fn start() -> (Cluster, Api) {
    let address = address_free();
    let cluster = Cluster::start(1, move |builder| builder.module(ApiServer::new().listen(address.to_string()))).await;
    let api = Api::new(cluster.member(0), address);
    (cluster, api)
}

fn object(kind: &str, name: &str, rest: Value) -> Value {
    let mut object = json!({"apiVersion": "v1", "kind": kind, "metadata": {"name": name}});
    let Value::Object(rest) = rest else { panic!("an object") };
    object.as_object_mut().expect("an object").extend(rest);
    object
}

/// The cells of a table.
async fn cells(api: &Api, path: &str) -> Value {
    let accept = "application/json;as=Table;v=v1;g=meta.k8s.io";
    let (_, _, table) = api.exchange("GET", path, [JSON, accept], "").await;
    let table: Value = serde_json::from_slice(&table).expect("a table");
    let rows = table["rows"].as_array().expect("rows");
    rows.iter().map(|row| row["cells"].clone()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn settings_and_secrets() {
    let (_cluster, api) = start().await;
    let (maps, secrets) = ("/api/v1/namespaces/a/configmaps", "/api/v1/namespaces/a/secrets");
    let map = object("ConfigMap", "m", json!({"data": {"x": "1", "y": null}, "binaryData": {"z": "AAE="}}));
    assert_eq!(api.call("POST", maps, map).await.1["data"], json!({"x": "1", "y": ""}));
    // The namespace gets a config map of the server at any moment.
    assert_eq!(cells(&api, &format!("{maps}/m")).await[0][1], 3);

    let secret = object("Secret", "s", json!({"stringData": {"password": "p"}, "immutable": true}));
    let (status, secret) = api.call("POST", secrets, secret).await;
    assert_eq!((status, &secret["data"], &secret["stringData"]), (201, &json!({"password": "cA=="}), &Value::Null));
    assert_eq!(
        cells(&api, secrets).await[0].as_array().map(|cells| &cells[..3]),
        Some(&[json!("s"), json!("Opaque"), json!(1)][..])
    );
    let mut changed = secret.clone();
    changed["stringData"] = json!({"password": "q"});
    let (status, rejected) = api.call("PUT", &format!("{secrets}/s"), changed).await;
    assert_eq!((status, &rejected["details"]["causes"][0]["field"]), (422, &json!("data")));
    let wrong = object("Secret", "t", json!({"data": {"a": "no base64"}}));
    assert_eq!(api.call("POST", secrets, wrong).await.0, 422);

    // What kubectl sends for an apply of a kind that it knows.
    let patch = json!({"data": {"x": null, "w": "2"}, "metadata": {"$setElementOrder/finalizers": []}}).to_string();
    let strategic = "application/strategic-merge-patch+json";
    let (status, _, patched) = api.exchange("PATCH", &format!("{maps}/m"), [strategic, JSON], patch).await;
    let patched: Value = serde_json::from_slice(&patched).expect("an object");
    assert_eq!((status, &patched["data"]), (200, &json!({"y": "", "w": "2"})));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_old_version_of_a_kind_loses_nothing_silently() {
    let (_cluster, api) = start().await;
    let version = |name: &str, is_stored: bool, fields: Value| {
        let spec = json!({"type": "object", "properties": fields});
        let schema = json!({"openAPIV3Schema": {"type": "object", "properties": {"spec": spec}}});
        json!({"name": name, "served": true, "storage": is_stored, "schema": schema})
    };
    let definitions = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
    let mut definition = json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": "leases.shop.example"},
        "spec": {
            "group": "shop.example", "scope": "Namespaced", "names": {"plural": "leases", "kind": "Lease"},
            "versions": [
                version("v1", false, json!({"a": {"type": "string"}})),
                version("v2", true, json!({"a": {"type": "string"}, "b": {"type": "string"}})),
            ],
        },
    });
    assert_eq!(api.call("POST", definitions, definition.clone()).await.0, 201);
    let leases = "/apis/shop.example/v2/namespaces/default/leases";
    let lease = json!({
        "apiVersion": "shop.example/v2", "kind": "Lease", "metadata": {"name": "l"}, "spec": {"a": "1", "b": "2"},
    });
    assert_eq!(api.call("POST", leases, lease).await.0, 201);
    let warnings = async |path: String| {
        let patch = json!({"spec": {"a": path}}).to_string();
        api.warnings("PATCH", &path, "application/merge-patch+json", patch).await
    };
    assert_eq!(warnings(format!("{leases}/l")).await, [""; 0]);
    let lost = warnings(format!("{leases}/l").replace("v2", "v1")).await;
    assert!(lost.len() == 1 && lost[0].contains("spec.b"), "{lost:?}");

    // Objects can be stored in this version, so it has to stay.
    let path = format!("{definitions}/leases.shop.example");
    let (_, stored) = api.call("GET", &path, Value::Null).await;
    definition["metadata"] = stored["metadata"].clone();
    definition["spec"]["versions"] = json!([version("v3", true, json!({}))]);
    let (status, rejected) = api.call("PUT", &path, definition).await;
    assert_eq!((status, &rejected["details"]["causes"][0]["field"]), (422, &json!("spec.versions")), "{rejected}");

    // kubectl takes the first kind with a name, which is that of the server.
    let groups = api.call("GET", "/apis", Value::Null).await.1["groups"].clone();
    let place = |name: &str| groups.as_array().and_then(|groups| groups.iter().position(|group| group["name"] == name));
    assert!(place("coordination.k8s.io") < place("shop.example") && place("shop.example").is_some(), "{groups}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_namespace_is_emptied_and_rejects_new_objects() {
    let (_cluster, api) = start().await;
    let names = |list: Value| -> Vec<String> {
        let items = list["items"].as_array().cloned().unwrap_or_default();
        items.iter().map(|item| item["metadata"]["name"].as_str().unwrap_or_default().to_owned()).collect()
    };
    assert_eq!(names(api.call("GET", "/api/v1/namespaces", Value::Null).await.1), ["default", "kube-system"]);
    assert_eq!(api.call("DELETE", "/api/v1/namespaces/default", Value::Null).await.0, 403);

    let maps = "/api/v1/namespaces/work/configmaps";
    let mut kept = object("ConfigMap", "kept", json!({}));
    kept["metadata"]["finalizers"] = json!(["a.example/wait"]);
    assert_eq!(api.call("POST", maps, kept).await.0, 201);
    assert_eq!(api.call("POST", maps, object("ConfigMap", "other", json!({}))).await.0, 201);
    let (status, namespace) = api.call("GET", "/api/v1/namespaces/work", Value::Null).await;
    let (phase, finalizers) = (&namespace["status"]["phase"], &namespace["spec"]["finalizers"]);
    assert_eq!((status, phase, finalizers), (200, &json!("Active"), &json!(["kubernetes"])));

    let (status, namespace) = api.call("DELETE", "/api/v1/namespaces/work", Value::Null).await;
    assert_eq!((status, &namespace["status"]["phase"]), (200, &json!("Terminating")));
    let (status, rejected) = api.call("POST", maps, object("ConfigMap", "new", json!({}))).await;
    assert_eq!((status, &rejected["details"]["causes"][0]["reason"]), (403, &json!("NamespaceTerminating")));
    eventually("the other object goes", async || match names(api.call("GET", maps, Value::Null).await.1) {
        left if left == ["kept"] => Ok(()),
        left => Err(format!("{left:?}")),
    })
    .await;
    // Without its finalizer the last object goes, and the namespace with it.
    let (_, mut kept) = api.call("GET", &format!("{maps}/kept"), Value::Null).await;
    kept["metadata"]["finalizers"] = json!([]);
    assert_eq!(api.call("PUT", &format!("{maps}/kept"), kept).await.0, 200);
    eventually("the namespace goes", async || match api.call("GET", "/api/v1/namespaces/work", Value::Null).await {
        (404, _) => Ok(()),
        (_, namespace) => Err(namespace.to_string()),
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn both_groups_have_the_same_events() {
    let (_cluster, api) = start().await;
    // As the crate kube reports an event.
    let event = json!({
        "apiVersion": "events.k8s.io/v1", "kind": "Event", "metadata": {"name": "k1.18f2"},
        "eventTime": "2026-12-18T17:03:52.402457Z", "action": "Look", "reason": "Seen", "note": "a note", "type": "Normal",
        "regarding": {"apiVersion": "shop.example/v1", "kind": "Widget", "name": "k1", "namespace": "rs"},
        "reportingController": "rs", "reportingInstance": "rs",
    });
    let (status, created) = api.call("POST", "/apis/events.k8s.io/v1/namespaces/rs/events", event).await;
    assert_eq!((status, &created["note"]), (201, &json!("a note")), "{created}");
    let path = "/api/v1/namespaces/rs/events?fieldSelector=involvedObject.name%3Dk1,involvedObject.kind%3DWidget";
    let (_, events) = api.call("GET", path, Value::Null).await;
    let event = &events["items"][0];
    assert_eq!((&event["message"], &event["involvedObject"]["name"]), (&json!("a note"), &json!("k1")), "{events}");
    for (source, count) in [("rs", 0), ("", 1)] {
        let path = format!("/api/v1/namespaces/rs/events?fieldSelector=source%3D{source}");
        assert_eq!(api.call("GET", &path, Value::Null).await.1["items"].as_array().map(Vec::len), Some(count));
    }
    let path = "/apis/events.k8s.io/v1/events?fieldSelector=regarding.name%3Dother";
    assert_eq!(api.call("GET", path, Value::Null).await.1["items"], json!([]));
    let rows = cells(&api, "/api/v1/events").await;
    assert_eq!((&rows[0][3], &rows[0][6]), (&json!("widget/k1"), &json!("a note")), "{rows}");
}

/// The requests of a leader election of client-go, as it sends them.
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_election_in_protobuf() {
    let (_cluster, api) = start().await;
    let leases = "/apis/coordination.k8s.io/v1/namespaces/default/leases";
    let types = [PROTOBUF, "application/vnd.kubernetes.protobuf,application/json"];
    let (status, content_type, missing) = api.exchange("GET", &format!("{leases}/flows"), types, "").await;
    assert_eq!((status, content_type.as_str(), &missing[..4]), (404, PROTOBUF, &b"k8s\0"[..]));
    let lease = "azhzAAofChZjb29yZGluYXRpb24uazhzLmlvL3YxEgVMZWFzZRJCChwKBWZsb3dzEgAaB2RlZmF1bHQiACoAMgA4AEIAEiIKAm1l\
                 EAQaCwjHypXZBhCYwqN3IgsIx8qV2QYQmMKjdygAGgAiAA==";
    let lease = STANDARD.decode(lease).expect("base64");
    let (status, content_type, _) = api.exchange("POST", leases, types, lease.clone()).await;
    assert_eq!((status, content_type.as_str()), (201, PROTOBUF));
    let (_, created) = api.call("GET", &format!("{leases}/flows"), Value::Null).await;
    let spec = json!({
        "holderIdentity": "me", "leaseDurationSeconds": 4, "leaseTransitions": 0,
        "acquireTime": "2026-12-18T16:54:31.250143Z", "renewTime": "2026-12-18T16:54:31.250143Z",
    });
    assert_eq!(created["spec"], spec);
    // It names no version.
    assert_eq!(api.exchange("PUT", &format!("{leases}/flows"), types, lease).await.0, 422);

    // Each event of a watch has its length before it.
    let path = format!("{leases}?watch=true&timeoutSeconds=1");
    let (_, content_type, watched) = api.exchange("GET", &path, types, "").await;
    assert_eq!(content_type, format!("{PROTOBUF};stream=watch"));
    let (length, event) = watched.split_at(4);
    assert_eq!(u32::from_be_bytes(length.try_into().expect("four bytes")) as usize, event.len());
    assert!(event.starts_with(b"\x0a\x05ADDED\x12"), "{event:?}");
    // Kinds that Kubernetes does not have are JSON.
    assert_eq!(api.exchange("GET", "/apis/cluster.microcluster/v1/members", types, "").await.1, JSON);
}
