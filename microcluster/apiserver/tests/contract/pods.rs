//! Service account injection into pods, and the deletion of pods and of what they use.

use microcluster::testing::{Cluster, address_free, eventually};
use microcluster_apiserver::ApiServer;
use serde_json::{Value, json};

use crate::send::Api;
use crate::workloads::{patch, start};

const PODS: &str = "/api/v1/namespaces/a/pods";
const CLAIMS: &str = "/api/v1/namespaces/a/persistentvolumeclaims";
const MERGE: &str = "application/merge-patch+json";

fn pod_spec() -> Value {
    json!({"containers": [{"name": "web", "image": "web:1"}]})
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pod_gets_the_token_of_its_account_unless_one_of_them_declines() {
    let (_cluster, api) = start().await;
    let secrets = json!([{"name": "registry"}]);
    let quiet =
        json!({"metadata": {"name": "quiet"}, "automountServiceAccountToken": false, "imagePullSecrets": secrets});
    api.create("/api/v1/namespaces/a/serviceaccounts", quiet).await;
    let create = async |spec: &Value| {
        api.create(PODS, json!({"metadata": {"generateName": "p-"}, "spec": spec})).await["spec"].take()
    };
    for (account, wish, is_mounted) in [
        (None, None, true),
        (None, Some(false), false),
        (Some("quiet"), None, false),
        (Some("quiet"), Some(true), true),
    ] {
        let mut spec = pod_spec();
        (spec["serviceAccountName"], spec["automountServiceAccountToken"]) = (json!(account), json!(wish));
        let spec = create(&spec).await;
        assert_eq!(spec["serviceAccountName"], account.unwrap_or("default"));
        assert_eq!(spec["imagePullSecrets"] == secrets, account.is_some());
        let (mount, volume) = (&spec["containers"][0]["volumeMounts"][0], &spec["volumes"][0]);
        assert_eq!(mount["mountPath"] == "/var/run/secrets/kubernetes.io/serviceaccount", is_mounted, "{spec}");
        assert_eq!(mount["name"], volume["name"]);
        assert_eq!(create(&spec).await, spec, "a copy gets no second volume");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replication_controller_leaves_its_pods_unless_the_client_names_a_policy() {
    let (_cluster, api) = start().await;
    let controllers = "/api/v1/namespaces/a/replicationcontrollers";
    for (name, query, status) in [("kept", "", 200), ("gone", "?propagationPolicy=Background", 404)] {
        let template = json!({"metadata": {"labels": {"app": name}}, "spec": pod_spec()});
        let owner = api.create(controllers, json!({"metadata": {"name": name}, "spec": {"template": template}})).await;
        let uid = &owner["metadata"]["uid"];
        let owners = json!([{"apiVersion": "v1", "kind": "ReplicationController", "name": name, "uid": uid}]);
        api.create(PODS, json!({"metadata": {"name": name, "ownerReferences": owners}, "spec": pod_spec()})).await;
        assert_eq!(api.call("DELETE", &format!("{controllers}/{name}{query}"), Value::Null).await.0, 200);
        eventually("the collector has settled the pod", async || {
            let (code, pod) = api.call("GET", &format!("{PODS}/{name}"), Value::Null).await;
            if code == status && pod["metadata"]["ownerReferences"].is_null() { Ok(()) } else { Err(pod) }
        })
        .await;
    }
}

fn claim(name: &str) -> Value {
    let spec = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
    json!({"metadata": {"name": name}, "spec": spec})
}

fn placed_pod(name: &str, node: &str) -> Value {
    let mut pod = json!({"metadata": {"name": name}, "spec": pod_spec()});
    pod["spec"]["nodeName"] = node.into();
    pod["spec"]["volumes"] = json!([{"name": "data", "persistentVolumeClaim": {"claimName": name}}]);
    pod
}

async fn wait_until_gone(api: &Api, path: &str) {
    eventually("the object is gone", async || match api.call("GET", path, Value::Null).await {
        (404, _) => Ok(()),
        (_, object) => Err(object),
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn by_default_no_deletion_waits_for_a_node_or_a_controller() {
    let (_cluster, api) = start().await;
    assert_eq!(api.create(CLAIMS, claim("p")).await["metadata"]["finalizers"], Value::Null);
    let budgets = "/apis/policy/v1/namespaces/a/poddisruptionbudgets";
    api.create(budgets, json!({"metadata": {"name": "b"}, "spec": {"selector": {}, "minAvailable": 1}})).await;
    let evict = async |name: &str| {
        let path = format!("{PODS}/{name}");
        api.create(PODS, placed_pod(name, "n")).await;
        assert_eq!(patch(&api, &format!("{path}/status"), MERGE, json!({"status": {"phase": "Running"}})).await.0, 200);
        let evicted = api.call("POST", &format!("{path}/eviction"), json!({"metadata": {"name": name}})).await;
        (evicted.0, api.call("GET", &path, Value::Null).await.0)
    };
    assert_eq!(evict("p").await, (201, 404));
    let observed = json!({"status": {"observedGeneration": 1, "desiredHealthy": 1}});
    assert_eq!(patch(&api, &format!("{budgets}/b/status"), MERGE, observed).await.0, 200);
    assert_eq!(evict("q").await, (429, 200));
}

#[tokio::test(flavor = "multi_thread")]
async fn with_graceful_deletion_a_namespace_waits_for_the_nodes_that_exist() {
    let address = address_free();
    let server = ApiServer::new().kubernetes_kinds().graceful_deletion().listen(address.to_string());
    let cluster = Cluster::start(1, move |builder| builder.module(server.clone())).await;
    let api = Api::new(cluster.member(0), address);
    api.create("/api/v1/nodes", json!({"metadata": {"name": "present"}})).await;
    // Claims are released in the order of their names.
    for (name, node) in [("running", "present"), ("stray", "missing")] {
        api.create(CLAIMS, claim(name)).await;
        api.create(PODS, placed_pod(name, node)).await;
        assert_eq!(api.call("DELETE", &format!("{CLAIMS}/{name}"), Value::Null).await.0, 200);
    }
    assert_eq!(api.call("DELETE", "/api/v1/namespaces/a", Value::Null).await.0, 200);
    wait_until_gone(&api, &format!("{CLAIMS}/stray")).await;
    let metadata =
        async |path: &str| api.call("GET", &format!("{path}/running"), Value::Null).await.1["metadata"].take();
    assert_eq!(metadata(PODS).await["deletionGracePeriodSeconds"], 30);
    assert_eq!(metadata(CLAIMS).await["finalizers"], json!(["kubernetes.io/pvc-protection"]));
    assert_eq!(api.call("DELETE", &format!("{PODS}/running?gracePeriodSeconds=0"), Value::Null).await.0, 200);
    wait_until_gone(&api, "/api/v1/namespaces/a").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_for_the_certificate_of_a_pod_has_a_limited_lifetime() {
    let (_cluster, api) = start().await;
    let path = "/apis/certificates.k8s.io/v1/namespaces/a/podcertificaterequests";
    let mut request = json!({"metadata": {"generateName": "r-"}, "spec": {
        "signerName": "a.example/s", "podName": "p", "podUID": "1", "nodeName": "n", "nodeUID": "2",
        "serviceAccountName": "default", "serviceAccountUID": "3",
    }});
    assert_eq!(api.create(path, request.clone()).await["spec"]["maxExpirationSeconds"], 86400);
    request["spec"]["maxExpirationSeconds"] = 60.into();
    api.expect_failure("POST", path, request, (422, "spec.maxExpirationSeconds")).await;
    let source = json!({"signerName": "a.example/s", "keyType": "ED25519", "maxExpirationSeconds": 60});
    let mut pod = json!({"metadata": {"name": "p"}, "spec": pod_spec()});
    pod["spec"]["volumes"] = json!([{"name": "c", "projected": {"sources": [{"podCertificate": source}]}}]);
    api.expect_failure("POST", PODS, pod, (422, "if provided, maxExpirationSeconds must be >= 3600")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_gets_what_its_own_pods_name_and_nothing_else() {
    let (_cluster, api) = start().await;
    let container = json!({"name": "web", "image": "plain", "envFrom": [{"configMapRef": {"name": "settings"}}]});
    let spec = json!({
        "nodeName": "n1", "containers": [container], "imagePullSecrets": [{"name": "registry"}],
        "volumes": [{"name": "plain", "secret": {"secretName": "key"}}],
    });
    api.create(PODS, json!({"metadata": {"name": "p"}, "spec": spec})).await;
    let may = async |user: &str, group: &str, request: &str| {
        let [verb, namespace, resource, name] = request.split(' ').collect::<Vec<_>>()[..] else { panic!("{request}") };
        let attributes = json!({"verb": verb, "namespace": namespace, "resource": resource, "name": name});
        let review = json!({"spec": {"user": user, "groups": [group], "resourceAttributes": attributes}});
        api.create("/apis/authorization.k8s.io/v1/subjectaccessreviews", review).await["status"]["allowed"] == true
    };
    for request in ["get a secrets key", "get a secrets registry", "get a configmaps settings"] {
        assert!(may("system:node:n1", "system:nodes", request).await, "{request}");
        assert!(!may("system:node:n2", "system:nodes", request).await, "{request}");
        assert!(!may("system:node:n1", "others", request).await, "{request}");
    }
    for request in ["get b secrets key", "update a secrets key", "get a secrets settings", "get a secrets plain"] {
        assert!(!may("system:node:n1", "system:nodes", request).await, "{request}");
    }
    assert_eq!(api.call("DELETE", &format!("{PODS}/p"), Value::Null).await.0, 200);
    assert!(!may("system:node:n1", "system:nodes", "get a secrets key").await);
}
