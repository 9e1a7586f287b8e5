//! Upgrades that continue without an absent member.

use cluster_tests::machine::{Machine, Setting};
use cluster_tests::{Daemon, eventually, microctl, status_says};
use microcluster_client::Timestamp;
use serde_json::json;

use crate::upgrade::{assert_has, cluster_of, install, restart};

#[tokio::test]
async fn after_the_set_time_the_upgrade_continues_and_the_dead_member_catches_up_later() {
    let mut cluster = cluster_of(3, 1).await;
    let mut dead = cluster.members.pop().unwrap();
    dead.kill();
    assert_has(&restart(&mut cluster.members[0], 2).await, &["While c2 restarts, the cluster has no quorum."]);
    assert_has(&restart(&mut cluster.members[1], 2).await, &["c3 is unreachable and blocks", "--without c3"]);
    assert_eq!(microctl(cluster.any(), &["cluster", "upgrade", "--check"]).await.code, Some(1));

    let settings = microctl(cluster.any(), &["cluster", "settings", "--upgrade-without-after", "2s"]).await.done();
    assert_has(&settings, &["upgrade-without-after", "2s"]);
    eventually("the upgrade goes on", async || cluster.any().try_sql("INSERT INTO tags VALUES ('new')").await).await;
    let printed = microctl(cluster.any(), &["cluster", "upgrade", "--check"]).await.done();
    assert_has(&printed, &["left out", "c3 will serve requests again once it runs the new version."]);

    // At the first start the leader tells it, at the second its own files do.
    for _ in 0..2 {
        dead.spawn();
        dead.wait_left_behind().await;
        assert_has(&microctl(&dead, &["status"]).await.failed(), &["install the version that the other members have"]);
        status_says(cluster.any(), "an upgrade has skipped it. Start it with the new version").await;
        assert!(dead.stop().await.success());
    }
    // A member that was left behind does not block the next upgrade.
    microctl(cluster.any(), &["cluster", "settings", "--upgrade-without-after", "never"]).await.done();
    restart(&mut cluster.members[0], 3).await;
    assert_has(&restart(&mut cluster.members[1], 3).await, &["No upgrade is in progress", "schema 3"]);
    install(&mut dead, 3);
    dead.start_again().await;
    assert_eq!(dead.sql("SELECT name FROM tags").await, [[json!("new")]]);
    cluster.members.push(dead);
    cluster.settled(&["c1", "c2", "c3"]).await;
}

#[tokio::test]
async fn only_a_member_that_is_old_and_silent_is_left_out() {
    let mut cluster = cluster_of(3, 1).await;
    let without = ["cluster", "upgrade", "--without", "c3"];
    assert_has(&microctl(cluster.any(), &without).await.failed(), &["no upgrade waits for c3"]);
    restart(&mut cluster.members[0], 2).await;
    assert_has(&microctl(cluster.any(), &["cluster", "upgrade", "--without", "c9"]).await.failed(), &["no member c9"]);
    let rejected = microctl(&cluster.members[2], &without).await.failed();
    assert_has(&rejected, &["c3 is responding"]);

    assert!(cluster.members[2].stop().await.success());
    assert_has(&microctl(cluster.any(), &without).await.done(), &["left out", "Next: install the new version on c2"]);
    cluster.members[2].start_again().await;
    let printed = restart(&mut cluster.members[1], 2).await;
    assert_has(&printed, &["An upgrade is in progress", "Next: install the new version on c3"]);
}

#[tokio::test]
async fn an_outage_of_the_cluster_is_no_absence_of_a_member() {
    let mut cluster = cluster_of(3, 1).await;
    microctl(cluster.any(), &["cluster", "settings", "--upgrade-without-after", "1h"]).await.done();
    let query = "SELECT count(*) FROM core_cluster_members WHERE unixepoch(last_heartbeat) > unixepoch() - 600";
    let wait_for = async |daemon: &Daemon, query: &str, count: u64| {
        eventually(query, async || match daemon.try_sql(query).await {
            Ok(rows) if rows == [[json!(count)]] => Ok(()),
            other => Err(format!("{other:?}")),
        })
        .await;
    };
    wait_for(cluster.any(), query, 3).await;
    cluster.members.iter_mut().for_each(Daemon::kill);
    let _late = cluster.members.pop();
    let machines: Vec<_> = cluster.members.iter_mut().map(Machine::under).collect();
    machines.iter().for_each(|machine| machine.set(Setting::ClockAhead, 7200));
    cluster.members.iter_mut().for_each(|member| install(member, 2));
    cluster.start_all().await;
    wait_for(cluster.any(), query, 2).await;
    assert_has(&microctl(cluster.any(), &["cluster", "upgrade"]).await.done(), &["c3 is unreachable and blocks"]);
}

#[tokio::test]
async fn idle_time_before_a_restart_is_no_absence_of_a_member() {
    let mut cluster = cluster_of(3, 1).await;
    microctl(cluster.any(), &["cluster", "settings", "--upgrade-without-after", "1h"]).await.done();
    cluster.members.iter_mut().for_each(Daemon::kill);
    let machines: Vec<_> = cluster.members.iter_mut().map(Machine::under).collect();
    cluster.members[..2].iter_mut().for_each(|member| install(member, 2));
    cluster.start_all().await;
    let wait_for = async |daemon: &Daemon, query: &str| {
        eventually(query, async || match daemon.try_sql(query).await {
            Ok(rows) if rows == [[json!(1)]] => Ok(()),
            other => Err(format!("{other:?}")),
        })
        .await;
    };
    wait_for(cluster.any(), "SELECT count(DISTINCT last_heartbeat) FROM core_cluster_members").await;

    // Two hours pass without a recorded round.
    let later = Timestamp::now().unix_seconds() + 7000;
    machines.iter().for_each(|machine| machine.set(Setting::ClockAhead, 7200));
    for member in &cluster.members {
        eventually("the cluster time follows the clocks", async || {
            let members = member.members().await.map_err(|error| error.to_string())?;
            let is_later = members.iter().all(|listed| listed.last_heartbeat.unix_seconds() > later);
            if is_later { Ok(()) } else { Err(format!("{members:?}")) }
        })
        .await;
    }
    cluster.members[2].kill();
    wait_for(cluster.any(), "SELECT count(*) FROM core_cluster_silent WHERE member = 'c3'").await;
    wait_for(cluster.any(), "SELECT count(DISTINCT last_heartbeat) > 1 FROM core_cluster_members").await;
    assert_has(&microctl(cluster.any(), &["cluster", "upgrade"]).await.done(), &["c3 is unreachable and blocks"]);
}
