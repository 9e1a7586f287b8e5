//! The daemon's rules also hold for what a layer makes of a request.

use bytes::Bytes;
use cluster_tests::Payload;
use futures_util::{StreamExt, stream};
use http::StatusCode;
use microcluster::axum::body::{Body, to_bytes};
use microcluster::axum::extract::Request;
use microcluster::axum::middleware::{map_request, map_response};
use microcluster::axum::response::Response;
use microcluster::axum::{Router, routing::post};
use microcluster::testing::Cluster;
use microcluster::{Access, Endpoint, Json, Resources, Server, action, service};

use super::forwarding::transports;

/// Replaces a number with a JSON string of so many times 100 kB.
async fn decompress(request: Request) -> Request {
    let (head, body) = request.into_parts();
    let count = serde_json::from_slice(&to_bytes(body, 100).await.unwrap()).unwrap();
    let quote = || stream::iter([Bytes::from("\"")]);
    let text = quote().chain(stream::repeat(Bytes::from(vec![b'x'; 100_000])).take(count)).chain(quote());
    Request::from_parts(head, Body::from_stream(text.map(std::io::Result::Ok)))
}

#[tokio::test]
async fn a_decompressed_body_counts_against_the_budget() {
    let json = async |Json(text): Json<String>| Json(text.len() + 2);
    let bytes = async |body: Bytes| Json(body.len());
    let group = Resources::at("group").endpoint(Endpoint::new("").post(json).put(bytes)).layer(map_request(decompress));
    let router = Router::new().route("/", post(json).put(bytes)).layer(map_request(decompress));
    let server = Server::core_api().serve_unix().resources(group);
    let server = server.resources(Resources::at("").mount("router", service(router)));
    let cluster = Cluster::start(1, move |it| it.memory_budget(32 << 20).server("test", server.clone())).await;
    let [socket, ..] = transports(cluster.member(0));
    for (request, status) in [("POST /group", 507), ("PUT /group", 507), ("POST /router", 507), ("PUT /router", 413)] {
        assert_eq!(socket.send(request, Payload::bytes("30")).await.metadata(), 3_000_002, "{request}");
        assert_eq!(socket.send(request, Payload::bytes("600")).await.status, status, "{request}");
    }
}

#[tokio::test]
async fn a_preflight_reaches_the_layers_but_no_protected_service() {
    let teapot = |access| action(async || StatusCode::IM_A_TEAPOT).access(access);
    let group = Resources::at("").mount("users", teapot(Access::User)).mount("open", teapot(Access::Open));
    let group = group.layer(map_response(async |response: Response| ([("x-layer", "1")], response)));
    let cluster = Cluster::start(1, move |it| it.server("test", Server::core_api().resources(group.clone()))).await;
    let [_, anonymous, _] = transports(cluster.member(0));
    let preflight = &[("origin", "https://ui.example.org"), ("access-control-request-method", "POST")][..];
    for (request, headers, expected) in [
        ("OPTIONS /users/a", preflight, (204, true)),
        ("OPTIONS /users/a", &[], (403, false)),
        ("POST /users/a", preflight, (403, false)),
        ("OPTIONS /open/a", preflight, (418, true)),
    ] {
        let response = anonymous.send_with(request, Payload::none(), headers).await;
        assert_eq!((response.status, response.headers.contains_key("x-layer")), expected, "{request}");
    }
}
