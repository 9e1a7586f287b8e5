//! Garbage collection of dependents.

use futures_util::future::join_all;
use microcluster::db::Consistency;
use microcluster::testing::{Cluster, address_free, eventually};
use microcluster_apiserver::ApiServer;
use serde_json::{Value, json};

use crate::send::{Api, without_write_timeouts};

const MAPS: &str = "/api/v1/namespaces/a/configmaps";
/// The server provides it in each namespace.
const PROVIDED: &str = "kube-root-ca.crt";

/// Creates an object, and returns its uid.
async fn create(api: &Api, namespace: &str, name: &str, owners: &[(&str, &str)]) -> String {
    let owner = |(name, uid): &(&str, &str)| json!({"apiVersion": "v1", "kind": "ConfigMap", "name": name, "uid": uid, "blockOwnerDeletion": true});
    let owners: Vec<Value> = owners.iter().map(owner).collect();
    let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name, "ownerReferences": owners}});
    let (status, created) = api.call("POST", &format!("/api/v1/namespaces/{namespace}/configmaps"), map).await;
    assert_eq!(status, 201, "{created}");
    created["metadata"]["uid"].as_str().expect("a uid").to_owned()
}

async fn delete(api: &Api, name: &str, policy: &str) {
    let (status, response) = api.call("DELETE", &format!("{MAPS}/{name}"), json!({"propagationPolicy": policy})).await;
    assert_eq!(status, 200, "{response}");
}

/// Waits until these objects are left.
async fn left(api: &Api, expected: &[&str]) {
    eventually("the others are deleted", async || {
        let list = api.call("GET", MAPS, Value::Null).await.1;
        let items = list["items"].as_array().expect("items");
        let names = items.iter().filter_map(|item| item["metadata"]["name"].as_str());
        let names: Vec<&str> = names.filter(|name| *name != PROVIDED).collect();
        if names == expected { Ok(()) } else { Err(format!("{} objects: {:.200}", names.len(), names.join(" "))) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn dependents_follow_their_owners() {
    let address = address_free();
    let cluster = Cluster::start(1, move |builder| builder.module(ApiServer::new().listen(address.to_string()))).await;
    let api = Api::new(cluster.member(0), address);

    // An object stays for as long as one of its owners does.
    let (one, two) = (create(&api, "a", "one", &[]).await, create(&api, "a", "two", &[]).await);
    let child = create(&api, "a", "child", &[("one", &one)]).await;
    create(&api, "a", "grandchild", &[("child", &child)]).await;
    create(&api, "a", "shared", &[("one", &one), ("two", &two)]).await;
    delete(&api, "one", "Background").await;
    left(&api, &["shared", "two"]).await;
    eventually("the reference goes", async || {
        let shared = api.call("GET", &format!("{MAPS}/shared"), Value::Null).await.1;
        let owners = shared["metadata"]["ownerReferences"].as_array().cloned().unwrap_or_default();
        if owners.len() == 1 && owners[0]["uid"] == two { Ok(()) } else { Err(shared.to_string()) }
    })
    .await;

    // An orphan has no owner any more.
    delete(&api, "two", "Orphan").await;
    left(&api, &["shared"]).await;
    let shared = api.call("GET", &format!("{MAPS}/shared"), Value::Null).await.1;
    assert_eq!(shared["metadata"]["ownerReferences"], Value::Null);

    // An owner in another namespace counts as absent, and so does one that never was.
    let other = create(&api, "b", "other", &[]).await;
    create(&api, "a", "lost", &[("other", &other)]).await;
    create(&api, "a", "stray", &[("none", "00000000-0000-4000-a000-000000000000")]).await;
    left(&api, &["shared"]).await;
    // The server does not know whether this one is there.
    let reference = json!([{"apiVersion": "v1", "kind": "Pod", "name": "p", "uid": "1"}]);
    let map =
        json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "of-pod", "ownerReferences": reference}});
    assert_eq!(api.call("POST", MAPS, map).await.0, 201);

    // More dependents than the collector reads at once. The owner goes last.
    let owner = create(&api, "a", "owner", &[]).await;
    let names: Vec<String> = (0..450).map(|number| format!("c{number}")).collect();
    let owners = [("owner", owner.as_str())];
    // Few at a time, because a long queue on the member's only worker would delay its responses to pings.
    for names in names.chunks(10) {
        join_all(names.iter().map(|name| create(&api, "a", name, &owners))).await;
    }
    let waiting = create(&api, "a", "waiting", &owners).await;
    create(&api, "a", "below", &[("waiting", &waiting)]).await;
    let finalizer = json!([{"op": "add", "path": "/metadata/finalizers", "value": ["a.example/wait"]}]).to_string();
    let types = ["application/json-patch+json", "application/json"];
    let path = format!("{MAPS}/below");
    assert_eq!(api.exchange("PATCH", &path, types, finalizer).await.0, 200);
    delete(&api, "owner", "Foreground").await;
    left(&api, &["below", "of-pod", "owner", "shared", "waiting"]).await;
    let remove = json!([{"op": "remove", "path": "/metadata/finalizers"}]).to_string();
    assert_eq!(api.exchange("PATCH", &path, types, remove).await.0, 200);
    left(&api, &["of-pod", "shared"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ten_thousand_dependents_go_while_others_write() {
    let address = address_free();
    let cluster = Cluster::start(1, move |builder| {
        without_write_timeouts(builder).module(ApiServer::new().listen(address.to_string()))
    })
    .await;
    let api = Api::new(cluster.member(0), address);
    let owner = create(&api, "a", "owner", &[]).await;
    // As creations store them, in one statement.
    let children = "WITH RECURSIVE n (i) AS (VALUES (1) UNION ALL SELECT i + 1 FROM n WHERE i < 10000)
        INSERT INTO apiserver_objects
        SELECT 'configmaps', 'a', 'c' || i, 'u' || i, i + (SELECT max(version) FROM apiserver_changes), 0,
          json_object('apiVersion', 'v1', 'kind', 'ConfigMap', 'metadata', json_object(
            'name', 'c' || i, 'namespace', 'a', 'uid', 'u' || i, 'ownerReferences', json_array(json_object(
              'apiVersion', 'v1', 'kind', 'ConfigMap', 'name', 'owner', 'uid', ?1, 'blockOwnerDeletion', json('true')))))
        FROM n";
    let database = cluster.member(0).state().database().expect("the database");
    database.execute(children, [owner]).await.expect("the children");
    let count = async || {
        let sql = "SELECT count(*) FROM apiserver_objects \
                   WHERE resource = 'configmaps' AND namespace = 'a' AND name <> ?1";
        let count = database.query_row(Consistency::Local, sql, [PROVIDED], |row| row.get::<_, i64>(0)).await;
        count.expect("an answer").expect("a row")
    };
    assert_eq!(count().await, 10_001);
    delete(&api, "owner", "Foreground").await;
    let (mut others, mut before) = (0, 10_001);
    while before > 0 {
        before = eventually("the collector makes progress", async || {
            create(&api, "b", &format!("other{others}"), &[]).await;
            others += 1;
            Some(count().await).filter(|left| *left < before).ok_or(format!("{before} are left"))
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn owners_in_a_cycle_are_deleted() {
    let address = address_free();
    let cluster = Cluster::start(1, move |builder| builder.module(ApiServer::new().listen(address.to_string()))).await;
    let api = Api::new(cluster.member(0), address);
    let one = create(&api, "a", "one", &[]).await;
    let two = create(&api, "a", "two", &[("one", &one)]).await;
    let owner = json!({"apiVersion": "v1", "kind": "ConfigMap", "name": "two", "uid": two, "blockOwnerDeletion": true});
    let patch = json!({"metadata": {"ownerReferences": [owner]}}).to_string();
    let types = ["application/merge-patch+json", "application/json"];
    assert_eq!(api.exchange("PATCH", &format!("{MAPS}/one"), types, patch).await.0, 200);
    delete(&api, "one", "Foreground").await;
    left(&api, &[]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_namespace_says_what_its_deletion_waits_for() {
    let address = address_free();
    let cluster = Cluster::start(1, move |builder| builder.module(ApiServer::new().listen(address.to_string()))).await;
    let api = Api::new(cluster.member(0), address);
    let metadata = json!({"name": "kept", "finalizers": ["a.example/wait"]});
    let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata});
    assert_eq!(api.call("POST", MAPS, map).await.0, 201);
    create(&api, "a", "free", &[]).await;
    assert_eq!(api.call("DELETE", "/api/v1/namespaces/a", Value::Null).await.0, 200);
    let conditions = eventually("the conditions are there", async || {
        let namespace = api.call("GET", "/api/v1/namespaces/a", Value::Null).await.1;
        let conditions = namespace["status"]["conditions"].clone();
        // The service account of the namespace goes too.
        let is_last = conditions[0]["message"] == "left: configmaps (1)";
        if is_last { Ok(conditions) } else { Err(namespace.to_string()) }
    })
    .await;
    let shown = |index: usize| (conditions[index]["type"].as_str(), conditions[index]["status"].as_str());
    assert_eq!(shown(0), (Some("NamespaceContentRemaining"), Some("True")));
    assert_eq!(shown(1), (Some("NamespaceFinalizersRemaining"), Some("True")));
    assert!(conditions[1]["message"].as_str().is_some_and(|text| text.contains("a.example/wait (1)")), "{conditions}");

    let remove = json!([{"op": "remove", "path": "/metadata/finalizers"}]).to_string();
    let types = ["application/json-patch+json", "application/json"];
    assert_eq!(api.exchange("PATCH", &format!("{MAPS}/kept"), types, remove).await.0, 200);
    eventually("the namespace is gone", async || match api.call("GET", "/api/v1/namespaces/a", Value::Null).await {
        (404, _) => Ok(()),
        (_, namespace) => Err(namespace.to_string()),
    })
    .await;
}
