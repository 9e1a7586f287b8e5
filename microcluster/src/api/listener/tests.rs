//! Tests each limit of a listener over real sockets, with short timeouts.
#![allow(clippy::unwrap_used, clippy::expect_used)]

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use microcluster_client::{ServerTrust, client_config};
use rustls::pki_types::ServerName;
use tempfile::TempDir;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpStream, UnixStream};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::{Limits, Listener, bind};
use crate::api::{Api, ByteStream, Handler, ListenerKind, Owner, Route, RouteAccess, erase};
use crate::certificates::tls::{CertificateCell, Generate, KeyPair, server_config};
use crate::modules::route_table;
use crate::state::{Need, State};
use crate::tasks::Tasks;

/// Far longer than any step here takes.
const DEADLINE: Duration = Duration::from_secs(30);
/// The timeout that a test waits for.
const SHORT: Duration = Duration::from_millis(200);
const REQUEST: &[u8] = b"GET /core/1.0 HTTP/1.1\r\nhost: x\r\n\r\n";

/// The API of a daemon that is not initialised, and what it needs.
struct Server {
    state: State,
    pair: KeyPair,
    requests: Tasks,
    dir: TempDir,
}

impl Server {
    fn new() -> Server {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("state");
        let pair = KeyPair::generate(&Generate { name: "c1", addresses: &[] }).unwrap();
        let state = State::uninitialised(&path, pair.clone());
        Server { state, pair, requests: Tasks::new("test"), dir }
    }

    fn unix(&self, limits: Limits) -> (Listener, PathBuf) {
        let path = self.dir.path().join("socket");
        let api = Api::core(ListenerKind::Unix, &[], &self.state, &self.requests);
        (Listener::unix_within(limits, path.clone(), None, api).unwrap(), path)
    }

    async fn tls(&self, kind: ListenerKind, limits: Limits) -> (Listener, SocketAddr) {
        let tcp = bind("127.0.0.1:0".parse().unwrap()).await.unwrap();
        let address = tcp.local_addr().unwrap();
        let config = server_config(CertificateCell::new(self.pair.clone())).unwrap();
        let api = Api::core(kind, &[], &self.state, &self.requests);
        (Listener::tls_within(limits, tcp, config, kind, api), address)
    }

    async fn connect(&self, address: SocketAddr) -> TlsStream<TcpStream> {
        self.handshake(TcpStream::connect(address).await.unwrap()).await
    }

    async fn handshake(&self, tcp: TcpStream) -> TlsStream<TcpStream> {
        let mut config = client_config(None, &ServerTrust::Pinned(self.pair.fingerprint())).unwrap();
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        let name = ServerName::from(tcp.peer_addr().unwrap().ip());
        within(TlsConnector::from(Arc::new(config)).connect(name, tcp)).await.unwrap()
    }
}

async fn within<T>(work: impl Future<Output = T>) -> T {
    tokio::time::timeout(DEADLINE, work).await.expect("not within the deadline")
}

/// Reads until the server closes the connection.
async fn rest(stream: &mut (impl AsyncRead + Unpin)) -> String {
    let mut bytes = Vec::new();
    // The connection may end with an error.
    let _ = within(stream.read_to_end(&mut bytes)).await;
    String::from_utf8_lossy(&bytes).into_owned()
}

/// Sends a request and reads the response. The connection stays open.
async fn responded(stream: &mut (impl AsyncRead + AsyncWrite + Unpin)) -> String {
    stream.write_all(REQUEST).await.unwrap();
    let mut bytes = vec![0; 4096];
    let mut text = String::new();
    while !text.ends_with("}}") {
        let count = within(stream.read(&mut bytes)).await.unwrap();
        assert_ne!(count, 0, "the connection ended after {text}");
        text.push_str(std::str::from_utf8(&bytes[..count]).unwrap());
    }
    text
}

#[tokio::test]
async fn an_incomplete_head_ends_the_connection() {
    let server = Server::new();
    let (listener, path) = server.unix(Limits { head: SHORT, ..Limits::default() });
    for begun in [&b""[..], b"GET /core/1.0 HT", b"GET /core/1.0 HTTP/1.1\r\nhost: x\r\n"] {
        let mut stream = UnixStream::connect(&path).await.unwrap();
        stream.write_all(begun).await.unwrap();
        let response = rest(&mut stream).await;
        assert!(!response.contains(" 200 "), "{response}");
    }
    let mut stream = UnixStream::connect(&path).await.unwrap();
    stream.write_all(b"GET /core/1.0 HTTP/1.1\r\nhost: x\r\n\r\nGET /core/1.0 HT").await.unwrap();
    assert_eq!(rest(&mut stream).await.matches("HTTP/1.1 ").count(), 1, "a later head");
    listener.close(DEADLINE).await;
}

#[tokio::test]
async fn an_idle_connection_is_closed_but_a_busy_one_stays() {
    let server = Server::new();
    let (listener, path) = server.unix(Limits { head: SHORT, ..Limits::default() });
    let mut stream = UnixStream::connect(&path).await.unwrap();
    for _ in 0..20 {
        assert!(responded(&mut stream).await.starts_with("HTTP/1.1 200"));
    }
    assert_eq!(rest(&mut stream).await, "");
    listener.close(DEADLINE).await;
}

#[tokio::test]
async fn idle_clients_of_the_control_socket_make_room_for_a_new_one() {
    let server = Server::new();
    let (listener, path) = server.unix(Limits { connections: 4, ..Limits::default() });
    let mut idle = Vec::new();
    for _ in 0..8 {
        idle.push(UnixStream::connect(&path).await.unwrap());
    }
    let mut stream = UnixStream::connect(&path).await.unwrap();
    assert!(responded(&mut stream).await.starts_with("HTTP/1.1 200"));
    assert_eq!(rest(&mut idle[0]).await, "", "the oldest was ended");
    drop((stream, idle));
    listener.close(DEADLINE).await;
}

#[tokio::test]
async fn an_incomplete_body_is_rejected() {
    let server = Server::new();
    let (listener, path) = server.unix(Limits { body: SHORT, ..Limits::default() });
    let mut stream = UnixStream::connect(&path).await.unwrap();
    let head = b"POST /core/control HTTP/1.1\r\nhost: x\r\nconnection: close\r\ncontent-length: 100\r\n\r\n{\"name\":";
    stream.write_all(head).await.unwrap();
    let response = rest(&mut stream).await;
    assert!(response.starts_with("HTTP/1.1 408") && response.contains("200ms"), "{response}");
    listener.close(DEADLINE).await;
}

#[tokio::test]
async fn a_head_that_is_too_large_is_rejected() {
    let server = Server::new();
    let (listener, path) = server.unix(Limits::default());
    let many = "x: y\r\n".repeat(3000);
    let long = format!("x: {}\r\n", "y".repeat(100 << 10));
    for headers in [many, long] {
        let mut stream = UnixStream::connect(&path).await.unwrap();
        // The server may reject the request before the client has sent all of it.
        let _ = stream.write_all(format!("GET / HTTP/1.1\r\nhost: x\r\n{headers}\r\n").as_bytes()).await;
        let response = rest(&mut stream).await;
        assert!(response.starts_with("HTTP/1.1 431") || response.is_empty(), "{response}");
    }
    let mut stream = UnixStream::connect(&path).await.unwrap();
    let groups = "impersonate-group: a\r\n".repeat(2000);
    stream
        .write_all(format!("GET /core/1.0 HTTP/1.1\r\nhost: x\r\nconnection: close\r\n{groups}\r\n").as_bytes())
        .await
        .unwrap();
    assert!(rest(&mut stream).await.starts_with("HTTP/1.1 200"), "many headers that fit are served");
    drop(stream);
    listener.close(DEADLINE).await;
}

#[tokio::test]
async fn a_stalled_handshake_is_ended() {
    let server = Server::new();
    let limits = Limits { handshake: SHORT, ..Limits::default() };
    let (listener, address) = server.tls(ListenerKind::Tls, limits).await;
    // The first bytes of a handshake, and none at all.
    for begun in [&b""[..], &[0x16, 0x03, 0x01, 0x02, 0x00, 0x01]] {
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.write_all(begun).await.unwrap();
        assert_eq!(rest(&mut stream).await, "");
    }
    listener.close(DEADLINE).await;
}

#[tokio::test]
async fn stalled_handshakes_do_not_block_new_clients() {
    let server = Server::new();
    let limits = Limits { handshakes: 4, handshake: DEADLINE * 10, ..Limits::default() };
    let (listener, address) = server.tls(ListenerKind::Tls, limits).await;
    let mut stalled = Vec::new();
    for _ in 0..12 {
        stalled.push(TcpStream::connect(address).await.unwrap());
    }
    let mut stream = server.connect(address).await;
    assert!(responded(&mut stream).await.starts_with("HTTP/1.1 200"));
    for stream in &mut stalled[..8] {
        assert_eq!(rest(stream).await, "", "the oldest handshakes were ended");
    }
    drop((stream, stalled));
    listener.close(DEADLINE).await;
}

/// All clients connect before the first handshake, and all handshakes finish before the first request.
#[tokio::test]
async fn a_burst_of_new_connections_is_served() {
    super::raise_files_max();
    let server = Server::new();
    let limits = Limits { unauthenticated_head: DEADLINE, ..Limits::default() };
    let (listener, address) = server.tls(ListenerKind::Tls, limits).await;
    let sockets = within(join_all((0..300).map(|_| TcpStream::connect(address)))).await;
    for mut stream in join_all(sockets.into_iter().map(|tcp| server.handshake(tcp.unwrap()))).await {
        assert!(responded(&mut stream).await.starts_with("HTTP/1.1 200"));
    }
    listener.close(DEADLINE).await;
}

#[tokio::test]
async fn idle_unauthenticated_clients_make_room_for_a_new_one() {
    let server = Server::new();
    let limits = Limits { unauthenticated_clients: 2, unauthenticated_head: DEADLINE * 10, ..Limits::default() };
    for kind in [ListenerKind::Tls, ListenerKind::PreInit] {
        let (listener, address) = server.tls(kind, limits).await;
        let mut streams = Vec::new();
        for _ in 0..3 {
            let mut stream = server.connect(address).await;
            assert!(responded(&mut stream).await.starts_with("HTTP/1.1 200"));
            streams.push(stream);
        }
        let (first, second) = streams.split_at_mut(1);
        within(async {
            tokio::select! { _ = rest(&mut first[0]) => {} _ = rest(&mut second[0]) => {} }
        })
        .await;
        listener.close(Duration::ZERO).await;
    }
}

#[tokio::test]
async fn a_full_listener_serves_health_checks_and_rejects_other_requests() {
    let server = Server::new();
    let (listener, path) = server.unix(Limits { connections: 0, ..Limits::default() });
    let send = async |request: &str| {
        let mut stream = UnixStream::connect(&path).await.unwrap();
        stream.write_all(request.as_bytes()).await.unwrap();
        rest(&mut stream).await
    };
    let live = send("GET /livez HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n").await;
    assert!(live.starts_with("HTTP/1.1 200"), "{live}");
    let events = send("GET /core/1.0/events HTTP/1.1\r\nhost: x\r\n\r\n").await;
    assert!(events.starts_with("HTTP/1.1 429") && events.contains("too many connections"), "{events}");
    listener.close(DEADLINE).await;
}

#[tokio::test]
async fn an_unauthenticated_client_is_disconnected_when_idle() {
    let server = Server::new();
    let limits = Limits { unauthenticated_head: SHORT, unauthenticated_age: DEADLINE * 10, ..Limits::default() };
    let (listener, address) = server.tls(ListenerKind::Tls, limits).await;
    let mut stream = server.connect(address).await;
    stream.write_all(b"GET /core/1.0 HT").await.unwrap();
    assert_eq!(rest(&mut stream).await, "");
    listener.close(DEADLINE).await;
}

#[tokio::test]
async fn an_additional_server_accepts_untrusted_clients_like_members() {
    let server = Server::new();
    let (listener, address) =
        server.tls(ListenerKind::Additional, Limits { unauthenticated_clients: 0, ..Limits::default() }).await;
    let mut stream = server.connect(address).await;
    stream.write_all(REQUEST).await.unwrap();
    let mut bytes = [0; 12];
    within(stream.read_exact(&mut bytes)).await.unwrap();
    assert!(bytes.starts_with(b"HTTP/1.1 "));
    drop(stream);
    listener.close(DEADLINE).await;
}

#[tokio::test]
async fn the_connection_of_an_untrusted_client_is_closed_after_its_time() {
    let server = Server::new();
    let limits = Limits { unauthenticated_age: SHORT, unauthenticated_head: DEADLINE * 10, ..Limits::default() };
    let (listener, address) = server.tls(ListenerKind::Tls, limits).await;
    let mut stream = server.connect(address).await;
    assert!(responded(&mut stream).await.starts_with("HTTP/1.1 200"));
    assert_eq!(rest(&mut stream).await, "");
    listener.close(DEADLINE).await;
}

/// A client without TLS 1.3 gets an alert that names the reason.
#[tokio::test]
async fn tls_1_2_is_rejected() {
    let server = Server::new();
    let (listener, address) = server.tls(ListenerKind::Tls, Limits::default()).await;
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(&hello_of_tls_1_2()).await.unwrap();
    let mut response = [0; 7];
    within(stream.read_exact(&mut response)).await.unwrap();
    // An alert, fatal, protocol_version.
    assert_eq!((response[0], response[5], response[6]), (21, 2, 70), "{response:?}");
    drop(stream);
    listener.close(DEADLINE).await;
}

/// The first message of a client that supports TLS 1.2 at most: RFC 5246, 7.4.1.2.
fn hello_of_tls_1_2() -> Vec<u8> {
    let mut extensions = Vec::new();
    // Groups x25519 and P-256, uncompressed points, ECDSA and RSA with SHA-256.
    extensions.extend([0, 10, 0, 6, 0, 4, 0, 29, 0, 23]);
    extensions.extend([0, 11, 0, 2, 1, 0]);
    extensions.extend([0, 13, 0, 8, 0, 6, 4, 3, 8, 4, 4, 1]);
    let mut body = vec![3, 3];
    body.extend([7; 32]);
    // No session; ECDHE with AES-GCM; no compression.
    body.extend([0, 0, 4, 0xc0, 0x2b, 0xc0, 0x2f, 1, 0]);
    body.extend(u16::try_from(extensions.len()).unwrap().to_be_bytes());
    body.extend(extensions);
    let mut message = vec![1, 0];
    message.extend(u16::try_from(body.len()).unwrap().to_be_bytes());
    message.extend(body);
    let mut record = vec![22, 3, 1];
    record.extend(u16::try_from(message.len()).unwrap().to_be_bytes());
    record.extend(message);
    record
}

#[tokio::test]
async fn streams_beyond_the_bound_are_rejected() {
    const STREAMS: u32 = 4;
    let server = Server::new();
    let (listener, path) = server.unix(Limits { streams: STREAMS, ..Limits::default() });
    let mut stream = UnixStream::connect(&path).await.unwrap();
    stream.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await.unwrap();
    stream.write_all(&frame(4, 0, 0, &[])).await.unwrap();
    // POST /core/control, whose bodies never come.
    let headers = [&[0x83, 0x86, 0x41, 1, b'x', 0x44, 13][..], b"/core/control"].concat();
    for number in 0..=STREAMS {
        stream.write_all(&frame(1, 4, 2 * number + 1, &headers)).await.unwrap();
    }
    let (mut reported, mut rejected) = (None, None);
    while rejected.is_none() {
        let mut head = [0; 9];
        within(stream.read_exact(&mut head)).await.unwrap();
        let mut payload = vec![0; u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize];
        within(stream.read_exact(&mut payload)).await.unwrap();
        let number = u32::from_be_bytes([head[5], head[6], head[7], head[8]]);
        match head[3] {
            // SETTINGS, with the limit.
            4 if head[4] == 0 => {
                let settings = payload.as_chunks::<6>().0.iter().find(|setting| setting[..2] == [0, 3]);
                reported = settings.map(|setting| u32::from_be_bytes([setting[2], setting[3], setting[4], setting[5]]));
            }
            // RST_STREAM.
            3 => rejected = Some((number, payload)),
            7 => panic!("the server ended the connection: {payload:?}"),
            _ => {}
        }
    }
    assert_eq!(reported, Some(STREAMS));
    // REFUSED_STREAM: the server has not handled the request.
    assert_eq!(rejected, Some((2 * STREAMS + 1, vec![0, 0, 0, 7])));
    drop(stream);
    listener.close(DEADLINE).await;
}

/// An HTTP/2 client with this window for each stream, and the task of its connection.
async fn http2(path: &PathBuf, window: u32) -> (h2::client::SendRequest<bytes::Bytes>, tokio::task::JoinHandle<()>) {
    let stream = UnixStream::connect(path).await.unwrap();
    let (client, connection) = h2::client::Builder::new().initial_window_size(window).handshake(stream).await.unwrap();
    (client, tokio::spawn(async { drop(connection.await) }))
}

#[tokio::test]
async fn an_http2_client_gets_100_continue() {
    let server = Server::new();
    let (listener, path) = server.unix(Limits::default());
    let request = http::Request::post("http://x/core/control").header("expect", "100-continue").body(()).unwrap();
    let (mut response, mut body) = http2(&path, 1 << 16).await.0.send_request(request, false).unwrap();
    let interim = within(std::future::poll_fn(|context| response.poll_informational(context))).await;
    assert_eq!(interim.unwrap().unwrap().status(), 100);
    body.send_data("[]".into(), true).unwrap();
    assert_eq!(within(response).await.unwrap().status(), 400);
    listener.close(DEADLINE).await;
}

#[tokio::test]
async fn an_unread_http2_response_is_reset_and_an_idle_connection_is_closed() {
    let server = Server::new();
    let (listener, path) = server.unix(Limits { stall: SHORT, head: SHORT * 10, ..Limits::default() });
    let (mut client, connection) = http2(&path, 0).await;
    let (response, _) = client.send_request(http::Request::get("http://x/core/1.0").body(()).unwrap(), true).unwrap();
    let error = within(async { response.await?.into_body().data().await.unwrap() }).await.unwrap_err();
    assert!(error.is_reset(), "{error}");
    within(connection).await.unwrap();
    listener.close(DEADLINE).await;
}

/// Serves an open route with all methods on the control socket, where clients are authenticated, and over TCP.
async fn mounted(server: &Server, limits: Limits, handler: Handler) -> ([Listener; 2], PathBuf, SocketAddr) {
    let route = Route {
        owner: Owner::Application,
        method: None,
        path: "/".into(),
        access: RouteAccess::Open,
        need: Need::Nothing,
        body: crate::api::BodyRules { may_be_collected: true, ..Default::default() },
        handler,
        ..route_table().into_iter().find(|route| route.path == "/core/1.0").unwrap()
    };
    let (api, path) = (Api::of([route], &server.state, &server.requests), server.dir.path().join("socket"));
    let tcp = bind("127.0.0.1:0".parse().unwrap()).await.unwrap();
    let address = tcp.local_addr().unwrap();
    let unix = Listener::unix_within(limits, path.clone(), None, api.clone()).unwrap();
    ([unix, Listener::plain_within(limits, tcp, Arc::default(), api)], path, address)
}

/// The responses to an authenticated and an anonymous client, which both pause between `head` and `body`.
async fn after_a_pause(path: &PathBuf, address: SocketAddr, head: &str, body: &str) -> (String, String) {
    let exchange = async |mut stream: Box<dyn ByteStream>| {
        stream.write_all(format!("{head}\r\nconnection: close\r\n\r\n").as_bytes()).await.unwrap();
        tokio::time::sleep(SHORT * 10).await;
        stream.write_all(body.as_bytes()).await.ok();
        rest(&mut stream).await
    };
    let (unix, tcp) = (UnixStream::connect(path).await.unwrap(), TcpStream::connect(address).await.unwrap());
    tokio::join!(exchange(Box::new(unix)), exchange(Box::new(tcp)))
}

#[tokio::test]
async fn only_an_authenticated_client_may_pause_a_watch() {
    let watch = async || {
        let chunks = [vec![b'x'; 8 << 20], b"last".to_vec()].map(|chunk| std::io::Result::Ok(chunk.into()));
        crate::Response::endless("text/plain", futures_util::stream::iter(chunks))
    };
    let server = Server::new();
    let (listeners, path, address) = mounted(&server, Limits { stall: SHORT, ..Limits::default() }, erase(watch)).await;
    let request = http::Request::get("http://x/").body(()).unwrap();
    let (response, _) = http2(&path, 1).await.0.send_request(request, true).unwrap();
    let mut paused = within(response).await.unwrap().into_body();
    let (authenticated, anonymous) = after_a_pause(&path, address, "GET / HTTP/1.1", "").await;
    assert!(authenticated.contains("last") && !anonymous.contains("last"));
    for _ in 0..2 {
        within(paused.data()).await.unwrap().unwrap();
        paused.flow_control().release_capacity(1).unwrap();
    }
    drop(paused);
    join_all(listeners.iter().map(|listener| listener.close(DEADLINE))).await;
}

#[tokio::test]
async fn only_an_authenticated_client_sets_the_pace_of_a_mounted_upload() {
    let (server, limits) = (Server::new(), Limits { body: SHORT, ..Limits::default() });
    let (listeners, path, address) = mounted(&server, limits, erase(async |text: String| text)).await;
    let (authenticated, anonymous) = after_a_pause(&path, address, "PUT / HTTP/1.1\r\ncontent-length: 1", "x").await;
    assert_eq!([&authenticated[9..12], &anonymous[9..12]], ["200", "408"]);
    join_all(listeners.iter().map(|listener| listener.close(DEADLINE))).await;
}

#[tokio::test]
async fn a_burst_of_cancelled_requests_keeps_the_connection() {
    let server = Server::new();
    let (listener, path) = server.unix(Limits::default());
    // `GET http:/` from HPACK's static table.
    let request = |stream| frame(1, 5, stream, &[0x82, 0x86, 0x84]);
    let mut bytes = [&b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"[..], &frame(4, 0, 0, &[])].concat();
    bytes.extend((1..6000).step_by(2).flat_map(|id| [request(id), frame(3, 0, id, &[0, 0, 0, 8])].concat()));
    // The last request is for `/index.html`.
    bytes.extend(frame(1, 5, 6001, &[0x82, 0x86, 0x85]));
    let (mut stream, mut received) = (UnixStream::connect(&path).await.unwrap(), Vec::new());
    stream.write_all(&bytes).await.unwrap();
    // A frame's header ends with its stream.
    let last_body = [&6001_u32.to_be_bytes()[..], br#"{"type":"error""#].concat();
    while !received.windows(last_body.len()).any(|bytes| bytes == last_body) {
        assert_ne!(within(stream.read_buf(&mut received)).await.unwrap(), 0, "the connection has closed");
    }
    drop(stream);
    listener.close(DEADLINE).await;
}

#[tokio::test]
async fn a_rejected_upload_gets_its_status() {
    let server = Server::new();
    let (listener, address) = server.tls(ListenerKind::Tls, Limits::default()).await;
    let mut stream = server.connect(address).await;
    stream.write_all(b"POST /core/internal/sql HTTP/1.1\r\ncontent-length: 9000000\r\n\r\n").await.unwrap();
    within(stream.write_all(&vec![0; 9_000_000])).await.unwrap();
    let response = rest(&mut stream).await;
    assert!(response.starts_with("HTTP/1.1 403") && response.contains("connection: close"), "{response}");
    drop(stream);
    listener.close(DEADLINE).await;
}

#[tokio::test]
async fn a_failover_client_resolves_dns_names() {
    let server = Server::new();
    let (listener, address) = server.tls(ListenerKind::Tls, Limits::default()).await;
    let (host, trust) = (format!("localhost:{}", address.port()), ServerTrust::Pinned(server.pair.fingerprint()));
    let client = microcluster_client::Client::any([&host], &trust).unwrap();
    client.status().await.unwrap();
    assert_eq!(client.server().to_string(), address.to_string());
    listener.close(DEADLINE).await;
}

/// A frame of HTTP/2: RFC 9113, 4.1.
fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len()).unwrap().to_be_bytes();
    [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}
