//! The OpenAPI document that daemons serve, and whether their responses conform to it.

mod schema;

use std::collections::BTreeSet;

use cluster_tests::{Caller, Daemon, Payload, Protocol, Target, TestCluster};
use serde_json::{Value, json};
use tokio::task::JoinSet;

use self::schema::Schema;

const PATH: &str = "GET /core/1.0/openapi.json";

/// Harmless requests, in the order in which they must be sent.
fn requests() -> Vec<(&'static str, &'static str, Value)> {
    vec![
        ("get", "/", Value::Null),
        ("get", "/core/1.0", Value::Null),
        ("get", "/core/1.0/ready", Value::Null),
        ("get", "/core/1.0/daemon/status", Value::Null),
        ("get", "/core/1.0/daemon/probe", Value::Null),
        ("get", "/core/1.0/database/progress", Value::Null),
        ("get", "/core/1.0/daemon/debug", Value::Null),
        ("patch", "/core/1.0/daemon/config", json!({"failure-domain": 3})),
        ("get", "/core/1.0/daemon/config", Value::Null),
        ("put", "/core/1.0/daemon/config", json!({"servers": {}})),
        ("put", "/core/1.0/daemon/config", json!({"name": "another"})),
        ("put", "/core/1.0/daemon/servers", json!({"metrics": {"address": "127.0.0.1:9443"}})),
        ("get", "/core/1.0/daemon/servers", Value::Null),
        ("patch", "/core/1.0/daemon/servers", json!({"metrics": {"address": "127.0.0.1:9443"}})),
        ("get", "/core/1.0/daemon/servers/status", Value::Null),
        ("get", "/core/1.0/daemon/servers/names", Value::Null),
        ("get", "/core/1.0/cluster", Value::Null),
        ("get", "/core/1.0/cluster/c1", Value::Null),
        ("get", "/core/1.0/cluster/nobody", Value::Null),
        ("delete", "/core/1.0/cluster/nobody", Value::Null),
        ("put", "/core/1.0/cluster/certificates/cluster", json!({"cert": "x", "key": "y"})),
        ("post", "/core/1.0/database/verify", Value::Null),
        ("post", "/core/1.0/database/repair/c1", Value::Null),
        ("delete", "/core/1.0/database/repair-warnings", Value::Null),
        ("post", "/core/control/tokens", json!({"name": "new", "expire_after": 10_800_000_000_000_u64})),
        ("post", "/core/control/tokens", json!({"name": "new"})),
        ("get", "/core/control/tokens", Value::Null),
        ("delete", "/core/1.0/tokens/new", Value::Null),
        ("delete", "/core/1.0/tokens/new", Value::Null),
        ("post", "/core/control", json!({"bootstrap": true, "name": "c1", "address": "127.0.0.1:9001"})),
        (
            "post",
            "/core/internal/sql",
            json!({"query": "CREATE TABLE t (a); INSERT INTO t VALUES (1), (NULL), (x'00')"}),
        ),
        ("post", "/core/internal/sql", json!({"query": "SELECT * FROM t", "parameters": [], "consistency": "local"})),
        ("post", "/core/internal/sql", json!({"query": "SELEC"})),
        ("get", "/core/internal/sql", Value::Null),
    ]
}

/// The description must list each status, and each request and response must have the described form.
#[tokio::test]
async fn responses_match_the_description() {
    let cluster = TestCluster::start(2).await;
    let target = Target::new(&cluster.members[0], Caller::Socket);
    let document = target.send(PATH, Payload::none()).await.json();
    for request in requests() {
        check_described(&document, &target, request).await;
    }
}

/// The same for an uninitialised daemon, and for a member without a quorum. There the requests run
/// at the same time, because each waits.
#[tokio::test]
async fn errors_match_the_description() {
    let fresh = Daemon::start("fresh").await;
    let target = Target::new(&fresh, Caller::Socket);
    let document = target.send(PATH, Payload::none()).await.json();
    let harmless = || requests().into_iter().filter(|(_, path, _)| *path != "/core/control");
    let mut codes = BTreeSet::new();
    for request in harmless() {
        codes.insert(check_described(&document, &target, request).await);
    }
    assert_eq!(codes, [200, 400, 503].into());

    let mut cluster = TestCluster::start(2).await;
    cluster.members[1].kill();
    let target = Target::new(&cluster.members[0], Caller::Socket);
    let mut asked = JoinSet::new();
    for request in harmless() {
        let (document, target) = (document.clone(), target.clone());
        asked.spawn(async move { check_described(&document, &target, request).await });
    }
    let codes: BTreeSet<u16> = asked.join_all().await.into_iter().collect();
    assert!(codes.contains(&503), "{codes:?}");
}

/// Sends a request, checks its body and the response against the description, and returns the status.
async fn check_described(
    document: &Value,
    target: &Target,
    (method, path, body): (&'static str, &'static str, Value),
) -> u16 {
    let operation = operation(document, method, path);
    let payload = if body.is_null() { Payload::none() } else { Payload::json(&body) };
    let request = format!("{} {path}", method.to_uppercase());
    if !body.is_null() {
        let schema = &operation["requestBody"]["content"]["application/json"]["schema"];
        Schema::new(document, schema).check(&body).unwrap_or_else(|e| panic!("the body of {request}: {e}"));
    }
    let reply = target.send(&request, payload).await;
    let response = &operation["responses"][reply.status.to_string()];
    assert!(response.is_object(), "{request}: {} is not described: {reply:?}", reply.status);
    let schema = Schema::new(document, &response["content"]["application/json"]["schema"]);
    schema.check(&reply.json()).unwrap_or_else(|e| panic!("the answer to {request}: {e}; {reply:?}"));
    reply.status
}

/// Any caller can read the description, also before the bootstrap.
#[tokio::test]
async fn every_caller_gets_the_same_description() {
    let cluster = TestCluster::start(1).await;
    let fresh = Daemon::start("fresh").await;
    let expected = Target::new(&fresh, Caller::Socket).send(PATH, Payload::none()).await.json();
    assert_eq!(expected["openapi"], "3.1.0");
    for caller in [Caller::Socket, Caller::Member, Caller::Untrusted, Caller::Nobody] {
        for protocol in [Protocol::Http1, Protocol::Http2] {
            let target = Target::new(&cluster.members[0], caller).protocol(protocol);
            let reply = target.send(PATH, Payload::none()).await;
            assert_eq!((reply.status, reply.json() == expected), (200, true), "{caller:?} over {protocol:?}");
            assert_eq!(reply.headers["content-type"], "application/json");
        }
    }
}

/// Shows that the check of a schema can fail.
#[tokio::test]
async fn responses_of_another_form_are_found() {
    let daemon = Daemon::start("c1").await;
    let document = Target::new(&daemon, Caller::Socket).send(PATH, Payload::none()).await.json();
    let status = &operation(&document, "get", "/core/1.0")["responses"]["200"]["content"]["application/json"]["schema"];
    let good = Target::new(&daemon, Caller::Socket).send("GET /core/1.0", Payload::none()).await.json();
    let schema = Schema::new(&document, status);
    schema.check(&good).unwrap();
    for (pointer, bad) in [
        ("/type", json!("error")),
        ("/metadata", Value::Null),
        ("/metadata/ready", json!("yes")),
        ("/metadata/address", json!(5)),
        ("/metadata/extensions", json!([1])),
        ("/metadata/version", Value::Null),
        ("/status_code", json!(-1)),
    ] {
        let mut reply = good.clone();
        *reply.pointer_mut(pointer).unwrap() = bad;
        assert!(schema.check(&reply).is_err(), "a wrong {pointer} is accepted");
    }
    let mut reply = good.clone();
    reply["metadata"].as_object_mut().unwrap().remove("version");
    assert!(schema.check(&reply).is_err(), "a missing field is accepted");
}

/// The description of the operation that serves this path.
fn operation<'a>(document: &'a Value, method: &str, path: &str) -> &'a Value {
    let fits = |template: &str| {
        let (template, path) = (template.split('/'), path.split('/'));
        template.clone().count() == path.clone().count()
            && template.zip(path).all(|(part, given)| part == given || part.starts_with('{'))
    };
    let paths = document["paths"].as_object().unwrap();
    // An exact path has priority over one with a parameter.
    let found = paths.get(path).or_else(|| paths.iter().find(|(template, _)| fits(template)).map(|(_, found)| found));
    let operation = found.and_then(|methods| methods.get(method));
    operation.unwrap_or_else(|| panic!("{method} {path} is not described"))
}
