//! An operator finds and ends a write that holds the write lock.

use std::time::Duration;

use cluster_tests::{Daemon, Fixtures, TestCluster, eventually, microctl, microctl_command};
use microcluster_client::{RunningStatement, Secret, StatementKind};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;

const ENDLESS: &str = "INSERT INTO t WITH RECURSIVE n (i) AS (VALUES (1) UNION ALL SELECT i + 1 FROM n) \
                       SELECT i FROM n WHERE i < 0 AND i <> length('a secret')";

async fn running_write(daemon: &Daemon) -> RunningStatement {
    eventually("the write is running", async || {
        let running = daemon.client().running_statements().await.map_err(|error| error.to_string())?;
        let is_endless = |statement: &&RunningStatement| statement.sql.starts_with("INSERT INTO t WITH");
        running.iter().find(is_endless).cloned().ok_or_else(|| format!("{running:?}"))
    })
    .await
}

#[tokio::test]
async fn a_slow_write_is_listed_reported_and_cancelled() {
    let cluster = TestCluster::start(3).await;
    let (leader, follower) = (cluster.leader().await, cluster.follower().await);
    let (leader, follower) = (&cluster.members[leader], &cluster.members[follower]);
    leader.sql("CREATE TABLE t (a)").await;

    let error = microctl(follower, &["sql", "--timeout", "100ms", ENDLESS]).await.failed();
    assert!(error.contains("--timeout"), "{error}");

    let operator = async {
        let write = running_write(follower).await;
        assert_eq!((write.kind, write.member.as_str()), (StatementKind::Write, leader.name().as_str()));
        let listed = microctl(follower, &["sql", "--running"]).await.done();
        assert!(listed.contains(&write.id) && listed.contains("held") && !listed.contains("secret"), "{listed}");
        eventually("status reports the write", async || {
            let status = microctl(follower, &["status"]).await.stdout;
            status.contains(&format!("microctl sql --cancel {}", write.id)).then_some(()).ok_or(status)
        })
        .await;
        eventually("the log reports it", async || leader.log().contains(&write.id).then_some(()).ok_or("not yet"))
            .await;
        microctl(follower, &["sql", "--cancel", &write.id]).await.done();
        write.id
    };
    let arguments = ["sql", "--timeout", "10m", ENDLESS];
    let (writer, id) = tokio::join!(microctl(follower, &arguments), operator);
    let error = writer.failed();
    assert!(error.contains("cancelled"), "{error}");
    let error = microctl(follower, &["sql", "--cancel", &id]).await.failed();
    assert!(error.contains(&id), "{error}");

    let metrics = leader.client().query_raw(http::Method::GET, "/core/1.0/metrics", "").await.unwrap();
    let metrics = http_body_util::BodyExt::collect(metrics.into_body()).await.unwrap().to_bytes();
    let metrics = String::from_utf8_lossy(&metrics);
    let slow = metrics.lines().find_map(|line| line.strip_prefix("microcluster_slow_writes_total "));
    assert!(slow.is_some_and(|count| count != "0.0"), "{metrics}");
    assert_eq!(follower.sql("INSERT INTO t VALUES (1); SELECT count(*) FROM t").await, [[json!(1)]]);
    cluster.all_same(3).await;
}

#[tokio::test]
async fn a_revocation_cancels_the_write_that_it_waits_for() {
    let cluster = TestCluster::start(2).await;
    let (admin, other) = (&cluster.members[0], &cluster.members[1]);
    admin.sql("CREATE TABLE t (a)").await;
    let token = microctl(admin, &["users", "token", "app", "--group", "app"]).await.done();
    let user = other.anonymous().bearer(Secret::new(token.trim().to_owned()));
    for revocation in ["users sql grant app --read t", "users sql revoke app", "users remove app"] {
        microctl(admin, &["users", "sql", "grant", "app", "--write", "t"]).await.done();
        let (path, body) = ("/core/internal/sql?timeout_ms=60000", json!({"query": ENDLESS}));
        let revoking = async {
            running_write(admin).await;
            microctl(admin, &Vec::from_iter(revocation.split(' '))).await.done();
        };
        let (written, ()) = tokio::join!(user.query::<serde_json::Value>(http::Method::POST, path, body), revoking);
        written.unwrap_err();
    }
}

#[tokio::test]
async fn sigterm_interrupts_a_slow_write() {
    let mut cluster = TestCluster::start(1).await;
    let daemon = &cluster.members[0];
    daemon.sql("CREATE TABLE t (a)").await;
    let operator = async {
        running_write(daemon).await;
        daemon.signal(Signal::TERM);
    };
    let arguments = ["sql", "--timeout", "10m", ENDLESS];
    let (writer, ()) = tokio::join!(microctl(daemon, &arguments), operator);
    assert_eq!(writer.code, Some(1), "{writer:?}");
    assert!(cluster.members[0].ended().await.success());
    cluster.start_all().await;
    assert_eq!(cluster.any().sql("INSERT INTO t VALUES (1); SELECT count(*) FROM t").await, [[json!(1)]]);
}

#[tokio::test]
async fn ctrl_c_stops_the_running_statement() {
    let cluster = TestCluster::start(2).await;
    let daemon = &cluster.members[cluster.follower().await];
    daemon.sql("CREATE TABLE t (a)").await;
    let is_running = async |sql: &str| {
        daemon.client().running_statements().await.unwrap().iter().any(|running| running.sql.starts_with(&sql[..15]))
    };
    for sql in [ENDLESS, ENDLESS.trim_start_matches("INSERT INTO t ")] {
        let mut command = microctl_command();
        command.arg("--state-dir").arg(daemon.dir()).args(["sql", "--timeout", "10m", sql]);
        let mut process = command.spawn().unwrap();
        eventually("the statement runs", async || is_running(sql).await.then_some(()).ok_or("not yet")).await;
        let pid = Pid::from_raw(process.id().unwrap().cast_signed()).unwrap();
        kill_process(pid, Signal::INT).unwrap();
        assert!(!process.wait().await.unwrap().success());
        // Well before the deadline of a read.
        let stopped = eventually("it has stopped", async || (!is_running(sql).await).then_some(()).ok_or("it runs"));
        tokio::time::timeout(Duration::from_secs(20), stopped).await.unwrap();
    }
    assert_eq!(daemon.sql("INSERT INTO t VALUES (1); SELECT count(*) FROM t").await, [[json!(1)]]);
}
