//! The form in which values are stored, also by earlier releases.

use microcluster::db::Statement;
use serde_json::{Value, json};

use crate::members::DEFINITIONS;
use crate::send::Api;
use crate::workloads::{deployment, patch, start};

pub const HOSTS: &str = "/apis/a.example/v1/namespaces/default/hosts";
pub const MERGE: &str = "application/merge-patch+json";
const APPLY: &str = "application/apply-patch+yaml";
const CORE: &str = "/api/v1/namespaces/default";

pub async fn define_hosts(api: &Api) {
    let schema = json!({"openAPIV3Schema": {"type": "object", "properties": {"disks": {"type": "integer"}}}});
    let spec = json!({
        "group": "a.example", "scope": "Namespaced", "names": {"plural": "hosts", "kind": "Host"},
        "versions": [{"name": "v1", "served": true, "storage": true, "schema": schema}],
    });
    api.create(DEFINITIONS, json!({"metadata": {"name": "hosts.a.example"}, "spec": spec})).await;
}

pub fn host(disks: Value) -> Value {
    json!({"apiVersion": "a.example/v1", "kind": "Host", "metadata": {"name": "h"}, "disks": disks})
}

fn pod() -> Value {
    let term = json!({"topologyKey": "a", "labelSelector": {}, "matchLabelKeys": ["hash", "none"]});
    let affinity = json!({"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}});
    let container = json!({"name": "c", "image": "i:1", "resources": {"limits": {"memory": "1e30"}}});
    let spec = json!({"containers": [container], "affinity": affinity});
    json!({"metadata": {"name": "h", "labels": {"hash": "1"}}, "spec": spec})
}

#[tokio::test(flavor = "multi_thread")]
async fn numbers_selectors_and_repeated_keys_are_stored_as_in_kubernetes() {
    let (_cluster, api) = start().await;
    define_hosts(&api).await;
    assert_eq!(api.create(HOSTS, host(json!(3.0))).await["disks"], json!(3));
    let (status, applied) = patch(&api, &format!("{HOSTS}/h?fieldManager=b"), APPLY, host(json!(3.0))).await;
    assert_eq!((status, &applied["metadata"]["generation"]), (200, &json!(1)));

    let spec = api.create(&format!("{CORE}/pods"), pod()).await["spec"].take();
    assert_eq!(spec["containers"][0]["resources"]["limits"]["memory"], "1e30");
    let term = &spec["affinity"]["podAntiAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"][0];
    assert_eq!(term["labelSelector"]["matchExpressions"], json!([{"key": "hash", "operator": "In", "values": ["1"]}]));

    let target = json!({"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"});
    let spec = json!({"scaleTargetRef": target, "maxReplicas": 3, "targetCPUUtilizationPercentage": 72.0});
    let autoscalers = "/apis/autoscaling/v1/namespaces/a/horizontalpodautoscalers";
    let created = api.create(autoscalers, json!({"metadata": {"name": "h"}, "spec": spec})).await;
    assert_eq!(created["spec"]["targetCPUUtilizationPercentage"], json!(72));

    let deployments = "/apis/apps/v1/namespaces/a/deployments";
    api.create(deployments, deployment()).await;
    let ports = json!([{"containerPort": 53, "protocol": "TCP"}, {"containerPort": 53, "protocol": "UDP"}]);
    let containers = json!([{"name": "web", "ports": ports}, {"name": "new", "image": "i:1", "ports": ports}]);
    let change = json!({"spec": {"template": {"spec": {"containers": containers}}}});
    let (_, changed) =
        patch(&api, &format!("{deployments}/web"), "application/strategic-merge-patch+json", change).await;
    assert_eq!([0, 1].map(|index| &changed["spec"]["template"]["spec"]["containers"][index]["ports"]), [&ports; 2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn events_are_checked_as_in_kubernetes() {
    let (_cluster, api) = start().await;
    let (old, new) = (format!("{CORE}/events"), "/apis/events.k8s.io/v1/namespaces/default/events");
    api.create(&old, json!({"metadata": {"name": "system:view.1"}, "involvedObject": {"name": "system:view"}})).await;
    let elsewhere = json!({"metadata": {"name": "a"}, "involvedObject": {"namespace": "other"}});
    api.expect_failure("POST", &old, elsewhere, (422, "does not match event.namespace")).await;
    let event = json!({
        "metadata": {"name": "a"}, "eventTime": "2026-01-01T00:00:00.000000Z", "type": "Normal", "action": "Sync",
        "reason": "Done", "reportingController": "a.example/c", "reportingInstance": "i",
    });
    let mistakes = json!({
        "action": "", "eventTime": null, "note": "x".repeat(1025), "type": "Error", "reportingController": "a/b/c",
        "series": {"count": 1}, "deprecatedCount": 1,
    });
    for (field, value) in mistakes.as_object().expect("fields") {
        let mut wrong = event.clone();
        wrong[field] = value.clone();
        api.expect_failure("POST", new, wrong, (422, field)).await;
    }
    api.create(new, event).await;
    let series = json!({"series": {"count": 2, "lastObservedTime": "2026-01-01T00:00:01.000000Z"}});
    assert_eq!(patch(&api, &format!("{new}/a"), MERGE, series).await.0, 200);
    assert_eq!(patch(&api, &format!("{new}/a"), MERGE, json!({"note": "other"})).await.0, 422);
}

/// Each object gets a value that 0.1.6 has stored, and that no request leads to now.
#[tokio::test(flavor = "multi_thread")]
async fn objects_of_earlier_releases_can_be_read_patched_and_deleted() {
    let (cluster, api) = start().await;
    define_hosts(&api).await;
    let selector = "$.spec.affinity.podAntiAffinity.requiredDuringSchedulingIgnoredDuringExecution[0].labelSelector";
    let (named, saturated) = (json!({"metadata": {"name": "h"}}), format!("\"{}n\"", i128::MAX));
    for (collection, object, field, value) in [
        (HOSTS, host(json!(3)), "$.disks", "3.0"),
        (&format!("{CORE}/pods"), pod(), selector, "{}"),
        (&format!("{CORE}/events"), named.clone(), "$.involvedObject.namespace", "\"other\""),
        (&format!("{CORE}/events"), named.clone(), "$.eventTime", "\"2026-01-01T00:00:00.000000Z\""),
        (&format!("{CORE}/configmaps"), named.clone(), "$.metadata.finalizers", "[]"),
        ("/api/v1/nodes", named.clone(), "$.status.capacity.memory", &saturated),
    ] {
        let (created, path) = (api.create(collection, object).await, format!("{collection}/h"));
        let sql = "UPDATE apiserver_objects SET body = json_set(body, ?1, json(?2)), \
                   version = (SELECT max(version) FROM apiserver_changes) + 1 WHERE name = 'h'";
        let database = cluster.member(0).state().database().expect("a database");
        database.batch(vec![Statement::new(sql).bind(field).bind(value)]).await.expect("a write");
        let (status, stored) = api.call("GET", &path, Value::Null).await;
        assert_eq!((status, &stored["disks"]), (200, &created["disks"]), "{field}");
        for (form, label) in [(MERGE, "a"), (APPLY, "b")] {
            let metadata = json!({"labels": {label: "1"}});
            let change = json!({"apiVersion": stored["apiVersion"], "kind": stored["kind"], "metadata": metadata});
            let (status, new) = patch(&api, &format!("{path}?fieldManager=b"), form, change).await;
            assert_eq!((status, &new["metadata"]["generation"]), (200, &created["metadata"]["generation"]), "{new}");
        }
        api.call("DELETE", &path, Value::Null).await;
        assert_eq!(api.call("GET", &path, Value::Null).await.0, 404, "{field}");
    }
}
