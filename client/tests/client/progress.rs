//! The client polls the record of a request while it waits for the response.

use std::assert_matches;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::{HeaderName, HeaderValue, Method};
use microcluster_client::{Error, OperationRecord};

use crate::server::{Server, answer, never};

const IDLE_TIMEOUT: Duration = Duration::from_millis(2500);

/// A server that never responds to the request itself, and gives this response to each poll.
fn server(status: u16, body: &'static str) -> Server {
    Server::unix(move |seen| if seen.line.starts_with("GET") { answer(status, body) } else { never() })
}

/// Sends a request until it times out. Returns the time since its first report, or else since its start.
async fn time_out(server: &Server) -> Duration {
    let key = (HeaderName::from_static("idempotency-key"), HeaderValue::from_static("a&b"));
    let client = server.unix_client().on_member("n2".parse().unwrap()).header(key.0, key.1).idle_timeout(IDLE_TIMEOUT);
    let (started_at, reported_at) = (Instant::now(), Arc::new(Mutex::new(None)));
    let first_report = Arc::clone(&reported_at);
    let show = Box::new(move |_: &OperationRecord| {
        first_report.lock().unwrap().get_or_insert_with(Instant::now);
    });
    let call = client.query_raw_with_progress(Method::POST, "/1.0/wipe", Bytes::new(), show);
    let response = tokio::time::timeout(Duration::from_mins(1), call).await.expect("the same report restarts nothing");
    assert_matches!(response, Err(Error::Timeout { .. }));
    reported_at.lock().unwrap().unwrap_or(started_at).elapsed()
}

fn polls(server: &Server) -> Vec<String> {
    server.requests().into_iter().map(|seen| seen.line).filter(|line| line.starts_with("GET")).collect()
}

#[tokio::test]
async fn only_new_progress_restarts_the_idle_timeout() {
    let list = r#"{"metadata": {"operations": [{"state": "running", "progress": {"step": "wiping", "done": 1}}]}}"#;
    let server = server(200, list);
    assert!(time_out(&server).await >= IDLE_TIMEOUT);
    let polls = polls(&server);
    assert!(polls.iter().all(|line| line == "GET /core/1.0/operations?own=1&key=a%26b"), "{polls:?}");
}

#[tokio::test]
async fn a_client_without_access_to_the_record_asks_only_once() {
    let server = server(403, r#"{"error": "forbidden", "error_code": 403}"#);
    time_out(&server).await;
    assert!(polls(&server).len() <= 1);
}
