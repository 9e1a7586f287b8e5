//! Last survivors that cannot be recovered, and the next steps that they name.

use std::fs;

use cluster_tests::machine::Machine;
use cluster_tests::{Daemon, TestCluster, eventually, microctl, microctl_with, status_says};
use serde_json::json;

use super::voters;
use crate::cluster::corruption::cp;

#[tokio::test]
async fn a_survivor_without_a_restore_file_names_steps_that_work() {
    let mut cluster = TestCluster::start(2).await;
    let folder = tempfile::tempdir().unwrap();
    let [script, backup] = ["new.sql", "old.tar.gz"].map(|name| folder.path().join(name).display().to_string());
    fs::write(&script, "CREATE TABLE t (a); INSERT INTO t VALUES ('restored');").unwrap();
    cluster.members[1].sql("CREATE TABLE t (a); INSERT INTO t VALUES ('old')").await;
    let survivor = &mut cluster.members[1];
    let (state, earlier) = (survivor.dir().join("database/state"), survivor.dir().join("earlier"));
    assert!(survivor.stop().await.success());
    fs::create_dir(&earlier).unwrap();
    for file in fs::read_dir(&state).unwrap().map(Result::unwrap) {
        fs::copy(file.path(), earlier.join(file.file_name())).unwrap();
    }
    survivor.start_again().await;
    cluster.settled(&["c1", "c2"]).await;
    microctl(&cluster.members[0], &["restore", &script, "--yes"]).await.done();
    assert_eq!(cluster.members[1].sql("SELECT a FROM t").await, [[json!("restored")]]);
    cluster.members.iter_mut().for_each(Daemon::kill);
    // The log has the entry of the restore, but the state has neither its result nor its file.
    fs::remove_dir_all(&state).unwrap();
    fs::rename(earlier, state).unwrap();

    let survivor = &mut cluster.members[1];
    let error = microctl_with(survivor, &["cluster", "edit"], &voters(survivor, &["c2"]).await).await.failed();
    assert!(error.contains("it lacks the restore and all later writes"), "{error}");
    survivor.spawn();
    status_says(survivor, "no quorum").await;
    let address = survivor.address().to_string();
    let commands: Vec<&str> = error.split("`microctl ").skip(1).map(|rest| rest.split('`').next().unwrap()).collect();
    assert_eq!(commands.len(), 3, "{error}");
    for command in commands {
        let command = command.replace("NAME", "c2").replace("ADDRESS", &address).replace("FILE", &backup);
        microctl(survivor, &command.split(' ').collect::<Vec<_>>()).await.done();
    }
    assert_eq!(survivor.sql("SELECT a FROM t").await, [[json!("old")]]);
}

#[tokio::test]
async fn a_survivor_in_the_middle_of_its_rebuild_says_so() {
    let mut cluster = TestCluster::of(["c1", "c2", "c3"].map(Daemon::steppable).into()).await;
    let rebuilt = &mut cluster.members[2];
    rebuilt.kill();
    fs::remove_dir_all(rebuilt.dir().join("database/log")).unwrap();
    rebuilt.hold_at("confirmed");
    rebuilt.spawn();
    eventually("it has a new database", async || rebuilt.is_held().then_some(()).ok_or("it runs")).await;
    cluster.members.iter_mut().for_each(Daemon::kill);
    let rebuilt = &mut cluster.members[2];
    rebuilt.release();
    rebuilt.spawn();
    let status = status_says(rebuilt, "its rebuild has not finished").await;
    assert!(status.contains("a majority of the voters") && status.contains("from a backup"), "{status}");
    assert!(rebuilt.dir().join("database.damaged").exists());
}

/// Otherwise the leader could reject the voter without which it has no quorum.
#[tokio::test]
async fn a_leader_still_knows_a_new_voter_after_a_power_loss() {
    let mut leader = Daemon::new("c1");
    let machine = Machine::under(&mut leader);
    machine.expect_power_loss();
    leader.start_again().await;
    leader.bootstrap().await;
    let mut joiner = Daemon::new("c2");
    joiner.start_again().await;
    joiner.join_retrying(&leader.token(joiner.name()).await).await;
    // The first join syncs the state anyway, because it compacts the log.
    leader.remove(joiner.name()).await;
    joiner.wait_uninitialised().await;
    joiner.rename("c3");
    joiner.join_retrying(&leader.token(joiner.name()).await).await;
    leader.kill();
    joiner.kill();
    assert!(machine.lose_unsynced_writes(&leader), "the confirmation of the join is not synced");
    leader.spawn();
    let names = async || leader.sql_local("SELECT name FROM core_cluster_members ORDER BY name").await;
    assert_eq!(eventually("the member serves its replica", names).await, [["c1"], ["c3"]]);
}

#[tokio::test]
async fn a_voter_that_only_the_log_knows_is_named_before_a_recovery() {
    let mut cluster = TestCluster::start(1).await;
    let state = cluster.members[0].dir().join("database/state");
    let earlier = tempfile::tempdir().unwrap();
    assert!(cluster.members[0].stop().await.success());
    cp(&state, earlier.path());
    cluster.members[0].start_again().await;
    cluster.add("c2").await;
    cluster.settled(&["c1", "c2"]).await;
    cluster.members.iter_mut().for_each(Daemon::kill);
    // As after a power loss, the log has the join, but the state does not.
    fs::remove_dir_all(&state).unwrap();
    fs::create_dir(&state).unwrap();
    cp(earlier.path(), &state);
    cluster.members[0].spawn();
    status_says(&cluster.members[0], "Start the daemons on: c2").await;
}
