//! Where the leader is: the operator's choice, distant members, and networks that fail in one direction.

use std::time::{Duration, Instant};

use cluster_tests::{DEADLINE, Daemon, Distance, Network, TestCluster, eventually, microctl};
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

/// Returns for how long the small machine leads, until `server` leads in a term after `term`.
async fn tenure(small: &Daemon, server: &Daemon, term: u64) -> Duration {
    let (deadline, mut elected_at) = (Instant::now() + DEADLINE, None);
    loop {
        if let Ok(status) = small.status().await
            && let Some(leader) = status.leader.filter(|_| status.database.term > term)
        {
            if leader.name == *server.name() {
                return elected_at.map_or(Duration::ZERO, |at: Instant| at.elapsed());
            }
            elected_at = elected_at.or((leader.name == *small.name()).then(Instant::now));
        }
        assert!(Instant::now() < deadline, "{} does not lead", server.name());
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// `FAILOVERS` sets the number of rounds. In two of three, only the small machine can win the election.
#[tokio::test]
async fn a_small_machine_leads_for_at_most_ten_seconds_after_a_failover() {
    let rounds: usize = std::env::var("FAILOVERS").map_or(3, |count| count.parse().expect("a number"));
    let mut cluster = TestCluster::start(2).await;
    let small = Daemon::start("c3").await;
    let (token, address) = (cluster.any().token(small.name()).await, small.address().to_string());
    microctl(&small, &["init", "c3", &address, "--token", token.expose(), "--never-lead"]).await.done();
    cluster.members.push(small);
    for round in 0..rounds {
        cluster.settled(&["c1", "c2", "c3"]).await;
        let is_server = async || Some(cluster.leader().await).filter(|leader| *leader < 2).ok_or("c3 leads");
        let leader = eventually("a server leads", is_server).await;
        let (other, has_newest_entry) = (1 - leader, round % 3 != 1);
        if has_newest_entry {
            cluster.members[other].kill();
        }
        accepts_writes(&cluster.members[leader]).await;
        let term = cluster.members[2].status().await.unwrap().database.term;
        cluster.members[leader].kill();
        if has_newest_entry {
            cluster.members[other].spawn();
        }
        let tenure = tenure(&cluster.members[2], &cluster.members[other], term).await;
        eprintln!("failover {round}: c3 led for {tenure:?}");
        assert!(tenure <= Duration::from_secs(10), "c3 led for {tenure:?}");
        assert!(!has_newest_entry || !tenure.is_zero(), "a server won without the newest entry");
        accepts_writes(&cluster.members[other]).await;
        cluster.start_all().await;
    }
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
