//! The restart gate, `shutdown --require-quorum`, `status` and the metrics agree on which voters count.

use std::path::PathBuf;

use cluster_tests::evolving::{Function, Release};
use cluster_tests::machine::{Fault, Machine, Plan};
use cluster_tests::{Daemon, Finished, TestCluster, eventually, microctl, status_says};

use super::{assert_has, cluster_of};

const SCRIPTS: [&str; 2] = ["CREATE TABLE t (a)", "CREATE TABLE tags (a)"];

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

/// Returns the file whose removal frees the disk.
async fn fill_disk_of_c3(cluster: &mut TestCluster) -> PathBuf {
    cluster.members[2].expect_faults();
    let free_bytes = cluster.members[2].dir().join("database/free-bytes");
    std::fs::write(&free_bytes, "1000").unwrap();
    eventually("c3 notices its full disk", async || {
        cluster.members[0].try_sql("CREATE TABLE IF NOT EXISTS t (a); INSERT INTO t VALUES (1)").await.ok();
        let metrics = cluster.members[2].client().metrics().await.unwrap();
        metrics.contains("microcluster_disk_full 2").then_some(()).ok_or("it has space")
    })
    .await;
    free_bytes
}

#[tokio::test]
async fn a_dead_voter_or_a_full_disk_closes_the_gate() {
    let mut cluster = TestCluster::start(3).await;
    gate(&cluster.members[1], "50s").await.done();
    let free_bytes = fill_disk_of_c3(&mut cluster).await;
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

#[tokio::test]
async fn a_read_only_voter_does_not_count_and_status_agrees_with_an_open_gate() {
    let mut daemons = ["c1", "c2", "c3"].map(Daemon::new);
    daemons[2].expect_faults();
    let disk = Machine::under(&mut daemons[2]);
    let mut cluster = TestCluster::of(daemons.into()).await;
    microctl(cluster.any(), &["cluster", "leader", "c1"]).await.done();
    let status = async |cluster: &TestCluster| microctl(&cluster.members[0], &["status"]).await.stdout;

    disk.inject(Plan { fault: Fault::READ_ONLY, skip: 0, is_lasting: true, includes_database: true });
    cluster.members[0].sql("CREATE TABLE t (a)").await;
    let reason = "c3 cannot write its Raft log: Read-only";
    // The majority has acknowledged the write, but c3 may not have received it yet.
    eventually("c3 has failed to store the write", async || {
        let report = cluster.members[1].client().upgrade_report().await.map_err(|error| error.to_string())?;
        let risks = report.quorum_risks.unwrap_or_default().join(", ");
        if risks.contains(reason) { Ok(()) } else { Err(risks) }
    })
    .await;
    assert_no_failure_is_tolerated(&cluster, reason).await;
    disk.repair();
    gate(&cluster.members[1], "50s").await.done();
    assert_has(&status(&cluster).await, &["Any 1 member can fail"]);

    // The leader's and c2's periodic probes of c3 fail, and are still the latest ones when the gate opens.
    cluster.members[2].kill();
    status_says(&cluster.members[0], "c3 is unreachable").await;
    cluster.members[2].spawn();
    gate(&cluster.members[2], "50s").await.done();
    assert_has(&status(&cluster).await, &["Any 1 member can fail"]);
}

#[tokio::test]
async fn a_diverged_voter_closes_the_gate_until_it_is_rebuilt_but_may_restart() {
    let old = Release { functions: [("f".to_owned(), Function::default())].into(), ..Release::of(&SCRIPTS[..1]) };
    let mut daemons = ["c1", "c2", "c3"].map(Daemon::new);
    daemons.iter_mut().for_each(|daemon| old.install(daemon));
    daemons[2].expect_faults();
    let mut cluster = TestCluster::of(daemons.into()).await;
    assert!(cluster.members[2].stop().await.success());
    cluster.members[0].sql("INSERT INTO t VALUES (f(1))").await;

    // The new release drops the function. Its member has space for log entries, but not for a rebuild.
    let free_bytes = cluster.members[2].dir().join("database/free-bytes");
    std::fs::write(&free_bytes, (48 << 20).to_string()).unwrap();
    Release { version: 1, ..Release::of(&SCRIPTS) }.install(&mut cluster.members[2]);
    cluster.members[2].spawn();
    status_says(&cluster.members[0], "The data of c3 has diverged").await;
    let reason = "c3 has diverged and waits for its rebuild";
    assert_has(&gate(&cluster.members[2], "1s").await.failed(), &["The data of c3 has diverged", "--force"]);
    assert_no_failure_is_tolerated(&cluster, reason).await;

    let diverged = &mut cluster.members[2];
    microctl(diverged, &["shutdown", "--require-quorum"]).await.done();
    assert!(diverged.ended().await.success());
    std::fs::remove_file(free_bytes).unwrap();
    diverged.spawn();
    gate(diverged, "50s").await.done();
    assert!(diverged.dir().join("database.damaged").exists(), "the gate has opened before the rebuild");
    assert_has(&microctl(diverged, &["status"]).await.stdout, &["Any 1 member can fail"]);
}

#[tokio::test]
async fn the_gate_opens_for_an_unfit_voter_only_if_it_is_the_last_to_upgrade() {
    let mut daemons = ["c1", "c2", "c3"].map(Daemon::new);
    daemons.iter_mut().for_each(|daemon| Release::of(&SCRIPTS[..1]).install(daemon));
    let mut cluster = TestCluster::of(daemons.into()).await;
    for (member, opens) in [(0, false), (1, true)] {
        let upgraded = &mut cluster.members[member];
        assert!(upgraded.stop().await.success());
        Release { version: 1, serves_older_schemas: true, ..Release::of(&SCRIPTS) }.install(upgraded);
        upgraded.spawn();
        gate(upgraded, "50s").await.done();
        let free_bytes = fill_disk_of_c3(&mut cluster).await;
        let upgraded = &cluster.members[member];
        if opens {
            assert_has(&gate(upgraded, "20s").await.done(), &["Next: install the new version on c3"]);
        } else {
            assert_has(&gate(upgraded, "1s").await.failed(), &["c3 has a full disk"]);
            std::fs::remove_file(free_bytes).unwrap();
            gate(upgraded, "50s").await.done();
        }
    }
}
