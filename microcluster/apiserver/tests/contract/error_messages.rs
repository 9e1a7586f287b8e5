//! Error messages that clients match on when the status code is not enough. They must be identical to those of
//! Kubernetes.

use microcluster::testing::eventually;
use microcluster_apiserver::Limits;
use serde_json::{Value, json};

use crate::members::{DEFINITIONS, definition};
use crate::watches::start;

const JSON: &str = "application/json";
const MERGE: &str = "application/merge-patch+json";
const APPLY: &str = "application/apply-patch+yaml";

/// A request, what the message has, and who looks for it.
struct Words {
    request: [&'static str; 3],
    body: Value,
    words: &'static str,
    reader: &'static str,
}

fn map(name: &str, value: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": {"x": value}})
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_have_the_words_that_programs_look_for() {
    let (_cluster, api) = start(Limits::default()).await;
    let send = async |method: &str, path: &str, content_type: &str, body: &Value| {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let (status, _, response) = api.exchange(method, path, [content_type, JSON], body).await;
        (status, serde_json::from_slice::<Value>(&response).unwrap_or_default())
    };
    let mut ending = map("kept", "1");
    ending["metadata"]["finalizers"] = json!(["a.example/wait"]);
    let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "s"}, "type": "a"});
    for (method, path, content_type, body, status) in [
        ("POST", "/api/v1/namespaces/ending/configmaps", JSON, ending, 201),
        ("DELETE", "/api/v1/namespaces/ending", JSON, Value::Null, 200),
        ("POST", "/api/v1/namespaces/a/secrets", JSON, secret, 201),
        ("PATCH", "/api/v1/namespaces/a/configmaps/m?fieldManager=one", APPLY, map("m", "1"), 201),
    ] {
        assert_eq!(send(method, path, content_type, &body).await.0, status, "{method} {path}");
    }
    eventually("the collector has marked the objects", async || {
        let (_, kept) = send("GET", "/api/v1/namespaces/ending/configmaps/kept", JSON, &Value::Null).await;
        if kept["metadata"]["deletionTimestamp"].is_string() { Ok(()) } else { Err(kept.to_string()) }
    })
    .await;
    let mut old = map("m", "2");
    old["metadata"]["resourceVersion"] = json!("1");
    let lease = json!({"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": {"name": "l"}});
    let leases = "/apis/coordination.k8s.io/v1/namespaces/a/leases/l";
    assert_eq!(send("PUT", leases, JSON, &lease).await.0, 201);
    let mut two = map("m", "2");
    two["metadata"]["labels"] = json!({"l": "2"});
    let patch = json!({"metadata": {"labels": {"l": "1"}}});
    assert_eq!(send("PATCH", "/api/v1/namespaces/a/configmaps/m?fieldManager=one", MERGE, &patch).await.0, 200);

    for Words { request: [method, path, content_type], body, words, reader } in [
        Words {
            request: ["PUT", "/api/v1/namespaces/a/configmaps/m", JSON],
            body: old,
            words: "Operation cannot be fulfilled on configmaps \"m\": the object has been modified; please apply your \
                    changes to the latest version and try again",
            reader: "cert-manager",
        },
        Words {
            request: ["POST", "/api/v1/namespaces/ending/configmaps", JSON],
            body: map("new", "1"),
            words: "configmaps \"new\" is forbidden: unable to create new content in namespace ending because it is \
                    being terminated",
            reader: "Kyverno",
        },
        Words {
            request: ["PATCH", "/api/v1/namespaces/a/secrets/s", MERGE],
            body: json!({"type": "b"}),
            words: "field is immutable",
            reader: "controller-runtime, and operators that replace the object then",
        },
        Words {
            request: ["PATCH", "/api/v1/namespaces/ending/configmaps/kept", MERGE],
            body: json!({"metadata": {"finalizers": ["a.example/wait", "b.example/wait"]}}),
            words: "no new finalizers can be added if the object is being deleted",
            reader: "operators that add a finalizer at the same time",
        },
        Words {
            request: ["PATCH", "/api/v1/namespaces/a/secrets/s?fieldValidation=Strict", MERGE],
            body: json!({"a": "b"}),
            words: "strict decoding error: unknown field \"a\"",
            reader: "controller-runtime",
        },
        Words {
            request: ["PUT", leases, JSON],
            body: lease,
            words: "must be specified for an update",
            reader: "operators that read the object then",
        },
        Words {
            request: ["POST", "/api/v1/namespaces/a/configmaps", JSON],
            body: map("m", "1"),
            words: "configmaps \"m\" already exists",
            reader: "scripts",
        },
        Words {
            request: ["GET", "/api/v1/namespaces/a/configmaps/none", JSON],
            body: Value::Null,
            words: "configmaps \"none\" not found",
            reader: "helm",
        },
        Words {
            request: ["PATCH", "/api/v1/namespaces/a/configmaps/m?fieldManager=two", APPLY],
            body: map("m", "2"),
            words: "Apply failed with 1 conflict: conflict with \"one\": .data.x",
            reader: "tools that name the other manager",
        },
        Words {
            request: ["PATCH", "/api/v1/namespaces/a/configmaps/m?fieldManager=two", APPLY],
            body: two,
            words: "Apply failed with 2 conflicts: conflicts with \"one\":\n- .data.x\nconflicts with \"one\" using v1:\n\
                    - .metadata.labels.l",
            reader: "tools that name the other manager",
        },
        Words {
            request: ["GET", "/api/v1/configmaps?watch=true&resourceVersion=1", JSON],
            body: Value::Null,
            words: "too old resource version",
            reader: "clients in Python",
        },
        Words {
            request: ["GET", "/api/v1/configmaps?resourceVersion=1000000", JSON],
            body: Value::Null,
            words: "Too large resource version: 1000000, current: ",
            reader: "client-go",
        },
    ] {
        let (status, response) = send(method, path, content_type, &body).await;
        // The error of a watch is an event.
        let message = response["message"].as_str().or(response["object"]["message"].as_str()).unwrap_or_default();
        assert!(message.contains(words), "{reader} looks for {words:?}: {status} {response}");
    }
}

/// Replays dry runs that kube-apiserver 1.34.3 has rejected. Each of its messages has to be among the causes.
#[tokio::test(flavor = "multi_thread")]
async fn errors_of_custom_resources_and_crds_have_the_wording_of_kubernetes() {
    let (_cluster, api) = start(Limits::default()).await;
    let mut wrong = Vec::new();
    for line in include_str!("messages.jsonl").lines() {
        let case: Value = serde_json::from_str(line).expect("a recorded request");
        let (status, response) = api.call("POST", case["path"].as_str().expect("a path"), case["body"].clone()).await;
        let causes = response["details"]["causes"].as_array().cloned().unwrap_or_default();
        let is_found = |message: &Value| causes.iter().any(|cause| cause["message"] == *message);
        let has_causes = case["causes"].as_array().expect("a list").iter().all(is_found);
        let has_message = case.get("message").is_none_or(|message| *message == response["message"]);
        if case["status"] != status || !has_causes || !has_message {
            wrong.push(format!("{}: wanted {}, got {}", case["case"], case["causes"], response["message"]));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// The tests of operators, and those of Kubernetes, tell by these words why an object or a definition was rejected.
#[tokio::test(flavor = "multi_thread")]
async fn rejections_by_a_schema_have_the_words_that_tests_look_for() {
    let (_cluster, api) = start(Limits::default()).await;
    let with_rule = |rule: &str| {
        let list = json!({"type": "array", "items": {"type": "string"}});
        let fields = json!({
            "size": {"type": "string", "enum": ["small"]}, "count": {"type": "integer", "maximum": 9}, "list": list,
            "set": {"type": "array", "maxItems": 2, "x-kubernetes-list-type": "set", "items": {"type": "integer"}},
        });
        let spec = json!({
            "type": "object", "required": ["size"], "properties": fields, "x-kubernetes-validations": [{"rule": rule}],
        });
        let mut definition = definition("notes", "Note");
        definition["spec"]["versions"][0]["schema"]["openAPIV3Schema"] =
            json!({"type": "object", "properties": {"spec": spec}});
        definition.to_string()
    };
    assert_eq!(api.exchange("POST", DEFINITIONS, [JSON; 2], with_rule("!has(self.count)")).await.0, 201);
    let note = |spec: &str| format!("apiVersion: notes.example/v1\nkind: Note\nspec:\n{spec}");
    let path = "/apis/notes.example/v1/namespaces/a/notes/n?fieldManager=m&fieldValidation=Strict";
    let (define, apply) = (["POST", DEFINITIONS, JSON], ["PATCH", path, APPLY]);
    for ([method, path, content_type], body, words) in [
        (define, with_rule("self = 1"), "Syntax error"),
        (define, with_rule("self.z == 1"), "undefined field 'z'"),
        (define, with_rule("self.list.all(a, self.list.all(b, a == b))"), "estimated rule cost exceeds budget"),
        (apply, note("  count: 1"), "spec.size: Required value"),
        (apply, note("  size: huge"), r#"spec.size: Unsupported value: "huge": supported values: "small""#),
        (apply, note("  size: small\n  count: 1"), "spec: Invalid value: failed rule: !has(self.count)"),
        (apply, note("  count: 10"), "Invalid value: 10: spec.count in body should be less than or equal to 9"),
        (apply, note("  set: [1, 2, 3]"), "spec.set: Too many: 3: must have at most 2 items"),
        (apply, note("  set: [1, 1]"), ".spec.set: duplicate entries for key [=1]"),
        (apply, note("  colour: red"), ".spec.colour: field not declared in schema"),
        (apply, note("  size: small\n  size: small"), r#"line 5: key "size" already set in map"#),
        (
            ["POST", "/api/v1/namespaces/a/configmaps?fieldValidation=Strict", JSON],
            r#"{"a": 1, "data": {}, "data": {}}"#.into(),
            r#"strict decoding error: unknown field "a", duplicate field "data""#,
        ),
    ] {
        let (_, _, response) = api.exchange(method, path, [content_type, JSON], body).await;
        let response: Value = serde_json::from_slice(&response).expect("an answer");
        assert!(response["message"].as_str().is_some_and(|message| message.contains(words)), "{words}: {response}");
    }
}

/// kube-apiserver 1.34.3 gives the same warnings, and repeats them only if the generation changes.
#[tokio::test(flavor = "multi_thread")]
async fn repeated_variables_ports_and_secrets_get_warnings() {
    let (_cluster, api) = crate::workloads::start().await;
    let (path, ports) = ("/apis/apps/v1/namespaces/a/deployments", json!([{"containerPort": 2}]));
    let env = json!([{"name": "A"}, {"name": "A"}, {"name": "B"}, {"name": "B", "value": "$(B)x"}]);
    let spec = json!({
        "imagePullSecrets": [{"name": "s"}, {"name": "s"}],
        "initContainers": [{"name": "i", "image": "i", "ports": ports}],
        "containers": [{"name": "c", "image": "i", "env": env, "ports": ports}],
    });
    let template = json!({"metadata": {"labels": {"a": "a"}}, "spec": spec});
    let spec = json!({"selector": {"matchLabels": {"a": "a"}}, "template": template});
    let expected = [
        r#"imagePullSecrets[1].name: duplicate name \"s\""#,
        r#"containers[0].env[1]: hides previous definition of \"A\", which may be dropped when using apply"#,
        "containers[0].ports[0]: duplicate port definition with spec.template.spec.initContainers[0].ports[0]",
    ]
    .map(|warning| format!("299 - \"spec.template.spec.{warning}\""));
    let created = json!({"metadata": {"name": "w"}, "spec": spec}).to_string();
    assert_eq!(api.warnings("POST", path, "application/json", created).await, expected);
    let path = format!("{path}/w");
    let changes = [(json!({"metadata": {"labels": {"a": "b"}}}), 0), (json!({"spec": {"replicas": 3}}), 3)];
    for (change, count) in changes {
        assert_eq!(
            api.warnings("PATCH", &path, "application/merge-patch+json", change.to_string()).await.len(),
            count,
            "{change}"
        );
    }
}
