//! Runs the REST clients of `doc/clients.md` whose languages are installed. The test drops the response to
//! each client's write.

use std::process::Stdio;
use std::time::Duration;

use cluster_tests::{Daemon, TestCluster, microctl};
use microcluster_client::SqlRequest;
use serde_json::json;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::process::Command;

const PAGE: &str = include_str!("../../../doc/clients.md");
/// Go may compile its standard library first.
const DEADLINE: Duration = Duration::from_mins(5);

#[tokio::test]
async fn python() {
    if succeeds(&["python3", "--version"]).await {
        let (_dir, source) = source(include_str!("../../../doc/rest-clients/main.py"), "main.py");
        writes_once_and_follows(&["python3", &source], "CLUSTER_CRT").await;
    }
}

#[tokio::test]
async fn go() {
    if succeeds(&["go", "version"]).await {
        let (_dir, source) = source(include_str!("../../../doc/rest-clients/main.go"), "main.go");
        // Not `go run`, whose child would outlive the test.
        let program = source.trim_end_matches(".go");
        assert!(Command::new("go").args(["build", "-o", program, &source]).status().await.unwrap().success());
        writes_once_and_follows(&[program], "SSL_CERT_FILE").await;
    }
}

#[tokio::test]
async fn typescript() {
    if succeeds(&["node", "--version"]).await {
        let (_dir, source) = source(include_str!("../../../doc/rest-clients/main.mts"), "main.mts");
        writes_once_and_follows(&["node", &source], "NODE_EXTRA_CA_CERTS").await;
    }
}

async fn succeeds(command: &[&str]) -> bool {
    let output = Command::new(command[0]).args(&command[1..]).output().await;
    let is_installed = output.is_ok_and(|output| output.status.success());
    if !is_installed {
        cluster_tests::report_skipped(&format!("{} is not installed", command[0]));
    }
    is_installed
}

/// Writes a REST client into a temporary directory, and returns its path.
fn source(text: &str, name: &str) -> (tempfile::TempDir, String) {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join(name);
    std::fs::write(&path, text).unwrap();
    (dir, path.to_str().unwrap().to_owned())
}

/// Runs the page's `microctl` commands, and returns the token that the last one prints.
async fn run_setup(daemon: &Daemon) -> String {
    let mut token = String::new();
    for (_, command) in PAGE.lines().filter_map(|line| line.split_once("microctl --state-dir /tmp/c1 ")) {
        let arguments: Vec<&str> = command.trim_end_matches(')').split(' ').collect();
        token = microctl(daemon, &arguments).await.done();
    }
    token.trim().to_owned()
}

async fn writes_once_and_follows(command: &[&str], certificate_variable: &str) {
    let cluster = TestCluster::start(1).await;
    let daemon = cluster.any();
    let token = run_setup(daemon).await;
    // The certificate of the cluster names this address.
    let lossy = TcpListener::bind((daemon.address().ip(), 0)).await.unwrap();
    // The programs take turns, so their second request, the INSERT, goes to the second address.
    let members = format!("{} {}", daemon.address(), lossy.local_addr().unwrap());
    let mut process = Command::new(command[0])
        .args(&command[1..])
        // Without the variables that name a proxy.
        .env_clear()
        .envs(["PATH", "HOME"].into_iter().filter_map(|name| Some((name, std::env::var_os(name)?))))
        .envs([("MEMBERS", members.as_str()), ("TOKEN", token.as_str())])
        .env(certificate_variable, daemon.dir().join("trust.pem"))
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(process.stdout.take().unwrap()).lines();
    let checks = async {
        lose_the_response(lossy, daemon).await;
        assert_eq!(lines.next_line().await.unwrap().as_deref(), Some("order 1"));
        assert_eq!(daemon.sql("SELECT item FROM orders").await, [[json!("tea")]]);
        while lines.next_line().await.unwrap().expect("the program follows the events") != "member-joined" {}
    };
    tokio::time::timeout(DEADLINE, checks).await.expect("the program writes and follows in time");
}

/// Passes one connection on to the daemon, and cuts it when the daemon sends something after the order is written.
async fn lose_the_response(listener: TcpListener, daemon: &Daemon) {
    let (mut from_program, mut to_program) = listener.accept().await.unwrap().0.into_split();
    let (mut from_daemon, mut to_daemon) =
        TcpStream::connect(daemon.address().socket_addr()).await.unwrap().into_split();
    let has_order = async || {
        let results = daemon.client().sql(&SqlRequest::new("SELECT 1 FROM orders")).await.unwrap();
        results.into_iter().any(|result| result.rows.is_some_and(|rows| !rows.is_empty()))
    };
    let responses = async {
        let mut buffer = [0; 16_384];
        loop {
            let count = from_daemon.read(&mut buffer).await.unwrap();
            if has_order().await {
                return;
            }
            assert_ne!(count, 0, "the daemon has closed the connection");
            to_program.write_all(&buffer[..count]).await.unwrap();
        }
    };
    tokio::select! {
        () = responses => {}
        _ = tokio::io::copy(&mut from_program, &mut to_daemon) => panic!("the program has closed the connection"),
    }
}
