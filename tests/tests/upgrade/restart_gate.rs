//! The restart gate, `shutdown --require-quorum`, `status` and the metrics agree on which voters count.

use cluster_tests::{Daemon, Finished, TestCluster, eventually, microctl, status_says};

use super::{assert_has, cluster_of};

async fn gate(daemon: &Daemon, wait: &str) -> Finished {
    microctl(daemon, &["cluster", "upgrade", "--wait", wait, "--require-quorum"]).await
}

async fn assert_no_failure_is_tolerated(cluster: &TestCluster, reason: &str) {
    let member = &cluster.members[1];
    status_says(member, "The failure of one voter can cost the quorum").await;
    assert_has(&gate(member, "1ms").await.failed(), &[reason, "omit --require-quorum"]);
    assert_has(&microctl(member, &["shutdown", "--require-quorum"]).await.failed(), &[reason]);
    let metrics = cluster.members[cluster.leader().await].client().metrics().await.unwrap();
    assert_has(&metrics, &["microcluster_tolerated_member_failures 0"]);
    let health_check = microctl(member, &["cluster", "upgrade", "--wait", "50s"]).await;
    assert_has(&health_check.stderr, &["Warning", reason]);
    health_check.done();
}

#[tokio::test]
async fn a_dead_voter_or_a_full_disk_closes_the_gate() {
    let mut cluster = TestCluster::start(3).await;
    gate(&cluster.members[1], "50s").await.done();
    cluster.members[2].expect_faults();
    let free_bytes = cluster.members[2].dir().join("database/free-bytes");
    std::fs::write(&free_bytes, "1000").unwrap();
    eventually("c3 notices its full disk", async || {
        cluster.members[0].try_sql("CREATE TABLE IF NOT EXISTS t (a); INSERT INTO t VALUES (1)").await.ok();
        let metrics = cluster.members[2].client().metrics().await.unwrap();
        metrics.contains("microcluster_disk_full 2").then_some(()).ok_or("it has space")
    })
    .await;
    assert_no_failure_is_tolerated(&cluster, "c3 has a full").await;
    std::fs::remove_file(free_bytes).unwrap();
    gate(&cluster.members[1], "50s").await.done();

    cluster.members[2].kill();
    assert_no_failure_is_tolerated(&cluster, "c3 is down").await;
    let member = &cluster.members[1];
    microctl(member, &["cluster", "upgrade", "--wait", "50s", "--require-quorum", "--check"]).await.done();
    microctl(member, &["cluster", "remove", "c3", "--force"]).await.done();
    gate(member, "50s").await.done();
}

#[tokio::test]
async fn a_waiting_voter_counts_and_one_that_is_left_out_is_not_awaited() {
    let mut cluster = cluster_of(3, 1).await;
    let upgraded = &mut cluster.members[1];
    upgraded.stop().await;
    upgraded.arguments(["--release", "2", "--sqlite-version", "3999000"]);
    upgraded.spawn();
    assert_has(&gate(&cluster.members[1], "50s").await.done(), &["waits"]);
    cluster.members[2].kill();
    let member = &cluster.members[1];
    assert_has(&gate(member, "1s").await.failed(), &["c3 is down"]);
    microctl(member, &["cluster", "upgrade", "--wait", "50s", "--require-quorum", "--without", "c3"]).await.done();
}
