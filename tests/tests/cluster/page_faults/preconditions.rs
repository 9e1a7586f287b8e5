//! Rebuilds and undos start only if they can finish with intact data.

use std::fs;
use std::os::unix::fs::MetadataExt;

use cluster_tests::machine::{Machine, Setting};
use cluster_tests::{Daemon, Fixtures, TestCluster, eventually, microctl, status_says};
use serde_json::json;

use super::{BALANCE, HEALTHY, NAMES, corrupt, metrics_have, with_rows};
use crate::cluster::corruption::{file, flip_log_bit};

async fn assert_rebuilt(cluster: &TestCluster, member: usize, times: u32) {
    metrics_have(&cluster.members[member], &format!("microcluster_rebuilds_total {times}")).await;
    cluster.settled(&NAMES).await;
    cluster.all_same(3).await;
}

/// Restarts a member on a disk that cannot read the first page of a table.
async fn restart_with_bad_sector(member: &mut Daemon, table: &str) -> Machine {
    assert!(member.stop().await.success());
    let (machine, state) = (Machine::under(member), file(&member.dir().join("database/state"), ".db"));
    let sql = "SELECT (rootpage - 1) * 4096 FROM sqlite_schema WHERE name = ?1";
    let offset = rusqlite::Connection::open(&state).unwrap().query_row(sql, [table], |row| row.get(0)).unwrap();
    machine.set(Setting::BadInode, state.metadata().unwrap().ino().cast_signed());
    machine.set(Setting::BadSector, offset);
    member.start_again().await;
    machine
}

#[tokio::test]
async fn a_member_keeps_its_vote_and_its_data_until_the_snapshot_fits() {
    let mut cluster = with_rows(3).await;
    corrupt(&mut cluster.members[2], b"balance1000", b"balance9000").await;
    let limits = cluster.members.iter().map(|member| member.dir().join("database/free-bytes")).collect::<Vec<_>>();
    // Enough for writes, and no more.
    limits.iter().for_each(|file| fs::write(file, (64 << 20).to_string()).unwrap());
    cluster.members[2].start_again().await;
    assert!(cluster.members[2].try_sql(BALANCE).await.is_err());
    status_says(&cluster.members[0], "it needs 1 MiB more free disk space").await;
    cluster.members[1].kill();
    let write = async || cluster.members[2].try_sql("REPLACE INTO users VALUES ('third')").await;
    eventually("the corrupt member votes and serves", write).await;
    cluster.members[1].start_again().await;
    fs::remove_file(&limits[2]).unwrap();
    status_says(&cluster.members[0], "1 MiB more free disk space for a snapshot").await;
    assert!(!cluster.members[2].dir().join("database.damaged").exists());
    limits[..2].iter().for_each(|file| fs::remove_file(file).unwrap());
    assert_rebuilt(&cluster, 2, 1).await;
}

#[tokio::test]
async fn an_unreadable_page_starts_a_rebuild_unless_all_members_have_one() {
    let (mut cluster, mut machines) = (with_rows(3).await, Vec::new());
    for member in &mut cluster.members {
        machines.push(restart_with_bad_sector(member, "t").await);
    }
    for member in &cluster.members {
        assert!(member.try_sql(BALANCE).await.is_err());
    }
    status_says(cluster.any(), "no member with a sound database leads").await;
    let leader = cluster.leader().await;
    let others = [(leader + 1) % 3, (leader + 2) % 3];
    others.iter().for_each(|other| machines[*other].set(Setting::BadSector, 0));
    eventually("the row is written", async || cluster.members[others[0]].try_sql("UPDATE t SET a = 1").await).await;
    assert_rebuilt(&cluster, leader, 1).await;
    assert!(others.iter().all(|other| !cluster.members[*other].dir().join("database.damaged").exists()));

    // A page that the start needs.
    restart_with_bad_sector(&mut cluster.members[others[0]], "microcluster_raft").await;
    assert_rebuilt(&cluster, others[0], 1).await;
}

#[tokio::test]
async fn verify_finds_a_corrupt_log_and_a_returned_turn_lets_its_rebuild_start() {
    let cluster = with_rows(3).await;
    let leader = cluster.leader().await;
    let (holder, victim) = (&cluster.members[(leader + 1) % 3], (leader + 2) % 3);
    let id = holder.sql(&format!("SELECT id FROM core_cluster_members WHERE name = '{}'", holder.name())).await;
    let ask = async |returns_turn: bool| {
        let request = json!({"member_id": id[0][0], "asks_for_turn": true, "returns_turn": returns_turn});
        let client = holder.tls_client(&holder.trust());
        let path = format!("/core/internal/cluster/{}/rebuild", holder.name());
        client.query::<serde_json::Value>(http::Method::POST, &path, request).await.unwrap();
    };
    ask(false).await;
    flip_log_bit(&cluster.members[victim].dir().join("database"));
    let verified = microctl(holder, &["cluster", "verify"]).await;
    assert!(verified.code != Some(0) && format!("{verified:?}").contains("the Raft log is corrupt"), "{verified:?}");
    status_says(holder, "is being rebuilt first").await;
    ask(true).await;
    assert_rebuilt(&cluster, victim, 1).await;
}

#[tokio::test]
async fn no_restore_or_undo_copies_a_corrupt_page() {
    let mut cluster = with_rows(1).await;
    let member = &mut cluster.members[0];
    let backup = member.dir().join("backup.tar.gz").display().to_string();
    microctl(member, &["backup", &backup]).await.done();
    corrupt(member, b"balance1000", b"balance9000").await;
    member.start_again().await;
    let state = file(&member.dir().join("database/state"), ".db").display().to_string();
    let rejected = microctl(member, &["restore", &state, "--yes"]).await.failed();
    assert!(rejected.contains("does not match its checksum"), "{rejected}");
    let restored = microctl(member, &["restore", &backup, "--yes"]).await;
    assert!(restored.stderr.contains("cannot be undone") && !restored.stderr.contains("--undo"), "{restored:?}");
    let rejected = microctl(member, &["restore", "--undo", "--yes"]).await.failed();
    assert!(rejected.contains("does not match its checksum"), "{rejected}");
    assert_eq!(member.sql(BALANCE).await, [[json!("balance1000")]]);
    status_says(member, HEALTHY).await;
}
