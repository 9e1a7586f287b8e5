//! Work that a recovery interrupts has a way out.

use cluster_tests::{Daemon, TestCluster, Writers, microctl, microctl_with, status_says, until_held};

use super::voters;

/// Kills all members, and recovers the cluster on the first with these voters. Returns the command's warnings.
async fn recover_on_first(cluster: &mut TestCluster, names: &[&str]) -> String {
    cluster.members.iter_mut().for_each(Daemon::kill);
    cluster.members.truncate(1);
    let survivor = &mut cluster.members[0];
    let result = microctl_with(survivor, &["cluster", "edit"], &voters(survivor, names).await).await;
    let warnings = result.stderr.clone();
    result.done();
    survivor.start_again().await;
    warnings
}

#[tokio::test]
async fn a_joiner_abandons_its_join_after_a_recovery_and_joins_again() {
    let mut cluster = TestCluster::start(3).await;
    let mut writers = Writers::start(&cluster, 2).await.throttled();
    let mut joiner = Daemon::steppable("c4");
    joiner.start_again().await;
    let token = cluster.members[0].token(joiner.name()).await;
    until_held(&[&joiner], "awaited", joiner.join(&token)).await.expect("the joiner has the database");
    joiner.kill();
    joiner.release();
    writers.advance(5).await;
    writers.stop().await;
    recover_on_first(&mut cluster, &["c1"]).await;

    joiner.spawn();
    joiner.wait_uninitialised().await;
    assert!(joiner.dir().join("database.removed").exists(), "its log may have writes that the survivor lacks");
    let survivor = &cluster.members[0];
    for name in ["c2", "c3", "c4"] {
        microctl(survivor, &["cluster", "remove", name, "--force"]).await.done();
    }
    // The token of the first join may still exist.
    drop(survivor.client().revoke_token(joiner.name()).await);
    joiner.join_retrying(&survivor.token(joiner.name()).await).await;
    status_says(survivor, "The cluster is healthy").await;
}

#[tokio::test]
async fn a_recovery_leaves_out_a_listed_joiner() {
    let mut cluster = TestCluster::of(vec![Daemon::steppable("c1")]).await;
    let mut joiner = Daemon::start("c2").await;
    let token = cluster.members[0].token(joiner.name()).await;
    until_held(&[&cluster.members[0]], "learner", joiner.join(&token)).await.expect("Raft has the joiner");
    joiner.kill();
    let warnings = recover_on_first(&mut cluster, &["c1", "c2"]).await;
    assert!(warnings.contains("c2 had not completed its join"), "{warnings}");

    let survivor = &cluster.members[0];
    survivor.sql("CREATE TABLE t (a)").await;
    joiner.spawn();
    joiner.wait_uninitialised().await;
    microctl(survivor, &["cluster", "remove", "c2", "--force"]).await.done();
    // The token of the first join may still exist.
    drop(survivor.client().revoke_token(joiner.name()).await);
    joiner.join_retrying(&survivor.token(joiner.name()).await).await;
    status_says(survivor, "The cluster is healthy").await;
}

#[tokio::test]
async fn a_restore_can_be_undone_after_a_recovery() {
    let mut cluster = TestCluster::start(3).await;
    let first = &cluster.members[0];
    let file = first.dir().join("empty.tar.gz").display().to_string();
    first.sql("CREATE TABLE t (a)").await;
    microctl(first, &["backup", &file]).await.done();
    first.sql("INSERT INTO t VALUES (1)").await;
    microctl(first, &["restore", &file]).await.done();
    recover_on_first(&mut cluster, &["c1"]).await;

    let survivor = &cluster.members[0];
    assert!(survivor.sql("SELECT a FROM t").await.is_empty());
    microctl(survivor, &["restore", "--undo"]).await.done();
    assert_eq!(survivor.sql("SELECT a FROM t").await.len(), 1);

    std::fs::remove_file(survivor.dir().join("database/state/replaced.done")).unwrap();
    let said = microctl(survivor, &["restore", "--undo"]).await.failed();
    assert!(said.contains("db_backup") && !said.contains("--target"), "{said}");
}
