//! A member's audit log and log levels.

use cluster_tests::{Caller, Daemon, Fixtures, Payload, Target, TestCluster, eventually, microctl};
use microcluster_client::UserRequest;
use serde_json::Value;

/// The lines so far.
fn lines(daemon: &Daemon) -> Vec<Value> {
    let text = std::fs::read_to_string(daemon.dir().join("audit.log")).unwrap();
    text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

#[tokio::test]
async fn changes_downloads_of_secrets_and_rejections_have_a_line() {
    let mut daemon = Daemon::new("c1");
    let path = daemon.dir().join("audit.log");
    std::fs::create_dir_all(daemon.dir()).unwrap();
    daemon.arguments(["--audit-log", path.to_str().unwrap()]);
    daemon.start_again().await;
    daemon.bootstrap().await;
    let client = daemon.client();
    let request = UserRequest::token("ci".parse().unwrap()).groups(["admins".parse().unwrap()]);
    let token = format!("Bearer {}", client.add_user(&request).await.unwrap().expose());
    let by_token = Target::tls(daemon.address(), None, &daemon.trust());
    let headers = [("authorization", token.as_str())];
    let secret = &token["Bearer ".len()..];
    for (request, status) in [
        ("GET /core/1.0/cluster", 200),
        (&format!("DELETE /core/1.0/tokens/gone?token={secret}"), 404),
        (&format!("GET /core/1.0/backup?{secret}&local=1&access_token={secret}"), 200),
        ("GET /core/1.0/tokens", 200),
    ] {
        assert_eq!(by_token.send_with(request, Payload::none(), &headers).await.status, status);
    }
    for (caller, request) in [
        (Caller::Socket, "GET /core/control/tokens"),
        (Caller::Socket, "GET /core/control/sql"),
        (Caller::Member, "GET /core/internal/sql"),
        (Caller::Member, "GET /core/internal/jobs"),
    ] {
        assert_eq!(Target::new(&daemon, caller).send(request, Payload::none()).await.status, 200);
    }
    let untrusted = Target::new(&daemon, Caller::Untrusted);
    assert_eq!(untrusted.send("GET /core/1.0/cluster", Payload::none()).await.status, 403);
    let found = eventually("the refusal is written", async || {
        let lines = lines(&daemon);
        let is_there = lines.iter().any(|line| line["caller"] == "certificate");
        if is_there { Ok(lines) } else { Err(format!("{lines:?}")) }
    })
    .await;
    let seen: Vec<String> = found
        .iter()
        .map(|line| {
            format!("{} {} {} {}", line["caller"], line["method"], line["path"], line["status"]).replace('"', "")
        })
        .collect();
    let expected = [
        "socket POST /core/control 200",
        "socket POST /core/1.0/users 200",
        "user DELETE /core/1.0/tokens/gone 404",
        "user GET /core/1.0/backup?local=1 200",
        "user GET /core/1.0/tokens 200",
        "socket GET /core/control/tokens 200",
        "socket GET /core/control/sql 200",
        "member GET /core/internal/sql 200",
        "certificate GET /core/1.0/cluster 403",
    ];
    assert_eq!(seen, expected);
    assert_eq!((&found[1]["process"], &found[1]["member"]), (&Value::from(std::process::id()), &Value::from("c1")));
    assert_eq!(found[2]["name"], "ci");
    assert!(!format!("{found:?}").contains(secret), "no secrets");
}

#[tokio::test]
async fn a_line_says_if_the_member_cannot_evaluate_the_credential() {
    let elsewhere = TestCluster::start(1).await;
    let request = UserRequest::token("ci".parse().unwrap());
    let token = format!("Bearer {}", elsewhere.any().client().add_user(&request).await.unwrap().expose());
    let mut cluster = TestCluster::start(3).await;
    cluster.members.iter_mut().for_each(Daemon::kill);
    let daemon = &mut cluster.members[0];
    let path = daemon.dir().join("audit.log");
    daemon.arguments(["--audit-log", path.to_str().unwrap()]);
    daemon.spawn();
    eventually("the member runs without a quorum", async || daemon.sql_local("SELECT 1").await).await;

    let target = Target::tls(daemon.address(), None, &daemon.trust());
    let headers = [("authorization", token.as_str())];
    assert_eq!(target.send_with("DELETE /core/1.0/tokens/gone", Payload::none(), &headers).await.status, 503);
    let line = eventually("the request is written", async || {
        lines(daemon).into_iter().find(|line| line["method"] == "DELETE").ok_or("it is not")
    })
    .await;
    assert_eq!((&line["caller"], &line["unconfirmed"]), (&Value::from("anonymous"), &Value::from(true)));
}

#[tokio::test]
async fn the_levels_of_the_log_change_while_the_daemon_runs() {
    let daemon = Daemon::start("c1").await;
    let before = microctl(&daemon, &["log"]).await.done();
    assert!(!daemon.log().contains("control connection opened"), "{before}");
    assert_eq!(microctl(&daemon, &["log", "warn,microcluster=debug"]).await.done(), "warn,microcluster=debug\n");
    eventually("the log has more", async || {
        daemon.client().ready().await.ok();
        if daemon.log().contains("control connection opened") { Ok(()) } else { Err("it has not") }
    })
    .await;
    let rejected = microctl(&daemon, &["log", "loud"]).await.failed();
    assert!(rejected.contains("\"loud\""), "{rejected}");
    assert_eq!(microctl(&daemon, &["log"]).await.done(), "warn,microcluster=debug\n");
}
