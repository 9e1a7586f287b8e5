//! When a handler is cancelled, and for how long a request holds its slot, as `doc/guarantees.md` describes it.

use std::time::Duration;

use bytes::Bytes;
use cluster_tests::DEADLINE;
use futures_util::stream;
use http::Method;
use microcluster::axum::{Router, routing};
use microcluster::testing::{Cluster, address_free};
use microcluster::{Access, Builder, Endpoint, Resources, Response, Server, WebSocketUpgrade, action, service};
use microcluster_client::{Client, Empty, Error};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

#[tokio::test]
async fn a_disconnect_cancels_reads_and_mounted_routers_but_no_mutating_handler() {
    let (cluster, mut handlers) = start(|builder| builder).await;
    let address = cluster.member(0).server_address("plain").to_string();
    let mut disconnect_during = async |request: &str| {
        let mut connection = TcpStream::connect(&address).await.unwrap();
        connection.write_all(format!("{request} HTTP/1.1\r\nhost: x\r\n\r\n").as_bytes()).await.unwrap();
        let handler = PausedHandler::next(&mut handlers).await;
        // The daemon closes its side once it has noticed the disconnect.
        connection.shutdown().await.unwrap();
        timeout(DEADLINE, connection.read_to_end(&mut Vec::new())).await.unwrap().unwrap();
        handler
    };

    let mut mutating = Vec::new();
    for method in ["POST", "PUT", "PATCH", "DELETE"] {
        mutating.push(disconnect_during(&format!("{method} /1.0/pause")).await);
    }
    disconnect_during("GET /1.0/pause").await.assert_cancelled().await;
    disconnect_during("POST /1.0/router/pause").await.assert_cancelled().await;
    for handler in mutating {
        handler.finish().await;
    }
}

#[tokio::test]
async fn the_request_timeout_cancels_a_mutating_handler_unless_its_action_has_a_longer_one() {
    let (cluster, mut handlers) = start(|builder| builder.request_timeout(Duration::from_millis(50))).await;
    let client = cluster.member(0).client();
    let earlier = tokio::spawn(post(client.clone(), "/1.0/own-timeout"));
    let earlier_handler = PausedHandler::next(&mut handlers).await;

    assert_eq!(post(client, "/1.0/pause").await.unwrap_err().code(), Some(504));
    PausedHandler::next(&mut handlers).await.assert_cancelled().await;

    earlier_handler.finish().await;
    earlier.await.unwrap().unwrap();
}

#[tokio::test]
async fn a_running_handler_holds_a_request_slot_but_an_open_stream_or_websocket_does_not() {
    let (cluster, mut handlers) = start(|builder| builder.requests_max(1)).await;
    let client = cluster.member(0).client();
    let stream = client.query_raw(Method::GET, "/1.0/stream", Bytes::new()).await.unwrap();
    assert_eq!(stream.status(), 200);
    let _socket = client.websocket("/1.0/socket").await.unwrap();

    let running = tokio::spawn(post(client.clone(), "/1.0/pause"));
    let handler = PausedHandler::next(&mut handlers).await;
    let rejected = post(client, "/1.0/pause").await.unwrap_err();
    assert!(rejected.code() == Some(429) && rejected.retry_after().is_some(), "{rejected:?}");

    handler.finish().await;
    running.await.unwrap().unwrap();
}

/// A handler that has started, and waits for the test.
struct PausedHandler {
    resume: oneshot::Sender<()>,
    finished: oneshot::Receiver<()>,
}

impl PausedHandler {
    async fn next(handlers: &mut mpsc::UnboundedReceiver<PausedHandler>) -> PausedHandler {
        timeout(DEADLINE, handlers.recv()).await.expect("a handler starts").unwrap()
    }

    async fn finish(self) {
        self.resume.send(()).expect("the handler is still running");
        timeout(DEADLINE, self.finished).await.unwrap().expect("the handler finishes");
    }

    async fn assert_cancelled(mut self) {
        timeout(DEADLINE, self.resume.closed()).await.expect("the handler is cancelled");
    }
}

async fn start(configure: fn(Builder) -> Builder) -> (Cluster, mpsc::UnboundedReceiver<PausedHandler>) {
    let (started, handlers) = mpsc::unbounded_channel();
    let cluster = Cluster::start(1, move |builder| {
        let plain = Server::listen(address_free().to_string()).without_tls();
        configure(builder)
            .server("app", Server::core_api().serve_unix().resources(resources(started.clone())))
            .server("plain", plain.resources(resources(started.clone())))
    });
    (cluster.await, handlers)
}

fn resources(started: mpsc::UnboundedSender<PausedHandler>) -> Resources {
    let pause = move || async move {
        let ((resume, resumed), (finish, finished)) = (oneshot::channel(), oneshot::channel());
        started.send(PausedHandler { resume, finished }).ok();
        resumed.await.ok();
        finish.send(()).ok();
        Response::empty()
    };
    let pause = || pause.clone();
    let endless = async || Response::endless("text/plain", stream::pending::<std::io::Result<Bytes>>());
    let socket = async |upgrade: WebSocketUpgrade| {
        upgrade.on_upgrade(|mut socket| async move { while let Some(Ok(_)) = socket.recv().await {} })
    };
    Resources::at("1.0")
        .access(Access::Open)
        .endpoint(Endpoint::new("pause").get(pause()).post(pause()).put(pause()).patch(pause()).delete(pause()))
        .endpoint(Endpoint::new("own-timeout").post(action(pause()).timeout(Duration::from_hours(1))))
        .endpoint(Endpoint::new("stream").get(endless))
        .endpoint(Endpoint::new("socket").get(socket))
        .mount("router", service(Router::new().route("/pause", routing::post(pause()))))
}

async fn post(client: Client, path: &'static str) -> Result<Empty, Error> {
    client.query(Method::POST, path, ()).await
}
