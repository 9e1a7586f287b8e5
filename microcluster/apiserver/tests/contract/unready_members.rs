//! A member that is not ready makes its clients reconnect.

use std::assert_matches;
use std::convert::Infallible;
use std::time::Duration;

use futures_util::FutureExt as _;
use http_body_util::BodyExt as _;
use microcluster::axum::body::Bytes;
use microcluster::axum::http::Request;
use microcluster::client::{Client, Message};
use microcluster::db::Consistency;
use microcluster::testing::{Cluster, Member, address_free, eventually};
use microcluster::{
    Access, Builder, ClientAddress, Endpoint, Error, Resources, Response, Result, Server, State, WebSocketUpgrade,
    action,
};
use microcluster_apiserver::ApiServer;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::send::Api;

/// Does a local read, and responds with the client's port, which identifies its connection.
async fn peer_show(state: State, address: ClientAddress) -> Result<String> {
    state.database()?.query_row(Consistency::Local, "SELECT 1", (), |row| row.get::<_, i64>(0)).await?;
    Ok(format!("{address:?}"))
}

async fn stream_open() -> Response {
    Response::endless("text/plain", futures_util::stream::pending::<Result<Bytes, Infallible>>())
}

async fn socket_open(upgrade: WebSocketUpgrade) -> Response {
    upgrade.on_upgrade(|mut socket| async move { while socket.recv().await.is_some() {} })
}

fn application(builder: Builder) -> Builder {
    let routes = Resources::at("app")
        .endpoint(Endpoint::new("peer").get(action(peer_show).access(Access::Open)))
        .endpoint(Endpoint::new("stream").get(action(stream_open).access(Access::Open)))
        .endpoint(Endpoint::new("socket").get(action(socket_open).access(Access::Open)));
    builder
        .server("app", Server::core_api().resources(routes.clone()))
        .server("plain", Server::listen(address_free().to_string()).without_tls().resources(routes))
}

async fn within<T>(what: &str, work: impl Future<Output = T>) -> T {
    tokio::time::timeout(Duration::from_secs(40), work).await.expect(what)
}

async fn connection_of(client: &Client) -> Bytes {
    let response = client.forward(Request::get("/app/peer").body(Bytes::new()).expect("a request")).await;
    let response = response.expect("a response");
    assert_eq!(response.status(), 200);
    response.into_body().collect().await.expect("a body").to_bytes()
}

/// Waits until the member closes an idle HTTP/1.1 connection.
async fn released(member: &Member) {
    let address = member.server_address("plain").socket_addr();
    let mut stream = eventually("the server listens", async || TcpStream::connect(address).await).await;
    stream.write_all(b"GET /livez HTTP/1.1\r\nhost: x\r\n\r\n").await.expect("a request");
    let mut response = String::new();
    within("the connection closes", stream.read_to_string(&mut response)).await.expect("a clean close");
    assert!(response.starts_with("HTTP/1.1 200"), "{response}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_isolated_member_lets_go_of_its_clients_but_not_of_members() {
    let api = || ApiServer::new().listen(address_free().to_string());
    let mut cluster = Cluster::start(3, move |builder| application(builder).module(api())).await;
    let member = cluster.member(2);
    let (user, peer) = (Api::anonymous(member, member.address()), Api::new(member, member.address()));
    let kube = Api::new(member, member.server_address("apiserver"));
    let watch = kube.follow("/api/v1/configmaps?watch=1").await;
    let (stream, mut peer_stream) = (user.follow("/app/stream").await, peer.follow("/app/stream").await);
    let mut socket = user.client().websocket("/app/socket").await.expect("a WebSocket");
    let before = [connection_of(user.client()).await, connection_of(peer.client()).await];

    cluster.partition(&[2]);
    assert!(within("the watch closes", watch.collect()).await.is_ok());
    assert!(within("the stream closes", stream.collect()).await.is_ok());
    let closed = within("the WebSocket closes", socket.next()).await;
    assert_matches!(&closed, Some(Ok(Message::Close(Some(frame)))) if u16::from(frame.code) == 1001);
    // Also a client that the load balancer has sent back.
    released(cluster.member(2)).await;
    assert_ne!(connection_of(user.client()).await, before[0]);
    assert_eq!(connection_of(peer.client()).await, before[1]);
    assert!(peer_stream.frame().now_or_never().is_none());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_check_of_the_application_interrupts_no_request() {
    let unready = |builder| application(builder).check("disk", async |_| Err(Error::unavailable("full")));
    let keeping = Cluster::start(1, move |builder| unready(builder).keep_clients_while_unready()).await;
    let releasing = Cluster::start(1, unready).await;
    let [kept, user] = [keeping.member(0), releasing.member(0)].map(|member| Api::anonymous(member, member.address()));
    // The streams also keep these unauthenticated connections from expiring.
    let (_busy, mut stream) = (kept.follow("/app/stream").await, user.follow("/app/stream").await);
    let before = [connection_of(kept.client()).await, connection_of(user.client()).await];
    released(releasing.member(0)).await;
    let address = releasing.member(0).server_address("plain").socket_addr();
    let mut unused = TcpStream::connect(address).await.expect("a connection");
    released(releasing.member(0)).await;

    assert_eq!(connection_of(kept.client()).await, before[0]);
    assert_ne!(connection_of(user.client()).await, before[1]);
    assert!(stream.frame().now_or_never().is_none());
    unused.write_all(b"GET /livez HTTP/1.1\r\nhost: x\r\n\r\n").await.expect("a request");
    unused.read_u8().await.expect("every connection gets its first response");
}
