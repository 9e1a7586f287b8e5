//! A programmer's mistakes explain themselves.

use cluster_tests::{Daemon, Fixtures, TestCluster, eventually, microctl};
use http::Method;

fn product(name: &str, arguments: &[&str]) -> Daemon {
    let mut daemon = Daemon::new(name);
    daemon.run_program(env!("CARGO_BIN_EXE_mistaken-daemon"));
    daemon.arguments(arguments.iter().copied());
    daemon
}

#[tokio::test]
async fn only_the_control_socket_and_the_log_show_the_cause_of_a_500() {
    let cluster = TestCluster::of(vec![product("c1", &["--plain"]), product("c2", &[])]).await;
    let daemon = &cluster.members[0];
    let (local, remote) = (daemon.client(), daemon.tls_client(&daemon.trust()));
    for (kind, cause) in [
        ("sql", "no such table: typo"),
        ("io", "No such file"),
        ("relayed", "No such file"),
        ("json", "string \"secret\""),
        ("panic", "the handler panicked: a secret"),
    ] {
        for (method, target) in [(Method::GET, "c1"), (Method::POST, "c1"), (Method::POST, "c2")] {
            let path = format!("/1.0/mistakes/{kind}?target={target}");
            for (client, is_shown) in [(&local, true), (&remote, false)] {
                let error = client.query::<()>(method.clone(), &path, ()).await.unwrap_err();
                assert_eq!((error.code(), error.to_string().contains(cause)), (Some(500), is_shown), "{path}: {error}");
            }
        }
        assert!(daemon.log().contains(cause), "{cause}");
    }
    assert!(!daemon.log().contains('\u{1b}'));
    let error = remote.query::<()>(Method::GET, "/1.0/mistakes/name", ()).await.unwrap_err();
    assert!(error.code() == Some(400) && !error.to_string().contains("secret"), "{error}");
}

#[tokio::test]
async fn routes_of_other_listeners_and_servers_without_an_address_are_named() {
    let mut daemon = product("c1", &[]);
    daemon.start_again().await;
    assert!(microctl(&daemon, &["servers", "list"]).await.stderr.contains("microctl servers set public="));
    daemon.bootstrap().await;
    for (path, advice) in [("/1.0/members/a", "serve_unix()"), ("/1.0/public/a", "the server public")] {
        let error = daemon.client().query::<()>(Method::GET, path, ()).await.unwrap_err();
        assert!(error.code() == Some(404) && error.to_string().contains(advice), "{error}");
    }
    for (client, path) in [(daemon.client(), "/1.0/typo"), (daemon.tls_client(&daemon.trust()), "/1.0/public/a")] {
        let error = client.query::<()>(Method::GET, path, ()).await.unwrap_err();
        assert_eq!(error.to_string(), format!("no route matches {path}"));
    }
}

#[tokio::test]
async fn a_handler_that_blocks_is_named_while_other_requests_continue() {
    let cluster = TestCluster::of(vec![product("c1", &[])]).await;
    let daemon = cluster.any();
    let call =
        async |method, kind: &str| daemon.client().query::<()>(method, &format!("/1.0/mistakes/{kind}"), ()).await;
    let other = async {
        eventually("the handler is named", async || {
            let names = |line: &str| line.contains("blocks its thread") && line.contains("POST /1.0/mistakes/{kind}");
            daemon.log().lines().any(names).then_some(()).ok_or("not yet")
        })
        .await;
        assert_eq!(call(Method::GET, "name").await.unwrap_err().code(), Some(400));
        std::fs::write(daemon.dir().join("unblock"), "").unwrap();
    };
    tokio::join!(call(Method::POST, "block"), other).0.unwrap();
}

#[tokio::test]
async fn a_job_that_overlaps_a_hook_is_named() {
    let cluster = TestCluster::of(vec![product("c1", &["--hooks"])]).await;
    let mut visitor = product("c2", &["--hooks"]);
    visitor.start_again().await;
    let leader = &cluster.members[cluster.leader().await];
    visitor.join_retrying(&leader.token(visitor.name()).await).await;
    visitor.client().query::<()>(Method::POST, "/1.0/mistakes/wait", ()).await.unwrap();
    leader.remove(visitor.name()).await;
    eventually("the overlap", async || visitor.log().contains("overlaps the hook").then_some(()).ok_or("not yet"))
        .await;
}

#[tokio::test]
async fn mistakes_that_cause_no_error_are_logged() {
    let cluster = TestCluster::of(vec![product("c1", &["--misdeclared"])]).await;
    cluster.any().client().query::<()>(Method::POST, "/1.0/mistakes/quiet", ()).await.unwrap();
    for warning in [
        "dropped a transaction",
        "job slow",
        "m_parent",
        "NOT NULL constraint failed: m_bad.at",
        "no such column: typo",
        "FROM m_empty), 0) has no row",
        "m_bad has a foreign key",
        "m_typo does not exist",
        "needs two columns",
    ] {
        eventually(warning, async || cluster.any().log().contains(warning).then_some(()).ok_or("not yet")).await;
    }
    assert!(!cluster.any().log().contains("m_good"));
    let status = microctl(cluster.any(), &["status", "--check"]).await;
    assert!(status.code == Some(1) && status.stdout.contains("The task \"declarations\" is failing"), "{status:?}");

    cluster.any().client().query::<()>(Method::POST, "/1.0/mistakes/wakes", ()).await.unwrap();
    let watch = "the watch of counts at tests/src/bin/mistaken-daemon.rs:";
    let names = |line: &str| line.contains(watch) && line.contains("keeps waking itself");
    eventually(watch, async || cluster.any().log().lines().any(names).then_some(()).ok_or("not yet")).await;
}

#[tokio::test]
async fn a_write_outside_once_is_rejected_if_the_request_has_a_key() {
    // The flag overrides the application's limit of one record.
    let flags = [
        "--migration",
        "CREATE TABLE m_good (at)",
        "--operation-record-count",
        "9",
        "--operation-record-bytes",
        "1MiB",
        "--operation-record-retention",
        "1h",
    ];
    let cluster = TestCluster::of(vec![product("c1", &flags)]).await;
    let client = cluster.any().client();
    let count = async || cluster.any().sql("SELECT count(*) FROM m_good").await;
    for (kind, is_accepted, rows) in
        [("inside", true, 1), ("instead", false, 1), ("after", false, 2), ("closure", false, 3), ("begin", false, 4)]
    {
        let keyed = client.header("idempotency-key".parse().unwrap(), kind.parse().unwrap());
        for _ in 0..2 {
            match keyed.query::<()>(Method::POST, &format!("/1.0/once/{kind}"), ()).await {
                Ok(()) => assert!(is_accepted, "{kind}"),
                Err(error) => {
                    let is_explained = error.code() == Some(500) && error.to_string().contains("outside its `Once`");
                    assert!(!is_accepted && is_explained, "{kind}: {error}");
                }
            }
        }
        assert_eq!(count().await, [[rows]], "{kind}");
    }
    client.query::<()>(Method::POST, "/1.0/once/after", ()).await.unwrap();
    assert_eq!(count().await, [[6]]);
    assert_eq!(cluster.any().sql("SELECT DISTINCT retention FROM core_cluster_operations").await, [[3600]]);
}

#[tokio::test]
async fn a_daemon_without_a_log_says_so() {
    let cluster =
        TestCluster::of(vec![product("c1", &["--plain", "--without-log"]), product("c2", &["--plain"])]).await;
    let says = |daemon: &Daemon| daemon.log().contains("log_to_stderr()");
    assert!(says(&cluster.members[0]) && !says(&cluster.members[1]));
}
