//! A stream that was cut never looks complete, and an endless one closes between two chunks.

use std::io::ErrorKind;

use bytes::Bytes;
use cluster_tests::DEADLINE;
use futures_util::{StreamExt, stream};
use http::Method;
use http_body_util::BodyExt;
use microcluster::axum::body::Body;
use microcluster::axum::middleware::map_response;
use microcluster::axum::{self, Router, routing::get};
use microcluster::testing::{Cluster, address_free};
use microcluster::{Endpoint, Path, Resources, Response, Server, action, service};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

const LINE_BYTES: usize = 200_001;
const TRAILER: &str = "end";

async fn watch() -> Response {
    Response::endless("text/plain", stream::repeat(Ok::<_, String>(Bytes::from(vec![b'x'; LINE_BYTES]))))
}

/// Like a compression, which is complete only with its trailer.
async fn encode(mut response: axum::response::Response) -> axum::response::Response {
    response.headers_mut().insert("content-encoding", "test".parse().unwrap());
    response.map(|body| Body::from_stream(body.into_data_stream().chain(stream::iter([Ok(TRAILER.into())]))))
}

#[tokio::test]
async fn a_shutdown_closes_an_endless_stream_between_two_chunks_or_with_an_error() {
    let group = |prefix| Resources::at(prefix).endpoint(Endpoint::new("").get(action(watch).proxy_target()));
    let router = Router::new().route("/", get(watch)).layer(map_response(encode));
    let server = Server::core_api().serve_unix().resources(group("plain").mount("encoded", service(router)));
    let server = server.resources(group("encoded").layer(map_response(encode)));
    let mut cluster = Cluster::start(2, move |it| it.drain_timeout(DEADLINE).server("test", server.clone())).await;
    let mut readers = Vec::new();
    // What follows the last whole line, or `None` for an error.
    for (path, rest) in [
        ("/plain", Some(0)),
        ("/plain?target=n1", Some(0)),
        ("/encoded", Some(TRAILER.len())),
        ("/encoded?target=n1", None),
        ("/plain/encoded", None),
    ] {
        let mut response = cluster.member(1).client().query_raw(Method::GET, path, "").await.unwrap();
        assert_eq!(response.status(), 200);
        readers.push(async move {
            let mut bytes = Some(0);
            while let Some(count) = bytes
                && let Some(frame) = response.frame().await
            {
                bytes = frame.ok().map(|frame| count + frame.data_ref().map_or(0, Bytes::len));
            }
            assert_eq!(bytes.map(|bytes| bytes % LINE_BYTES), rest, "{path}");
        });
    }
    tokio::join!(cluster.member_mut(1).stop(), futures_util::future::join_all(readers));
}

#[tokio::test]
async fn a_failed_stream_resets_an_http_1_0_connection() {
    let export = async |Path(fails): Path<bool>| {
        let chunks = [Ok(Bytes::from("half"))].into_iter().chain(fails.then_some(Err("failed")));
        Response::stream("text/plain", stream::iter(chunks))
    };
    let (address, router) = (address_free(), Router::new().route("/{fails}", get(export)));
    let _cluster = Cluster::start(1, move |builder| builder.router(address.to_string(), router.clone())).await;
    for (fails, expected) in [(false, Ok(true)), (true, Err(ErrorKind::ConnectionReset))] {
        let mut client = TcpStream::connect(address.to_string()).await.unwrap();
        client.write_all(format!("GET /{fails} HTTP/1.0\r\n\r\n").as_bytes()).await.unwrap();
        let mut response = String::new();
        let read = client.read_to_string(&mut response).await;
        assert_eq!(read.map(|_| response.ends_with("half")).map_err(|error| error.kind()), expected);
    }
}
