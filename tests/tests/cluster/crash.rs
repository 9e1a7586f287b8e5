//! `kill -9` of individual members and of the whole cluster while clients write.

use std::time::Duration;

use cluster_tests::{Daemon, TestCluster, Writers, eventually, microctl};
use microcluster_client::Role;
use serde_json::json;

/// How soon after the death of the leader every client must have written again, with default
/// settings. The shortest of several rounds counts, because a busy machine delays single rounds.
const RECOVERY_MAX: Duration = Duration::from_secs(3);
/// Writers in a test, spread over the members.
const WRITERS: usize = 6;
const ROUNDS: u32 = 3;

#[tokio::test]
async fn no_acknowledged_write_is_lost_when_the_leader_is_killed() {
    let mut cluster = TestCluster::start(3).await;
    let mut writers = Writers::start(&cluster, WRITERS).await;
    writers.advance(20).await;
    let mut shortest = Duration::MAX;
    for round in 1..=ROUNDS {
        let leader = cluster.leader().await;
        cluster.members[leader].kill();
        let recovery = writers.recovery().await;
        println!("round {round}: every client writes again after {recovery:?}");
        shortest = shortest.min(recovery);
        writers.advance(20).await;
        cluster.members[leader].start_again().await;
        writers.advance(20).await;
    }
    assert!(shortest <= RECOVERY_MAX, "the first write after a crash took {shortest:?}");
    writers.stop_and_check(&cluster).await;
    cluster.settled(&["c1", "c2", "c3"]).await;
    cluster.replicas_agree().await;
}

#[tokio::test]
async fn a_killed_follower_catches_up_after_its_restart() {
    let mut cluster = TestCluster::start(3).await;
    let mut writers = Writers::start(&cluster, WRITERS).await;
    writers.advance(20).await;
    let mut shortest = Duration::MAX;
    for _ in 0..ROUNDS {
        let follower = cluster.follower().await;
        cluster.members[follower].kill();
        shortest = shortest.min(writers.recovery().await);
        writers.advance(50).await;
        cluster.members[follower].start_again().await;
        writers.advance(50).await;
    }
    assert!(shortest <= RECOVERY_MAX, "the first write after a crash took {shortest:?}");
    writers.stop_and_check(&cluster).await;
    cluster.replicas_agree().await;
}

#[tokio::test]
async fn no_acknowledged_write_is_lost_when_all_members_are_killed() {
    let mut cluster = TestCluster::start(3).await;
    let mut writers = Writers::start(&cluster, WRITERS).await;
    writers.advance(30).await;
    cluster.members.iter_mut().for_each(Daemon::kill);
    cluster.start_all().await;
    writers.advance(20).await;
    writers.stop_and_check(&cluster).await;
    cluster.settled(&["c1", "c2", "c3"]).await;
    cluster.replicas_agree().await;
}

/// A suspended leader, as in a long pause of its machine, is replaced. After it resumes it must not
/// respond to reads from its old state.
#[tokio::test]
async fn a_resumed_leader_reads_what_its_successor_wrote() {
    let cluster = TestCluster::start(3).await;
    cluster.members[0].sql("CREATE TABLE t (round INTEGER PRIMARY KEY)").await;
    for round in 1..=4 {
        let old = cluster.leader().await;
        cluster.members[old].suspend().await;
        let other = &cluster.members[(old + 1) % 3];
        // A write may fail with a known or an unknown outcome. The primary key makes it idempotent.
        eventually("the others write without the old leader", async || {
            other.try_sql(&format!("INSERT INTO t VALUES ({round}) ON CONFLICT DO NOTHING")).await
        })
        .await;
        cluster.members[old].resume();
        let read =
            eventually("the old leader reads", async || cluster.members[old].try_sql("SELECT max(round) FROM t").await)
                .await;
        assert_eq!(read, [[json!(round)]], "the read returned an old state");
    }
    cluster.replicas_agree().await;
}

/// Without a quorum a write fails before its timeout and names the cause; local reads still work.
#[tokio::test]
async fn without_a_quorum_writes_fail_and_local_reads_work() {
    let mut cluster = TestCluster::start(3).await;
    cluster.members[0].sql("CREATE TABLE t (a); INSERT INTO t VALUES (1)").await;
    let last = cluster.follower().await;
    // A linearizable read makes the follower apply the row first.
    assert_eq!(cluster.members[last].sql("SELECT a FROM t").await.len(), 1);
    for index in (0..3).filter(|index| *index != last) {
        cluster.members[index].kill();
    }
    let error = cluster.members[last].try_sql("INSERT INTO t VALUES (2)").await.unwrap_err();
    assert_eq!(error.code(), Some(503), "{error}");
    assert!(error.retry_after().is_some() && error.to_string().contains("quorum"), "{error:?}");
    assert_eq!(cluster.members[last].sql_local("SELECT a FROM t").await.unwrap().len(), 1);
    for (query, expected) in [("SELECT a FROM t", "1\n"), (".schema t", "CREATE TABLE t (a)")] {
        let printed = microctl(&cluster.members[last], &["sql", "--local", "-f", "csv", query]).await.done();
        assert!(printed.contains(expected), "{printed}");
    }
    for index in (0..3).filter(|index| *index != last) {
        cluster.members[index].start_again().await;
    }
    cluster.settled(&["c1", "c2", "c3"]).await;
    assert_eq!(cluster.any().sql("SELECT a FROM t").await.len(), 1, "the refused write was applied");
}

/// The trust store on disk is a cache. A member rebuilds damaged and missing files from the log.
#[tokio::test]
async fn the_trust_store_is_rebuilt_from_the_log() {
    let mut cluster = TestCluster::start(3).await;
    let names = ["c1", "c2", "c3"];
    cluster.settled(&names).await;
    let files = |member: &Daemon| {
        let files = std::fs::read_dir(member.dir().join("truststore")).unwrap().map(|file| file.unwrap().path());
        let mut files: Vec<_> = files.map(|path| (path.clone(), std::fs::read(path).unwrap())).collect();
        files.sort();
        files
    };
    let stopped = cluster.follower().await;
    eventually("the trust store lists all members", async || {
        let found = files(&cluster.members[stopped]);
        let found: Vec<_> = found.iter().filter_map(|(path, _)| path.file_name()?.to_str()).collect();
        (found == ["c1.yaml", "c2.yaml", "c3.yaml"]).then_some(()).ok_or_else(|| format!("{found:?}"))
    })
    .await;
    let whole = files(&cluster.members[stopped]);
    // Which files are damaged, and which are deleted.
    for (garbage, deleted) in [(vec![0], vec![1, 2]), (vec![0, 1, 2], vec![]), (vec![], vec![0, 1, 2])] {
        cluster.members[stopped].stop().await;
        for index in garbage {
            std::fs::write(&whole[index].0, [0xff, 0, b'{']).unwrap();
        }
        for index in deleted {
            std::fs::remove_file(&whole[index].0).unwrap();
        }
        let member = &mut cluster.members[stopped];
        std::fs::write(member.dir().join("truststore/stray.yaml"), "name: x").unwrap();
        member.start_again().await;
        cluster.settled(&names).await;
        let member = &cluster.members[stopped];
        eventually("the trust store is as before", async || (files(member) == whole).then_some(()).ok_or("it differs"))
            .await;
        member.sql("SELECT 1").await;
    }
}

/// In a cluster of four, the member without a vote replaces a removed voter.
#[tokio::test]
async fn a_stand_by_replaces_a_removed_voter() {
    let mut cluster = TestCluster::start(4).await;
    let roles = |members: &[microcluster_client::Member]| members.iter().map(|m| m.role).collect::<Vec<_>>();
    let members = cluster.members[0].members().await.unwrap();
    assert_eq!(roles(&members), [Role::Voter, Role::Voter, Role::Voter, Role::StandBy]);
    let leader = cluster.leader().await;
    let victim = (0..3).find(|index| *index != leader).unwrap();
    cluster.members[victim].kill();
    let name = cluster.members[victim].name().clone();
    let error = cluster.members[3].client().remove_cluster_member(&name, false).await.unwrap_err();
    assert!(error.to_string().contains("--force"), "{error}");
    cluster.members[3].client().remove_cluster_member(&name, true).await.unwrap();
    cluster.members.remove(victim);
    let left: Vec<_> = cluster.members.iter().map(|member| member.name().to_string()).collect();
    cluster.settled(&left.iter().map(String::as_str).collect::<Vec<_>>()).await;
}
