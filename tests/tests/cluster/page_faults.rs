//! Pages that change on disk: no client sees them, the cluster repairs them, and operators are told.

mod preconditions;
mod search;
mod ways_out;

use std::fs;

use cluster_tests::{Daemon, TestCluster, eventually, microctl, status_says};
use serde_json::json;

use crate::cluster::corruption::{file, forget_checksums};

const HEALTHY: &str = "The cluster is healthy.";
const NAMES: [&str; 3] = ["c1", "c2", "c3"];
const BALANCE: &str = "SELECT a FROM t";

async fn with_rows(count: usize) -> TestCluster {
    let cluster = TestCluster::start(count).await;
    cluster.settled(&NAMES[..count]).await;
    let rows = "CREATE TABLE t (a); INSERT INTO t VALUES ('balance' || 1000);
        CREATE TABLE users (email UNIQUE); INSERT INTO users VALUES ('first'), ('second')";
    cluster.any().sql(rows).await;
    cluster.replicas_agree().await;
    cluster
}

/// Stops a member, and replaces bytes in its database file.
async fn corrupt(member: &mut Daemon, old: &[u8], new: &[u8]) {
    let state = file(&member.dir().join("database/state"), ".db");
    assert!(member.stop().await.success());
    // A shutdown during a read leaves the write-ahead log, which would hide the change.
    for _ in 0..5 {
        if state.with_extension("db-wal").exists() {
            member.spawn();
            eventually("the member starts", async || member.sql_local(BALANCE).await).await;
            assert!(member.stop().await.success());
        }
    }
    assert!(!state.with_extension("db-wal").exists(), "each shutdown has left the write-ahead log");
    let mut bytes = fs::read(&state).unwrap();
    let offset = bytes.windows(old.len()).position(|window| window == old).unwrap();
    bytes[offset..][..new.len()].copy_from_slice(new);
    fs::write(state, bytes).unwrap();
}

/// Does what an operator does with `sqlite3`. After a kill, that deletes the write-ahead log.
fn read_from_outside(member: &Daemon) {
    let state = rusqlite::Connection::open(file(&member.dir().join("database/state"), ".db")).unwrap();
    drop(state.execute_batch("PRAGMA integrity_check"));
}

async fn metrics_have(member: &Daemon, series: &str) {
    eventually(series, async || {
        let metrics = member.client().metrics().await.map_err(|error| error.to_string())?;
        if metrics.contains(series) { Ok(()) } else { Err(metrics) }
    })
    .await;
}

async fn assert_no_replaced_file_is_open(member: &Daemon) {
    eventually("no replaced file is open", async || {
        let links = fs::read_dir(format!("/proc/{}/fd", member.process_id())).unwrap();
        let mut files = links.filter_map(|link| Some(link.ok()?.path().read_link().ok()?.display().to_string()));
        let is_replaced = |file: &String| {
            file.contains("database.damaged") || file.contains("/database/") && file.ends_with("(deleted)")
        };
        files.find(is_replaced).map_or(Ok(()), Err)
    })
    .await;
}

#[tokio::test]
async fn one_sound_member_repairs_the_others_in_turn() {
    let (mut cluster, volume) = (with_rows(3).await, tempfile::tempdir().unwrap());
    corrupt(&mut cluster.members[0], b"balance1000", b"balance9000").await;
    // An index that was corrupt before it had checksums: a key, followed by its rowid.
    corrupt(&mut cluster.members[1], b"second\x02", b"secone\x02").await;
    forget_checksums(&cluster.members[1]);
    let database = cluster.members[0].dir().join("database");
    crate::cluster::corruption::cp(&database, volume.path());
    fs::remove_dir_all(&database).unwrap();
    std::os::unix::fs::symlink(volume.path(), &database).unwrap();
    cluster.members[..2].iter_mut().for_each(Daemon::spawn);
    for member in &cluster.members[..2] {
        assert_eq!(eventually("it reads", async || member.try_sql(BALANCE).await).await, [[json!("balance1000")]]);
        metrics_have(member, "microcluster_rebuilds_total 1").await;
    }
    cluster.settled(&NAMES).await;
    cluster.all_same(3).await;
    let events = microctl(&cluster.members[2], &["events"]).await.done();
    let steps: Vec<_> = events.lines().filter(|line| line.contains("rebuilt") || line.contains("new copy")).collect();
    assert!(steps.len() == 4 && steps[1].contains("new copy"), "{events}");
    assert!(events.contains("c1 is being rebuilt: page") && events.contains("c2 is being rebuilt: index"), "{events}");
    assert!(database.is_symlink() && volume.path().join("database.damaged/state").exists());
    for member in &cluster.members {
        assert_no_replaced_file_is_open(member).await;
    }
}

#[tokio::test]
async fn without_a_sound_member_all_keep_serving_until_one_is_salvaged() {
    let mut cluster = with_rows(3).await;
    for member in &mut cluster.members {
        corrupt(member, b"balance1000", b"balance9000").await;
    }
    cluster.start_all().await;
    for member in &cluster.members {
        assert!(member.try_sql(BALANCE).await.is_err());
    }
    status_says(cluster.any(), "run there: microctl cluster salvage").await;
    metrics_have(cluster.any(), "microcluster_problems{kind=\"corrupt\"}").await;
    for member in &cluster.members {
        eventually("other tables work", async || member.try_sql("REPLACE INTO users VALUES ('third')").await).await;
        assert!(!member.dir().join("database.damaged").exists());
    }
    let chosen = &mut cluster.members[1];
    assert!(chosen.stop().await.success());
    let asked = microctl(chosen, &["cluster", "salvage"]).await;
    assert!(asked.stdout.contains("wrong values: t\n") && asked.stderr.contains("--yes"), "{asked:?}");
    microctl(chosen, &["cluster", "salvage", "--yes"]).await.done();
    chosen.start_again().await;
    status_says(chosen, HEALTHY).await;
    cluster.settled(&NAMES).await;
    for member in &cluster.members {
        assert_eq!(member.sql(BALANCE).await, [[json!("balance9000")]]);
    }
    cluster.all_same(3).await;
}

#[tokio::test]
async fn a_corrupt_member_keeps_its_good_backup_and_a_restore_repairs_it() {
    let mut cluster = with_rows(1).await;
    let member = &mut cluster.members[0];
    assert!(member.stop().await.success());
    member.arguments(["--backup-every", "1s", "--backup-keep", "1"]);
    member.start_again().await;
    eventually("a backup is made", async || member.log().contains("made a backup").then_some(()).ok_or("none")).await;
    // The header of an index page with two keys.
    corrupt(member, b"\x0a\x00\x00\x00\x02\x0f\xec", &[0; 7]).await;
    forget_checksums(member);
    let good = file(&member.dir().join("backups"), ".tar.gz");
    member.start_again().await;
    status_says(member, "Backups on c1 are failing").await;
    assert_eq!(file(&member.dir().join("backups"), ".tar.gz"), good);

    let rescued = member.dir().join("rescued.tar.gz");
    microctl(member, &["backup", "--local", rescued.to_str().unwrap()]).await.done();
    let restored = microctl(member, &["restore", rescued.to_str().unwrap(), "--yes"]).await;
    assert!(restored.stderr.contains("indexes were rebuilt"), "{restored:?}");
    status_says(member, HEALTHY).await;
    assert_eq!(member.sql("SELECT rowid FROM users WHERE email = 'second'").await, [[json!(2)]]);
    assert_no_replaced_file_is_open(member).await;
}

#[tokio::test]
async fn members_that_all_lose_their_files_rebuild_nobody() {
    let cluster = with_rows(3).await;
    // While the members are suspended, because one that had its files would be right to rebuild the others.
    let rename = async |from: &str, to: &str| {
        for member in &cluster.members {
            member.suspend().await;
            fs::rename(member.dir().join(from), member.dir().join(to)).unwrap();
        }
        cluster.members.iter().for_each(Daemon::resume);
    };
    rename("database", "away").await;
    for member in &cluster.members {
        let waits = async || member.log().contains("rebuild of this member has to wait").then_some(()).ok_or("no");
        eventually("the member has asked for its rebuild", waits).await;
    }
    rename("away", "database").await;
    status_says(cluster.any(), HEALTHY).await;
    assert!(cluster.members.iter().all(|member| !member.log().contains("readmitting")));
}

#[tokio::test]
async fn an_unusable_file_is_regenerated_or_its_error_names_the_remedy() {
    let mut cluster = TestCluster::start(1).await;
    let member = &mut cluster.members[0];
    assert!(member.stop().await.success());
    for (name, remedy) in [("daemon.yaml", "delete it"), ("cluster.crt", "delete it"), ("server.key", "Copy server_")] {
        let (path, before) = (member.dir().join(name), member.read(name));
        fs::write(&path, "{").unwrap();
        let log = member.fail_to_start().await;
        assert!(log.lines().last().unwrap().contains(remedy), "{name}: {log}");
        fs::write(path, before).unwrap();
    }
    fs::write(member.dir().join("daemon.yaml"), "").unwrap();
    fs::write(member.dir().join("cluster.key"), [0; 200]).unwrap();
    member.start_again().await;
    assert_eq!(member.member_names().await.unwrap(), ["c1"]);
}
