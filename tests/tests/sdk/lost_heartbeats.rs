//! Presence tracking when the member that has received an agent's heartbeats is removed or crashes, and in an outage.

use std::time::Duration;

use cluster_tests::DEADLINE;
use microcluster::testing::Cluster;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, sleep_until, timeout};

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

#[tokio::test]
async fn a_partition_of_the_cluster_does_not_count() {
    assert_period_restarts(2, |cluster| cluster.partition(&[0]), Cluster::heal).await;
}

#[tokio::test]
async fn a_suspension_of_the_only_member_does_not_count() {
    assert_period_restarts(1, |cluster| cluster.member_mut(0).pause(), |cluster| cluster.member_mut(0).resume()).await;
}

async fn assert_period_restarts(size: usize, interrupt: fn(&mut Cluster), resume: fn(&mut Cluster)) {
    let (mut cluster, mut absences) = start(size).await;
    cluster.member(0).state().presence("agents").beat("agent", PERIOD).await.unwrap();
    interrupt(&mut cluster);
    sleep(PERIOD).await;
    let resumed_at = Instant::now();
    resume(&mut cluster);
    let absent_at = timeout(DEADLINE, absences.recv()).await.expect("the agent is reported absent").unwrap();
    assert!(absent_at >= resumed_at + PERIOD, "the agent had only {:?}", absent_at - resumed_at);
}

/// Returns the cluster, and the times at which it reports absences.
async fn start(size: usize) -> (Cluster, mpsc::UnboundedReceiver<Instant>) {
    let (report, absences) = mpsc::unbounded_channel();
    let cluster = Cluster::start(size, move |builder| {
        let report = report.clone();
        builder.on_absent("agents", move |_, _| {
            report.send(Instant::now()).ok();
            async { Ok(()) }
        })
    })
    .await;
    (cluster, absences)
}

async fn assert_full_period(size: usize, lose_member: impl AsyncFnOnce(&mut Cluster, usize)) {
    let (mut cluster, mut absences) = start(size).await;
    let follower = (cluster.leader().await + 1) % size;
    let agents = cluster.member(follower).state().presence("agents");

    let first = Instant::now();
    agents.beat("agent", PERIOD).await.unwrap();
    // This heartbeat is not written to the log.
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
