//! A target, an idempotency key or the parameter of a deletion that nothing would honour is rejected before the
//! handler runs.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};

use http::{HeaderMap, Method, Uri};
use microcluster::axum::extract::Request;
use microcluster::axum::middleware::map_response;
use microcluster::axum::{Router, routing};
use microcluster::{Endpoint, Json, Query, Resources, Result, State, action, service};
use serde::Deserialize;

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
        .endpoint(at("idempotent").post(action(async || run()).idempotent()))
        .mount("mounted", service(Router::new().route("/", routing::post(async || run()))))
        .layer(map_response(async |response: microcluster::axum::response::Response| response))
}

#[tokio::test]
async fn only_a_handler_that_can_read_a_target_or_a_key_receives_it() {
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
        ("map", 200, 400),
        ("uri", 200, 400),
        ("headers", 400, 200),
        ("request", 200, 200),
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
    };
    let cluster = serve(resources).await;
    let client = cluster.member(0).client();
    let send = async |method, path: &str| client.query::<serde_json::Value>(method, &format!("/1.0/{path}"), ()).await;
    let rejected = send(Method::DELETE, "sole?force=1&froce=1").await.unwrap_err();
    assert!(rejected.code() == Some(400) && rejected.to_string().contains("\"froce\""), "{rejected}");
    send(Method::GET, "sole?froce=1").await.unwrap();
    for path in ["sole", "sole?force=1&target=n1", "two?froce=1", "map?froce=1", "uri?froce=1"] {
        send(Method::DELETE, path).await.unwrap();
    }
}
