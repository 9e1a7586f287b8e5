//! Behaviour that Kubernetes clients expect and that the recorded requests do not cover.

use microcluster::testing::eventually;
use microcluster_apiserver::Limits;
use serde_json::{Value, json};

use crate::members::DEFINITIONS;
use crate::watches::start;

const JSON: &str = "application/json";
const MAPS: &str = "/api/v1/namespaces/a/configmaps";

fn map(name: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}})
}

/// Programs copy it to configurations for clients.
#[tokio::test(flavor = "multi_thread")]
async fn each_namespace_has_the_certificate_of_the_cluster() {
    let (cluster, api) = start(Limits::default()).await;
    let expected = json!(std::fs::read_to_string(cluster.member(0).dir().join("trust.pem")).expect("a file"));
    assert_eq!(api.call("POST", MAPS, map("m")).await.0, 201);
    let path = format!("{MAPS}/kube-root-ca.crt");
    let is_there = async || {
        eventually("the certificate is there", async || match api.call("GET", &path, Value::Null).await {
            (200, map) if map["data"]["ca.crt"] == expected => Ok(()),
            (status, map) => Err(format!("{status}: {map}")),
        })
        .await;
    };
    is_there().await;
    assert_eq!(api.call("DELETE", &path, Value::Null).await.0, 200);
    is_there().await;
    let patch = json!({"data": {"ca.crt": "other"}}).to_string();
    assert_eq!(api.exchange("PATCH", &path, ["application/merge-patch+json", JSON], patch).await.0, 200);
    is_there().await;

    // The file of `certificates set apiserver`. Without a key, the server keeps the certificate that `api` trusts.
    let own = rcgen::generate_simple_self_signed(["a.example".to_owned()]).expect("a certificate").cert.pem();
    let dir = cluster.member(0).state().state_dir().join("certificates");
    std::fs::create_dir_all(&dir).and_then(|()| std::fs::write(dir.join("apiserver.crt"), &own)).expect("a file");
    assert_eq!(api.call("POST", MAPS, map("wakes")).await.0, 201);
    let both = format!("{}\n{own}", expected.as_str().expect("PEM").trim_end());
    eventually("both certificates are there", async || match api.call("GET", &path, Value::Null).await {
        (200, map) if map["data"]["ca.crt"] == both => Ok(()),
        (status, map) => Err(format!("{status}: {map}")),
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_see_the_roles_of_the_server() {
    let (_cluster, api) = start(Limits::default()).await;
    let roles = "/apis/rbac.authorization.k8s.io/v1/clusterroles";
    eventually("the controller stores its role", async || {
        let (status, role) = api.call("GET", &format!("{roles}/system:auth-delegator"), Value::Null).await;
        if status == 200 { Ok(()) } else { Err(role) }
    })
    .await;
    let (_, list) = api.call("GET", roles, Value::Null).await;
    let items = list["items"].as_array().cloned().unwrap_or_default();
    let names: Vec<&str> = items.iter().filter_map(|role| role["metadata"]["name"].as_str()).collect();
    let (generated, others): (Vec<&str>, Vec<&str>) = names.iter().partition(|name| name.ends_with(":custom-kinds"));
    let parts =
        ["system:aggregate-to-admin", "system:aggregate-to-edit", "system:aggregate-to-view", "system:auth-delegator"];
    assert_eq!((others, generated.len()), ([&["admin", "cluster-admin", "edit"][..], &parts, &["view"]].concat(), 2));
    assert!(items.iter().all(|role| role["metadata"]["uid"].is_string()), "{list}");
    assert_eq!(items.iter().filter(|role| role["rules"].is_array()).count(), 8, "{list}");
}

#[tokio::test(flavor = "multi_thread")]
async fn small_things_are_as_in_kubernetes() {
    let (_cluster, api) = start(Limits::default()).await;
    let (_, created) = api.call("POST", MAPS, map("m")).await;
    assert_eq!(created["metadata"]["generation"], Value::Null);

    let owner = json!({"apiVersion": "v1", "kind": "ConfigMap", "name": "m", "uid": created["metadata"]["uid"]});
    let mut owned = map("owned");
    owned["metadata"]["ownerReferences"] = json!([owner, owner]);
    let warnings = api.warnings("POST", MAPS, JSON, owned.to_string()).await;
    assert!(warnings.len() == 1 && warnings[0].contains("duplicate"), "{warnings:?}");
    let (_, owned) = api.call("GET", &format!("{MAPS}/owned"), Value::Null).await;
    assert_eq!(owned["metadata"]["ownerReferences"], json!([owner]));

    // Labels and annotations of a namespace can change with its status.
    let patch = json!({"metadata": {"annotations": {"a": "b"}}, "status": {"phase": "Active"}}).to_string();
    let path = "/api/v1/namespaces/a/status";
    let (status, _, response) = api.exchange("PATCH", path, ["application/merge-patch+json", JSON], patch).await;
    let namespace: Value = serde_json::from_slice(&response).expect("a namespace");
    assert_eq!((status, &namespace["metadata"]["annotations"]["a"]), (200, &json!("b")));

    assert_eq!(api.call("POST", "/api/v1/namespaces/kube-public/configmaps", map("m")).await.0, 201);
    for (method, path, expected) in [
        ("GET", "/api/v1/configmaps?timeout=invalid", 400),
        ("GET", "/api/v1/configmaps?timeout=1m30s", 200),
        ("DELETE", "/api/v1/configmaps", 405),
        ("DELETE", "/api/v1/configmaps/m", 404),
        ("GET", "/api/v1/watch/namespaces/a/configmaps?timeoutSeconds=1", 200),
        ("DELETE", "/api/v1/namespaces/kube-public", 403),
    ] {
        assert_eq!(api.call(method, path, Value::Null).await.0, expected, "{method} {path}");
    }

    let yaml = [JSON, "application/yaml"];
    let (status, content_type, response) = api.exchange("GET", &format!("{MAPS}/none"), yaml, "").await;
    assert_eq!((status, content_type.as_str()), (404, "application/yaml"));
    assert!(response.windows(16).any(|text| text == b"reason: NotFound"), "{response:?}");

    let table = [JSON, "application/json;as=Table;g=meta.k8s.io;v=v1"];
    let review = json!({"spec": {"resourceAttributes": {"verb": "get", "resource": "secrets"}}}).to_string();
    let reviews = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews";
    assert_eq!(api.exchange("POST", reviews, table, review).await.0, 406);

    let metadata = [JSON, "application/vnd.kubernetes.protobuf;as=PartialObjectMetadata;g=meta.k8s.io;v=v1"];
    let (status, content_type, response) = api.exchange("GET", MAPS, metadata, "").await;
    assert_eq!((status, content_type.as_str()), (200, "application/vnd.kubernetes.protobuf"));
    assert!(response.windows(25).any(|text| text == b"PartialObjectMetadataList"), "{response:?}");
}

/// The versions of a kind can have other defaults.
#[tokio::test(flavor = "multi_thread")]
async fn a_change_of_the_status_leaves_the_other_fields_alone() {
    let (_cluster, api) = start(Limits::default()).await;
    let version = |name: &str, size: Value| {
        let spec = json!({"type": "object", "properties": {"size": size}});
        let status = json!({"type": "object", "properties": {"ok": {"type": "boolean"}}});
        let schema = json!({"type": "object", "properties": {"spec": spec, "status": status}});
        json!({
            "name": name, "served": true, "storage": name == "v1", "subresources": {"status": {}},
            "schema": {"openAPIV3Schema": schema},
        })
    };
    let versions = [version("v1", json!({"type": "integer"})), version("v2", json!({"type": "integer", "default": 2}))];
    let definition = json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": "boxes.shop.example"},
        "spec": {
            "group": "shop.example", "scope": "Cluster", "names": {"plural": "boxes", "kind": "Box"},
            "versions": versions,
        },
    });
    assert_eq!(api.call("POST", DEFINITIONS, definition).await.0, 201);
    let object = json!({"apiVersion": "shop.example/v1", "kind": "Box", "metadata": {"name": "b"}, "spec": {}});
    assert_eq!(api.call("POST", "/apis/shop.example/v1/boxes", object).await.0, 201);
    let merge = ["application/merge-patch+json", JSON];
    let patch = json!({"status": {"ok": true}}).to_string();
    assert_eq!(api.exchange("PATCH", "/apis/shop.example/v2/boxes/b/status", merge, patch).await.0, 200);
    let (_, object) = api.call("GET", "/apis/shop.example/v1/boxes/b", Value::Null).await;
    assert_eq!((&object["spec"], &object["status"]["ok"]), (&json!({}), &json!(true)));
}

/// A finalizer of somebody else does not hold the objects back.
#[tokio::test(flavor = "multi_thread")]
async fn a_definition_that_is_deleted_says_so() {
    let (_cluster, api) = start(Limits::default()).await;
    let schema = json!({"openAPIV3Schema": {"type": "object"}});
    let definition = json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": "boxes.shop.example", "finalizers": ["shop.example/wait"]},
        "spec": {
            "group": "shop.example", "scope": "Cluster", "names": {"plural": "boxes", "kind": "Box"},
            "versions": [{"name": "v1", "served": true, "storage": true, "schema": schema}],
        },
    });
    assert_eq!(api.call("POST", DEFINITIONS, definition).await.0, 201);
    let object = json!({"apiVersion": "shop.example/v1", "kind": "Box", "metadata": {"name": "b"}});
    assert_eq!(api.call("POST", "/apis/shop.example/v1/boxes", object).await.0, 201);
    let path = format!("{DEFINITIONS}/boxes.shop.example");
    assert_eq!(api.call("DELETE", &path, Value::Null).await.0, 200);
    let (_, definition) = api.call("GET", &path, Value::Null).await;
    let conditions = definition["status"]["conditions"].as_array().cloned().unwrap_or_default();
    assert!(conditions.iter().any(|c| c["type"] == "Terminating" && c["status"] == "True"), "{definition}");
    let (_, left) = api.call("GET", "/apis/shop.example/v1/boxes", Value::Null).await;
    assert_eq!(left["items"], json!([]));
}
