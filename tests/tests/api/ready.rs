//! Daemon readiness without a quorum, and request bodies that are no JSON object.

use std::time::{Duration, Instant};

use cluster_tests::{Caller, Daemon, Payload, Target, TestCluster, eventually, microctl};
use serde_json::{Value, json};

/// The limit for a member to report a lost quorum: one heartbeat interval with default settings.
const HEARTBEAT: Duration = Duration::from_secs(10);

/// How the other members are lost.
#[derive(Clone, Copy, Debug)]
enum Loss {
    Killed,
    /// Their connections stay open but are silent.
    Stopped,
}

#[tokio::test]
async fn a_leader_without_a_quorum_is_not_ready() {
    for loss in [Loss::Killed, Loss::Stopped] {
        let mut cluster = TestCluster::start(3).await;
        let leader = cluster.leader().await;
        lose_the_others(&mut cluster, leader, loss).await;
    }
}

#[tokio::test]
async fn a_follower_without_a_quorum_is_not_ready() {
    for loss in [Loss::Killed, Loss::Stopped] {
        let mut cluster = TestCluster::start(3).await;
        let follower = cluster.follower().await;
        lose_the_others(&mut cluster, follower, loss).await;
    }
}

/// Loses all members but one. That member must report the lost quorum, and be ready again once another member is back.
async fn lose_the_others(cluster: &mut TestCluster, survivor: usize, loss: Loss) {
    let others: Vec<_> = (0..3).filter(|index| *index != survivor).collect();
    for index in &others {
        match loss {
            Loss::Killed => cluster.members[*index].kill(),
            Loss::Stopped => cluster.members[*index].suspend().await,
        }
    }
    let lost = Instant::now();
    let member = &cluster.members[survivor];
    let target = Target::new(member, Caller::Socket);
    let response = eventually("the member reports its lost quorum", async || {
        let response = target.send("GET /core/1.0/ready", Payload::none()).await;
        if response.status == 200 { Err("the member reports that it is ready") } else { Ok(response) }
    })
    .await;
    assert!(lost.elapsed() < HEARTBEAT, "{:?} with {loss:?}", lost.elapsed());
    let message = response.error(503);
    assert!(message.contains("quorum"), "{message}");
    assert!(response.headers.contains_key("retry-after"));
    assert!(!member.status().await.unwrap().ready);
    let said = microctl(member, &["waitready", "-t", "1"]).await.failed();
    assert!(said.contains("not ready after 1 s") && said.contains("quorum"), "{said}");
    let status = microctl(member, &["status"]).await.done();
    assert!(status.contains("has no quorum") && status.ends_with("; no leader.\n"), "{status}");
    // The public status and local reads need no quorum.
    let _ = target.send("GET /core/1.0", Payload::none()).await.metadata();
    member.sql_local("SELECT 1").await.unwrap();

    let back = &mut cluster.members[others[0]];
    match loss {
        Loss::Killed => back.spawn(),
        Loss::Stopped => back.resume(),
    }
    let member = &cluster.members[survivor];
    microctl(member, &["waitready", "-t", "60"]).await.done();
    member.sql("CREATE TABLE again (a)").await;
}

/// Sends no body, and bodies that are no JSON object, to every operation that takes a body.
#[tokio::test]
async fn every_operation_rejects_a_body_that_is_no_object() {
    let cluster = TestCluster::start(1).await;
    let fresh = Daemon::start("fresh").await;
    let document = Target::new(&fresh, Caller::Socket).send("GET /core/1.0/openapi.json", Payload::none()).await.json();
    let mut asked = 0;
    for (path, methods) in document["paths"].as_object().unwrap() {
        for (method, operation) in methods.as_object().unwrap() {
            if operation.get("requestBody").is_none() {
                continue;
            }
            // Only an uninitialised daemon accepts a bootstrap or a join.
            let daemon = if path == "/core/control" { &fresh } else { &cluster.members[0] };
            let request = format!("{} {}", method.to_uppercase(), path.replace("{name}", "cluster"));
            for body in ["null", "", "[]", "[null]", "5", "\"x\"", "{", "nul"] {
                let response = Target::new(daemon, Caller::Socket).send(&request, Payload::bytes(body)).await;
                // Clients of the Go daemon send `null` for an empty map here.
                if body == "null" && path == "/core/1.0/daemon/servers" {
                    assert_eq!(response.metadata(), json!({}));
                    continue;
                }
                assert!(response.error(400).contains("body"), "{request} with {body:?}");
            }
            asked += 1;
        }
    }
    assert!(asked >= 7, "{asked} operations take a body");
    fresh.is_uninitialised().await.unwrap();
    let ready: Value =
        Target::new(&fresh, Caller::Socket).send("GET /core/1.0/ready", Payload::none()).await.metadata();
    assert_eq!(ready, json!({}));
    fresh.bootstrap().await;
}
