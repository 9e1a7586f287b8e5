//! Presence tracking when the member that has received an agent's heartbeats is removed or crashes.

use std::time::Duration;

use cluster_tests::DEADLINE;
use microcluster::db::Consistency;
use microcluster::testing::{Cluster, Member, eventually};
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

#[tokio::test]
async fn a_heartbeat_counts_although_its_member_misses_the_checks_before_and_after_it() {
    let (mut cluster, mut absences) = start(3).await;
    let leader = cluster.leader().await;
    let follower = (leader + 1) % 3;
    cluster.member_mut(follower).kill();
    let first = Instant::now();
    cluster.member(leader).state().presence("agents").beat("agent", PERIOD).await.unwrap();
    wait_for_mark(cluster.member(leader)).await;

    cluster.member_mut(follower).start().await;
    wait_for_mark(cluster.member(follower)).await;
    sleep_until(first + PERIOD * 9 / 5).await;
    let second = Instant::now();
    cluster.member(follower).state().presence("agents").beat("agent", PERIOD).await.unwrap();
    // The mark expires two periods after the first heartbeat, or later.
    let earliest = if first.elapsed() < PERIOD * 2 { second + PERIOD } else { first + PERIOD * 2 };
    cluster.member_mut(follower).kill();

    let absent_at = timeout(DEADLINE, absences.recv()).await.expect("the agent is reported absent").unwrap();
    assert!(absent_at >= earliest, "the agent was reported absent {:?} too early", earliest - absent_at);
}

/// Waits until the member knows that the agent is suspect or absent.
async fn wait_for_mark(member: &Member) {
    eventually("the agent is suspect", async || {
        let db = member.state().database().map_err(|error| error.to_string())?;
        let sql = "SELECT name FROM core_cluster_presence WHERE period_ms > 0";
        match db.query_as::<String>(Consistency::Linearizable, sql, ()).await {
            Ok(names) if names.is_empty() => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })
    .await;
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
