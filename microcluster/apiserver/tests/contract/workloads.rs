//! The built-in Kubernetes kinds.

use futures_util::future::join_all;
use microcluster::testing::{Cluster, address_free, eventually};
use microcluster_apiserver::ApiServer;
use serde_json::{Value, json};

use crate::members::DEFINITIONS;
use crate::send::Api;

const JSON: &str = "application/json";
const APPLY: &str = "application/apply-patch+yaml";
const MERGE: &str = "application/merge-patch+json";
const STRATEGIC: &str = "application/strategic-merge-patch+json";
const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/a/deployments";
const PODS: &str = "/api/v1/namespaces/a/pods";
const SERVICES: &str = "/api/v1/namespaces/a/services";

pub async fn start() -> (Cluster, Api) {
    let address = address_free();
    let server = move || ApiServer::new().kubernetes_kinds().listen(address.to_string());
    let cluster = Cluster::start(1, move |builder| builder.module(server())).await;
    let api = Api::new(cluster.member(0), address);
    (cluster, api)
}

pub async fn patch(api: &Api, path: &str, content_type: &str, patch: Value) -> (u16, Value) {
    let (status, _, response) = api.exchange("PATCH", path, [content_type, JSON], patch.to_string()).await;
    (status, serde_json::from_slice(&response).expect("an answer"))
}

fn named(name: &str, spec: Value) -> Value {
    json!({"metadata": {"name": name}, "spec": spec})
}

fn pod_spec() -> Value {
    json!({"containers": [{"name": "web", "image": "web:1"}]})
}

pub fn deployment() -> Value {
    let template = json!({"metadata": {"labels": {"app": "web"}}, "spec": pod_spec()});
    named("web", json!({"selector": {"matchLabels": {"app": "web"}}, "template": template}))
}

/// The status of a response, and the first field that it rejects.
pub fn rejection((status, response): (u16, Value)) -> (u16, String) {
    (status, response["details"]["causes"][0]["field"].as_str().unwrap_or_default().into())
}

/// `defaults.jsonl` has objects of the common kinds, and what Kubernetes 1.34 makes of them. The generation of the
/// autoscaler was added by hand: Kubernetes 1.37 counts it.
#[tokio::test(flavor = "multi_thread")]
async fn objects_get_the_defaults_of_kubernetes() {
    let (_cluster, api) = start().await;
    for line in include_str!("defaults.jsonl").lines() {
        let case: Value = serde_json::from_str(line).expect("a recorded request");
        let path = case["path"].as_str().expect("a path");
        let (status, created) = api.call("POST", path, case["body"].clone()).await;
        assert_eq!(status, 201, "{path}: {created}");
        let uid = created["metadata"]["uid"].as_str().expect("a uid");
        let mut created: Value = serde_json::from_str(&created.to_string().replace(uid, "UID")).expect("JSON");
        let metadata = created["metadata"].as_object_mut().expect("metadata");
        metadata.retain(|field, _| ["generation", "labels"].contains(&field.as_str()));
        assert_eq!(created, case["want"], "{path}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_autoscaler_keeps_its_other_metrics_when_v1_changes_it() {
    let (_cluster, api) = start().await;
    let [v1, v2] = ["v1", "v2"].map(|name| format!("/apis/autoscaling/{name}/namespaces/a/horizontalpodautoscalers"));
    let metric = |name: &str, percent: u32| {
        let target = json!({"type": "Utilization", "averageUtilization": percent});
        json!({"type": "Resource", "resource": {"name": name, "target": target}})
    };
    let target = json!({"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"});
    let spec = json!({"scaleTargetRef": target, "maxReplicas": 3, "targetCPUUtilizationPercentage": 60});
    assert_eq!(api.create(&v1, named("h", spec)).await["spec"]["targetCPUUtilizationPercentage"], 60);
    let [v1, v2] = [v1, v2].map(|path| format!("{path}/h"));
    let stored = async || api.call("GET", &v2, Value::Null).await.1;
    assert_eq!(stored().await["spec"]["metrics"], json!([metric("cpu", 60)]));

    let both = json!({"spec": {"metrics": [metric("memory", 50), metric("cpu", 60)]}});
    assert_eq!(patch(&api, &v2, MERGE, both).await.0, 200);
    let (_, shown) = patch(&api, &v1, STRATEGIC, json!({"spec": {"targetCPUUtilizationPercentage": 70}})).await;
    assert_eq!(
        (&shown["spec"]["targetCPUUtilizationPercentage"], &shown["spec"]["metrics"]),
        (&json!(70), &Value::Null)
    );
    assert_eq!(stored().await["spec"]["metrics"], json!([metric("memory", 50), metric("cpu", 70)]));
    assert_eq!(stored().await["metadata"]["annotations"], Value::Null);

    let wrong = json!({"metadata": {"annotations": {"cluster.microcluster/other-metrics": "[7]"}}});
    assert_eq!(patch(&api, &v1, MERGE, wrong).await.0, 200);
    assert_eq!(stored().await["spec"]["metrics"], json!([metric("cpu", 70)]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deployment_is_patched_and_scaled() {
    let (_cluster, api) = start().await;
    let path = format!("{DEPLOYMENTS}/web");
    let (_, created) = api.call("POST", DEPLOYMENTS, deployment()).await;
    // The same object in another form is no change.
    let mut same = deployment();
    (same["spec"]["paused"], same["spec"]["strategy"]) = (json!(false), json!({}));
    assert_eq!(api.call("PUT", &path, same).await.1, created);

    let containers = json!([{"name": "web", "env": [{"name": "A", "value": "1"}]}, {"name": "log", "image": "log"}]);
    let change = json!({"spec": {"template": {"spec": {"containers": containers}}}});
    let (_, patched) = patch(&api, &path, STRATEGIC, change).await;
    let containers = &patched["spec"]["template"]["spec"]["containers"];
    assert_eq!((&containers[0]["image"], &containers[1]["imagePullPolicy"]), (&json!("web:1"), &json!("Always")));
    assert_eq!(patched["metadata"]["generation"], 2);

    // A list with one key twice is no change either.
    let mut twice = patched.clone();
    twice["spec"]["template"]["spec"]["containers"][0]["env"] = json!([{"name": "A", "value": "1"}, {"name": "A"}]);
    let (_, twice) = api.call("PUT", &path, twice).await;
    assert_eq!(api.call("PUT", &format!("{path}?fieldManager=other"), twice.clone()).await, (200, twice));

    // Server-side apply tells containers apart by their names.
    let mut config = json!({"apiVersion": "apps/v1", "kind": "Deployment"});
    config["spec"]["template"]["spec"]["containers"] = json!([{"name": "proxy", "image": "proxy:1"}]);
    let (_, applied) = patch(&api, &format!("{path}?fieldManager=mesh"), APPLY, config).await;
    assert_eq!(applied["spec"]["template"]["spec"]["containers"].as_array().map(Vec::len), Some(3), "{applied}");

    // The path names the object.
    let scale = json!({"apiVersion": "autoscaling/v1", "kind": "Scale", "spec": {"replicas": 3}});
    let (_, scale) = patch(&api, &format!("{path}/scale?fieldManager=autoscaler&force=true"), APPLY, scale).await;
    assert_eq!(scale["status"], json!({"replicas": 0, "selector": "app=web"}));
    let status = json!({"metadata": {"annotations": {"revision": "2"}}, "status": {"replicas": 2, "readyReplicas": 2}});
    assert_eq!(
        patch(&api, &format!("{path}/status"), MERGE, status).await.1["metadata"]["annotations"]["revision"],
        "2"
    );
    let (_, _, table) = api.exchange("GET", &path, [JSON, "application/json;as=Table;v=v1;g=meta.k8s.io"], "").await;
    assert_eq!(serde_json::from_slice::<Value>(&table).expect("a table")["rows"][0]["cells"][1], "2/3");

    assert_eq!(api.call("DELETE", "/api/v1/namespaces/a", Value::Null).await.0, 200);
    eventually("the deployment goes with its namespace", async || match api.call("GET", &path, Value::Null).await {
        (404, _) => Ok(()),
        (_, object) => Err(object.to_string()),
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn wrong_workloads_are_rejected_with_their_fields() {
    let (_cluster, api) = start().await;
    assert_eq!(api.call("POST", DEPLOYMENTS, deployment()).await.0, 201);
    let pod = |spec: Value| json!({"template": {"spec": spec}});
    let container = |field: &str, value: Value| pod(json!({"containers": [{"name": "web", field: value}]}));
    let first = "spec.template.spec.containers[0]";
    for (spec, field) in [
        (json!({"replicas": -1}), "spec.replicas".to_owned()),
        (json!({"selector": {"matchExpressions": [{"key": "app", "operator": "Exists"}]}}), "spec.selector".into()),
        (json!({"template": {"metadata": {"labels": {"app": "other"}}}}), "spec.template.metadata.labels".into()),
        (pod(json!({"containers": null})), "spec.template.spec.containers".into()),
        (pod(json!({"restartPolicy": "Never"})), "spec.template.spec.restartPolicy".into()),
        (
            pod(json!({"volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": ""}}]})),
            "spec.template.spec.volumes[0].persistentVolumeClaim.claimName".into(),
        ),
        (container("image", Value::Null), format!("{first}.image")),
        (container("ports", json!([{"containerPort": "80"}])), format!("{first}.ports[0].containerPort")),
        (container("resources", json!({"limits": {"memory": "1 GB"}})), format!("{first}.resources.limits.memory")),
        (container("volumeMounts", json!([{"name": "v", "mountPath": "/v"}])), format!("{first}.volumeMounts[0].name")),
    ] {
        let response = patch(&api, &format!("{DEPLOYMENTS}/web"), STRATEGIC, json!({"spec": spec})).await;
        assert_eq!(rejection(response), (422, field));
    }
}

/// The defaults are set before the schema has checked anything.
#[tokio::test(flavor = "multi_thread")]
async fn a_value_of_a_wrong_type_is_rejected_in_any_place() {
    fn pointers(value: &Value, pointer: String, all: &mut Vec<String>) {
        let fields = value.as_object().into_iter().flatten().map(|(name, inner)| (name.replace('/', "~1"), inner));
        let items = value.as_array().into_iter().flatten().enumerate().map(|(index, item)| (index.to_string(), item));
        fields.chain(items).for_each(|(step, inner)| pointers(inner, format!("{pointer}/{step}"), all));
        all.push(pointer);
    }
    let (_cluster, api) = start().await;
    for line in include_str!("defaults.jsonl").lines() {
        let case: Value = serde_json::from_str(line).expect("a recorded request");
        let (path, mut all) = (format!("{}?dryRun=All", case["path"].as_str().expect("a path")), Vec::new());
        case["body"].get("spec").into_iter().for_each(|spec| pointers(spec, "/spec".into(), &mut all));
        for pointer in all {
            let mut body = case["body"].clone();
            let place = body.pointer_mut(&pointer).expect("a value");
            *place = if place.is_boolean() { json!([1]) } else { json!(true) };
            assert_eq!(api.call("POST", &path, body).await.0, 422, "{path} {pointer}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pod_is_bound_once_and_evicted() {
    let (_cluster, api) = start().await;
    let path = format!("{PODS}/p");
    assert_eq!(api.call("POST", PODS, named("p", pod_spec())).await.0, 201);
    let selected = async |selector: &str| {
        let (_, list) = api.call("GET", &format!("{PODS}?fieldSelector={selector}"), Value::Null).await;
        list["items"].as_array().map(Vec::len)
    };
    assert_eq!(selected("spec.nodeName=,status.phase=Pending,spec.hostNetwork=false").await, Some(1));
    assert_eq!(rejection(patch(&api, &path, MERGE, json!({"spec": {"nodeName": "n1"}})).await), (422, "spec".into()));
    for (node, status) in [("n1", 201), ("n2", 409)] {
        let binding = json!({"metadata": {"name": "p", "annotations": {"node": node}}, "target": {"name": node}});
        assert_eq!(api.call("POST", &format!("{path}/binding"), binding).await.0, status);
    }
    assert_eq!((selected("spec.nodeName=").await, selected("spec.nodeName=n1").await), (Some(0), Some(1)));
    assert_eq!(api.call("GET", &path, Value::Null).await.1["metadata"]["annotations"]["node"], "n1");

    let image = json!({"spec": {"containers": [{"name": "web", "image": "web:2"}]}});
    assert_eq!(patch(&api, &path, STRATEGIC, image).await.0, 200);
    let debug = json!({"spec": {"hostname": "other", "ephemeralContainers": [{"name": "debug", "image": "shell"}]}});
    let (_, pod) = patch(&api, &format!("{path}/ephemeralcontainers"), STRATEGIC, debug).await;
    assert_eq!(
        (&pod["spec"]["ephemeralContainers"][0]["name"], &pod["spec"]["hostname"]),
        (&json!("debug"), &Value::Null)
    );

    assert_eq!(api.call("POST", &format!("{path}/eviction"), json!({"metadata": {"name": "p"}})).await.0, 201);
    assert_eq!(api.call("GET", &path, Value::Null).await.0, 404);
}

#[tokio::test(flavor = "multi_thread")]
async fn no_two_services_have_the_same_address_or_port() {
    let (_cluster, api) = start().await;
    let on_nodes = json!({"type": "NodePort", "ports": [{"port": 80}]});
    let (_, first) = api.call("POST", SERVICES, named("first", on_nodes.clone())).await;
    let (address, port) = (&first["spec"]["clusterIP"], &first["spec"]["ports"][0]["nodePort"]);
    assert!(address.as_str().is_some_and(|address| address.starts_with("10.")) && port.is_u64(), "{first}");
    // An update without them keeps them, and another type gives the port back.
    let path = format!("{SERVICES}/first");
    assert_eq!(api.call("PUT", &path, named("first", on_nodes)).await.1, first);
    let moved = patch(&api, &path, MERGE, json!({"spec": {"clusterIP": "10.96.0.9"}})).await;
    assert_eq!(rejection(moved), (422, "spec.clusterIP".into()));
    let (_, inner) = patch(&api, &path, MERGE, json!({"spec": {"type": "ClusterIP"}})).await;
    assert_eq!((&inner["spec"]["clusterIP"], &inner["spec"]["ports"][0]["nodePort"]), (address, &Value::Null));

    for (prefix, wanted) in [
        ("address", json!({"clusterIP": "10.96.0.10", "ports": [{"port": 53}]})),
        ("port", json!({"type": "NodePort", "ports": [{"port": 80, "nodePort": 30_080}]})),
    ] {
        let create = |number| api.call("POST", SERVICES, named(&format!("{prefix}-{number}"), wanted.clone()));
        let mut statuses: Vec<u16> = join_all((0..8).map(create)).await.into_iter().map(|(status, _)| status).collect();
        statuses.sort_unstable();
        assert_eq!(statuses, [201, 422, 422, 422, 422, 422, 422, 422], "{prefix}");
    }
    // Two protocols share a node port, but two ports of one protocol do not.
    let ports = |port, protocol| json!([{"name": "a", "port": 53}, {"name": "b", "port": port, "protocol": protocol}]);
    api.create(SERVICES, named("dns", json!({"type": "NodePort", "ports": ports(53, "UDP")}))).await;
    let (status, split) =
        patch(&api, &format!("{SERVICES}/dns"), MERGE, json!({"spec": {"ports": ports(54, "TCP")}})).await;
    assert_eq!(status, 200, "{split}");
    eventually("the server has the first address", async || {
        let (_, service) = api.call("GET", "/api/v1/namespaces/default/services/kubernetes", Value::Null).await;
        if service["spec"]["clusterIP"] == "10.96.0.1" { Ok(()) } else { Err(service.to_string()) }
    })
    .await;
    for name in ["headless-1", "headless-2"] {
        assert_eq!(api.call("POST", SERVICES, named(name, json!({"clusterIP": "None"}))).await.0, 201);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_signer_can_trust_who_has_asked_and_approved() {
    let (_cluster, api) = start().await;
    let requests = "/apis/certificates.k8s.io/v1/certificatesigningrequests";
    let request = named("r", json!({"request": "AAE=", "signerName": "a.example/b", "username": "another"}));
    let (_, created) = api.call("POST", requests, request).await;
    assert!(created["spec"]["username"].as_str().is_some_and(|name| name.starts_with("system:node:")), "{created}");
    let forged = json!({"spec": {"username": "another"}});
    assert_eq!(patch(&api, &format!("{requests}/r"), MERGE, forged).await.1["spec"], created["spec"]);
    let approved = json!({"status": {"conditions": [{"type": "Approved", "status": "True"}]}});
    assert_eq!(patch(&api, &format!("{requests}/r/status"), MERGE, approved.clone()).await.0, 422);
    let (_, request) = patch(&api, &format!("{requests}/r/approval"), MERGE, approved.clone()).await;
    assert_eq!(request["status"], approved["status"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn missing_roles_and_admission_plugins_get_a_warning() {
    let (_cluster, api) = start().await;
    let warns = async |method: &str, path: &str, object: Value, about: Option<&str>| {
        let content_type = if method == "PATCH" { MERGE } else { JSON };
        let warnings = api.warnings(method, path, content_type, object.to_string()).await;
        assert_eq!(warnings.len(), usize::from(about.is_some()), "{object}: {warnings:?}");
        assert!(about.is_none_or(|about| warnings[0].contains(about)), "{warnings:?}");
    };
    let rbac = "/apis/rbac.authorization.k8s.io/v1";
    warns("POST", &format!("{rbac}/clusterroles"), json!({"metadata": {"name": "system:own"}}), None).await;
    for (path, kind, role, is_missing) in [
        ("clusterrolebindings", "ClusterRole", "system:kube-scheduler", true),
        ("namespaces/a/rolebindings", "ClusterRole", "system:node", true),
        ("namespaces/kube-system/rolebindings", "Role", "extension-apiserver-authentication-reader", true),
        ("clusterrolebindings", "ClusterRole", "system:auth-delegator", false),
        ("clusterrolebindings", "ClusterRole", "system:own", false),
        ("clusterrolebindings", "ClusterRole", "created-later", false),
    ] {
        let binding = json!({"metadata": {"generateName": "b"}, "roleRef": {"kind": kind, "name": role}});
        warns("POST", &format!("{rbac}/{path}"), binding, is_missing.then_some(role)).await;
    }
    let label = |mode: &str, level: &str| {
        let key = format!("pod-security.kubernetes.io/{mode}");
        json!({"metadata": {"name": "n", "labels": {key: level}}})
    };
    warns("POST", "/api/v1/namespaces", label("enforce", "restricted"), Some("io/enforce")).await;
    warns("PATCH", "/api/v1/namespaces/n", label("warn", "baseline"), Some("io/warn")).await;
    warns("PATCH", "/api/v1/namespaces/n", label("audit", "privileged"), None).await;
    let metadata = json!({"name": "c", "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}});
    let class = json!({"metadata": metadata, "provisioner": "a.example/b"});
    warns("POST", "/apis/storage.k8s.io/v1/storageclasses", class, Some("storageClassName")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn kinds_without_an_effect_are_stored_with_a_warning() {
    let (_cluster, api) = start().await;
    let (plural, group) = ("validatingwebhookconfigurations", "admissionregistration.k8s.io");
    let range = json!({"metadata": {"name": "w"}}).to_string();
    let warnings = api.warnings("POST", "/api/v1/namespaces/a/limitranges", JSON, range).await;
    assert!(warnings.len() == 1 && warnings[0].contains("does not enforce"), "{warnings:?}");

    // Only a server without these kinds takes a definition in their place.
    let mut definition = crate::members::definition(plural, "ValidatingWebhookConfiguration");
    (definition["metadata"]["name"], definition["spec"]["group"]) = (json!(format!("{plural}.{group}")), json!(group));
    assert_eq!(rejection(api.call("POST", DEFINITIONS, definition.clone()).await), (422, "metadata.name".into()));
    let (_plain_cluster, plain) = crate::watches::start(microcluster_apiserver::Limits::default()).await;
    assert_eq!(plain.call("POST", DEFINITIONS, definition).await.0, 201);
    let (status, _, response) = plain.exchange("GET", PODS, [JSON; 2], "").await;
    assert!(
        status == 404 && String::from_utf8_lossy(&response).contains("--kinds kubernetes"),
        "{status} {response:?}"
    );
}
