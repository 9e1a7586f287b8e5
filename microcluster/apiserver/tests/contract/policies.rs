//! CEL admission policies.

use microcluster::testing::{Cluster, address_free, eventually};
use microcluster_apiserver::ApiServer;
use serde_json::{Value, json};

use crate::send::Api;
use crate::workloads::{deployment, patch, rejection, start};

const GROUP: &str = "/apis/admissionregistration.k8s.io/v1";
const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/a/deployments";
const MAPS: &str = "/api/v1/namespaces/a/configmaps";
const MERGE: &str = "application/merge-patch+json";

/// A policy with the name `p` for one resource.
fn policy(group: &str, resource: &str, mut spec: Value) -> Value {
    let rule = json!({"operations": ["*"], "apiGroups": [group], "apiVersions": ["v1"], "resources": [resource]});
    spec["matchConstraints"] = json!({"resourceRules": [rule]});
    json!({"metadata": {"name": "p"}, "spec": spec})
}

/// Creates a policy and its binding `b`. `sort` is `validating` or `mutating`.
async fn bind(api: &Api, sort: &str, policy: Value, mut binding: Value) {
    api.create(&format!("{GROUP}/{sort}admissionpolicies"), policy).await;
    binding["policyName"] = json!("p");
    let binding = json!({"metadata": {"name": "b"}, "spec": binding});
    api.create(&format!("{GROUP}/{sort}admissionpolicybindings"), binding).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_policy_denies_warns_and_audits() {
    let (address, dir) = (address_free(), tempfile::tempdir().expect("a directory"));
    let (log, module) = (dir.path().join("audit.log"), ApiServer::new().kubernetes_kinds().listen(address.to_string()));
    let file = log.clone();
    let cluster = Cluster::start(1, move |builder| builder.audit_log(&file).module(module.clone())).await;
    let api = Api::new(cluster.member(0), address);
    let spec = json!({
        "paramKind": {"apiVersion": "v1", "kind": "ConfigMap"},
        "variables": [{"name": "least", "expression": "int(params.data.least)"}],
        "validations": [
            {"expression": "authorizer.requestResource.check('delete').allowed()"},
            {"expression": "namespaceObject.metadata.name == 'a'"},
            {"expression": "!authorizer.serviceAccount('a', 'x').group('').resource('secrets').check('get').allowed()"},
            {
                "expression": "object.spec.replicas >= variables.least", "reason": "Forbidden",
                "messageExpression": "'fewer than ' + string(variables.least)",
            },
            {"expression": "!has(object.spec.replica)"},
            {"expression": "has(variables.least) && params.data.orValue({}).size() == variables.?least.orValue(0) - 1"},
        ],
        "auditAnnotations": [{"key": "replicas", "valueExpression": "string(object.spec.replicas)"}],
    });
    let binding =
        json!({"validationActions": ["Deny"], "paramRef": {"name": "least", "parameterNotFoundAction": "Deny"}});
    bind(&api, "validating", policy("apps", "deployments", spec), binding).await;
    api.expect_failure("POST", DEPLOYMENTS, deployment(), (422, "no params found")).await;
    api.create(MAPS, json!({"metadata": {"name": "least"}, "data": {"least": "2"}})).await;
    let denied = "is forbidden: ValidatingAdmissionPolicy 'p' with binding 'b' denied request: fewer than 2";
    api.expect_failure("POST", DEPLOYMENTS, deployment(), (403, denied)).await;

    let lenient = json!({"spec": {"validationActions": ["Warn", "Audit"]}});
    assert_eq!(patch(&api, &format!("{GROUP}/validatingadmissionpolicybindings/b"), MERGE, lenient).await.0, 200);
    let warnings = api.warnings("POST", DEPLOYMENTS, "application/json", deployment().to_string()).await;
    assert!(warnings.len() == 1 && warnings[0].contains("with binding 'b': fewer than 2"), "{warnings:?}");
    eventually("the audit log has the annotations", async || {
        let text = std::fs::read_to_string(&log).expect("the log");
        let is_annotated = |line: &str| line.contains(r#""p/replicas":"1""#) && line.contains("/validation_failure");
        if text.lines().any(is_annotated) { Ok(()) } else { Err(text) }
    })
    .await;
    let warnings = eventually("the types are checked", async || {
        let (_, policy) = api.call("GET", &format!("{GROUP}/validatingadmissionpolicies/p"), Value::Null).await;
        policy["status"]["typeChecking"]["expressionWarnings"].as_array().cloned().ok_or(policy)
    });
    let [warning] = &warnings.await[..] else { panic!("not one warning") };
    assert_eq!(warning["fieldRef"], "spec.validations[4].expression");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_policy_mutates() {
    let (_cluster, api) = start().await;
    let sidecar = "Object{spec: Object.spec{template: Object.spec.template{spec: Object.spec.template.spec{containers: \
                   [Object.spec.template.spec.containers{name: 'proxy', image: 'proxy'}]}}}}";
    let label =
        "[JSONPatch{op: 'add', path: '/spec/template/metadata/labels/' + jsonpatch.escapeKey('a.b/c'), value: 'd'}]";
    let skipped = "[JSONPatch{op: 'remove', path: '/spec'}, JSONPatch{op: 'test', path: '/kind', value: 'Pod'}]";
    let mutations = json!([
        {"patchType": "ApplyConfiguration", "applyConfiguration": {"expression": sidecar}},
        {"patchType": "JSONPatch", "jsonPatch": {"expression": label}},
        {"patchType": "JSONPatch", "jsonPatch": {"expression": skipped}},
    ]);
    let spec = json!({"reinvocationPolicy": "Never", "mutations": mutations});
    bind(&api, "mutating", policy("apps", "deployments", spec), json!({})).await;
    let template = &api.create(DEPLOYMENTS, deployment()).await["spec"]["template"];
    assert_eq!(template["metadata"]["labels"], json!({"app": "web", "a.b/c": "d"}));
    let containers = &template["spec"]["containers"];
    assert_eq!([&containers[0]["name"], &containers[1]["name"]], ["web", "proxy"]);
    assert_eq!(containers[1]["imagePullPolicy"], "Always");
    assert_eq!(api.call("DELETE", &format!("{DEPLOYMENTS}/web"), Value::Null).await.0, 200);

    let arguments = sidecar.replace("name: 'proxy', image: 'proxy'", "name: 'web', args: ['b']");
    let mutations = json!([{"patchType": "ApplyConfiguration", "applyConfiguration": {"expression": arguments}}]);
    let path = format!("{GROUP}/mutatingadmissionpolicies/p");
    assert_eq!(patch(&api, &path, MERGE, json!({"spec": {"mutations": mutations}})).await.0, 200);
    let mut with_arguments = deployment();
    with_arguments["spec"]["template"]["spec"]["containers"][0]["args"] = json!(["a"]);
    let failure = (403, "may not mutate atomic arrays, maps or structs: .spec.template.spec.containers[0].args");
    api.expect_failure("POST", DEPLOYMENTS, with_arguments, failure).await;
    api.create(DEPLOYMENTS, deployment()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_policy_that_rejects_everything_can_be_corrected() {
    let (_cluster, api) = start().await;
    let policies = format!("{GROUP}/validatingadmissionpolicies");
    let with = |expression: &str| policy("*", "*/*", json!({"validations": [{"expression": expression}]}));
    for wrong in ["1 +", "'text'", "variables.missing"] {
        let rejected = api.call("POST", &policies, with(wrong)).await;
        assert_eq!(rejection(rejected), (422, "spec.validations[0].expression".into()), "{wrong}");
    }
    bind(&api, "validating", with("false"), json!({"validationActions": ["Deny"]})).await;
    let map = |name: &str| json!({"metadata": {"name": name}});
    api.expect_failure("POST", MAPS, map("m"), (422, "denied request: failed expression: false")).await;
    let path = format!("{policies}/p");
    assert_eq!(patch(&api, &path, MERGE, with("object.missing")).await.0, 200);
    api.expect_failure("POST", MAPS, map("m"), (422, "resulted in error: no such key: missing")).await;
    assert_eq!(patch(&api, &path, MERGE, json!({"spec": {"failurePolicy": "Ignore"}})).await.0, 200);
    api.create(MAPS, map("m")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_without_the_kinds_of_kubernetes_enforces_policies_and_quotas() {
    let addresses = [address_free(), address_free()];
    let cluster = Cluster::start_each(2, move |index, builder| {
        let module = ApiServer::new().listen(addresses[index].to_string());
        builder.module(if index == 0 { module.kubernetes_kinds() } else { module })
    })
    .await;
    let [full, plain] = [0, 1].map(|index| Api::new(cluster.member(index), addresses[index]));
    let spec = json!({"validations": [{"expression": "object.metadata.name != 'bad'"}]});
    bind(&full, "validating", policy("", "configmaps", spec), json!({"validationActions": ["Deny"]})).await;
    let quota = json!({"metadata": {"name": "q"}, "spec": {"hard": {"secrets": "0"}}});
    full.create("/api/v1/namespaces/a/resourcequotas", quota).await;
    cluster.member(1).state().database().expect("a database").linearize().await.expect("a quorum");

    let named = |name: &str| json!({"metadata": {"name": name}});
    plain.expect_failure("POST", MAPS, named("bad"), (422, "ValidatingAdmissionPolicy 'p'")).await;
    plain.expect_failure("POST", "/api/v1/namespaces/a/secrets", named("s"), (403, "exceeded quota")).await;
    plain.create(MAPS, named("good")).await;
}
