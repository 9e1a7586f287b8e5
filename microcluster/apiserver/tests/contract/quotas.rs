//! Resource quotas, including concurrent clients on three members.

use std::collections::HashMap;
use std::sync::Arc;

use futures_util::future::join_all;
use microcluster::testing::{Cluster, address_free, eventually};
use microcluster_apiserver::ApiServer;
use serde_json::{Value, json};

use crate::send::{Api, Http1, without_write_timeouts};
use crate::workloads::{patch, rejection, start};

const QUOTAS: &str = "/api/v1/namespaces/a/resourcequotas";
const PODS: &str = "/api/v1/namespaces/a/pods";
const MERGE: &str = "application/merge-patch+json";

fn quota(hard: Value) -> Value {
    json!({"metadata": {"name": "q"}, "spec": {"hard": hard}})
}

fn pod(name: &str, requests: Value) -> Value {
    let container = json!({"name": "web", "image": "web:1", "resources": {"requests": requests}});
    json!({"metadata": {"name": name}, "spec": {"containers": [container]}})
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hundred_clients_on_three_members_get_exactly_the_quota() {
    let next = Arc::new(parking_lot::Mutex::new(Vec::new()));
    let addresses = next.clone();
    let cluster = Cluster::start(3, move |builder| {
        let address = address_free();
        next.lock().push(address);
        without_write_timeouts(builder).module(ApiServer::new().kubernetes_kinds().listen(address.to_string()))
    })
    .await;
    let apis: Vec<Api> =
        cluster.members().zip(addresses.lock().clone()).map(|(member, at)| Api::new(member, at)).collect();
    apis[0].create(QUOTAS, quota(json!({"requests.memory": "37Gi", "count/pods": "90"}))).await;
    let mut clients = Vec::new();
    for index in 0..100 {
        let address = addresses.lock()[index % 3];
        clients.push((index, Http1::connect(cluster.member(index % 3), address).await));
    }
    let create = async |(index, mut client): (usize, Http1)| {
        loop {
            // Clients repeat a request after 503.
            match client.post(PODS, pod(&format!("p{index}"), json!({"memory": "1Gi"}))).await {
                503 => {}
                status => return status,
            }
        }
    };
    let statuses =
        tokio::time::timeout(std::time::Duration::from_mins(5), join_all(clients.into_iter().map(create))).await;
    let mut counts = HashMap::new();
    statuses.expect("all answers").into_iter().for_each(|status| *counts.entry(status).or_insert(0) += 1);
    assert_eq!(counts, HashMap::from([(201, 37), (403, 63)]));
    eventually("the status has the usage", async || {
        let (_, quota) = apis[1].call("GET", &format!("{QUOTAS}/q"), Value::Null).await;
        if quota["status"]["used"] == json!({"requests.memory": "37Gi", "count/pods": "37"}) {
            Ok(())
        } else {
            Err(quota)
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_quota_counts_what_is_in_use_now() {
    let (_cluster, api) = start().await;
    assert_eq!(rejection(api.call("POST", QUOTAS, quota(json!({"cpus": "1"}))).await), (422, "spec.hard[cpus]".into()));
    let hard = json!({
        "cpu": "1", "services.loadbalancers": "0", "count/leases.coordination.k8s.io": "1",
        "gold.storageclass.storage.k8s.io/requests.storage": "0",
    });
    api.create(QUOTAS, quota(hard)).await;
    api.expect_failure("POST", PODS, pod("p", json!({})), (403, "failed quota: q: must specify cpu for: web")).await;
    let large = |name| pod(name, json!({"cpu": "600m"}));
    api.create(PODS, large("p")).await;
    api.expect_failure("POST", PODS, large("p"), (409, "already exists")).await;
    let exceeded = "pods \"r\" is forbidden: exceeded quota: q, requested: cpu=600m, used: cpu=600m, limited: cpu=1";
    api.expect_failure("POST", &format!("{PODS}?dryRun=All"), large("r"), (403, exceeded)).await;
    api.create("/api/v1/namespaces/b/pods", large("r")).await;
    for (resources, reason) in [(json!({}), "must specify cpu"), (json!({"limits": {"cpu": "2"}}), "requested: cpu=2")]
    {
        let mut whole = pod("w", json!({}));
        whole["spec"]["resources"] = resources;
        api.expect_failure("POST", PODS, whole, (403, reason)).await;
    }
    let resized = patch(&api, &format!("{PODS}/p/resize"), MERGE, pod("p", json!({"cpu": "2"}))).await;
    assert_eq!(resized.0, 403, "{resized:?}");
    assert_eq!(patch(&api, &format!("{PODS}/p/status"), MERGE, json!({"status": {"phase": "Succeeded"}})).await.0, 200);
    api.create(PODS, large("r")).await;

    let services = "/api/v1/namespaces/a/services";
    api.create(services, json!({"metadata": {"name": "s"}, "spec": {"ports": [{"port": 80}]}})).await;
    assert_eq!(patch(&api, &format!("{services}/s"), MERGE, json!({"spec": {"type": "LoadBalancer"}})).await.0, 403);
    assert_eq!(patch(&api, &format!("{services}/s"), MERGE, json!({"spec": {"type": "NodePort"}})).await.0, 200);

    let metadata = json!({"name": "c", "annotations": {"volume.beta.kubernetes.io/storage-class": "gold"}});
    let spec = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
    let claim = json!({"metadata": metadata, "spec": spec});
    api.expect_failure("POST", "/api/v1/namespaces/a/persistentvolumeclaims", claim, (403, "exceeded quota")).await;

    let (leases, lease) =
        ("/apis/coordination.k8s.io/v1/namespaces/a/leases", |name| json!({"metadata": {"name": name}}));
    api.create(leases, lease("one")).await;
    api.expect_failure("POST", leases, lease("two"), (403, "exceeded quota")).await;
    assert_eq!(api.call("DELETE", &format!("{leases}/one"), Value::Null).await.0, 200);
    api.create(leases, lease("two")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_quota_counts_the_devices_of_claims() {
    let (_cluster, api) = start().await;
    let (claims, key) =
        ("/apis/resource.k8s.io/v1/namespaces/a/resourceclaims", "gold.deviceclass.resource.k8s.io/devices");
    let claim =
        |requests: Value| json!({"metadata": {"generateName": "c-"}, "spec": {"devices": {"requests": requests}}});
    api.create(QUOTAS, quota(json!({key: "4"}))).await;
    let gold = |count: u8| json!({"name": format!("of-{count}"), "deviceClassName": "gold", "count": count});
    let one = json!({"name": "one", "exactly": {"deviceClassName": "gold"}});
    api.create(claims, claim(json!([one, {"name": "some", "firstAvailable": [gold(3), gold(2)]}]))).await;
    api.expect_failure("POST", claims, claim(json!([one])), (403, &format!("requested: {key}=1, used: {key}=4"))).await;
    let all = json!({"name": "all", "exactly": {"deviceClassName": "gold", "allocationMode": "All"}});
    api.expect_failure("POST", claims, claim(json!([all])), (403, &format!("requested: {key}=32"))).await;
}
