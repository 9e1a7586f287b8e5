//! A handler sees the same request, and its client gets the same response, whether it is forwarded, behind layers,
//! or next to misbehaving streams.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cluster_tests::{DEADLINE, Fixtures, Payload, Protocol, Target, orders};
use futures_util::{StreamExt, stream};
use http::{HeaderMap, Method, StatusCode};
use http_body_util::BodyExt;
use microcluster::axum::body::Body;
use microcluster::axum::extract::Request;
use microcluster::axum::response::{AppendHeaders, IntoResponse};
use microcluster::axum::{Router, routing::post};
use microcluster::testing::{Cluster, Member, eventually};
use microcluster::{Access, Action, Builder, Caller, ClientAddress, Endpoint, Error, Json, Path, Resources, Response};
use microcluster::{Server, State, WebSocketUpgrade, action, service};
use microcluster_client::{Message, UserRequest};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::sync::{Barrier, mpsc};
use tower_http::{catch_panic::CatchPanicLayer, cors::CorsLayer, timeout::TimeoutLayer, trace::TraceLayer};

const SHORT: Duration = Duration::from_millis(50);
const FILE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/Cargo.toml");

/// Without the headers that the documentation of `Action::proxy_target` allows to differ.
fn comparable(headers: &HeaderMap) -> BTreeSet<String> {
    let differs = |name: &str| {
        ["connection", "transfer-encoding", "expect", "date", "x-request-id"].contains(&name)
            || name.starts_with("microcluster-")
    };
    headers
        .iter()
        .filter(|(name, _)| !differs(name.as_str()))
        .map(|(name, value)| format!("{name}: {value:?}"))
        .collect()
}

async fn seen(caller: Caller, ClientAddress(address): ClientAddress, request: Request) -> String {
    let (address, uri, version) = (address.map(|address| address.ip()), request.uri(), request.version());
    format!("{caller:?} {address:?} {version:?} {:?} {} {:?}", uri.scheme(), uri.path(), comparable(request.headers()))
}

async fn status(Path(code): Path<u16>) -> impl IntoResponse {
    let headers = [("set-cookie", "a=1".to_owned()), ("set-cookie", "b=2".to_owned()), ("x-long", "x".repeat(9000))];
    (StatusCode::from_u16(code).unwrap(), AppendHeaders(headers))
}

async fn lines(Path(fails): Path<bool>) -> Response {
    let lines = stream::repeat(Ok(Bytes::from("line\n"))).take(300);
    Response::stream("text/plain", lines.chain(stream::iter(fails.then_some(Err("failed")))))
}

async fn echo(upgrade: WebSocketUpgrade) -> Response {
    upgrade.on_upgrade(|mut socket| async move {
        let message = socket.recv().await.unwrap().unwrap();
        socket.send(message).await.unwrap();
    })
}

fn product(builder: Builder) -> Builder {
    let routes = |prefix: &str, forwarded: fn(Action) -> Action| {
        let actions = [
            ("seen/{key}", action(seen)),
            ("status/{code}", action(status)),
            (
                "enveloped/{code}",
                action(async |Path(code)| Response::empty().status(StatusCode::from_u16(code).unwrap())),
            ),
            ("waiting", action(async |_body: Body| std::future::pending::<()>().await).body_limit(4 << 20)),
            ("large", action(async || vec![0_u8; 3 << 20])),
            ("error", action(async || Error::unavailable("later").retry_after(7))),
            ("json", action(async |text: Json<String>| text).body_limit(100)),
            ("bytes", action(async |body: Bytes| body).body_limit(100)),
            ("short", action(orders::upload).body_limit(100)),
            ("upload", action(orders::upload).body_limit(4 << 20).body_timeout(Duration::ZERO)),
            ("duplex", action(async |body: Body| body)),
            ("impatient-json", action(async |text: Json<String>| text).body_timeout(SHORT)),
            ("impatient-bytes", action(async |body: Bytes| body).body_timeout(SHORT)),
            ("endless", action(std::future::pending::<Response>).timeout(SHORT)),
            ("lines/{fails}", action(lines)),
            ("file", action(async || Response::file("text/plain", FILE).await)),
            ("echo", action(echo)),
        ];
        let router = Router::new().route("/seen", post(seen)).route("/text", post(async |text: String| text));
        let mounted = forwarded(service(router).body_timeout(SHORT));
        actions
            .into_iter()
            .fold(Resources::at(prefix).access(Access::Open).mount("mount", mounted), |all, (path, it)| {
                all.endpoint(Endpoint::new(path).get(forwarded(it.clone())).post(forwarded(it)))
            })
    };
    let server = Server::core_api().serve_unix().resources(routes("target", Action::proxy_target));
    let layered = routes("layered", Action::leader_only)
        .layer(TimeoutLayer::with_status_code(StatusCode::REQUEST_TIMEOUT, DEADLINE))
        .layer(CatchPanicLayer::new())
        .layer(CorsLayer::permissive())
        .layer(TraceLayer::new_for_http());
    let builder = builder.memory_budget(1 << 30).drain_timeout(SHORT);
    builder.server("test", server.resources(layered).resources(routes("leader", Action::leader_only)))
}

pub fn transports(member: &Member) -> [Target; 3] {
    let trust = member.trust();
    let tls = Target::tls(member.address(), None, &trust);
    [Target::unix(member.dir().join("control.socket")), tls.clone(), tls.protocol(Protocol::Http2)]
}

/// A user's connection with an unread download, and with two unread uploads: a large one, and one of small records.
async fn crowded_connection(member: &Member, token: &[(&str, &str)]) -> (Target, impl Sized + use<>) {
    let [_, tls, _] = transports(member);
    let target = tls.shared().await;
    let mut uploads = Vec::new();
    for (frame_bytes, bytes) in [(50, 200_000), (16 << 10, 1 << 20)] {
        let payload = Payload::stalled(vec![0; bytes]).in_frames_of(frame_bytes);
        uploads.push(target.begin("POST /leader/waiting", payload.clone(), token));
        payload.wait_until_sent(bytes).await;
    }
    let download = target.begin("GET /leader/large", Payload::none(), token).await.unwrap();
    (target, (uploads, download))
}

/// Of two members, one runs a request with each path, and the other one forwards it.
fn paths(route: &str) -> [String; 3] {
    [format!("/target/{route}?target=n1"), format!("/leader/{route}"), format!("/layered/{route}")]
}

#[tokio::test]
async fn forwarding_changes_neither_the_request_nor_the_response() {
    let cluster = Cluster::start(2, product).await;
    let (none, large) = (Payload::none, Bytes::from(vec![b'x'; (1 << 20) + 1]));
    let forged = [("microcluster-passed-on", "socket"), ("microcluster-passed-on", "192.0.2.1:1 1.0")];
    let length = format!("content-length: \"{}\"", std::fs::metadata(FILE).unwrap().len());
    // The request, and the status and a part of its response.
    let table = [
        ("GET seen/a%2Fb", none(), &[("x-own", "1"), ("x-own", "2"), ("cookie", "a=b")][..], 200, "a%2Fb"),
        ("GET seen/forged", none(), &forged, 200, "forged"),
        ("POST seen/sized", Payload::bytes("body"), &[], 200, "sized"),
        ("POST seen/chunked", Payload::chunked("body"), &[], 200, "chunked"),
        ("POST mount/seen", Payload::bytes("body"), &[], 200, " /seen "),
        ("POST status/204", none(), &[], 204, "b=2"),
        ("GET status/304", none(), &[], 304, "a=1"),
        ("POST enveloped/204", none(), &[], 204, ""),
        ("GET enveloped/304", none(), &[], 304, ""),
        ("POST status/421", none(), &[], 421, "a=1"),
        ("POST error", none(), &[], 503, "retry-after: \"7\""),
        ("POST json", Payload::chunked("\"text\""), &[("expect", "100-continue")], 200, "text"),
        ("POST json", Payload::bytes("{"), &[], 400, "invalid request body"),
        ("POST json", Payload::bytes(large.slice(..101)), &[], 413, "100 bytes"),
        ("POST json", Payload::chunked(large.slice(..101)), &[], 413, "100 bytes"),
        ("POST bytes", Payload::chunked(large.slice(..101)), &[], 413, "limit"),
        ("POST short", Payload::chunked(large.slice(..101)), &[], 400, "limit"),
        ("POST upload", Payload::bytes(large.clone()), &[], 200, "1048577"),
        ("POST upload", Payload::chunked(large.clone()), &[], 200, "1048577"),
        ("POST duplex", Payload::chunked("both ways"), &[], 200, "both ways"),
        ("POST impatient-json", Payload::stalled("\"te"), &[], 408, "50ms"),
        ("POST impatient-bytes", Payload::stalled("te"), &[], 408, "50ms"),
        ("POST mount/text", Payload::stalled("te"), &[], 408, "50ms"),
        ("POST endless", none(), &[], 504, "50ms"),
        ("GET lines/false", none(), &[], 200, "line\nline\n"),
        ("HEAD lines/false", none(), &[], 200, "text/plain"),
        ("HEAD file", none(), &[], 200, &length),
        ("GET file", none(), &[("range", "bytes=1-7")], 206, "} package"),
        ("GET file", none(), &[("range", "bytes=-5")], 206, "} true\n"),
        ("GET file", none(), &[("range", "bytes=1-7"), ("if-range", "\"older\"")], 200, &length),
        ("GET file", none(), &[("range", "bytes=1-7"), ("if-match", "\"older\"")], 412, "from the start"),
        ("GET file", none(), &[("range", "bytes=1-7"), ("if-match", "*")], 206, "} package"),
        ("GET file", none(), &[("range", "bytes=9999999-")], 416, "bytes */"),
    ];
    let user = UserRequest::token("ann".parse().unwrap()).groups(["staff".parse().unwrap()]);
    let bearer = format!("Bearer {}", cluster.member(0).client().add_user(&user).await.unwrap().expose());
    let token = [("authorization", bearer.as_str())];
    let (first, _streams) = crowded_connection(cluster.member(0), &token).await;
    let (second, _streams) = crowded_connection(cluster.member(1), &token).await;
    let plain = transports(cluster.member(0)).into_iter().zip(transports(cluster.member(1)));
    for ((first, second), token) in plain.map(|pair| (pair, &[][..])).chain([((first, second), &token[..])]) {
        for (request, payload, headers, status, part) in &table {
            let headers = &[*headers, token].concat();
            let (method, route) = request.split_once(' ').unwrap();
            for request in paths(route).map(|path| format!("{method} {path}")) {
                let send = async |member: &Target| {
                    let it = member.send_with(&request, payload.clone(), headers).await;
                    let has_content = !it.body.is_empty() || it.headers.contains_key("content-length");
                    assert!(!(has_content && [204, 304].contains(&it.status)), "{request}: {it:?}");
                    (it.status, format!("{:?} {}", comparable(&it.headers), String::from_utf8_lossy(&it.body)))
                };
                let (one, other) = tokio::join!(send(&first), send(&second));
                assert_eq!(one, other, "{request}");
                assert!(one.0 == *status && one.1.replace("\\\"", "\"").contains(part), "{request}: {one:?}");
                assert!(!one.1.contains("192.0.2.1"), "only members may state an address");
            }
        }
    }
    for member in cluster.members() {
        for client in [member.client(), member.app().remote_client(member.address()).unwrap()] {
            for path in paths("echo") {
                let mut socket = client.websocket(&path).await.unwrap();
                socket.send(Message::text("hello")).await.unwrap();
                assert_eq!(socket.next().await.unwrap().unwrap(), Message::text("hello"));
                assert!(
                    matches!(socket.next().await, Some(Ok(Message::Close(Some(it)))) if u16::from(it.code) == 1000)
                );
            }
            for path in paths("lines/true") {
                let error = client.query::<()>(Method::GET, &path, ()).await.unwrap_err();
                assert!(!matches!(error, microcluster_client::Error::Body { .. }), "the stream looks complete");
            }
        }
    }
}

async fn two_members(endpoint: Endpoint) -> Cluster {
    let server = Server::core_api().serve_unix().resources(Resources::at("").endpoint(endpoint));
    Cluster::start(2, move |builder| builder.server("test", server.clone())).await
}

#[tokio::test]
async fn an_upload_streams_and_its_handler_learns_of_a_truncation() {
    let (sender, mut frames) = mpsc::unbounded_channel();
    let read = move |mut body: Body| async move {
        for _ in 0..2 {
            sender.send(body.frame().await.map(|frame| frame.is_ok())).unwrap();
        }
    };
    let cluster = two_members(Endpoint::new("upload").put(action(read).leader_only())).await;
    for member in cluster.members() {
        let mut client = UnixStream::connect(member.dir().join("control.socket")).await.unwrap();
        client.write_all(b"PUT /upload HTTP/1.1\r\ntransfer-encoding: chunked\r\n\r\n1\r\nx\r\n").await.unwrap();
        assert_eq!(tokio::time::timeout(DEADLINE, frames.recv()).await.unwrap().unwrap(), Some(true));
        drop(client);
        assert_eq!(tokio::time::timeout(DEADLINE, frames.recv()).await.unwrap().unwrap(), Some(false));
    }
}

#[tokio::test]
async fn a_former_leader_completes_its_request() {
    let barrier = Arc::new(Barrier::new(2));
    let own = Arc::clone(&barrier);
    let slow = move |state: State| async move {
        own.wait().await;
        own.wait().await;
        Json(state.name())
    };
    let cluster = two_members(Endpoint::new("slow").post(action(slow).leader_only())).await;
    let leader = cluster.leader().await;
    let (leader, follower) = (cluster.member(leader), cluster.member(1 - leader));
    let client = follower.client();
    let transfer = async {
        barrier.wait().await;
        eventually("leadership moves", async || client.transfer_leadership(follower.name()).await).await;
        // Longer than a core request waits for a former leader.
        tokio::time::sleep(Duration::from_millis(1500)).await;
        barrier.wait().await;
    };
    let (response, ()) = tokio::join!(client.query::<String>(Method::POST, "/slow", ()), transfer);
    assert_eq!(response.unwrap(), leader.name().as_str());
}

#[tokio::test]
async fn unread_responses_block_no_other_call() {
    let stream = async |Path((count, size)): Path<(usize, usize)>| {
        let chunks = stream::repeat(Ok::<_, String>(Bytes::from(vec![0; size]))).take(count);
        Response::endless("text/plain", chunks.chain(stream::pending()))
    };
    let cluster = two_members(Endpoint::new("stream/{count}/{size}").get(action(stream).proxy_target())).await;
    let (first, second) = (cluster.member(0), cluster.member(1));
    let forwarded = first.app().remote_client(first.address()).unwrap().on_member(second.name().clone());
    for client in [forwarded, first.state().connect().unwrap().member("n2").unwrap().client] {
        let mut unread = Vec::new();
        // More than a connection's default window, and more than its streams.
        for path in ["/stream/1000/16000"; 6].into_iter().chain(["/stream/1/1"; 300]) {
            unread.push(client.query_raw(Method::GET, path, "").await.unwrap());
        }
        client.daemon_status().await.unwrap();
        for mut response in unread {
            assert_eq!(response.status(), 200);
            tokio::time::timeout(DEADLINE, response.frame()).await.unwrap().unwrap().unwrap();
        }
    }
}

#[tokio::test]
async fn a_large_upload_that_is_not_read_still_gets_its_response() {
    let cluster =
        two_members(Endpoint::new("ignore").put(action(async || "done").body_limit(8 << 20).leader_only())).await;
    for member in cluster.members() {
        let mut client = UnixStream::connect(member.dir().join("control.socket")).await.unwrap();
        client
            .write_all(b"PUT /ignore HTTP/1.1\r\nconnection: close\r\ncontent-length: 4000000\r\n\r\n")
            .await
            .unwrap();
        client.write_all(&vec![0; 4_000_000]).await.unwrap();
        let mut response = String::new();
        client.read_to_string(&mut response).await.unwrap();
        assert!(response.ends_with("done"), "{response}");
    }
}
