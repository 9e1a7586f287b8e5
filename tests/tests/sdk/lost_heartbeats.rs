//! Presence tracking when the member that has received an agent's heartbeats is removed or crashes.

use std::time::Duration;

use cluster_tests::DEADLINE;
use microcluster::testing::Cluster;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until, timeout};

const PERIOD: Duration = Duration::from_secs(5);

#[tokio::test]
async fn a_heartbeat_counts_for_its_whole_period_after_its_member_is_removed() {
    assert_full_period(2, async |cluster, follower| {
        let name = cluster.member(follower).name();
        cluster.member(1 - follower).client().remove_cluster_member(name, false).await.unwrap();
    })
    .await;
}

#[tokio::test]
async fn a_heartbeat_counts_for_its_whole_period_after_its_member_crashes() {
    assert_full_period(3, async |cluster, follower| cluster.member_mut(follower).kill()).await;
}

async fn assert_full_period(size: usize, lose_member: impl AsyncFnOnce(&mut Cluster, usize)) {
    let (report, mut absences) = mpsc::unbounded_channel();
    let mut cluster = Cluster::start(size, move |builder| {
        let report = report.clone();
        builder.on_absent("agents", move |_, _| {
            report.send(Instant::now()).ok();
            async { Ok(()) }
        })
    })
    .await;
    let follower = (cluster.leader().await + 1) % size;
    let agents = cluster.member(follower).state().presence("agents");

    let first = Instant::now();
    agents.beat("agent", PERIOD).await.unwrap();
    // The leader learns of this heartbeat only if it queries the follower when the first one expires.
    let second = first + PERIOD * 3 / 5;
    sleep_until(second).await;
    agents.beat("agent", PERIOD).await.unwrap();
    let last_in_time = if first.elapsed() < PERIOD { second } else { first };
    drop(agents);
    lose_member(&mut cluster, follower).await;

    let absent_at = timeout(DEADLINE, absences.recv()).await.expect("the agent is reported absent").unwrap();
    let gap = absent_at - last_in_time;
    assert!(gap >= PERIOD, "the agent was reported absent {gap:?} after a heartbeat");
}
