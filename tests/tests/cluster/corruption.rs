//! Corrupt and missing files: the daemon detects them and rebuilds the member from the other members.

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use cluster_tests::{Daemon, TestCluster, Writers, eventually, microctl, status_says};
use microcluster_client::Verdict;
use serde_json::json;
use tempfile::TempDir;

/// A text that occurs once in the state file.
pub const NEEDLE: &str = "a text that stands in one row alone";

/// A damage: its name, the function that damages the database folder of a killed member, and a word
/// of the reason in the log.
type Damage = (&'static str, fn(&Path), &'static str);

const DAMAGES: &[Damage] = &[
    ("the newest segment of the log is cut in the middle", cut_log, "entry"),
    ("the log is missing", |database| fs::remove_dir_all(database.join("log")).unwrap(), "no vote"),
    ("the database folder is missing", |database| fs::remove_dir_all(database).unwrap(), "no vote"),
    ("a bit of the log is flipped", flip_log_bit, "group is not intact"),
    ("the state file begins with random bytes", overwrite_state_header, "not a database"),
    (
        "the name of the state file is invalid",
        |database| fs::write(database.join("state/current"), "?").unwrap(),
        "names no",
    ),
    (
        "the name of the state file is missing",
        |database| fs::remove_file(database.join("state/current")).unwrap(),
        "is missing next to",
    ),
];

#[tokio::test]
async fn a_member_with_damaged_files_is_rebuilt_when_it_starts() {
    let mut cluster = TestCluster::start(3).await;
    let mut writers = Writers::start(&cluster, 3).await.throttled();
    for (what, damage, reason) in DAMAGES {
        println!("{what}");
        writers.advance(30).await;
        let victim = cluster.follower().await;
        let member = &mut cluster.members[victim];
        member.kill();
        damage(&member.dir().join("database"));
        let logged = member.log().len();
        member.start_again().await;
        let log = member.log().split_off(logged);
        assert!(log.contains("rebuilding this member") && log.contains(reason), "{what}: {log}");
        writers.advance(10).await;
        cluster.settled(&["c1", "c2", "c3"]).await;
        cluster.all_same(3).await;
    }
    writers.stop_and_check(&cluster).await;
    cluster.replicas_agree().await;
}

/// Writes so many rows that SQLite moves earlier rows from its write-ahead log into the state file.
pub async fn write_more(cluster: &TestCluster) {
    let more =
        "WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 600) SELECT zeroblob(16000) FROM n";
    cluster.any().sql(&format!("CREATE TABLE more AS {more}")).await;
    cluster.any().sql(&format!("INSERT INTO more {more}")).await;
}

/// A byte that has changed before its page had a checksum goes unnoticed until the members are compared.
#[tokio::test]
async fn a_member_with_different_rows_is_found_and_rebuilt() {
    for members in [3, 2] {
        let mut cluster = TestCluster::start(members).await;
        let names = &["c1", "c2", "c3"][..members];
        cluster.settled(names).await;
        cluster.any().sql(&format!("CREATE TABLE t (a); INSERT INTO t VALUES ('{NEEDLE}')")).await;
        let victim = cluster.follower().await;
        write_more(&cluster).await;
        assert_eq!(cluster.members[victim].sql("SELECT count(*) FROM more").await, [[json!(1200)]]);
        assert_eq!(cluster.members[victim].stop().await.code(), Some(0));
        let state = file(&cluster.members[victim].dir().join("database/state"), ".db");
        if members == 2 {
            // With two members no majority can tell which one is right. Only a page that is rejected decides.
            overwrite_page_header(&state);
        } else {
            flip_bit(&state, NEEDLE.as_bytes());
        }
        if members == 3 {
            forget_checksums(&cluster.members[victim]);
        }
        cluster.members[victim].start_again().await;
        let member = &cluster.members[victim];
        let found = eventually("the comparison covers all members, or names the damaged one", async || {
            let found = member.client().verify_database().await.map_err(|e| e.to_string())?;
            let is_known = found.members.iter().all(|member| member.verdict != Verdict::Unknown);
            // A member that cannot read its state is rebuilt even while another member is silent.
            let is_named = found.members.iter().any(|member| member.verdict == Verdict::Damaged);
            if is_known || is_named { Ok(found) } else { Err(format!("{found:?}")) }
        })
        .await;
        for verdict in &found.members {
            let is_victim = verdict.name == member.name().as_str();
            let is_wrong = matches!(verdict.verdict, Verdict::Different | Verdict::Damaged);
            assert_eq!(is_wrong, is_victim, "{found:?}");
        }
        eventually("the member is rebuilt", async || {
            let seen = member.sql_local("SELECT a FROM t").await.map_err(|e| e.to_string())?;
            (seen == [[json!(NEEDLE)]]).then_some(()).ok_or_else(|| format!("{seen:?}"))
        })
        .await;
        cluster.settled(names).await;
        cluster.all_same(members).await;
        assert!(member.dir().join("database.damaged").exists(), "the damaged files are deleted");
    }
}

/// A single member has no other to be rebuilt from. The daemon rejects to start and changes no file.
#[tokio::test]
async fn a_single_member_with_damaged_files_does_not_start() {
    let mut cluster = TestCluster::start(1).await;
    let member = &mut cluster.members[0];
    member.sql("CREATE TABLE t (a)").await;
    member.kill();
    let log = member.dir().join("database/log");
    flip_log_bit(&member.dir().join("database"));
    let before = fs::read(file(&log, ".log")).unwrap();
    let log_text = member.fail_to_start().await;
    assert!(log_text.contains("the Raft log is corrupt"), "{log_text}");
    assert_eq!(fs::read(file(&log, ".log")).unwrap(), before);
}

/// All machines are restored from snapshots that were made one after the other. Two members start and write. The member
/// with the newest snapshot starts last: its log has other entries at the same indices, and it has applied them.
#[tokio::test]
async fn a_member_with_different_entries_is_rebuilt_before_it_responds_to_reads() {
    // The last member has about ten entries more than the others: write more than that, then fewer.
    for later in [20, 3] {
        let mut cluster = TestCluster::start(3).await;
        cluster.members[0].sql("CREATE TABLE t (a)").await;
        let mut copies = Vec::new();
        for (index, member) in cluster.members.iter().enumerate() {
            for row in 0..10 {
                member.sql(&format!("INSERT INTO t VALUES ({})", 10 * index + row)).await;
            }
            copies.push(copy(member).await);
        }
        cluster.members.iter_mut().for_each(Daemon::kill);
        for (member, copy) in cluster.members.iter().zip(&copies) {
            restore(member, copy.path());
        }
        cluster.members[0].spawn();
        cluster.members[1].spawn();
        for index in [0, 1] {
            cluster.members[index].wait_ready().await;
        }
        for row in 0..later {
            cluster.members[0].sql(&format!("INSERT INTO t VALUES ({})", 100 + row)).await;
        }
        let all = "SELECT group_concat(a) FROM t";
        let expected = cluster.members[0].sql(all).await;

        cluster.members[2].spawn();
        let last = &cluster.members[2];
        eventually("the last member is rebuilt", async || {
            if let Ok(rows) = last.try_sql(all).await {
                assert_eq!(rows, expected, "with {later} rows");
            }
            let is_rebuilt = last.log().contains("this member was rebuilt");
            is_rebuilt.then_some(()).ok_or_else(|| last.log())
        })
        .await;
        assert_eq!(last.sql(all).await, expected);
        let log = last.log();
        assert_eq!(log.matches("one of them was restored from an older copy").count(), 1, "{log}");
        assert!(log.contains("delete none of this member's files") && !log.contains("panicked"), "{log}");
        assert!(last.dir().join("database.damaged").exists(), "its own entries are deleted");
        cluster.settled(&["c1", "c2", "c3"]).await;
        status_says(&cluster.members[0], "The lost writes are in database.damaged on c3,").await;
        let events = microctl(&cluster.members[0], &["events"]).await.done();
        assert_eq!(events.matches("c3 had writes that the cluster lost in a rollback").count(), 1, "{events}");
        cluster.all_same(3).await;
    }
}

/// Two members have been rolled back, and have written since. The third is down, and has the writes that they lost.
async fn rolled_back_without_the_third() -> TestCluster {
    let mut cluster = TestCluster::start(3).await;
    cluster.members[0].sql("CREATE TABLE t (a)").await;
    let copies = [copy(&cluster.members[0]).await, copy(&cluster.members[1]).await];
    for row in 0..10 {
        cluster.members[2].sql(&format!("INSERT INTO t VALUES ({row})")).await;
    }
    cluster.members[2].sql("SELECT count(*) FROM t").await;
    cluster.members.iter_mut().for_each(Daemon::kill);
    for (member, copy) in cluster.members.iter_mut().zip(&copies) {
        restore(member, copy.path());
        member.spawn();
    }
    for member in &mut cluster.members[..2] {
        member.wait_ready().await;
    }
    for row in 100..120 {
        cluster.members[0].sql(&format!("INSERT INTO t VALUES ({row})")).await;
    }
    cluster
}

/// The leader's log starts after the entries that differ, so it sends a snapshot.
#[tokio::test]
async fn a_snapshot_does_not_overwrite_entries_that_the_cluster_has_lost() {
    let mut cluster = rolled_back_without_the_third().await;
    cluster.add("c4").await;
    microctl(&cluster.members[0], &["cluster", "role", "c3", "--never-vote"]).await.done();
    eventually("the new member leads", async || {
        let moved = microctl(&cluster.members[0], &["cluster", "leader", "c4"]).await;
        (moved.code == Some(0)).then_some(()).ok_or(moved.stderr)
    })
    .await;

    cluster.members[2].spawn();
    status_says(&cluster.members[0], "The lost writes are in database.damaged on c3,").await;
    assert!(cluster.members[2].dir().join("database.damaged").exists());
}

/// After a power loss, the third member has the lost writes only in its log.
#[tokio::test]
async fn a_rollback_after_a_power_loss_is_reported_with_a_way_to_get_the_rows() {
    let mut cluster = TestCluster::start(3).await;
    cluster.settled(&["c1", "c2", "c3"]).await;
    cluster.members[0].sql("CREATE TABLE t (a)").await;
    let mut copies = Vec::new();
    for member in &cluster.members {
        copies.push(copy(member).await);
    }
    for row in 0..40 {
        cluster.members[0].sql(&format!("INSERT INTO t VALUES ({row})")).await;
    }
    let count = "SELECT count(*) FROM t";
    assert_eq!(cluster.members[2].sql(count).await, [[json!(40)]]);
    cluster.members.iter_mut().for_each(Daemon::kill);
    let state = cluster.members[2].dir().join("database/state");
    fs::remove_dir_all(&state).unwrap();
    fs::create_dir(&state).unwrap();
    cp(&copies[2].path().join("database/state"), &state);
    for (member, copy) in cluster.members[..2].iter_mut().zip(&copies) {
        restore(member, copy.path());
        member.spawn();
    }
    for member in &mut cluster.members[..2] {
        member.wait_ready().await;
    }

    cluster.members[2].spawn();
    let status = status_says(&cluster.members[0], "microctl backup fetch database.damaged FILE").await;
    assert!(status.contains("database.damaged.ID"), "{status}");
    let (last, scratch) = (&cluster.members[2], tempfile::tempdir().unwrap());
    let (kept, file) = (last.dir().join("database.damaged"), scratch.path().join("lost.db"));
    microctl(last, &["backup", "fetch", kept.to_str().unwrap(), file.to_str().unwrap()]).await.done();
    assert_eq!(rusqlite::Connection::open(&file).unwrap().query_row(count, [], |row| row.get(0)), Ok(40));
    microctl(last, &["restore", file.to_str().unwrap(), "--yes"]).await.done();
    assert_eq!(cluster.members[0].sql(count).await, [[json!(40)]]);
}

/// Until its rebuild, only that member has the lost writes. So the others must not advise a repair of its disk.
#[tokio::test]
async fn the_other_members_report_a_rollback_while_the_rebuild_waits() {
    let mut cluster = rolled_back_without_the_third().await;
    let limit = cluster.members[2].dir().join("database/free-bytes");
    fs::write(&limit, (64 << 20).to_string()).unwrap();

    cluster.members[2].spawn();
    for member in &cluster.members {
        let status = status_says(member, "it needs 1 MiB more free disk space").await;
        assert!(status.contains("delete none of this member's files"), "{status}");
        assert!(!status.contains("Repair the disk"), "{status}");
    }
    fs::remove_file(limit).unwrap();
    status_says(&cluster.members[0], "The lost writes are in database.damaged on c3,").await;
}

/// The leader knows that this member had more entries. Those that remain agree with the leader's
/// log, so the leader sends the missing ones again.
#[tokio::test]
async fn a_member_restored_from_an_older_snapshot_catches_up() {
    for size in [3, 2] {
        let mut cluster = TestCluster::start(size).await;
        cluster.settled(&["c1", "c2", "c3"][..size]).await;
        cluster.members[0].sql("CREATE TABLE t (a)").await;
        let victim = cluster.follower().await;
        let older = copy(&cluster.members[victim]).await;
        let leader = cluster.leader().await;
        for row in 0..30 {
            cluster.members[leader].sql(&format!("INSERT INTO t VALUES ({row})")).await;
        }
        cluster.replicas_agree().await;
        cluster.members[victim].kill();
        restore(&cluster.members[victim], older.path());
        cluster.members[victim].spawn();
        cluster.members[victim].wait_ready().await;
        assert_eq!(cluster.members[victim].sql("SELECT count(*) FROM t").await, [[json!(30)]]);
        cluster.all_same(size).await;
        for member in &cluster.members {
            assert!(!member.log().contains("panicked"), "{}", member.log());
        }
    }
}

/// Copies the state directory at one moment, as a snapshot of the machine does.
pub async fn copy(member: &Daemon) -> TempDir {
    let copy = tempfile::tempdir().unwrap();
    member.suspend().await;
    cp(&member.dir(), copy.path());
    member.resume();
    copy
}

/// Replaces the state directory of a stopped member by a snapshot.
pub fn restore(member: &Daemon, copy: &Path) {
    fs::remove_dir_all(member.dir()).unwrap();
    fs::create_dir(member.dir()).unwrap();
    cp(copy, &member.dir());
}

/// Copies the content of a folder, without sockets.
pub fn cp(from: &Path, to: &Path) {
    for entry in fs::read_dir(from).unwrap().map(Result::unwrap) {
        let to = to.join(entry.file_name());
        let kind = entry.file_type().unwrap();
        if kind.is_dir() {
            fs::create_dir(&to).unwrap();
            cp(&entry.path(), &to);
        } else if kind.is_file() {
            fs::copy(entry.path(), to).unwrap();
        }
    }
}

/// Makes a stopped member take its state file as it is.
pub fn forget_checksums(member: &Daemon) {
    for entry in fs::read_dir(member.dir().join("database/state")).unwrap().map(Result::unwrap) {
        if entry.file_name().to_string_lossy().starts_with("snapshot-sums-") {
            fs::remove_file(entry.path()).unwrap();
        }
    }
}

/// The last file in a folder with this ending.
pub fn file(dir: &Path, ending: &str) -> PathBuf {
    let files = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    files.filter(|path| path.to_str().unwrap().ends_with(ending)).max().expect("a file")
}

pub fn cut_log(database: &Path) {
    let segment = file(&database.join("log"), ".log");
    let used = used(&segment);
    fs::File::options().write(true).open(&segment).unwrap().set_len(used / 2).unwrap();
}

pub fn flip_log_bit(database: &Path) {
    let segment = file(&database.join("log"), ".log");
    let middle = used(&segment) / 2;
    let byte = fs::read(&segment).unwrap()[usize::try_from(middle).unwrap()];
    fs::File::options().write(true).open(&segment).unwrap().write_all_at(&[byte ^ 0x10], middle).unwrap();
}

/// The length of a segment without the zeros that fill its end.
fn used(segment: &Path) -> u64 {
    let bytes = fs::read(segment).unwrap();
    bytes.iter().rposition(|byte| *byte != 0).unwrap() as u64
}

pub fn overwrite_state_header(database: &Path) {
    let state = file(&database.join("state"), ".db");
    let mut bytes = fs::read(&state).unwrap();
    bytes[..100].fill(0xA5);
    fs::write(&state, bytes).unwrap();
    // Otherwise SQLite would restore the first page from its write-ahead log.
    let wal = state.with_extension("db-wal");
    fs::write(wal, "").unwrap();
}

/// Makes the page with the needle invalid for SQLite.
fn overwrite_page_header(state: &Path) {
    checkpoint(state);
    let mut bytes = fs::read(state).unwrap();
    let at = position(&bytes, NEEDLE.as_bytes());
    let page = at / 4096 * 4096;
    bytes[page..page + 8].fill(0xA5);
    fs::write(state, bytes).unwrap();
}

/// Empties the write-ahead log of a stopped member. A copy of a page there would hide a change to the file.
fn checkpoint(state: &Path) {
    rusqlite::Connection::open(state).unwrap().execute_batch("PRAGMA wal_checkpoint(TRUNCATE)").unwrap();
}

pub fn flip_bit(path: &Path, needle: &[u8]) {
    if path.extension().is_some_and(|extension| extension == "db") {
        checkpoint(path);
    }
    let mut bytes = fs::read(path).unwrap();
    let at = position(&bytes, needle);
    bytes[at] ^= 1;
    fs::write(path, bytes).unwrap();
}

fn position(bytes: &[u8], needle: &[u8]) -> usize {
    bytes.windows(needle.len()).position(|window| window == needle).expect("the row is in the state file")
}
