//! The limit of the write-ahead log.

use std::assert_matches;
use std::io::Read;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::harness::{Cluster, is_copy, number, until};
use crate::state::PinnedSnapshot;
use crate::state::disk::free_space::{HEADROOM_BYTES, RESERVE_BYTES};
use crate::support::internal_handle::AsInternal;
use crate::{Budgets, Consistency, Contents, Database, Error};

const LIMIT: u64 = 4 << 20;
const ROW_BYTES: u64 = 250_000;
const ENDLESS: &str = "WITH RECURSIVE n(x) AS (SELECT count(*) FROM t UNION ALL SELECT x + 1 FROM n) \
    SELECT count(*) FROM n";

/// Makes a read slow on any CPU. A slow closure for `query` would not do, because only its SQL is timed in advance.
#[derive(serde::Deserialize)]
#[serde(from = "i64")]
struct SlowRow;

impl From<i64> for SlowRow {
    fn from(_: i64) -> SlowRow {
        std::thread::sleep(Duration::from_millis(10));
        SlowRow
    }
}

pub(super) async fn cluster_with_limit<const BYTES: u64>() -> Cluster {
    let schema = "CREATE TABLE t(a); INSERT INTO t VALUES (1);
        CREATE TABLE big AS WITH RECURSIVE n(x) AS (SELECT 1 UNION ALL SELECT x + 1 FROM n LIMIT 4000)
        SELECT hex(zeroblob(500)) FROM n";
    let mut cluster = Cluster::with_budgets(1, || Budgets { wal_bytes: BYTES, ..Budgets::default() }).await;
    cluster.db(1).script(schema.to_owned()).await.unwrap();
    // Empties the WAL.
    cluster.restart(1).await;
    cluster
}

/// Adds to the WAL, but not to the database. Returns the size of the WAL.
async fn write(cluster: &Cluster) -> u64 {
    cluster.db(1).execute("UPDATE t SET a = randomblob(?1)", [ROW_BYTES.cast_signed()]).await.unwrap();
    cluster.state_bytes(1, ".db-wal")
}

/// Writes until the WAL has been reset, and returns its largest size.
async fn write_until_reset(cluster: &Cluster) -> u64 {
    let mut largest = 0;
    loop {
        match write(cluster).await {
            bytes if bytes < largest => return largest,
            bytes => largest = bytes,
        }
        assert!(largest < 32 * LIMIT, "the WAL is not bounded");
    }
}

async fn until_running(db: &Database, statement: &str) {
    let is_listed = || db.inner.shared.activity.list().iter().any(|running| running.statement.contains(statement));
    until("the read is listed", || async { is_listed() }).await;
    let is_slow = || db.inner.shared.activity.oldest_read(Duration::from_millis(200)).is_some();
    until("the read is slow", || async { is_slow() }).await;
}

fn assert_gave_way(error: &Error, limit: &str) {
    let message = error.to_string();
    assert_matches!(error, Error::Cancelled { .. }, "{message}");
    assert!(message.contains(limit) && message.contains("--wal-limit"), "{message}");
}

#[test]
#[ignore = "slow"]
fn a_large_wal_shrinks_in_steps_until_the_writes_pause() {
    super::virtual_time::run(async || {
        let cluster = cluster_with_limit::<{ 72 << 20 }>().await;
        cluster
            .db(1)
            .execute("CREATE TABLE large AS VALUES (zeroblob(20 << 20)), (zeroblob(20 << 20))", ())
            .await
            .unwrap();
        let mut sizes = vec![write(&cluster).await];
        while sizes[sizes.len() - 1] > 35 << 20 {
            tokio::time::sleep(Duration::from_millis(10)).await;
            sizes.push(write(&cluster).await);
            assert!(sizes.len() < 100, "{sizes:?}");
        }
        assert!(sizes.len() > 3 && sizes.windows(2).all(|pair| pair[0] <= pair[1] + (3 << 20)), "{sizes:?}");
        until("the rest is freed", || async { cluster.state_bytes(1, ".db-wal") < 16 << 20 }).await;
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_stalled_dump_is_named_and_then_stopped() {
    let cluster = cluster_with_limit::<LIMIT>().await;
    let db = cluster.db(1);
    let mut chunks = db.internal().dump_stream(Contents::default()).await.unwrap();
    chunks.recv().await.unwrap().unwrap();
    until_running(&db, "dump").await;
    while write(&cluster).await < LIMIT + (1 << 20) {}
    until("the holder is named", || async {
        db.internal().stats().large_wal.is_some_and(|report| report.contains("a dump"))
    })
    .await;
    write_until_reset(&cluster).await;
    let mut rest = Vec::new();
    while let Some(chunk) = chunks.recv().await {
        rest.push(chunk);
    }
    assert_gave_way(&rest.pop().unwrap().unwrap_err(), "4 MiB");
    until("nothing is reported", || async { db.internal().stats().large_wal.is_none() }).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_long_read_survives_one_large_write_but_not_a_small_disk() {
    let cluster = cluster_with_limit::<{ 16 << 20 }>().await;
    let db = cluster.db(1);
    let read = db.query_row(Consistency::Local, ENDLESS, (), |row| row.get::<_, i64>(0));
    let write = async {
        until_running(&db, "RECURSIVE").await;
        db.execute("INSERT INTO big VALUES (zeroblob(20000000))", ()).await.unwrap();
        write(&cluster).await;
        until("the holder is named", || async {
            db.internal().stats().large_wal.is_some_and(|it| it.contains("a read"))
        })
        .await;
        // Just enough for writes.
        std::fs::write(cluster.dir(1).join("free-bytes"), (80 << 20).to_string()).unwrap();
    };
    let (read, ()) = tokio::join!(read, write);
    assert_gave_way(&read.unwrap_err(), "9 MiB");
    until("the WAL shrinks without a write", || async { cluster.state_bytes(1, ".db-wal") == 0 }).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn overlapping_reads_and_an_idle_transaction_let_the_wal_reset_without_a_failure() {
    let cluster = cluster_with_limit::<LIMIT>().await;
    let db = cluster.db(1);
    let mut session = db.session();
    session.execute("BEGIN", ()).await.unwrap();
    session.execute("SELECT count(*) FROM big", ()).await.unwrap();
    let is_done = AtomicBool::new(false);
    let read = async |delay_ms| {
        tokio::time::sleep(Duration::from_millis(delay_ms)).await;
        // The steps between two rows let SQLite notice a deadline.
        let sql =
            "SELECT (SELECT count(*) FROM (SELECT 1 FROM big WHERE rowid > b.rowid LIMIT 500)) FROM big b LIMIT 40";
        while !is_done.load(Ordering::Relaxed) {
            assert_eq!(db.query_as::<SlowRow>(Consistency::Local, sql, ()).await.unwrap().len(), 40);
        }
    };
    let write = async {
        until_running(&db, "FROM big").await;
        while write(&cluster).await < LIMIT * 7 / 8 && !db.inner.shared.wal.holds_reads() {}
        until("the WAL is reset", || async { cluster.state_bytes(1, ".db-wal") < LIMIT / 2 }).await;
        is_done.store(true, Ordering::Relaxed);
    };
    tokio::join!(write, read(0), read(130), read(260));
    session.execute("SELECT count(*) FROM big", ()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_copy_of_the_database_may_exceed_the_limit() {
    let cluster = cluster_with_limit::<LIMIT>().await;
    let db = cluster.db(1);
    let ((started, has_started), (resume, resumed)) = (tokio::sync::oneshot::channel(), std::sync::mpsc::channel());
    let copy = db.internal().copy(move |_| {
        started.send(()).unwrap();
        resumed.recv().unwrap();
        Ok(())
    });
    let write = async {
        has_started.await.unwrap();
        while write(&cluster).await < 3 * LIMIT {}
        until("the holder is named", || async {
            db.internal().stats().large_wal.is_some_and(|it| it.contains("a backup"))
        })
        .await;
        resume.send(()).unwrap();
    };
    let (copy, ()) = tokio::join!(copy, write);
    copy.unwrap();
    until("the WAL shrinks", || async { cluster.state_bytes(1, ".db-wal") == 0 }).await;
    assert_eq!(number(&db, "SELECT length(a) FROM t").await, ROW_BYTES.cast_signed());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_stalled_backup_is_copied_and_it_does_not_hold_the_wal() {
    let cluster = cluster_with_limit::<LIMIT>().await;
    let db = cluster.db(1);
    write(&cluster).await;
    let (mut fast, ()) = db.internal().copy(|_| Ok(())).await.unwrap();
    let (mut slow, ()) = db.internal().copy(|_| Ok(())).await.unwrap();
    assert_eq!(fast.log, slow.log);
    let mut expected = Vec::new();
    fast.read_to_end(&mut expected).unwrap();
    drop(fast);
    assert_eq!(cluster.state_files(1, is_copy).len(), 0);

    // It stalls in the middle of a page.
    let mut received = vec![0; 1_000_001];
    slow.read_exact(&mut received).unwrap();
    db.execute("DELETE FROM big WHERE rowid > 3900", ()).await.unwrap();
    for _ in 0..LIMIT / ROW_BYTES {
        write(&cluster).await;
    }
    until("the WAL is reset", || async { write(&cluster).await < LIMIT / 2 }).await;
    assert_eq!(cluster.state_files(1, is_copy).len(), 1);
    slow.read_to_end(&mut received).unwrap();
    assert!(received == expected && slow.bytes == expected.len() as u64);
    drop(slow);
    until("the copy is removed", || async { cluster.state_files(1, is_copy).is_empty() }).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stalled_backup_without_space_for_a_copy_fails_before_the_wal_fills_the_disk() {
    let cluster = cluster_with_limit::<LIMIT>().await;
    let db = cluster.db(1);
    let set_free = |mib: u64| {
        std::fs::write(cluster.dir(1).join("new"), (mib << 20).to_string()).unwrap();
        std::fs::rename(cluster.dir(1).join("new"), cluster.dir(1).join("free-bytes")).unwrap();
    };
    set_free(100);
    let (mut stalled, ()) = db.internal().copy(|_| Ok(())).await.unwrap();
    while write(&cluster).await < 3 * LIMIT {}
    set_free(70);
    until("the WAL is reset", || async { cluster.state_bytes(1, ".db-wal") < LIMIT }).await;
    let error = stalled.read_exact(&mut [0]).unwrap_err().to_string();
    assert!(error.contains("concurrent writes need the free disk space"), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stalled_backups_are_copied_only_as_far_as_all_copies_fit() {
    let cluster = cluster_with_limit::<LIMIT>().await;
    let db = cluster.db(1);
    let mut backups = Vec::new();
    for _ in 0..5 {
        backups.push(db.internal().copy(|_| Ok(())).await.unwrap().0);
    }
    // Two copies fit, besides the growth of the WAL.
    let free = RESERVE_BYTES + HEADROOM_BYTES + LIMIT + (1 << 20) + 2 * backups[0].bytes;
    std::fs::write(cluster.dir(1).join("free-bytes"), format!("{free} less copies")).unwrap();
    let copies = || cluster.state_files(1, is_copy).len();
    while write(&cluster).await < LIMIT {}
    until("two backups are copied", || async { copies() >= 2 }).await;
    drop(db.inner.shared.copy_turn.lock());
    assert_eq!(copies(), 2);
    for mut backup in backups {
        assert_eq!(std::io::copy(&mut backup, &mut std::io::sink()).unwrap(), backup.bytes);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rolled_back_write_frees_its_space_while_the_wal_is_held() {
    let cluster = cluster_with_limit::<LIMIT>().await;
    let db = cluster.db(1);
    let pinned = PinnedSnapshot::take(&db.inner.shared.readers).unwrap();
    let committed = write(&cluster).await;
    let rejected = "INSERT INTO big VALUES (zeroblob(20000000)); INSERT INTO missing VALUES (1)";
    db.script(rejected.to_owned()).await.unwrap_err();
    until("the WAL shrinks", || async { cluster.state_bytes(1, ".db-wal") < committed + LIMIT }).await;
    drop(pinned);
    assert_eq!(number(&db, "SELECT length(a) FROM t").await, ROW_BYTES.cast_signed());
    cluster.assert_verified().await;
}
