//! When a scrape sends a test write.

use std::time::Duration;

use microcluster::Builder;
use microcluster::db::WriteTimeouts;
use microcluster::testing::{Cluster, Member, eventually};
use microcluster_client::ProbeResult;

use crate::sdk::member_jobs::NEVER;

/// The result of a member's test write, as the diagnosis of a scrape asks for it.
async fn write_for_scrape(member: &Member) -> ProbeResult {
    let scraper = member.client().header("microcluster-scrape".parse().unwrap(), "1".parse().unwrap());
    scraper.probe().await.unwrap().write
}

#[tokio::test(flavor = "multi_thread")]
async fn scrapes_of_a_healthy_cluster_write_nothing_but_status_does() {
    let cluster = Cluster::start(3, |builder| builder.heartbeat_interval(NEVER).schema(["CREATE TABLE t (a)"])).await;
    let database = cluster.member(0).state().database().unwrap();
    let quiet_index = async || {
        eventually("the log stays as it is", async || {
            let before = database.status().last_log_index;
            tokio::time::sleep(Duration::from_secs(2)).await;
            (database.status().last_log_index == before).then_some(before).ok_or("it grows")
        })
        .await
    };
    database.execute("INSERT INTO t VALUES (1)", ()).await.unwrap();
    let before = quiet_index().await;
    for member in cluster.members() {
        assert_eq!(write_for_scrape(member).await.error, None);
        member.client().metrics().await.unwrap();
    }
    assert_eq!(quiet_index().await, before);

    assert_eq!(cluster.member(0).client().probe().await.unwrap().write.error, None);
    assert!(database.status().last_log_index > before);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recent_write_does_not_hide_that_writes_wait_or_cannot_reach_the_leader() {
    let timeouts = || WriteTimeouts::default().idle(Duration::from_secs(20));
    let describe = move |builder: Builder| builder.write_timeouts(timeouts()).schema(["CREATE TABLE t (a)"]);
    let mut cluster = Cluster::start(3, describe).await;
    let leader = cluster.leader().await;
    let database = cluster.member(leader).state().database().unwrap();
    let holder = database.begin().await.unwrap();
    holder.execute("INSERT INTO t VALUES (1)", ()).await.unwrap();
    let waiting = tokio::spawn(async move { database.execute("INSERT INTO t VALUES (2)", ()).await });
    eventually("the test write fails", async || write_for_scrape(cluster.member(leader)).await.error.ok_or("no")).await;
    drop(holder);
    // It may have timed out.
    drop(waiting.await.unwrap());

    let follower = (leader + 1) % 3;
    cluster.partition(&[follower]);
    assert!(write_for_scrape(cluster.member(follower)).await.error.is_some());
}
