//! Deletions that wait for something.

use microcluster::testing::eventually;
use serde_json::{Value, json};

use crate::members::DEFINITIONS;
use crate::send::Api;
use crate::sequences::{settle, start};
use crate::stored_forms::{HOSTS, MERGE, define_hosts, host};
use crate::workloads::patch;

const HOLD: &str = "a.example/hold";
const NAMESPACE: &str = "/api/v1/namespaces/a";

async fn expect_gone(api: &Api, path: &str) {
    eventually(path, async || match api.call("GET", path, Value::Null).await {
        (404, _) => Ok(()),
        (_, object) => Err(object.to_string()),
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_newest_policy_of_a_terminating_owner_counts() {
    let (cluster, api) = start().await;
    let maps = format!("{NAMESPACE}/configmaps");
    for (name, policy, status) in [("a", "Orphan", 200), ("b", "Foreground", 404)] {
        let owner = api.create(&maps, json!({"metadata": {"name": name, "finalizers": [HOLD]}})).await;
        let owners = json!([{"apiVersion": "v1", "kind": "ConfigMap", "name": name, "uid": owner["metadata"]["uid"]}]);
        api.create(&maps, json!({"metadata": {"name": format!("{name}1"), "ownerReferences": owners}})).await;
        for policy in ["Background", policy] {
            api.call("DELETE", &format!("{maps}/{name}"), json!({"propagationPolicy": policy})).await;
        }
        settle(&cluster).await;
        let (found, dependent) = api.call("GET", &format!("{maps}/{name}1"), Value::Null).await;
        assert!(found == status && !dependent.to_string().contains("ownerReferences"), "{policy}: {dependent}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_namespace_waits_for_its_nodes_and_for_other_controllers() {
    let (cluster, api) = start().await;
    let old =
        api.create("/api/v1/namespaces", json!({"metadata": {"name": "a"}, "spec": {"finalizers": [HOLD]}})).await;
    api.create("/api/v1/nodes", json!({"metadata": {"name": "lost"}})).await;
    let spec = json!({"nodeName": "lost", "containers": [{"name": "c", "image": "i:1"}]});
    api.create(&format!("{NAMESPACE}/pods"), json!({"metadata": {"name": "p"}, "spec": spec})).await;
    api.create(&format!("{NAMESPACE}/configmaps"), json!({"metadata": {"name": "m"}})).await;
    api.call("DELETE", NAMESPACE, Value::Null).await;
    settle(&cluster).await;
    assert_eq!(api.call("GET", &format!("{NAMESPACE}/configmaps/m"), Value::Null).await.0, 200, "pods go first");
    assert_eq!(api.call("GET", NAMESPACE, Value::Null).await.1["spec"]["finalizers"], json!([HOLD, "kubernetes"]));

    api.call("DELETE", "/api/v1/nodes/lost", Value::Null).await;
    expect_gone(&api, &format!("{NAMESPACE}/pods/p")).await;
    settle(&cluster).await;
    let (_, mut namespace) = api.call("GET", NAMESPACE, Value::Null).await;
    assert_eq!(namespace["spec"]["finalizers"].take(), json!([HOLD]));
    assert_eq!(api.call("PUT", &format!("{NAMESPACE}/finalize"), old).await.0, 409);
    assert_eq!(api.call("PUT", &format!("{NAMESPACE}/finalize"), namespace).await.0, 200);
    expect_gone(&api, NAMESPACE).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stuck_crd_names_the_objects_that_it_waits_for() {
    let (_cluster, api) = start().await;
    define_hosts(&api).await;
    let (crd, release) = (format!("{DEFINITIONS}/hosts.a.example"), json!({"metadata": {"finalizers": []}}));
    api.create(HOSTS, host(json!(1))).await;
    for path in [&format!("{HOSTS}/h"), &crd] {
        patch(&api, path, MERGE, json!({"metadata": {"finalizers": [HOLD]}})).await;
    }
    api.call("DELETE", &crd, Value::Null).await;
    let (status, response) = patch(&api, &crd, MERGE, release.clone()).await;
    assert!(status == 422 && response.to_string().contains("such as default/h;"), "{response}");
    for path in [&format!("{HOSTS}/h"), &crd] {
        assert_eq!(patch(&api, path, MERGE, release.clone()).await.0, 200);
    }
    expect_gone(&api, &crd).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_old_watch_path_follows_one_object_and_deletes_none() {
    let (_cluster, api) = start().await;
    for name in ["one", "two"] {
        api.create(&format!("{NAMESPACE}/configmaps"), json!({"metadata": {"name": name}})).await;
    }
    let path = "/api/v1/watch/namespaces/a/configmaps/two?timeoutSeconds=1";
    assert_eq!(api.call("DELETE", path, Value::Null).await.0, 405);
    // Two events would not be one JSON value.
    assert_eq!(api.call("GET", path, Value::Null).await.1["object"]["metadata"]["name"], "two");
}
