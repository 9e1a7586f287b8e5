//! The audit log in the Kubernetes format.

use microcluster::testing::{Cluster, address_free, eventually};
use microcluster_apiserver::{ApiServer, AuditPolicy};
use serde_json::{Value, json};

use crate::send::Api;

const SECRETS: &str = "/api/v1/namespaces/default/secrets";

/// The lines of some requests, up to the one about the object `last`.
async fn lines(policy: AuditPolicy) -> Vec<Value> {
    let (address, dir) = (address_free(), tempfile::tempdir().expect("a directory"));
    let (server, path) = (address.to_string(), dir.path().join("audit.log"));
    let file = path.clone();
    let cluster = Cluster::start(1, move |builder| {
        let api = ApiServer::new().listen(server.clone()).audit_policy(policy.clone());
        builder.audit_log(&file).module(api)
    })
    .await;
    let api = Api::new(cluster.member(0), address);
    let secret = |name: &str| json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "stringData": {"a": "hidden"}});
    let lease = json!({"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": {"name": "l"}});
    let leases = "/apis/coordination.k8s.io/v1/namespaces/default/leases";
    for (method, path, body, status) in [
        ("POST", SECRETS, secret("s"), 201),
        ("GET", &format!("{SECRETS}?access_token=hidden&limit=5"), Value::Null, 200),
        ("POST", leases, lease, 201),
        ("POST", SECRETS, secret("s"), 409),
        ("POST", SECRETS, secret("last"), 201),
    ] {
        assert_eq!(api.call(method, path, body).await.0, status, "{method} {path}");
    }
    eventually("the last line is written", async || {
        let text = std::fs::read_to_string(&path).expect("the log");
        let lines = text.lines().map(|line| serde_json::from_str(line).expect("JSON"));
        let lines: Vec<Value> = lines.filter(|line: &Value| line["kind"] == "Event").collect();
        match lines.iter().any(|line| line["objectRef"]["name"] == "last" && line["stage"] == "ResponseComplete") {
            true => Ok(lines),
            false => Err(text),
        }
    })
    .await
}

fn shown(line: &Value) -> String {
    let text = |pointer: &str| line.pointer(pointer).map(ToString::to_string).unwrap_or_default().replace('"', "");
    let parts = ["/stage", "/verb", "/objectRef/resource", "/objectRef/name", "/responseStatus/code"];
    parts.map(text).join(" ")
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_policy_changes_have_a_line_and_no_content() {
    let lines = lines(AuditPolicy::default()).await;
    let seen: Vec<String> = lines.iter().map(shown).collect();
    let expected = ["create secrets s 201", "list secrets  200", "create secrets  409", "create secrets last 201"];
    assert_eq!(seen, expected.map(|line| format!("ResponseComplete {line}")));
    let first = &lines[0];
    assert!(first["user"]["username"].as_str().is_some_and(|name| name.starts_with("system:node:")), "{first}");
    assert_eq!((&first["level"], &first["sourceIPs"]), (&json!("Metadata"), &json!(["127.0.0.1"])));
    assert_eq!(lines[1]["requestURI"], format!("{SECRETS}?limit=5"));
    assert_eq!(lines[2]["responseStatus"]["reason"], "AlreadyExists");
    assert!(!format!("{lines:?}").contains("hidden") && !format!("{lines:?}").contains("aGlkZGVu"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_policy_says_what_a_line_has() {
    let policy = "apiVersion: audit.k8s.io/v1
kind: Policy
rules:
  - {level: RequestResponse, verbs: [create], resources: [{group: '', resources: [secrets]}]}
  - {level: Metadata, verbs: [list], omitStages: [RequestReceived]}";
    let lines = lines(AuditPolicy::parse(policy).expect("a policy")).await;
    let seen: Vec<String> = lines.iter().map(shown).collect();
    let expected = [
        "RequestReceived create secrets  ",
        "ResponseComplete create secrets s 201",
        "ResponseComplete list secrets  200",
        "RequestReceived create secrets  ",
        "ResponseComplete create secrets  409",
        "RequestReceived create secrets  ",
        "ResponseComplete create secrets last 201",
    ];
    assert_eq!(seen, expected);
    assert_eq!(lines[1]["requestObject"]["stringData"]["a"], "hidden");
    assert_eq!(lines[1]["responseObject"]["data"]["a"], "aGlkZGVu");
    assert_eq!(lines[0]["auditID"], lines[1]["auditID"]);
}
