//! Admission webhooks, including their failures.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use microcluster::testing::{Cluster, address_free, eventually};
use microcluster_apiserver::{ApiServer, Limits};
use serde_json::{Value, json};

use crate::send::Api;
use crate::webhook_server::WebhookServer;
use crate::workloads::{deployment, patch, rejection, start};

const MUTATING: &str = "/apis/admissionregistration.k8s.io/v1/mutatingwebhookconfigurations";
const VALIDATING: &str = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations";
const MAPS: &str = "/api/v1/namespaces/a/configmaps";
const MERGE: &str = "application/merge-patch+json";

fn respond(path: &str, request: &Value) -> Value {
    let patched =
        |patch: Value| json!({"allowed": true, "patchType": "JSONPatch", "patch": STANDARD.encode(patch.to_string())});
    let data = &request["object"]["data"];
    match path {
        "/count" => {
            let count = data.as_object().map_or(0, |data| data.len());
            patched(json!([{"op": "add", "path": "/metadata/labels", "value": {"count": count.to_string()}}]))
        }
        "/add" => patched(json!([
            {"op": "add", "path": "/data/added", "value": "yes"},
            {"op": "add", "path": "/unknown", "value": 1},
        ])),
        "/move" => patched(json!([{"op": "add", "path": "/metadata/namespace", "value": "other"}])),
        "/resolve" => {
            patched(json!([{"op": "replace", "path": "/data/password", "value": STANDARD.encode("resolved")}]))
        }
        "/disown" => patched(json!([{"op": "remove", "path": "/metadata/managedFields"}])),
        "/sidecar" => patched(json!([
            {"op": "add", "path": "/spec/tolerations/-", "value": {"key": "a", "operator": "Exists"}},
            {"op": "add", "path": "/spec/containers/-", "value": {"name": "proxy", "image": "proxy"}},
        ])),
        "/zone" => patched(json!([{"op": "add", "path": "/metadata/annotations", "value": {"zone": "a"}}])),
        "/untyped" => json!({"allowed": true, "patch": STANDARD.encode("[]")}),
        "/double" => patched(json!([{"op": "replace", "path": "/spec/replicas", "value": 6}])),
        "/check" if data["bad"].is_null() => json!({"allowed": true, "warnings": ["looked at"]}),
        "/check" | "/deny" => {
            json!({"allowed": false, "status": {"code": 403, "reason": "Forbidden", "message": "no"}})
        }
        "/nonsense" => json!("<html>"),
        "/other-uid" => json!({"allowed": true, "uid": "other"}),
        "/wrong-patch" => patched(json!([{"op": "remove", "path": "/missing"}])),
        _ => Value::Null,
    }
}

fn webhook(server: &WebhookServer, path: &str, resource: &str) -> Value {
    json!({
        "name": format!("{}.shop.example", &path[1..]), "clientConfig": server.client_config(path),
        "admissionReviewVersions": ["v1"], "sideEffects": "None",
        "rules": [{"operations": ["*"], "apiGroups": ["*"], "apiVersions": ["*"], "resources": [resource]}],
    })
}

fn configuration(webhooks: impl Into<Value>) -> Value {
    json!({"metadata": {"name": "shop"}, "webhooks": webhooks.into()})
}

fn map(name: &str, key: &str) -> Value {
    json!({"metadata": {"name": name}, "data": {key: "1"}})
}

#[tokio::test(flavor = "multi_thread")]
async fn webhooks_change_and_reject_objects() {
    let ((_cluster, api), server) = (start().await, WebhookServer::start(respond).await);
    let mut count = webhook(&server, "/count", "configmaps");
    count["reinvocationPolicy"] = json!("IfNeeded");
    let mut mutators = [count, webhook(&server, "/add", "configmaps"), webhook(&server, "/double", "*/scale")];
    mutators.iter_mut().for_each(|webhook| webhook["rules"][0]["operations"] = json!(["CREATE", "UPDATE"]));
    api.create(MUTATING, configuration(mutators.to_vec())).await;
    let mut check = webhook(&server, "/check", "configmaps");
    check["namespaceSelector"] = json!({"matchLabels": {"kubernetes.io/metadata.name": "a"}});
    check["matchConditions"] = json!([{"name": "c", "expression": "request.name != 'exempt'"}]);
    api.create(VALIDATING, configuration([check])).await;

    let created = api.create(MAPS, json!({"metadata": {"generateName": "m"}, "data": {"a": "1"}})).await;
    assert_eq!(created["data"], json!({"a": "1", "added": "yes"}));
    assert_eq!((&created["metadata"]["labels"]["count"], &created["unknown"]), (&json!("2"), &Value::Null));
    assert_eq!(created["metadata"]["namespace"], "a");
    let [request] = &server.requests("/check")[..] else { panic!("not one call") };
    assert_eq!((&request["name"], &request["object"]["data"]), (&created["metadata"]["name"], &created["data"]));
    assert_eq!((&request["operation"], &request["kind"]["kind"]), (&json!("CREATE"), &json!("ConfigMap")));

    let denied = (403, "admission webhook \"check.shop.example\" denied the request: no");
    api.expect_failure("POST", MAPS, map("b", "bad"), denied).await;
    api.create(MAPS, map("exempt", "bad")).await;
    api.create("/api/v1/namespaces/b/configmaps", map("b", "bad")).await;
    let warnings =
        api.warnings("POST", &format!("{MAPS}?dryRun=All"), "application/json", map("c", "a").to_string()).await;
    assert_eq!(warnings, ["299 - \"looked at\""]);
    assert_eq!(server.requests("/check").last().expect("a call")["dryRun"], true);
    assert_eq!(api.call("DELETE", MAPS, Value::Null).await.0, 200);
    let is_deletion =
        |request: &Value| request["operation"] == "DELETE" && request["oldObject"]["data"] == created["data"];
    assert!(server.requests("/check").iter().any(is_deletion));

    api.create("/apis/apps/v1/namespaces/a/deployments", deployment()).await;
    let scale = "/apis/apps/v1/namespaces/a/deployments/web/scale";
    assert_eq!(patch(&api, scale, MERGE, json!({"spec": {"replicas": 3}})).await.1["spec"]["replicas"], 6);
    assert_eq!(
        server.requests("/double")[0]["kind"],
        json!({"group": "autoscaling", "version": "v1", "kind": "Scale"})
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn webhooks_run_after_defaults_and_ownership_and_validate_what_is_allocated() {
    let ((_cluster, api), server) = (start().await, WebhookServer::start(respond).await);
    let mutators = [("/add", "configmaps"), ("/resolve", "secrets"), ("/sidecar", "pods"), ("/disown", "services")];
    api.create(MUTATING, configuration(mutators.map(|(path, resource)| webhook(&server, path, resource)))).await;
    let validators = [("/check", "services"), ("/double", "deployments")];
    api.create(VALIDATING, configuration(validators.map(|(path, resource)| webhook(&server, path, resource)))).await;
    let create = async |plural: &str, field: &str, value: Value| {
        api.create(&format!("/api/v1/namespaces/a/{plural}"), json!({"metadata": {"name": "x"}, field: value})).await
    };

    let secret = create("secrets", "stringData", json!({"password": "reference"})).await;
    assert_eq!(secret["data"]["password"], STANDARD.encode("resolved"));
    let map = create("configmaps", "data", json!({"a": "1"})).await;
    assert_eq!(map["metadata"]["managedFields"][0]["fieldsV1"], json!({"f:data": {".": {}, "f:a": {}}}));
    assert_eq!(patch(&api, &format!("{MAPS}/x"), MERGE, json!({"data": {"added": null}})).await.1, map);
    let pod = create("pods", "spec", json!({"containers": [{"name": "web", "image": "web"}]})).await;
    assert_eq!(pod["spec"]["tolerations"][2]["key"], "a");
    assert_eq!(pod["spec"]["containers"][1]["volumeMounts"][0]["name"], pod["spec"]["volumes"][0]["name"]);
    let service = create("services", "spec", json!({"type": "NodePort", "ports": [{"port": 80}]})).await;
    assert_eq!(server.requests("/check")[0]["object"]["spec"], service["spec"]);
    assert_eq!(service["metadata"]["managedFields"], Value::Null);
    let failure = (500, "validating webhook may not return response.patch");
    api.expect_failure("POST", "/apis/apps/v1/namespaces/a/deployments", deployment(), failure).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broken_webhook_is_named_and_can_be_removed() {
    let ((_cluster, api), server) = (start().await, WebhookServer::start(respond).await);
    let mut plain = webhook(&server, "/deny", "*");
    plain["clientConfig"]["url"] = json!("http://127.0.0.1:1");
    let rejected = api.call("POST", MUTATING, configuration([plain])).await;
    assert_eq!(rejection(rejected), (422, "webhooks[0].clientConfig.url".into()));

    let untrusted = WebhookServer::start(respond).await.client_config("")["caBundle"].clone();
    let path = format!("{MUTATING}/shop");
    for (index, (called, failure)) in [
        ("/deny", (403, "denied the request")),
        ("/wrong-patch", (500, "its patch cannot be applied")),
        ("/move", (400, "the object has the namespace \"other\"")),
        ("/untyped", (500, "but not response.patchType")),
        ("/nonsense", (500, "the response is not valid JSON")),
        ("/other-uid", (500, "`kubectl edit mutatingwebhookconfiguration shop`")),
        ("/hang", (500, "no response within 1 s")),
        ("/check", (500, "invalid peer certificate")),
    ]
    .into_iter()
    .enumerate()
    {
        let mut broken = webhook(&server, called, "*/*");
        broken["timeoutSeconds"] = json!(if called == "/hang" { 1 } else { 30 });
        if called == "/check" {
            broken["clientConfig"]["caBundle"] = untrusted.clone();
        }
        api.create(MUTATING, configuration([broken.clone()])).await;
        api.expect_failure("POST", MAPS, map("m", "a"), failure).await;
        let lease = json!({"metadata": {"name": format!("l{index}")}});
        api.create("/apis/coordination.k8s.io/v1/namespaces/a/leases", lease).await;
        // Only a webhook without a verdict is ignored.
        broken["failurePolicy"] = json!("Ignore");
        assert_eq!(patch(&api, &path, MERGE, json!({"webhooks": [broken]})).await.0, 200);
        let status = api.call("POST", MAPS, map(&format!("m{index}"), "a")).await.0;
        assert_eq!(status, if index < 3 { failure.0 } else { 201 }, "{called}");
        assert_eq!(api.call("DELETE", &path, Value::Null).await.0, 200);
    }
    api.create(MAPS, map("m", "a")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_webhook_that_hangs_blocks_no_other_kind() {
    let address = address_free();
    let limits = Limits { writes: 1, ..Limits::default() };
    let module = move || ApiServer::new().kubernetes_kinds().limits(limits).listen(address.to_string());
    let cluster = Cluster::start(1, move |builder| builder.module(module())).await;
    let (api, server) = (Api::new(cluster.member(0), address), WebhookServer::start(respond).await);
    let mut hanging = webhook(&server, "/hang", "configmaps");
    hanging["timeoutSeconds"] = json!(30);
    api.create(VALIDATING, configuration([hanging])).await;
    let other = async {
        eventually("the webhook is called", async || server.requests("/hang").pop().ok_or("no call")).await;
        api.create("/api/v1/namespaces/a/secrets", json!({"metadata": {"name": "s"}})).await
    };
    tokio::select! {
        reply = api.call("POST", MAPS, map("m", "a")) => panic!("the request has not waited: {reply:?}"),
        _ = other => {}
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_webhook_can_change_a_binding() {
    let ((_cluster, api), server) = (start().await, WebhookServer::start(respond).await);
    assert_eq!(api.call("POST", MUTATING, configuration([webhook(&server, "/zone", "pods/binding")])).await.0, 201);
    let pod = json!({"metadata": {"name": "p"}, "spec": {"containers": [{"name": "c", "image": "i"}]}});
    assert_eq!(api.call("POST", "/api/v1/namespaces/a/pods", pod).await.0, 201);
    let binding = json!({"metadata": {"name": "p"}, "target": {"name": "n"}});
    assert_eq!(api.call("POST", "/api/v1/namespaces/a/pods/p/binding", binding).await.0, 201);
    let (_, pod) = api.call("GET", "/api/v1/namespaces/a/pods/p", Value::Null).await;
    assert_eq!(pod["metadata"]["annotations"]["zone"], "a");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_stops_when_its_client_gives_up() {
    let ((_cluster, api), server) = (start().await, WebhookServer::start(respond).await);
    api.create(MAPS, map("m", "first")).await;
    let mut slow = webhook(&server, "/check", "configmaps");
    (slow["timeoutSeconds"], slow["rules"][0]["operations"]) = (json!(30), json!(["UPDATE", "DELETE"]));
    api.create(VALIDATING, configuration([slow])).await;
    let (path, held) = (format!("{MAPS}/m"), server.hold().await);
    tokio::select! {
        response = patch(&api, &path, MERGE, map("m", "abandoned")) => panic!("{response:?}"),
        _ = eventually("the webhook is called", async || server.requests("/check").pop().ok_or("it is not")) => {}
    }
    eventually("the server drops the patch", async || {
        let (.., metrics) = api.exchange("GET", "/metrics", ["text/plain"; 2], "").await;
        String::from_utf8_lossy(&metrics).contains(r#"code="504""#).then_some(()).ok_or("it has not")
    })
    .await;
    let limited = format!("{path}?timeout=200ms");
    assert_eq!(patch(&api, &limited, MERGE, map("m", "late")).await.0, 504);
    assert_eq!(api.call("PUT", &limited, map("m", "late")).await.0, 504);
    assert_eq!(api.call("DELETE", &limited, Value::Null).await.0, 504);
    drop(held);
    let (status, last) = patch(&api, &format!("{path}?timeout=0s"), MERGE, map("m", "last")).await;
    assert_eq!((status, &last["data"]), (200, &json!({"first": "1", "last": "1"})));
}
