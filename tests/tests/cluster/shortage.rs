//! Members whose disks are too small for a committed write.

use std::assert_matches;

use cluster_tests::machine::{Machine, Setting};
use cluster_tests::{Daemon, TestCluster, eventually, microctl, status_says};
use microcluster_client::Error;
use serde_json::json;

/// SQLite keeps this much in memory until the commit, so the leader's first run does not notice a small disk.
const LARGE: &str = "INSERT INTO t VALUES (zeroblob(1200000))";
const COUNT: &str = "SELECT count(*) FROM t";
const NEEDS_SPACE: &str = "cannot apply a committed write: it needs more disk space";
const SMALL_WAL_BYTES: i64 = 1_000_000;

/// Three members with one row.
async fn cluster() -> (TestCluster, [Machine; 3]) {
    let mut daemons = ["c1", "c2", "c3"].map(Daemon::new);
    let machines = daemons.each_mut().map(Machine::under);
    let cluster = TestCluster::of(daemons.into()).await;
    cluster.any().sql("CREATE TABLE t (a); INSERT INTO t VALUES (1)").await;
    cluster.replicas_agree().await;
    (cluster, machines)
}

#[tokio::test]
async fn a_follower_with_a_smaller_disk_stays_up_and_catches_up() {
    let (cluster, machines) = cluster().await;
    let (leader, small) = (&cluster.members[cluster.leader().await], cluster.follower().await);
    let follower = &cluster.members[small];
    machines[small].set(Setting::WalBytesMax, SMALL_WAL_BYTES);
    leader.sql(LARGE).await;
    for asked in [leader, follower] {
        let status = status_says(asked, &format!("- {} {NEEDS_SPACE}", follower.name())).await;
        assert!(status.starts_with("The cluster is available but"), "{status}");
    }
    leader.sql("INSERT INTO t VALUES (3)").await;
    assert!(!follower.status().await.unwrap().ready);
    assert_eq!(follower.sql_local(COUNT).await.unwrap(), [[json!(1)]]);
    let rejected = follower.try_sql("DELETE FROM t").await.unwrap_err();
    assert_matches!(rejected, Error::Status { code: 507, .. }, "{rejected}");

    machines[small].set(Setting::WalBytesMax, 0);
    assert_eq!(eventually("it catches up", async || follower.try_sql(COUNT).await).await, [[json!(3)]]);
    assert_eq!(follower.log().matches("committed write, and keeps trying").count(), 1, "{}", follower.log());
    status_says(leader, "The cluster is healthy.").await;
}

#[tokio::test]
async fn members_that_all_lack_space_restart_and_name_ways_out_that_work() {
    let dir = tempfile::tempdir().unwrap();
    let (mut cluster, machines) = cluster().await;
    machines.iter().for_each(|machine| machine.set(Setting::WalBytesMax, SMALL_WAL_BYTES));
    tokio::select! {
        response = cluster.any().try_sql(LARGE) => assert!(response.is_err()),
        _ = status_says(cluster.any(), NEEDS_SPACE) => {}
    }
    for member in &mut cluster.members {
        assert!(member.stop().await.success());
    }
    cluster.members.iter_mut().for_each(Daemon::spawn);
    for member in &cluster.members {
        status_says(member, &format!("- {} {NEEDS_SPACE}", member.name())).await;
        assert_eq!(member.sql_local(COUNT).await.unwrap(), [[json!(1)]]);
    }
    status_says(cluster.any(), "microctl backup --local").await;

    let backup = dir.path().join("backup.tar.gz");
    microctl(cluster.any(), &["backup", "--local", backup.to_str().unwrap()]).await.done();
    let new = Daemon::start("new").await;
    let address = new.address().to_string();
    microctl(&new, &["init", "new", &address, "--bootstrap", "--restore", backup.to_str().unwrap()]).await.done();
    assert_eq!(new.sql(COUNT).await, [[json!(1)]]);

    status_says(&new, "The cluster is healthy.").await;

    let larger = machines.each_ref().map(|_| tempfile::tempdir().unwrap());
    for ((member, machine), larger) in cluster.members.iter_mut().zip(&machines).zip(&larger) {
        assert!(member.stop().await.success());
        let state = member.dir();
        member.keep_state_in(larger.path());
        member.take_over(&state);
        machine.set(Setting::WalBytesMax, 0);
        member.spawn();
    }
    status_says(cluster.any(), "The cluster is healthy.").await;
    assert_eq!(eventually("the write is applied", async || cluster.any().try_sql(COUNT).await).await, [[json!(2)]]);
}

#[tokio::test]
async fn the_survivor_of_two_needs_disk_space_to_continue_alone() {
    let mut daemons = ["c1", "c2"].map(Daemon::new);
    let machine = Machine::under(&mut daemons[0]);
    let mut cluster = TestCluster::of(daemons.into()).await;
    cluster.any().sql("CREATE TABLE t (a); INSERT INTO t VALUES (1)").await;
    cluster.replicas_agree().await;
    cluster.members[1].kill();
    let survivor = &cluster.members[0];
    status_says(survivor, "quorum").await;
    machine.set(Setting::DiskFull, 1);
    let remove = ["cluster", "remove", "c2", "--force"];
    let rejected = microctl(survivor, &remove).await.failed();
    assert!(rejected.contains("cannot write to its disk"), "{rejected}");
    assert_eq!(survivor.sql_local(COUNT).await.unwrap(), [[json!(1)]]);

    machine.set(Setting::DiskFull, 0);
    microctl(survivor, &remove).await.done();
    assert_eq!(survivor.sql(COUNT).await, [[json!(1)]]);
}
