//! HTTP-level errors: unknown paths and methods, oversized bodies and malformed requests.

use cluster_tests::{Caller, Daemon, Payload, Protocol, Target, TestCluster};
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UnixStream};

#[tokio::test]
async fn unknown_paths_and_methods_get_404_and_405() {
    let cluster = TestCluster::start(1).await;
    for caller in [Caller::Socket, Caller::Member] {
        for protocol in [Protocol::Http1, Protocol::Http2] {
            let target = Target::new(&cluster.members[0], caller).protocol(protocol);
            for path in
                ["/nope", "/core", "/core/", "/core/1.0/", "/core/2.0", "/core/1.0/cluster/a/b", "/core/1.0//cluster"]
            {
                let message = target.send(&format!("GET {path}"), Payload::none()).await.error(404);
                assert_eq!(message, "not found", "{path}");
            }
            for (request, allowed) in [
                ("PATCH /core/1.0", "GET, HEAD, OPTIONS"),
                ("POST /core/1.0/cluster", "GET, HEAD, OPTIONS"),
                ("PUT /core/internal/sql", "GET, POST, HEAD, OPTIONS"),
                ("BREW /core/1.0/cluster/c1", "GET, PATCH, DELETE, HEAD, OPTIONS"),
            ] {
                let response = target.send(request, Payload::none()).await;
                let message = response.error(405);
                let (method, path) = request.split_once(' ').unwrap();
                assert!(message.contains(method) && message.contains(path), "{message}");
                assert_eq!(response.headers["allow"], allowed, "{request}");
            }
            let response = target.send("OPTIONS /core/1.0/cluster/c1", Payload::none()).await;
            assert_eq!(
                (response.status, response.headers["allow"].to_str().unwrap()),
                (204, "GET, PATCH, DELETE, HEAD, OPTIONS")
            );
            let response = target.send("HEAD /core/1.0", Payload::none()).await;
            assert_eq!((response.status, response.body.len()), (200, 0));
        }
    }
}

/// A body over the limit is rejected whether or not the client announces its length.
#[tokio::test]
async fn a_body_that_is_too_large_is_rejected() {
    let cluster = TestCluster::start(1).await;
    let daemon = &cluster.members[0];
    let huge = vec![b' '; 40 << 20];
    for caller in [Caller::Socket, Caller::Member] {
        for protocol in [Protocol::Http1, Protocol::Http2] {
            let target = Target::new(daemon, caller).protocol(protocol);
            for payload in [Payload::bytes(huge.clone()), Payload::chunked(huge.clone())] {
                let message = target.send("POST /core/internal/sql", payload).await.error(413);
                assert!(message.contains(&(33 << 20).to_string()), "the limit is missing: {message}");
            }
        }
    }
    let target = Target::new(daemon, Caller::Socket);
    for request in ["POST /core/control/tokens", "POST /core/internal/heartbeat"] {
        let message = target.send(request, Payload::chunked(vec![b'{'; 2 << 20])).await.error(413);
        assert!(message.contains("bytes"), "{message}");
    }
    // A statement of 15 MiB is just below the limit.
    let query = format!("CREATE TABLE big (a); INSERT INTO big VALUES ('{}')", "x".repeat(15 << 20));
    let _ = target.send("POST /core/internal/sql", Payload::json(&json!({"query": query}))).await.metadata();
    assert_eq!(daemon.sql("SELECT length(a) FROM big").await, [[json!(15 << 20)]]);
}

/// The daemon ignores the content type, because some clients send none or a wrong one.
#[tokio::test]
async fn the_content_type_is_ignored() {
    let cluster = TestCluster::start(1).await;
    let target = Target::new(&cluster.members[0], Caller::Socket);
    for kind in ["text/plain", "application/json; charset=utf-8", "application/x-www-form-urlencoded"] {
        let payload = Payload::json(&json!({"query": "SELECT 1"}));
        let response = target.send_with("POST /core/internal/sql", payload, &[("content-type", kind)]).await;
        assert_eq!(response.metadata()["Results"][0]["rows"], json!([[1]]), "{kind}");
        assert_eq!(response.headers["content-type"], "application/json");
        assert!(response.headers.contains_key("x-request-id"));
    }
}

/// Bytes that are neither HTTP nor TLS end their own connection and nothing else.
#[tokio::test]
async fn garbage_ends_only_its_own_connection() {
    let cluster = TestCluster::start(1).await;
    let daemon = &cluster.members[0];
    let garbage: [&[u8]; 5] = [
        b"\x00\x01\x02\x03\r\n\r\n",
        b"GET\r\n\r\n",
        b"GET / HTTP/9.9\r\n\r\n",
        b"POST /core/internal/sql HTTP/1.1\r\nhost: x\r\ncontent-length: nine\r\n\r\n",
        b"POST /core/internal/sql HTTP/1.1\r\nhost: x\r\ntransfer-encoding: chunked\r\n\r\nzz\r\n",
    ];
    for bytes in garbage {
        let mut socket = UnixStream::connect(daemon.dir().join("control.socket")).await.unwrap();
        check_closed(&mut socket, bytes).await;
        let mut tcp = TcpStream::connect(daemon.address().socket_addr()).await.unwrap();
        check_closed(&mut tcp, bytes).await;
    }
    let endless = [b"GET / HTTP/1.1\r\nx: ".to_vec(), vec![b'x'; 1 << 20]].concat();
    let mut socket = UnixStream::connect(daemon.dir().join("control.socket")).await.unwrap();
    check_closed(&mut socket, &endless).await;
    daemon.client().ready().await.unwrap();
}

/// After clients have hung up in the middle of a request, the daemon serves the next client.
#[tokio::test]
async fn the_daemon_works_after_clients_hang_up() {
    let daemon = Daemon::start("c1").await;
    daemon.bootstrap().await;
    for _ in 0..50 {
        let mut socket = UnixStream::connect(daemon.dir().join("control.socket")).await.unwrap();
        let head = b"POST /core/internal/sql HTTP/1.1\r\nhost: x\r\ncontent-length: 1000\r\n\r\n{\"query\":";
        socket.write_all(head).await.unwrap();
        drop(socket);
    }
    daemon.sql("CREATE TABLE t (a)").await;
}

/// Sends bytes and waits until the daemon closes the connection without a success.
async fn check_closed(stream: &mut (impl AsyncReadExt + AsyncWriteExt + Unpin), bytes: &[u8]) {
    // Fails when the daemon closes the connection first.
    let _ = stream.write_all(bytes).await;
    let _ = stream.shutdown().await;
    let mut response = Vec::new();
    let read = tokio::time::timeout(cluster_tests::DEADLINE, stream.read_to_end(&mut response)).await;
    assert!(
        read.is_ok(),
        "the connection stays open after {:?}",
        String::from_utf8_lossy(&bytes[..bytes.len().min(60)])
    );
    let text = String::from_utf8_lossy(&response);
    assert!(!text.starts_with("HTTP/1.1 2"), "{text}");
}
