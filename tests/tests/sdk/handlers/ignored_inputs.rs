//! A target, an idempotency key or the parameter of a deletion that nothing would honour is rejected before the
//! handler runs.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};

use http::request::Parts;
use http::{HeaderMap, Method, Uri};
use microcluster::axum::extract::{FromRequestParts, Request};
use microcluster::axum::middleware::map_response;
use microcluster::axum::{Router, routing};
use microcluster::testing::Cluster;
use microcluster::{Endpoint, Error, Json, Query, Resources, Result, State, action, service};
use microcluster_hrana::Hrana;
use serde::Deserialize;
use serde_json::{Value, json};

use super::serve;

static RUNS: AtomicUsize = AtomicUsize::new(0);

#[derive(Deserialize)]
struct Own {
    #[serde(rename = "target")]
    _target: Option<String>,
}

#[derive(Deserialize)]
struct Other {
    #[serde(rename = "force")]
    _force: Option<String>,
}

#[derive(Deserialize)]
struct Flattened<T> {
    #[serde(flatten)]
    _inner: T,
}

/// An extractor of the application, which reads neither the query nor the key.
struct Tenant;

impl<S: Sync> FromRequestParts<S> for Tenant {
    type Rejection = Error;

    async fn from_request_parts(_: &mut Parts, _: &S) -> Result<Tenant> {
        Ok(Tenant)
    }
}

fn run() {
    RUNS.fetch_add(1, Ordering::SeqCst);
}

fn resources() -> Resources {
    let at = Endpoint::new;
    Resources::at("1.0")
        .endpoint(at("none").post(async || run()))
        .endpoint(at("plain").post(async |_: State, _: Result<Json<Vec<(u8, String)>>>| run()))
        .endpoint(at("other").post(async |_: Query<Other>| run()))
        .endpoint(at("other-flattened").post(async |_: Query<Flattened<Other>>| run()))
        .endpoint(at("own").post(async |_: Query<Own>, _: Query<Other>| run()))
        .endpoint(at("own-flattened").post(async |_: Query<Other>, _: Query<Flattened<Own>>| run()))
        .endpoint(at("map").post(async |_: Query<BTreeMap<String, String>>| run()))
        .endpoint(at("uri").post(async |_: Uri| run()))
        .endpoint(at("headers").post(async |_: HeaderMap| run()))
        .endpoint(at("request").post(async |_: Request| run()))
        .endpoint(at("tenant").post(async |_: Tenant| run()))
        .endpoint(at("tenant-own").post(async |_: Tenant, _: Query<Own>| run()))
        .endpoint(at("optional").post(async |_: Result<Query<Other>>| run()))
        .endpoint(at("declared").post(action(async |_: Uri, _: Query<Other>| run()).reads_query()))
        .endpoint(at("idempotent").post(action(async || run()).idempotent()))
        .mount("mounted", service(Router::new().route("/", routing::post(async || run()))))
        .layer(map_response(async |response: microcluster::axum::response::Response| response))
}

#[tokio::test]
async fn only_a_declaration_or_a_field_lets_a_handler_receive_a_target_or_a_key() {
    let cluster = serve(resources).await;
    let client = cluster.member(0).client();
    let status = async |method, path: &str, headers: &[&'static str]| {
        let with = headers.iter().fold(client.clone(), |it, name| it.header(name.parse().unwrap(), 1.into()));
        with.query_raw(method, path, "[]").await.unwrap().status().as_u16()
    };
    let post = async |path: &str, headers: &[&'static str]| {
        let before = RUNS.load(Ordering::SeqCst);
        let status = status(Method::POST, &format!("/1.0/{path}"), headers).await;
        assert_eq!(RUNS.load(Ordering::SeqCst) - before, usize::from(status == 200), "{path}");
        status
    };
    let key = "idempotency-key";
    for (route, with_target, with_key) in [
        ("none", 400, 400),
        ("plain", 400, 400),
        ("other", 400, 400),
        ("other-flattened", 400, 400),
        ("own", 200, 400),
        ("own-flattened", 200, 400),
        ("map", 400, 400),
        ("uri", 400, 400),
        ("headers", 400, 400),
        ("request", 400, 400),
        ("tenant", 400, 400),
        ("tenant-own", 200, 400),
        ("optional", 400, 400),
        ("declared", 200, 400),
        ("idempotent", 400, 200),
        ("mounted", 200, 200),
    ] {
        assert_eq!(post(&format!("{route}?target=n1"), &[]).await, 200, "{route}");
        for target in ["n2", "no_name"] {
            assert_eq!(post(&format!("{route}?target={target}"), &[]).await, with_target, "{route}");
        }
        assert_eq!(post(&format!("{route}?target=n2"), &["microcluster-require-target"]).await, 400, "{route}");
        assert_eq!(post(route, &[key]).await, with_key, "{route}");
    }
    let keyed = client.header(key.parse().unwrap(), 1.into());
    for (client, path, declaration) in [
        (&client, "uri?target=n2", "`reads_query()`"),
        (&client, "uri?target=no_name", "`reads_query()`"),
        (&client, "map?target=n2", "`reads_query()`"),
        (&keyed, "headers", "`idempotent()`"),
    ] {
        let error = client.query::<()>(Method::POST, &format!("/1.0/{path}"), ()).await.unwrap_err();
        assert!(error.to_string().contains(declaration), "{path}: {error}");
    }
    assert_eq!(post("mounted", &[key, "microcluster-require-key"]).await, 400);
    assert_eq!(status(Method::OPTIONS, "/1.0/none?target=n2", &[]).await, 204);
    assert_eq!(status(Method::POST, "/core/control/shutdown?target=n2", &[]).await, 400);
    assert_eq!(status(Method::POST, "/core/control/shutdown", &[key]).await, 400);
    // A client of the Go daemon may send its target with every request.
    assert_eq!(status(Method::GET, "/core/1.0/cluster?target=n2", &[key]).await, 200);
}

#[tokio::test]
async fn a_deletion_rejects_a_parameter_that_nothing_reads() {
    let resources = || {
        let at = Endpoint::new;
        Resources::at("1.0")
            .endpoint(at("sole").get(async |_: Query<Other>| ()).delete(async |_: Query<Other>| ()))
            .endpoint(at("two").delete(async |_: Query<Other>, _: Query<BTreeMap<String, String>>| ()))
            .endpoint(at("map").delete(async |_: Query<BTreeMap<String, String>>| ()))
            .endpoint(at("uri").delete(async |_: Query<Other>, _: Uri| ()))
            .endpoint(at("tenant").delete(async |_: Tenant, _: Query<Other>| ()))
            .endpoint(at("declared").delete(action(async |_: Query<Other>, _: Uri| ()).reads_query()))
    };
    let cluster = serve(resources).await;
    let client = cluster.member(0).client();
    let send = async |method, path: &str| client.query::<Value>(method, &format!("/1.0/{path}"), ()).await;
    for route in ["sole", "uri", "tenant"] {
        let rejected = send(Method::DELETE, &format!("{route}?force=1&froce=1")).await.unwrap_err();
        let is_explained = ["\"froce\"", "`reads_query()`"].iter().all(|part| rejected.to_string().contains(part));
        assert!(rejected.code() == Some(400) && is_explained, "{route}: {rejected}");
    }
    send(Method::GET, "sole?froce=1").await.unwrap();
    for path in ["sole", "sole?force=1&target=n1", "two?froce=1", "map?froce=1", "declared?froce=1"] {
        send(Method::DELETE, path).await.unwrap();
    }
}

#[tokio::test]
async fn hrana_rejects_a_keyed_write_instead_of_running_it_twice() {
    let cluster = Cluster::start(1, |builder| builder.schema(["CREATE TABLE t (a)"]).module(Hrana::new())).await;
    let client = cluster.member(0).client();
    let insert = json!({"requests": [{"type": "execute", "stmt": {"sql": "INSERT INTO t VALUES (1)"}}]}).to_string();
    for (client, status) in [(client.header("idempotency-key".parse().unwrap(), 1.into()), 400), (client, 200)] {
        assert_eq!(client.query_raw(Method::POST, "/v2/pipeline", insert.clone()).await.unwrap().status(), status);
    }
    let count = cluster.member(0).app().sql("SELECT count(*) FROM t").await.unwrap();
    assert_eq!(count.into_iter().next().unwrap().rows.unwrap(), [[json!(1)]]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_of_the_go_daemon_may_send_its_target_with_a_status_or_a_dump() {
    let cluster = Cluster::start(2, |builder| builder.schema(["CREATE TABLE t (a)"])).await;
    let client = cluster.member(0).client();
    let status: Value = client.query(Method::GET, "/core/1.0?target=n2", ()).await.unwrap();
    assert_eq!(status["name"], "n2");
    for path in ["/core/internal/sql", "/core/control/sql"] {
        let dump: Value = client.query(Method::GET, &format!("{path}?target=n2"), ()).await.unwrap();
        assert!(dump["text"].as_str().unwrap().contains("CREATE TABLE t"), "{path}: {dump}");
    }
    for (consistency, status) in [("linearizable", 200), ("local", 400)] {
        let body = json!({"query": "SELECT 1", "consistency": consistency}).to_string();
        assert_eq!(client.query_raw(Method::POST, "/core/control/sql?target=n2", body).await.unwrap().status(), status);
    }
}
