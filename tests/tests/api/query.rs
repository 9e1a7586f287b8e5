//! `microctl query`, against a cluster and against the responses that an application's routes can give.

use std::process::Stdio;

use cluster_tests::{DEADLINE, TestCluster, finished, microctl, microctl_command, microctl_with};
use http::{HeaderMap, Method, StatusCode, Uri};
use microcluster::axum::response::Redirect;
use microcluster::axum::routing::{any, get};
use microcluster::axum::{Router, serve};
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, BufReader};

fn json(text: &str) -> Value {
    serde_json::from_str(text).unwrap()
}

#[tokio::test]
async fn a_request_runs_on_its_target_or_nowhere() {
    let (cluster, config) = (TestCluster::start(2).await, tempfile::tempdir().unwrap());
    let first = &cluster.members[0];
    let run = async |line: &str| {
        let mut command = microctl_command();
        command.env("XDG_CONFIG_HOME", config.path()).env("MICROCLUSTER_STATE_DIR", first.dir());
        finished(command.args(line.split_whitespace())).await
    };
    run(&format!("remote add prod {}", run("users add ada --group admins").await.done())).await.done();
    for query in ["query", "--remote prod query"] {
        let status = run(&format!("{query} --target c2 /core/1.0/daemon/status")).await.done();
        assert_eq!(json(&status)["name"], "c2");
        assert_eq!(json(&run(&format!("{query} --raw core/1.0")).await.done())["status_code"], 200);
        assert!(run(&format!("{query} /1.0/nothing")).await.failed().ends_with("(HTTP 404)"));
    }
    let error = run("query -X POST --target c2 /core/control/shutdown").await.failed();
    assert!(error.contains("send the request to c2 itself"), "{error}");
    assert_eq!(json(&run("query --target c1 /core/1.0").await.done())["name"], "c1");
    let sql = r#"{"query": "SELECT 9223372036854775807"}"#;
    let results = microctl_with(first, &["query", "-d", "@-", "/core/internal/sql"], sql).await.done();
    assert_eq!(json(&results)["Results"][0]["rows"][0][0], i64::MAX);
    let error = microctl(first, &["tokens", "add", "c2"]).await.failed();
    assert!(error.starts_with("a member named c2 already exists") && error.contains("c2 --keep-rows"), "{error}");
}

#[tokio::test]
async fn a_stream_is_printed_as_it_arrives_and_fails_if_it_breaks() {
    let mut cluster = TestCluster::start(1).await;
    let mut command = microctl_command();
    command.arg("--state-dir").arg(cluster.any().dir()).args(["query", "/core/1.0/events?after=0"]);
    let mut query = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(query.stdout.take().unwrap()).lines();
    cluster.add("c2").await;
    let joined = async { while !lines.next_line().await.unwrap().unwrap().contains("c2") {} };
    tokio::time::timeout(DEADLINE, joined).await.unwrap();
    cluster.members[0].kill();
    let output = tokio::time::timeout(DEADLINE, query.wait_with_output()).await.unwrap().unwrap();
    assert_eq!(output.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&output.stderr).contains("the response is incomplete"), "{output:?}");
}

#[tokio::test]
async fn responses_without_an_envelope_are_printed_unchanged() {
    let echo = async |method: Method, uri: Uri, headers: HeaderMap, body: String| {
        format!("{method} {uri} {:?} {:?} {body}\0", headers["content-type"], headers["tag"])
    };
    let routes = Router::new()
        .route("/echo", any(echo))
        .route("/object", get(async || ([("content-type", "application/json")], r#"{"z":1,"metadata":2}"#)))
        .route("/gone", get(async || (StatusCode::GONE, "sold out")))
        .route("/old", get(async || Redirect::permanent("/new")));
    let dir = tempfile::tempdir().unwrap();
    tokio::spawn(
        serve(tokio::net::UnixListener::bind(dir.path().join("control.socket")).unwrap(), routes).into_future(),
    );
    let query = async |line: &str| {
        finished(microctl_command().arg("--state-dir").arg(dir.path()).arg("query").args(line.split(' '))).await
    };
    let echoed = query("-X patch -H Content-Type:text/plain -H tag:a -H tag:b -d hi /echo?a=é").await.done();
    assert_eq!(echoed, "PATCH /echo?a=%C3%A9 \"text/plain\" \"a, b\" hi\0");
    assert_eq!(query("/object").await.done(), r#"{"z":1,"metadata":2}"#);
    let gone = query("-i /gone").await;
    assert_eq!(gone.code, Some(1));
    assert!(gone.stdout.starts_with("HTTP/1.1 410 Gone\n") && gone.stdout.ends_with("\n\nsold out"), "{gone:?}");
    assert!(query("/old").await.failed().contains("redirects to /new"));
}
