//! Where the leader is: the operator's choice, distant members, and networks that fail in one direction.

use std::time::Duration;

use cluster_tests::{Daemon, Distance, Network, TestCluster, eventually, microctl};
use microcluster_client::DaemonConfigUpdate;

async fn leads(cluster: &TestCluster, index: usize) {
    let is_leader = async || if cluster.leader().await == index { Ok(()) } else { Err("another member leads") };
    eventually(&format!("c{} leads", index + 1), is_leader).await;
}

async fn accepts_writes(member: &Daemon) {
    let what = format!("{} accepts a write", member.name());
    eventually(&what, async || member.try_sql("CREATE TABLE IF NOT EXISTS t (a); INSERT INTO t VALUES (1)").await)
        .await;
}

#[tokio::test]
async fn an_operator_moves_the_leader_and_keeps_it_in_a_failure_domain() {
    let mut cluster = TestCluster::start(3).await;
    microctl(&cluster.members[2], &["cluster", "leader", "c2"]).await.done();
    assert_eq!(microctl(&cluster.members[1], &["cluster", "leader"]).await.done(), "c2\n");
    microctl(&cluster.members[0], &["cluster", "leader", "c2"]).await.done();
    let error = async |cluster: &TestCluster, name: &str| {
        let error = cluster.members[0].client().transfer_leadership(&name.parse().unwrap()).await.unwrap_err();
        (error.code().unwrap(), error.to_string())
    };
    assert_eq!(error(&cluster, "nobody").await.0, 404);

    cluster.members[2].kill();
    let (code, message) = error(&cluster, "c3").await;
    assert!(code == 503 && message.contains("cannot reach it"), "{code} {message}");
    cluster.start_all().await;

    let prefer = ["cluster", "settings", "--leader-domain", "7"];
    assert!(microctl(&cluster.members[0], &prefer).await.failed().contains("no member is in failure domain 7"));
    let domain = DaemonConfigUpdate { failure_domain: Some(7), ..Default::default() };
    cluster.members[2].client().change_daemon_config(&domain).await.unwrap();
    let settings = microctl(&cluster.members[0], &prefer).await.done();
    assert!(settings.lines().any(|line| line.contains("leader-domain") && line.contains('7')), "{settings}");
    leads(&cluster, 2).await;
    let (code, message) = error(&cluster, "c1").await;
    assert!(code == 409 && message.contains("--leader-domain"), "{code} {message}");
    microctl(&cluster.members[0], &["cluster", "settings", "--leader-domain", "0"]).await.done();
    microctl(&cluster.members[0], &["cluster", "leader", "c1"]).await.done();
}

#[tokio::test]
async fn the_others_keep_serving_if_a_firewall_blocks_the_leader() {
    let Some(network) = Network::new(3).await else { return };
    let cluster = TestCluster::on(&network).await;
    let leader = cluster.leader().await;
    let others = [(leader + 1) % 3, (leader + 2) % 3];
    others.iter().for_each(|other| network.block_connections(*other, leader));
    for other in others {
        accepts_writes(&cluster.members[other]).await;
    }
    assert!(cluster.members[leader].log().contains("most voters cannot connect to this member"));
    network.unblock_all();
    accepts_writes(&cluster.members[leader]).await;
}

#[tokio::test]
#[ignore = "takes about 40 s, most of it round trips"]
async fn members_300_ms_apart_join_stay_idle_and_fail_over() {
    let daemon = |name| Distance::daemon(name, Duration::from_millis(300));
    let (daemons, _relays): (Vec<_>, Vec<_>) = ["c1", "c2", "c3"].map(daemon).into_iter().unzip();
    let mut cluster = TestCluster::of(daemons).await;
    let leader = cluster.leader().await;
    tokio::time::sleep(Duration::from_secs(5)).await;
    for member in &cluster.members {
        member.sql("CREATE TABLE IF NOT EXISTS t (a); INSERT INTO t VALUES (1)").await;
    }
    assert_eq!(cluster.leader().await, leader);
    cluster.members[leader].kill();
    accepts_writes(cluster.any()).await;
    cluster.start_all().await;
    let leader = cluster.leader().await;
    assert!(cluster.members[leader].stop().await.success());
    assert!(!cluster.members[leader].log().contains("leadership transfer timed out"));
    accepts_writes(cluster.any()).await;
}
