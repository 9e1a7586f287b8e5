//! Handlers, cluster procedures, Hrana requests and SQL writes whose client disconnects.

use cluster_tests::DEADLINE;
use microcluster::db::Consistency;
use microcluster::testing::{Cluster, Member, eventually};
use microcluster::{Disconnect, Endpoint, Hooks, Resources, Result, Server, State, action};
use microcluster_hrana::Hrana;
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

const CANCEL: &str = "microcluster-cancel-on-disconnect: 1\r\n";
const ENDLESS: &str = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n) SELECT count(*) FROM n";

/// Each call of `pre_remove` waits for the test.
struct PausedRemoval(mpsc::UnboundedSender<oneshot::Sender<()>>);

impl Hooks for PausedRemoval {
    async fn pre_remove(&self, _: &State, _: bool) -> Result<()> {
        let (resume, resumed) = oneshot::channel();
        self.0.send(resume).ok();
        resumed.await.ok();
        Ok(())
    }
}

#[tokio::test]
async fn a_removal_continues_even_if_its_client_has_asked_for_cancellation() {
    let (started, mut calls) = mpsc::unbounded_channel();
    let cluster = Cluster::start(2, move |builder| builder.hooks(PausedRemoval(started.clone()))).await;
    let leader = cluster.leader().await;
    let (leader, follower) = (cluster.member(leader), cluster.member(1 - leader));
    let database = leader.state().database().unwrap();
    let term = database.status().term;
    let connection = send(leader, &format!("DELETE /core/1.0/cluster/{}", follower.name()), CANCEL, "").await;
    let resume = timeout(DEADLINE, calls.recv()).await.expect("pre_remove starts").unwrap();
    disconnect(connection).await;

    resume.send(()).expect("pre_remove is still running");
    eventually("the member leaves", async || {
        // The leader would complete a cancelled removal too, but by starting it again, as it does after an election.
        assert!(calls.try_recv().is_err() || database.status().term > term, "the removal was started again");
        (database.status().nodes.len() == 1).then_some(()).ok_or("it has not")
    })
    .await;
}

#[tokio::test]
async fn a_hrana_pipeline_continues_even_if_its_client_has_asked_for_cancellation() {
    let cluster = Cluster::start(1, |builder| builder.schema(["CREATE TABLE t (a)"]).module(Hrana::new())).await;
    let member = cluster.member(0);
    let requests = [ENDLESS, "INSERT INTO t VALUES (1)"].map(|sql| json!({"type": "execute", "stmt": {"sql": sql}}));
    let connection = send(member, "POST /v3/pipeline", CANCEL, &json!({"requests": requests}).to_string()).await;
    let id = eventually("the query runs", async || endless_statement(member).await.ok_or("it does not")).await;
    disconnect(connection).await;

    member.client().cancel_statement(&id).await.expect("the query is still running");
    let database = member.state().database().unwrap();
    eventually("the next statement commits", async || {
        let row: Option<i64> = database.query_row_as(Consistency::Local, "SELECT a FROM t", ()).await.unwrap();
        row.ok_or("it has not")
    })
    .await;
}

#[tokio::test]
async fn a_running_sql_write_is_cancelled_only_if_its_client_has_asked_for_it() {
    let cluster = Cluster::start(1, |builder| builder.schema(["CREATE TABLE t (a)"])).await;
    let member = cluster.member(0);
    let body = json!({"query": format!("INSERT INTO t {ENDLESS}")}).to_string();
    for headers in ["", CANCEL] {
        let connection = send(member, "POST /core/internal/sql?timeout_ms=90000", headers, &body).await;
        let id = eventually("the write runs", async || endless_statement(member).await.ok_or("it does not")).await;
        disconnect(connection).await;
        if headers.is_empty() {
            assert_eq!(endless_statement(member).await.as_ref(), Some(&id), "the write is still running");
            member.client().cancel_statement(&id).await.expect("the write is still running");
        }
        eventually("the write stops", async || endless_statement(member).await.map_or(Ok(()), Err)).await;
    }
}

#[tokio::test]
async fn a_handler_learns_of_its_clients_disconnect_also_when_it_was_forwarded() {
    let (report, mut reports) = mpsc::unbounded_channel();
    let poll = move |disconnect: Disconnect| {
        let report = report.clone();
        async move {
            report.send(disconnect.is_disconnected()).unwrap();
            disconnect.disconnected().await;
            report.send(disconnect.is_disconnected()).unwrap();
        }
    };
    let resources = Resources::at("1.0")
        .endpoint(Endpoint::new("poll").post(action(poll.clone()).proxy_target()))
        .endpoint(Endpoint::new("lead").post(action(poll).leader_only()));
    let server = Server::core_api().serve_unix().resources(resources);
    let cluster = Cluster::start(2, move |builder| builder.server("app", server.clone())).await;
    let leader = cluster.leader().await;
    let (target, follower) = (cluster.member(leader).name(), cluster.member(1 - leader));
    for request in ["POST /1.0/poll", &format!("POST /1.0/poll?target={target}"), "POST /1.0/lead"] {
        let connection = send(follower, request, "", "").await;
        assert_eq!(timeout(DEADLINE, reports.recv()).await, Ok(Some(false)), "{request}");
        disconnect(connection).await;
        assert_eq!(timeout(DEADLINE, reports.recv()).await, Ok(Some(true)), "{request}");
    }
}

#[tokio::test]
async fn a_short_body_that_the_handler_ignores_hides_no_disconnect() {
    let (report, mut reports) = mpsc::unbounded_channel();
    let poll = move |disconnect: Disconnect| {
        let report = report.clone();
        async move {
            report.send("waiting").unwrap();
            disconnect.disconnected().await;
            report.send("disconnected").unwrap();
        }
    };
    let resources = Resources::at("1.0").endpoint(Endpoint::new("poll").post(poll));
    let server = Server::core_api().serve_unix().resources(resources);
    let cluster = Cluster::start(1, move |builder| builder.server("app", server.clone())).await;
    let long = "x".repeat(60_000);
    // The second part follows once the handler waits.
    let bodies = [
        ("transfer-encoding: chunked\r\n\r\n2\r\n{}\r\n0\r\n\r\n", ""),
        ("transfer-encoding: chunked\r\n\r\n1\r\n{\r\n", "1\r\n}\r\n0\r\n\r\n"),
        ("content-length: 2\r\n\r\n{", "}"),
        ("content-length: 60000\r\n\r\n", &long),
        ("content-length: 60001\r\n\r\n", &long),
    ];
    for (first, second) in bodies {
        let mut connection = UnixStream::connect(cluster.member(0).dir().join("control.socket")).await.unwrap();
        connection.write_all(format!("POST /1.0/poll HTTP/1.1\r\nhost: x\r\n{first}").as_bytes()).await.unwrap();
        assert_eq!(timeout(DEADLINE, reports.recv()).await, Ok(Some("waiting")), "{first}");
        connection.write_all(second.as_bytes()).await.unwrap();
        assert!(reports.is_empty(), "{first}");
        drop(connection);
        assert_eq!(timeout(DEADLINE, reports.recv()).await, Ok(Some("disconnected")), "{first}");
    }
}

async fn send(member: &Member, request: &str, headers: &str, body: &str) -> UnixStream {
    let mut connection = UnixStream::connect(member.dir().join("control.socket")).await.unwrap();
    let request = format!("{request} HTTP/1.1\r\nhost: x\r\n{headers}content-length: {}\r\n\r\n{body}", body.len());
    connection.write_all(request.as_bytes()).await.unwrap();
    connection
}

/// Returns once the daemon has noticed the disconnect, and closed its side without a response.
async fn disconnect(mut connection: UnixStream) {
    connection.shutdown().await.unwrap();
    let mut response = String::new();
    timeout(DEADLINE, connection.read_to_string(&mut response)).await.unwrap().unwrap();
    assert_eq!(response, "");
}

/// The ID of the running statement that contains [`ENDLESS`].
async fn endless_statement(member: &Member) -> Option<String> {
    let running = member.client().running_statements().await.unwrap();
    running.into_iter().find(|statement| statement.sql.contains("RECURSIVE")).map(|statement| statement.id)
}
