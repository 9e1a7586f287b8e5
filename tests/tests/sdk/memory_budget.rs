//! Request bodies, responses and streams count against the memory budget, on every kind of route.

use std::time::Duration;

use bytes::Bytes;
use cluster_tests::{Answer, DEADLINE, Fixtures, Payload, Target};
use futures_util::{StreamExt, stream};
use microcluster::axum::body::Body;
use microcluster::axum::extract::ws;
use microcluster::testing::{Cluster, address_free, eventually};
use microcluster::{Access, Endpoint, Json, Path, Resources, Response, Server, WebSocketUpgrade, action};
use microcluster_apiserver::ApiServer;
use microcluster_client::{Address, Message, UserRequest};
use microcluster_hrana::Hrana;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;

const MIB: usize = 1 << 20;
/// One client's share of it is 14 MiB.
const BUDGET: u64 = 32 << 20;

async fn zeros(Path(mib): Path<usize>) -> Vec<u8> {
    vec![0; mib * MIB]
}

/// Sends one chunk, and stays open.
async fn chunk(Path(mib): Path<usize>) -> Response {
    let chunk = stream::once(async move { Ok::<_, std::io::Error>(Bytes::from(vec![0; mib * MIB])) });
    Response::endless("text/plain", chunk.chain(stream::pending()))
}

async fn discard(body: Body) -> String {
    body.into_data_stream().fold(0, async |bytes, chunk| bytes + chunk.unwrap().len()).await.to_string()
}

async fn lengths(upgrade: WebSocketUpgrade) -> Response {
    upgrade.on_upgrade(|mut socket| async move {
        while let Some(Ok(message)) = socket.recv().await {
            socket.send(ws::Message::text(message.into_data().len().to_string())).await.ok();
        }
    })
}

/// A member, and an admin who is another client than the control socket's.
struct Fixture {
    cluster: Cluster,
    kubernetes: Address,
    authorization: String,
}

impl Fixture {
    async fn start() -> Fixture {
        let kubernetes = address_free();
        let cluster = Cluster::start(1, move |builder| {
            let upload = |action: microcluster::Action| action.body_limit(64 * MIB);
            let resources = Resources::at("1.0")
                .access(Access::User)
                .endpoint(Endpoint::new("zeros/{mib}").get(zeros).post(zeros))
                .endpoint(Endpoint::new("chunk/{mib}").get(chunk))
                .endpoint(Endpoint::new("tree").post(async |_: Json<Value>| ()))
                .endpoint(Endpoint::new("collect").post(upload(action(async |_: Bytes| ()))))
                .endpoint(Endpoint::new("discard").post(upload(action(discard))))
                .endpoint(Endpoint::new("lengths").get(lengths));
            builder
                .memory_budget(BUDGET)
                .schema(["CREATE TABLE t (a)"])
                .server("app", Server::core_api().serve_unix().resources(resources))
                .module(Hrana::new().stream_timeout(Duration::from_mins(10)))
                .module(ApiServer::new().listen(kubernetes.to_string()))
        })
        .await;
        let mut user = UserRequest::token("alice".parse().unwrap());
        user.groups = vec!["admins".parse().unwrap()];
        let token = cluster.member(0).client().add_user(&user).await.unwrap();
        Fixture { cluster, kubernetes, authorization: format!("Bearer {}", token.expose()) }
    }

    /// Sends a request as the admin. Paths below `/api` go to the Kubernetes API.
    async fn send(&self, request: &str, content_type: &str, body: impl Into<Bytes>) -> Answer {
        let member = self.cluster.member(0);
        let trust = member.trust();
        let address = if request.contains(" /api") { self.kubernetes } else { member.address() };
        let headers = [("authorization", self.authorization.as_str()), ("content-type", content_type)];
        Target::tls(address, None, &trust).send_with(request, Payload::bytes(body), &headers).await
    }

    async fn json(&self, request: &str, body: impl ToString) -> (u16, String) {
        let response = self.send(request, "application/json", body.to_string()).await;
        (response.status, String::from_utf8_lossy(&response.body[..response.body.len().min(1000)]).into_owned())
    }

    /// Sends a request on the control socket, and reads only the start of the response.
    async fn unread(&self, request: &str) -> (String, UnixStream) {
        let mut stream = UnixStream::connect(self.cluster.member(0).dir().join("control.socket")).await.unwrap();
        stream.write_all(format!("{request} HTTP/1.1\r\nhost: x\r\n\r\n").as_bytes()).await.unwrap();
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            head.push(stream.read_u8().await.unwrap());
        }
        (String::from_utf8(head).unwrap().split_off("HTTP/1.1 ".len()), stream)
    }

    /// Waits until requests hold so many whole MiB.
    async fn expect_used(&self, mib: usize) {
        eventually("the budget's metric has the expected value", async || {
            let metrics = self.cluster.member(0).client().metrics().await.unwrap();
            let used = metrics.lines().find_map(|line| line.strip_prefix("microcluster_memory_budget_used_bytes "));
            let used = used.unwrap().parse::<f64>().unwrap() as usize;
            if used / MIB == mib { Ok(()) } else { Err(format!("{used} bytes are in use")) }
        })
        .await;
    }
}

#[track_caller]
fn assert_over_budget((status, body): (u16, String), expected: u16) {
    assert!(status == expected && body.contains("32 MiB") && body.contains("--memory-budget"), "{status}: {body}");
}

#[tokio::test]
async fn unread_responses_exhaust_only_the_share_of_their_client() {
    let fixture = Fixture::start().await;
    let unread = [fixture.unread("GET /1.0/zeros/6").await, fixture.unread("GET /1.0/chunk/6").await];
    fixture.expect_used(12).await;
    let (rejected, _) = fixture.unread("GET /1.0/zeros/6").await;
    assert!(rejected.starts_with("429") && rejected.contains("retry-after: 1"), "{rejected}");
    assert_eq!(fixture.json("GET /1.0/zeros/6", "").await.0, 200);

    // The handler may have changed something, so its response exceeds the share. Then the client can only operate.
    let committed = fixture.unread("POST /1.0/zeros/6").await;
    assert!(committed.0.starts_with("200"), "{}", committed.0);
    assert!(fixture.unread("GET /1.0/zeros/0").await.0.starts_with("429"));
    for request in ["GET /livez", "GET /core/1.0/cluster", "GET /core/1.0/database/activity"] {
        assert!(fixture.unread(request).await.0.starts_with("200"), "{request}");
    }
    let lost = fixture.json("POST /1.0/zeros/12", "").await;
    assert!(lost.1.contains("was executed with the status 200"), "{}", lost.1);
    assert_over_budget(lost, 500);

    drop((unread, committed));
    fixture.expect_used(0).await;
    assert_over_budget(fixture.json("GET /1.0/zeros/15", "").await, 507);
    let mut aborted = Vec::new();
    let mut stream = UnixStream::connect(fixture.cluster.member(0).dir().join("control.socket")).await.unwrap();
    stream.write_all(b"GET /1.0/chunk/15 HTTP/1.1\r\nhost: x\r\n\r\n").await.unwrap();
    tokio::time::timeout(DEADLINE, stream.read_to_end(&mut aborted)).await.expect("the stream is aborted").unwrap();
    assert!(aborted.starts_with(b"HTTP/1.1 200"), "the client gets the head");
    assert!(aborted.len() < MIB && !aborted.ends_with(b"0\r\n\r\n"), "the stream must not look complete");
}

#[tokio::test]
async fn a_body_counts_with_its_parsed_size_unless_it_is_streamed() {
    let fixture = Fixture::start().await;
    let (text, maps) = (json!("x".repeat(500_000)), json!(vec![json!({"": 0}); 50_000]));
    assert_eq!(fixture.json("POST /1.0/tree", &text).await.0, 200);
    assert_over_budget(fixture.json("POST /1.0/tree", &maps).await, 507);
    assert_over_budget(fixture.json("POST /1.0/collect", "x".repeat(6 * MIB)).await, 507);
    assert_eq!(fixture.json("POST /1.0/discard", "x".repeat(15 * MIB)).await, (200, (15 * MIB).to_string()));

    let zeros = format!(r#"{{"query": "SELECT 1", "parameters": [{}0]}}"#, "0,".repeat(300_000));
    assert_over_budget(fixture.json("POST /core/internal/sql", &zeros).await, 507);
    assert_over_budget(fixture.json("POST /v3/pipeline", &zeros).await, 507);

    let create = "POST /api/v1/namespaces/default/configmaps";
    let object =
        |data: Value| json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "a"}, "data": data});
    assert_over_budget(fixture.json(create, object(maps)).await, 507);
    assert_eq!(fixture.send(create, "application/yaml", "- a:\n".repeat(50_000)).await.status, 507);
    assert_eq!(fixture.json(create, object(json!({"text": text}))).await.0, 201);
    fixture.expect_used(0).await;
}

#[tokio::test]
async fn encoded_rows_count_and_a_committed_write_is_never_reported_as_rejected() {
    let fixture = Fixture::start().await;
    // JSON needs six bytes for each of these characters.
    let nuls = |mib: f64| format!("CAST(zeroblob({}) AS TEXT)", (mib * MIB as f64) as usize);
    let sql = async |query: String| fixture.json("POST /core/internal/sql", json!({"query": query})).await;
    assert_over_budget(sql(format!("SELECT {}", nuls(2.1))).await, 507);
    assert_eq!(sql(format!("INSERT INTO t VALUES (1) RETURNING {}", nuls(2.1))).await.0, 200);
    let lost = sql(format!("INSERT INTO t VALUES (2); SELECT {}", nuls(4.1))).await;
    assert!(lost.1.contains("the write was committed"), "{}", lost.1);
    assert_over_budget(lost, 500);

    let execute = |sql: String| json!({"type": "execute", "stmt": {"sql": sql}});
    let (read, write) = (format!("SELECT {}", nuls(1.2)), format!("INSERT INTO t VALUES (3) RETURNING {}", nuls(2.4)));
    let (status, body) = fixture.json("POST /v3/pipeline", json!({"requests": [execute(read), execute(write)]})).await;
    assert!(body.contains("RESPONSE_TOO_LARGE") && body.contains("RESULT_LOST"), "{body}");
    assert_over_budget((status, body), 200);
    assert!(sql("SELECT group_concat(a) FROM t".into()).await.1.contains("1,2,3"));

    for _ in 0..8 {
        assert_eq!(sql(format!("INSERT INTO t VALUES (zeroblob({MIB}))")).await.0, 200);
    }
    assert_over_budget(fixture.json("GET /core/internal/sql", "").await, 507);
    // The thread of the rejected dump releases its memory after the response.
    fixture.expect_used(0).await;
    let streamed = fixture.send("GET /core/internal/sql?stream=1", "", "").await.body;
    assert!(streamed.len() > 16 * MIB && streamed.ends_with(b"COMMIT;\n"));
}

#[tokio::test]
async fn stored_sql_and_websocket_messages_count_while_they_are_held() {
    let fixture = Fixture::start().await;
    let store = json!({"requests": [{"type": "store_sql", "sql_id": 1, "sql": " ".repeat(400_000)}]});
    for _ in 0..3 {
        assert!(!fixture.json("POST /v3/pipeline", &store).await.1.contains("error"));
    }
    fixture.expect_used(1).await;

    let mut socket = fixture.cluster.member(0).client().websocket("/1.0/lengths").await.unwrap();
    socket.send(Message::binary(vec![0; 2 * MIB])).await.unwrap();
    assert_eq!(socket.next().await.unwrap().unwrap(), Message::text((2 * MIB).to_string()));
    fixture.expect_used(5).await;
    // The daemon may close the connection before the whole message is sent.
    socket.send(Message::binary(vec![0; 7 * MIB])).await.ok();
    match socket.next().await {
        Some(Ok(Message::Close(Some(frame)))) => assert_eq!(u16::from(frame.code), 1009),
        other => assert!(!matches!(other, Some(Ok(_))), "{other:?}"),
    }
    fixture.expect_used(1).await;
}
