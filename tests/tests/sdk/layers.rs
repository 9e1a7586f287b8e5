//! `tower` middleware around an application's actions.

use cluster_tests::untrusted;
use http::Method;
use microcluster::axum::extract::{Extension, Request};
use microcluster::axum::middleware::{Next, from_fn};
use microcluster::axum::response::Response;
use microcluster::axum::{Router, routing::get};
use microcluster::testing::Cluster;
use microcluster::{Access, Builder, Endpoint, Json, Path, Resources, Server, action, service};
use microcluster_client::{Client, ServerTrust};

/// What the layers have added, in their order.
#[derive(Clone, Debug, Default)]
struct Way(String);

async fn add(name: &str, mut request: Request, next: Next) -> Response {
    let way = request.extensions().get::<Way>().cloned().unwrap_or_default();
    let way = Way(format!("{}{name} {}, ", way.0, request.uri().path()));
    request.extensions_mut().insert(way);
    let mut response = next.run(request).await;
    response.headers_mut().insert("x-layered", http::HeaderValue::from_static("yes"));
    response
}

async fn way(Extension(way): Extension<Way>) -> Json<String> {
    Json(way.0)
}

async fn named(Path(name): Path<String>, Extension(way): Extension<Way>) -> Json<String> {
    Json(format!("{}{name}", way.0))
}

fn product(builder: Builder) -> Builder {
    let resources = Resources::at("1.0")
        .endpoint(Endpoint::new("way/{name}").get(named).post(action(named).access(Access::Member)))
        .mount("ui", service(Router::new().route("/way", get(way))))
        .access(Access::Open)
        // The resources have an access already.
        .access(Access::Member)
        .layer(from_fn(|request: Request, next: Next| add("inner", request, next)))
        .layer(from_fn(|request: Request, next: Next| add("outer", request, next)));
    builder.server("layers", Server::core_api().serve_unix().resources(resources))
}

async fn send(client: &Client, method: Method, path: &str) -> (u16, bool) {
    let reply = client.query_raw(method, path, "").await.expect("an answer");
    (reply.status().as_u16(), reply.headers().contains_key("x-layered"))
}

#[tokio::test(flavor = "multi_thread")]
async fn layers_see_what_the_daemon_lets_through() {
    let cluster = Cluster::start(1, product).await;
    let member = cluster.member(0).client();
    let ask = async |path: &str| member.query::<String>(Method::GET, path, ()).await.expect("an answer");
    assert_eq!(ask("/1.0/way/a").await, "outer /1.0/way/a, inner /1.0/way/a, a");
    // The service sees the rest of the path, and the layers all of it.
    assert_eq!(ask("/1.0/ui/way").await, "outer /1.0/ui/way, inner /1.0/ui/way, ");

    let certificate = std::fs::read_to_string(cluster.member(0).dir().join("cluster.crt")).expect("a certificate");
    let trust = ServerTrust::pinned_pem(&certificate).expect("a certificate");
    let untrusted = Client::tls(cluster.member(0).address(), Some(&untrusted("x")), &trust).expect("a client");
    for (method, path, expected) in [
        (Method::GET, "/1.0/way/a", (200, true)),
        (Method::POST, "/1.0/way/a", (403, false)),
        (Method::PUT, "/1.0/way/a", (405, false)),
        (Method::OPTIONS, "/1.0/way/a", (204, true)),
        (Method::GET, "/1.0/ui/way", (200, true)),
    ] {
        assert_eq!(send(&untrusted, method.clone(), path).await, expected, "{method} {path}");
    }
}
