//! Tests the example daemon through its control socket.
#![allow(clippy::unwrap_used)]

use std::net::TcpListener;
use std::time::Duration;

use microcluster::axum::http::Method;
use microcluster_client::{Client, ControlRequest, SqlRequest};
use tokio::process::Command;

#[tokio::test]
async fn the_route_stores_notes_up_to_the_limit() {
    let dir = tempfile::tempdir().unwrap();
    let daemon = notes::daemon(dir.path().to_owned()).start().await.unwrap();
    let client = Client::unix(dir.path().join("control.socket"));
    // No other test uses this IP, so the port stays free until the daemon binds it.
    let address = TcpListener::bind("127.0.1.2:0").unwrap().local_addr().unwrap().to_string();
    client.control(&ControlRequest::bootstrap("n1".parse().unwrap(), address.parse().unwrap())).await.unwrap();

    assert_eq!(client.query::<i64>(Method::POST, "/1.0/notes", "buy milk").await.unwrap(), 1);
    let read = SqlRequest::new("SELECT id || ' ' || text FROM notes");
    let found = client.sql(&read).await.unwrap().results.unwrap();
    assert_eq!(found[0].rows, Some(vec![vec!["1 buy milk".into()]]));

    let fill = "WITH RECURSIVE n(x) AS (SELECT 1 UNION ALL SELECT x + 1 FROM n LIMIT 98)
                INSERT INTO notes (text) SELECT 'note ' || x FROM n";
    client.sql(&SqlRequest::new(fill)).await.unwrap();
    assert_eq!(client.query::<i64>(Method::POST, "/1.0/notes", "the last one").await.unwrap(), 100);
    let rejected = client.query::<i64>(Method::POST, "/1.0/notes", "one too many").await.unwrap_err();
    assert_eq!((rejected.code(), rejected.to_string().as_str()), (Some(409), "the notebook is full"));

    daemon.shutdown().await;
    daemon.wait().await.unwrap();
}

#[tokio::test]
async fn a_flag_is_not_taken_for_the_state_directory() {
    let dir = tempfile::tempdir().unwrap();
    for flag in ["-h", "--help"] {
        let output = Command::new(env!("CARGO_BIN_EXE_notesd")).arg(flag).current_dir(&dir).kill_on_drop(true).output();
        let output = tokio::time::timeout(Duration::from_secs(30), output).await.unwrap().unwrap();
        assert!(String::from_utf8_lossy(&output.stderr).contains("usage: notesd STATE_DIR"), "{output:?}");
    }
    assert_eq!(dir.path().read_dir().unwrap().count(), 0);
}
