//! Produces each storage problem, follows the advice of `status` or of the error, and ends with a healthy cluster. The
//! remedies for full and unresponsive disks are also in `full_disk` and `shortage`.

use std::assert_matches;
use std::fs;
use std::time::Duration;

use cluster_tests::machine::{Fault, Machine, Plan};
use cluster_tests::{Daemon, TestCluster, eventually, microctl, microctl_with, status_says};
use microcluster_client::{Error, SqlRequest};
use serde_json::json;

use crate::cluster::corruption::{copy, restore};

const HEALTHY: &str = "The cluster is healthy.";
const COUNT: &str = "SELECT count(*) FROM t";
const CONTENTS: &str = "SELECT count(*), sum(length(a)) FROM logs";

fn set_free(daemon: &Daemon, mib: u64) {
    fs::write(daemon.dir().join("database/free-bytes"), (mib << 20).to_string()).unwrap();
}

fn free_space(daemon: &Daemon) {
    fs::remove_file(daemon.dir().join("database/free-bytes")).unwrap();
}

/// Deletes the database of a running daemon. The rename keeps the daemon from adding a file during the deletion.
fn lose_database(daemon: &Daemon) {
    let lost = daemon.dir().with_file_name("lost");
    fs::rename(daemon.dir().join("database"), &lost).unwrap();
    fs::remove_dir_all(lost).unwrap();
}

/// Repeats a command that is rejected while a member is slow to respond.
async fn until_done(daemon: &Daemon, arguments: &[&str]) {
    eventually(&arguments.join(" "), async || {
        let finished = microctl(daemon, arguments).await;
        if finished.code == Some(0) { Ok(()) } else { Err(finished.stderr) }
    })
    .await;
}

async fn with_a_row(daemons: Vec<Daemon>) -> TestCluster {
    let cluster = TestCluster::of(daemons).await;
    cluster.any().sql("CREATE TABLE t (a); INSERT INTO t VALUES (1)").await;
    cluster.replicas_agree().await;
    cluster
}

fn daemons(count: usize) -> Vec<Daemon> {
    (1..=count).map(|number| Daemon::new(&format!("c{number}"))).collect()
}

#[tokio::test]
async fn a_full_member_is_backed_up_and_accepts_writes_after_a_deletion() {
    let cluster = with_a_row(daemons(1)).await;
    let (daemon, volume) = (cluster.any(), tempfile::tempdir().unwrap());
    daemon.sql("CREATE TABLE logs (a)").await;
    for _ in 0..3 {
        daemon.sql("INSERT INTO logs VALUES (zeroblob(8000000))").await;
    }
    set_free(daemon, 500);
    status_says(daemon, "The disk of c1 is nearly full").await;
    set_free(daemon, 100);
    // More than all rows so far. A smaller write may fit into the part of the write-ahead log that they have left.
    let large = format!("INSERT INTO logs VALUES {}", ["(zeroblob(8000000))"; 4].join(", "));
    let error = daemon.try_sql(&large).await.unwrap_err();
    assert_matches!(error, Error::Status { code: 507, .. }, "{error}");
    assert!(error.to_string().contains("split the request"), "{error}");
    for _ in 0..8 {
        daemon.sql("INSERT INTO logs VALUES (zeroblob(500000))").await;
    }
    let contents = daemon.sql(CONTENTS).await;

    set_free(daemon, 63);
    let error = eventually("a small write is rejected", async || match daemon.try_sql("UPDATE t SET a = 1").await {
        Err(error @ Error::Status { code: 507, .. }) => Ok(error.to_string()),
        other => Err(format!("{other:?}")),
    })
    .await;
    assert!(error.contains("or delete rows"), "{error}");
    let backup = volume.path().join("full.tar.gz");
    let backup = backup.to_str().unwrap();
    microctl(daemon, &["backup", backup]).await.done();
    assert!(microctl(daemon, &["restore", backup, "--yes"]).await.failed().contains("disk space"));
    // Too little without free pages. Those of one row start no vacuum, which would add nothing to the simulated space.
    set_free(daemon, 78);
    daemon.sql("BEGIN; WITH old AS (SELECT min(rowid) FROM logs) DELETE FROM logs WHERE rowid IN old; COMMIT").await;
    eventually("the member accepts writes", async || daemon.try_sql("UPDATE t SET a = 2").await).await;
    daemon.sql("DELETE FROM logs").await;
    eventually("a vacuum frees the space", async || {
        let pages = daemon.sql("PRAGMA page_count").await[0][0].as_u64().unwrap();
        if pages < 1_000 { Ok(()) } else { Err(pages) }
    })
    .await;

    free_space(daemon);
    status_says(daemon, HEALTHY).await;
    microctl(daemon, &["restore", backup, "--yes"]).await.done();
    assert_eq!(daemon.sql(CONTENTS).await, contents);
}

#[tokio::test]
async fn a_joiner_and_a_restore_succeed_once_their_disks_have_space() {
    let mut cluster = with_a_row(daemons(1)).await;
    // The joiner needs a snapshot once the start of the log is gone.
    let segments = fs::read_dir(cluster.any().dir().join("database/log")).unwrap().map(|file| file.unwrap().path());
    let oldest = segments.filter(|path| path.extension() == Some("log".as_ref())).min().unwrap();
    let large = format!("UPDATE t SET a = length('{}')", "x".repeat(2 << 20));
    // Compaction starts at 32 MiB. On a busy machine, these writes would use up the deadline of the wait.
    for _ in 0..16 {
        cluster.any().sql(&large).await;
    }
    eventually("the log is compacted", async || {
        cluster.any().sql(&large).await;
        if oldest.exists() { Err(oldest.display()) } else { Ok(()) }
    })
    .await;
    let mut joiner = Daemon::new("c2");
    let disk = Machine::under(&mut joiner);
    joiner.start_again().await;
    let token = cluster.any().token(joiner.name()).await;
    fs::create_dir(joiner.dir().join("database")).unwrap();
    set_free(&joiner, 30);
    let follow = async {
        status_says(cluster.any(), "- c2 cannot receive a snapshot: not enough disk space").await;
        free_space(&joiner);
    };
    tokio::join!(joiner.join(&token), follow).0.unwrap();
    cluster.members.push(joiner);
    let (first, volume) = (&cluster.members[0], tempfile::tempdir().unwrap());
    status_says(first, HEALTHY).await;

    let backup = volume.path().join("backup.tar.gz");
    let restore = ["restore", backup.to_str().unwrap(), "--yes"];
    microctl(first, &["backup", restore[1]]).await.done();
    until_done(first, &["cluster", "leader", "c2"]).await;
    disk.inject(Plan { fault: Fault::OVER_QUOTA, skip: 0, is_lasting: true, includes_database: false });
    let error = microctl(first, &restore).await.failed();
    assert!(error.contains("too few members received the restore file: c2"), "{error}");
    disk.repair();
    microctl(first, &restore).await.done();
    status_says(first, HEALTHY).await;
}

#[tokio::test]
async fn members_return_from_errors_of_all_disks() {
    let mut daemons = daemons(3);
    let disks: Vec<_> = daemons.iter_mut().map(Machine::under).collect();
    let mut cluster = with_a_row(daemons).await;
    let leader = cluster.leader().await;
    let follower = (leader + 1) % 3;
    let plan = |fault| Plan { fault, skip: 0, is_lasting: true, includes_database: true };
    disks[follower].inject(plan(Fault::OVER_QUOTA));
    cluster.members[leader].sql("INSERT INTO t VALUES (2)").await;
    status_says(&cluster.members[leader], "Disk quota exceeded").await;
    disks[follower].repair();
    eventually("the member catches up", async || cluster.members[follower].try_sql(COUNT).await).await;

    disks.iter().for_each(|disk| disk.inject(plan(Fault::FAILED_SYNC)));
    let writer = cluster.members[leader].client().timeout(Duration::from_millis(200));
    // A member syncs for this write, or to succeed the leader. The last one may do neither, as it has no majority.
    eventually("a majority exits", async || {
        drop(writer.sql(&SqlRequest::new("DELETE FROM t WHERE a = 0")).await);
        for member in &mut cluster.members {
            if member.take_exit().is_some() {
                assert!(member.log().contains("repair the disk or free space on it, and start the daemon again"));
            }
        }
        (cluster.running().count() < 2).then_some(()).ok_or("two members run")
    })
    .await;
    cluster.members.iter_mut().filter(|member| member.is_running()).for_each(Daemon::kill);
    disks.iter().for_each(Machine::repair);
    cluster.start_all().await;
    status_says(cluster.any(), HEALTHY).await;
    assert_eq!(cluster.any().sql(COUNT).await, [[json!(2)]]);
}

#[tokio::test]
async fn a_member_that_loses_its_files_is_rebuilt_and_its_old_copy_is_replaced() {
    let mut cluster = with_a_row(daemons(3)).await;
    let victim = cluster.follower().await;
    let (other, old) = ((victim + 1) % 3, copy(&cluster.members[victim]).await);
    let member = &cluster.members[victim];
    lose_database(member);
    eventually("it is rebuilt", async || member.log().contains("this member was rebuilt").then_some(()).ok_or("no"))
        .await;
    status_says(&cluster.members[other], HEALTHY).await;

    let name = member.name().clone();
    cluster.members[victim].kill();
    restore(&cluster.members[victim], old.path());
    cluster.members[victim].spawn();
    status_says(
        &cluster.members[other],
        &format!("an old copy of {name}, run: microctl cluster remove {name} --force"),
    )
    .await;
    until_done(&cluster.members[other], &["cluster", "remove", name.as_str(), "--force"]).await;
    let token = cluster.members[other].token(&name).await;
    let member = &mut cluster.members[victim];
    member.kill();
    member.wipe();
    member.start_again().await;
    member.join(&token).await.unwrap();
    status_says(member, HEALTHY).await;
    assert_eq!(member.sql(COUNT).await, [[json!(1)]]);
}

#[tokio::test]
async fn a_majority_without_data_is_sent_to_disaster_recovery() {
    let mut cluster = with_a_row(daemons(3)).await;
    cluster.members.iter_mut().for_each(Daemon::kill);
    cluster.members[1..].iter().for_each(|member| fs::remove_dir_all(member.dir().join("database")).unwrap());
    cluster.members.iter_mut().for_each(Daemon::spawn);
    let status = status_says(&cluster.members[0], "missing or corrupt on c2, c3").await;
    assert!(status.contains("microctl cluster edit") && !status.contains("Start"), "{status}");
    let status = status_says(&cluster.members[1], "The database of c2 is missing or corrupt").await;
    assert!(status.contains("microctl status on a member that has its data"), "{status}");

    for member in &mut cluster.members {
        assert!(member.stop().await.success());
    }
    let survivor = &mut cluster.members[0];
    let listed = microctl(survivor, &["cluster", "list", "--local", "-f", "yaml"]).await.done();
    let (own, lost) = listed.split_at(listed.find("c2").unwrap());
    microctl_with(survivor, &["cluster", "edit"], &(own.to_owned() + &lost.replace("voter", "spare"))).await.done();
    survivor.start_again().await;
    for name in ["c2", "c3"] {
        microctl(survivor, &["cluster", "remove", name, "--force"]).await.done();
    }
    status_says(survivor, HEALTHY).await;
    assert_eq!(survivor.sql(COUNT).await, [[json!(1)]]);
}

#[tokio::test]
async fn a_lone_member_that_loses_its_files_is_unready_and_replaced_from_a_backup() {
    let cluster = with_a_row(daemons(1)).await;
    let (daemon, volume) = (cluster.any(), tempfile::tempdir().unwrap());
    let backup = volume.path().join("backup.tar.gz");
    microctl(daemon, &["backup", backup.to_str().unwrap()]).await.done();
    lose_database(daemon);
    status_says(daemon, "No other member can rebuild it. Bootstrap a new cluster from a backup").await;
    assert!(daemon.client().ready().await.is_err());
    assert!(daemon.try_sql("INSERT INTO t VALUES (2)").await.is_err());

    let new = Daemon::start("new").await;
    let address = new.address().to_string();
    microctl(&new, &["init", "new", &address, "--bootstrap", "--restore", backup.to_str().unwrap()]).await.done();
    status_says(&new, HEALTHY).await;
    assert_eq!(new.sql(COUNT).await, [[json!(1)]]);
}

#[tokio::test]
async fn failing_backups_resume_and_a_cancelled_read_releases_the_write_ahead_log() {
    let (mut daemon, volume) = (Daemon::new("c1"), tempfile::tempdir().unwrap());
    let dir = volume.path().join("backups");
    fs::write(&dir, "not a directory").unwrap();
    daemon.arguments(["--backup-every", "2s", "--backup-dir", dir.to_str().unwrap(), "--wal-limit", "16MiB"]);
    let cluster = with_a_row(vec![daemon]).await;
    let daemon = cluster.any();
    status_says(daemon, "Backups on c1 are failing: cannot use the directory").await;

    let endless = "WITH RECURSIVE n(i) AS (SELECT 1 FROM t UNION ALL SELECT i + 1 FROM n) SELECT count(*) FROM n";
    let follow = async {
        eventually("the read runs", async || {
            let running = microctl(daemon, &["sql", "--running"]).await.done();
            if running.contains("RECURSIVE") { Ok(()) } else { Err(running) }
        })
        .await;
        daemon.sql("CREATE TABLE large AS SELECT zeroblob(9000000)").await;
        let status = status_says(daemon, "or run: microctl sql --cancel ").await;
        let id = status.split_once("or run: microctl sql --cancel ").unwrap().1.split_whitespace().next().unwrap();
        microctl(daemon, &["sql", "--cancel", id]).await.done();
    };
    tokio::join!(daemon.try_sql(endless), follow).0.unwrap_err();
    daemon.sql("DROP TABLE large").await;
    fs::remove_file(&dir).unwrap();
    status_says(daemon, HEALTHY).await;
}
