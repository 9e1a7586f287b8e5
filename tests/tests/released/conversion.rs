//! Clusters from before 0.1.13, which this version converts, or leaves to their old members.

use std::fs;
use std::path::Path;

use cluster_tests::{Daemon, Finished, TestCluster, Writers, binary, eventually, microctl};

use crate::released::manifest::{Released, ran_in_own_network};
use crate::released::programs::{VERSION_0_1_12, VERSION_0_1_13, released_program};

const WRITE: [&str; 2] = ["sql", "INSERT INTO texts VALUES ('written since')"];
const WAIT: [&str; 4] = ["cluster", "upgrade", "--wait", "50s"];
const COMPLETE: [&str; 5] = ["cluster", "upgrade", "--wait", "50s", "--check"];

#[tokio::test]
async fn a_majority_converts_the_cluster_and_the_third_member_follows() {
    if ran_in_own_network("conversion::a_majority_converts_the_cluster_and_the_third_member_follows") {
        return;
    }
    let mut released = Released::unpack("ac453d1").await;
    released.start(..2).await;
    released.run("c1", &COMPLETE);
    released.run("c2", &WRITE);
    released.start(2..).await;
    eventually("the third member has the write", async || {
        let rows = released.daemons[2].try_sql("SELECT 1 FROM texts('since')").await.map_err(|e| e.to_string())?;
        if rows.len() == 1 { Ok(()) } else { Err(format!("{rows:?}")) }
    })
    .await;
    released.run("c3", &COMPLETE);
    released.check_responses().await;
}

/// A power loss can take the write-ahead log, which holds the whole database of these states. Each member then applies
/// all entries of the released version again.
#[tokio::test]
async fn old_logs_replay_to_the_same_rows() {
    if ran_in_own_network("conversion::old_logs_replay_to_the_same_rows") {
        return;
    }
    for commit in ["38a733a", "ac453d1", "1267e06", "735678b"] {
        let mut released = Released::unpack(commit).await;
        for member in &released.daemons[..3] {
            fs::remove_file(member.dir().join("database/state/state-1.db-wal")).unwrap();
        }
        released.start(..).await;
        released.check_responses().await;
        assert_not_rebuilt(&released.daemons[0]).await;
    }
}

#[tokio::test]
#[ignore = "builds a released commit once, which takes minutes: run it by hand before a release"]
async fn members_that_meet_0_1_12_say_so_never_lead_and_can_go_back() {
    let (old, new) = (released_program(VERSION_0_1_12, "microclusterd", "microclusterd"), binary("microclusterd"));
    let mut cluster = cluster_of(&old).await;
    let versions = "SELECT schema_internal, sqlite_version, (SELECT group_concat(version) FROM core_schema)
                    FROM core_cluster_members";
    let before = cluster.members[2].sql(versions).await;

    // The second member gives the new version a majority.
    for index in 0..2 {
        restart_with(&mut cluster.members[index], &new).await;
        assert_blocked_by_c3(&cluster.members[index]).await;
        cluster.members[2].sql(WRITE[1]).await;
    }
    assert_eq!(cluster.leader().await, 2);
    assert_eq!(cluster.members[2].sql(versions).await, before);
    for member in &cluster.members[..2] {
        let log = member.log();
        let (_, since) = log.split_once("this member cannot serve: the cluster has not completed").expect(&log);
        assert!(!since.contains("is a candidate"), "{since}");
    }
    let joiner = Daemon::start("c4").await;
    let rejected = joiner.join(&cluster.members[2].token(joiner.name()).await).await.unwrap_err();
    assert!(rejected.to_string().contains("install the same version"), "{rejected}");

    // The new members elect a leader during a short outage of the old one, and then make way again.
    cluster.members[2].suspend().await;
    wait_for_leader(&cluster.members[0], &["c1", "c2"]).await;
    cluster.members[2].resume();
    wait_for_leader(&cluster.members[0], &["c3"]).await;
    cluster.members[2].sql(WRITE[1]).await;

    // The old version opens the files after a crash, and after a clean stop.
    cluster.members[0].kill();
    assert!(cluster.members[1].stop().await.success());
    cluster.members.iter_mut().for_each(|member| member.run_program(&old));
    cluster.start_all().await;
    for member in &cluster.members {
        member.sql(WRITE[1]).await;
    }
    assert_eq!(cluster.any().sql("SELECT count(*) FROM texts").await, [[6]]);
    cluster.all_same(3).await;
    assert_not_rebuilt(cluster.any()).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "builds a released commit once, which takes minutes: run it by hand before a release"]
async fn a_cluster_of_0_1_12_upgrades_through_a_completed_upgrade_to_0_1_13() {
    let [old, previous] =
        [VERSION_0_1_12, VERSION_0_1_13].map(|commit| released_program(commit, "microclusterd", "microclusterd"));
    let (mut cluster, new) = (cluster_of(&old).await, binary("microclusterd"));
    let mut writers = Writers::start(&cluster, 3).await;
    let upgrade = async |member: &mut Daemon, program: &Path| {
        restart_with(member, program).await;
        microctl(member, &WAIT).await.done();
    };
    for member in &mut cluster.members[1..] {
        upgrade(member, &previous).await;
    }
    // The last member must not skip 0.1.13.
    restart_with(&mut cluster.members[0], &new).await;
    assert_blocked_by_c3(&cluster.members[0]).await;
    upgrade(&mut cluster.members[0], &previous).await;
    microctl(cluster.any(), &COMPLETE).await.done();

    for member in &mut cluster.members {
        upgrade(member, &new).await;
        writers.advance(10).await;
    }
    microctl(cluster.any(), &COMPLETE).await.done();
    writers.stop_and_check(&cluster).await;
    cluster.all_same(3).await;
    assert_not_rebuilt(cluster.any()).await;
}

async fn cluster_of(program: &Path) -> TestCluster {
    let mut daemons = Vec::from(["c1", "c2", "c3"].map(Daemon::new));
    daemons.iter_mut().for_each(|daemon| daemon.run_program(program));
    let cluster = TestCluster::of(daemons).await;
    cluster.any().sql("CREATE TABLE texts (text)").await;
    cluster
}

/// Does not wait until the member is ready.
async fn restart_with(member: &mut Daemon, program: &Path) {
    assert!(member.stop().await.success());
    member.run_program(program);
    member.spawn();
}

async fn assert_blocked_by_c3(member: &Daemon) {
    for command in [&WAIT[..], &WRITE, &["users", "list"], &["status"]] {
        let Finished { code, stdout, stderr, .. } = microctl(member, command).await;
        let output = (stdout + &stderr).split_whitespace().collect::<Vec<_>>().join(" ");
        let has_advice = output.contains("c3. For an upgrade with downtime");
        // `status` succeeds, because the cluster is available.
        assert!(has_advice && (code == Some(0)) == (command == ["status"]), "{command:?}: {output}");
    }
}

async fn wait_for_leader(observer: &Daemon, names: &[&str]) {
    eventually(&format!("one of {names:?} leads"), async || {
        let leader = observer.status().await.map_err(|e| e.to_string())?.leader.map(|leader| leader.name);
        if leader.as_ref().is_some_and(|name| names.contains(&name.as_str())) {
            Ok(())
        } else {
            Err(format!("{leader:?}"))
        }
    })
    .await;
}

/// A rebuilt member has a new ID.
async fn assert_not_rebuilt(member: &Daemon) {
    assert_eq!(member.sql("SELECT id FROM core_cluster_members ORDER BY id").await, [[1], [2], [3]]);
}
