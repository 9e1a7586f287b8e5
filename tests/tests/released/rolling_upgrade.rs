//! Members of the previous release are replaced one by one, while clients read and write.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use cluster_tests::pgbench::{self, Workload};
use cluster_tests::{Daemon, Requests, TestCluster, Unretried, Writers, binary, microctl};
use serde_json::json;
use tokio::task::JoinSet;

use crate::released::programs::{PREVIOUS_RELEASE, released_program};

/// Rows that each writer writes between two steps.
const ROWS: u64 = 50;

/// Upgrades two members, rolls them back, and upgrades all. No plain request to a running member fails, no read is
/// stale, and no acknowledged write or interactive transaction is lost.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "builds a released commit once, which takes minutes: run it by hand before a release"]
async fn clients_notice_no_upgrade_from_the_previous_release() {
    let (old, new) = (released_program(PREVIOUS_RELEASE, "microclusterd", "microclusterd"), binary("microclusterd"));
    let mut daemons = Vec::from(["c1", "c2", "c3"].map(Daemon::new));
    daemons.iter_mut().for_each(|daemon| daemon.run_program(&old));
    daemons.iter_mut().for_each(|daemon| daemon.arguments(["--hrana"]));
    let mut cluster = TestCluster::of(daemons).await;
    cluster.any().sql("CREATE TABLE notes (id INTEGER PRIMARY KEY)").await;
    for sql in pgbench::schema() {
        cluster.any().sql(&sql).await;
    }
    let is_over = Arc::new(AtomicBool::new(false));
    let transact = |member: &Daemon| {
        let (member, is_over, mut committed) = (member.client(), Arc::clone(&is_over), 0);
        async move {
            while !is_over.load(Ordering::Relaxed) {
                match Workload::ReadThenWrite.through_hrana(&member, false).await {
                    Ok(()) => committed += 1,
                    // A restart or a failover rolls an open transaction back.
                    Err(_) => tokio::time::sleep(Duration::from_millis(50)).await,
                }
            }
            committed
        }
    };
    let transactions: JoinSet<u64> = cluster.members.iter().cycle().take(32).map(transact).collect();
    let mut writers = Writers::start(&cluster, 3).await;
    let clients = Unretried::start(&cluster.members, Requests::Sql);
    for (program, order) in [(&new, vec![0, 1]), (&old, vec![1, 0]), (&new, vec![2, 1, 0])] {
        for index in order {
            let member = &mut cluster.members[index];
            let name = member.name().to_string();
            let restart = async {
                assert!(member.stop().await.success());
                member.run_program(program);
                member.start_again().await;
            };
            clients.during_restart(&name, false, restart).await;
            microctl(member, &["cluster", "upgrade", "--wait", "50s"]).await.done();
            clients.advance().await;
            writers.advance(ROWS).await;
        }
    }
    microctl(cluster.any(), &["cluster", "upgrade", "--wait", "50s", "--check"]).await.done();
    is_over.store(true, Ordering::Relaxed);
    let committed: u64 = transactions.join_all().await.iter().sum();
    println!("{:?}; {committed} interactive transactions", clients.stop().await);
    let is_whole = format!("{} AND (SELECT count(*) FROM history) >= {committed}", pgbench::IS_BALANCED);
    assert_eq!(cluster.any().sql(&is_whole).await, [[json!(1)]]);
    writers.stop_and_check(&cluster).await;
    // The page checksums from before the rollback must be gone.
    cluster.all_same(3).await;
    assert!(cluster.members.iter().all(|member| !member.log().contains("does not match its checksum")));
}

/// Each joiner receives data that both versions have written.
#[tokio::test]
#[ignore = "builds a released commit once, which takes minutes: run it by hand before a release"]
async fn both_versions_join_restart_and_leave_during_an_upgrade() {
    let (old, new) = (released_program(PREVIOUS_RELEASE, "microclusterd", "microclusterd"), binary("microclusterd"));
    let mut daemons = Vec::from(["c1", "c2"].map(Daemon::new));
    daemons.iter_mut().for_each(|daemon| daemon.run_program(&old));
    let mut cluster = TestCluster::of(daemons).await;
    cluster.members[1].stop().await;
    cluster.members[1].run_program(&new);
    cluster.start_all().await;
    cluster.members[1].sql("CREATE TABLE t AS SELECT random()").await;
    for (name, program) in [("c3", &old), ("c4", &new)] {
        let mut joiner = Daemon::new(name);
        joiner.run_program(program);
        joiner.start_again().await;
        joiner.join(&cluster.any().token(joiner.name()).await).await.unwrap();
        cluster.members.push(joiner);
    }
    cluster.all_same(4).await;
    for member in &mut cluster.members {
        assert!(member.stop().await.success());
        member.start_again().await;
    }
    // A member of each version is removed through one of the other.
    for through in [0, 1] {
        let leaver = cluster.members.pop().unwrap();
        cluster.members[through].remove(leaver.name()).await;
        leaver.wait_uninitialised().await;
    }
    cluster.all_same(2).await;
}

/// With stand-bys, each version passes votes to the other, under leaders of both.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "builds a released commit once, which takes minutes: run it by hand before a release"]
async fn a_mixed_cluster_with_stand_bys_restarts_without_a_failed_request() {
    let (old, new) = (released_program(PREVIOUS_RELEASE, "microclusterd", "microclusterd"), binary("microclusterd"));
    let mut daemons = Vec::from(["c1", "c2", "c3", "c4", "c5"].map(Daemon::new));
    daemons.iter_mut().for_each(|daemon| daemon.run_program(&old));
    let mut cluster = TestCluster::of(daemons).await;
    cluster.any().sql("CREATE TABLE notes (id INTEGER PRIMARY KEY)").await;
    let clients = Unretried::start(&cluster.members, Requests::Sql);
    for upgraded in [&[0, 3][..], &[0, 2, 3], &[0, 1, 2, 3, 4]] {
        for (index, member) in cluster.members.iter_mut().enumerate() {
            let name = member.name().to_string();
            let restart = async {
                microctl(member, &["shutdown"]).await.done();
                assert!(member.ended().await.success());
                member.run_program(if upgraded.contains(&index) { &new } else { &old });
                member.start_again().await;
            };
            clients.during_restart(&name, false, restart).await;
            clients.advance().await;
        }
    }
    let transfers: usize = cluster.members.iter().map(|it| it.log().matches("transferred the vote").count()).sum();
    println!("{:?}; {transfers} vote transfers", clients.stop().await);
    assert!(transfers > 0);
}
