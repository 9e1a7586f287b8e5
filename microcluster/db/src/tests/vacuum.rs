//! The state file after large deletions, and a full disk.

use std::fs;
use std::io::Read;
use std::sync::atomic::Ordering;

use crate::harness::{Cluster, number, script, until};
use crate::support::internal_handle::AsInternal;
use crate::{Consistency, DiskSpace, Error};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn the_state_file_shrinks_while_writes_continue() {
    let mut cluster = Cluster::new(3).await;
    let db = cluster.db(2);
    let schema = "CREATE TABLE t(a); CREATE TABLE small(a); INSERT INTO small VALUES ('x'), ('y'), ('z');
        DELETE FROM small WHERE a = 'x'";
    db.script(schema.to_owned()).await.unwrap();
    for _ in 0..20 {
        db.execute("INSERT INTO t VALUES (zeroblob(400000))", ()).await.unwrap();
    }
    db.execute("DELETE FROM t WHERE rowid > 1", ()).await.unwrap();
    until("this member has deleted the rows", || async { db.internal().state_size().await.unwrap().unused > 6 << 20 })
        .await;
    let before = db.internal().state_size().await.unwrap();
    let write = async {
        for number in 0..200 {
            db.execute("INSERT INTO small VALUES (?1)", [number]).await.unwrap();
        }
    };
    let (shrunk, ()) = tokio::join!(db.internal().shrink(), write);
    shrunk.unwrap();
    cluster.assert_replaced_files_are_closed().await;
    let after = db.internal().state_size().await.unwrap();
    assert!(after.bytes < before.bytes / 4, "{before:?} {after:?}");
    cluster.wait_same().await;
    let rowids = "SELECT group_concat(rowid) FROM (SELECT rowid FROM small ORDER BY rowid LIMIT 2)";
    let rowids = db.query_row(Consistency::Local, rowids, (), |row| row.get::<_, String>(0)).await.unwrap();
    assert_eq!(rowids.as_deref(), Some("2,3"), "the rows keep their rowids");
    cluster.restart(2).await;
    cluster.db(2).execute("INSERT INTO small VALUES ('after')", ()).await.unwrap();
    cluster.wait_same().await;
    assert_eq!(cluster.state_files(2, crate::harness::is_copy).len(), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_member_without_room_takes_deletions_alone() {
    let cluster = Cluster::new(1).await;
    let db = cluster.db(1);
    db.script("CREATE TABLE t(a); INSERT INTO t VALUES (1), (2)".to_owned()).await.unwrap();
    let free = cluster.dir(1).join("free-bytes");
    fs::write(&free, (63 << 20).to_string()).unwrap();
    until("the member refuses writes", || async {
        matches!(db.execute("INSERT INTO t VALUES (3)", ()).await, Err(Error::NoRoom { .. }))
    })
    .await;
    assert_eq!(db.execute("DELETE FROM t WHERE a = 1", ()).await.unwrap(), 1);
    db.internal().core().execute("INSERT INTO core_cluster_example VALUES (1)", ()).await.unwrap();
    fs::write(&free, "1").unwrap();
    until("the log has no room for a deletion either", || async {
        matches!(db.execute("DELETE FROM t WHERE a = 9", ()).await, Err(Error::NoRoom { .. }))
    })
    .await;
    fs::write(&free, (100 << 20).to_string()).unwrap();
    until("the member takes writes again", || async { db.execute("UPDATE t SET a = 4", ()).await.is_ok() }).await;
}

/// The others continue, and the member catches up.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_follower_without_any_room_waits() {
    let cluster = Cluster::new(3).await;
    let leader = cluster.leader().await;
    let (db, follower) = (cluster.db(leader), leader % 3 + 1);
    db.execute("CREATE TABLE t(a)", ()).await.unwrap();
    cluster.wait_same().await;
    let free = cluster.dir(follower).join("free-bytes");
    fs::write(&free, "1").unwrap();
    let space = cluster.db(follower).internal().space();
    until("the follower has seen it", || async {
        db.execute("INSERT INTO t VALUES (1)", ()).await.unwrap();
        *space.borrow() == DiskSpace::None
    })
    .await;
    let before = db.status().last_log_index;
    for _ in 0..20 {
        db.execute("INSERT INTO t VALUES (2)", ()).await.unwrap();
    }
    assert!(cluster.db(follower).status().last_log_index <= before + 1);
    fs::remove_file(&free).unwrap();
    cluster.wait_same().await;
}

#[test]
fn a_full_cluster_deletes_in_any_form_and_reuses_the_free_pages() {
    super::virtual_time::run(async || {
        let cluster = Cluster::with_schema(3, "CREATE TABLE t(a); CREATE TABLE large(a)").await;
        let db = cluster.db(2);
        db.script(
            "INSERT INTO t VALUES (1), (2), (3), (4), (5); INSERT INTO large VALUES (zeroblob(3500000))".to_owned(),
        )
        .await
        .unwrap();
        cluster.wait_same().await;
        let set_free = async |mib: u64, expected| {
            for id in 1..=3 {
                fs::write(cluster.dir(id).join("free-bytes"), (mib << 20).to_string()).unwrap();
                until("the member has seen it", || async { *cluster.db(id).internal().space().borrow() == expected })
                    .await;
            }
        };
        for id in 1..=3 {
            cluster.shorten_log_now(id).await;
        }
        set_free(50, DiskSpace::Reserve).await;
        let is_rejected = async |sql| matches!(db.script(String::from(sql)).await, Err(Error::NoRoom { .. }));
        assert!(is_rejected("INSERT INTO t VALUES (6)").await);
        assert!(is_rejected("DELETE FROM t WHERE a = 0; WITH x AS (SELECT 6) INSERT INTO t SELECT * FROM x").await);

        script(&db, "BEGIN; DELETE FROM t WHERE a = 1; SELECT 1; COMMIT").await.unwrap();
        db.execute("WITH x AS (SELECT 2) DELETE FROM t WHERE a IN x", ()).await.unwrap();
        db.try_transaction(|tx| tx.execute("DELETE FROM t WHERE a = 3", ())).await.unwrap();
        let mut session = db.session();
        for sql in ["BEGIN", "SAVEPOINT s", "DELETE FROM t WHERE a = 4", "RELEASE s", "COMMIT"] {
            session.execute(sql, ()).await.unwrap();
        }
        assert_eq!(number(&db, "SELECT sum(a) FROM t").await, 5);

        db.execute("DROP TABLE large", ()).await.unwrap();
        set_free(78, DiskSpace::FreePages).await;
        db.execute("INSERT INTO t VALUES (6)", ()).await.unwrap();
        assert!(is_rejected("INSERT INTO t VALUES (zeroblob(6000000))").await, "the WAL cannot use free pages");
    });
}

/// The view is in the file, in the write-ahead log, or in both, and later writes and checkpoints do not change it.
#[test]
fn a_backup_on_a_full_disk_is_a_consistent_snapshot() {
    super::virtual_time::run(async || {
        let cluster = Cluster::with_schema(1, "CREATE TABLE t(a); CREATE INDEX i ON t(a)").await;
        let db = cluster.db(1);
        fs::write(cluster.dir(1).join("free-bytes"), (100 << 20).to_string()).unwrap();
        let change = "UPDATE t SET a = randomblob(3000); INSERT INTO t VALUES (randomblob(3000))";
        let sum = "SELECT group_concat(hex(substr(a, -4))) FROM (SELECT a FROM t ORDER BY rowid)";
        for round in 0..6 {
            script(&db, change).await.unwrap();
            if round % 2 == 0 {
                cluster.shorten_log_now(1).await;
            }
            let (mut copy, expected) =
                db.internal().copy(move |view| view.query_row(sum, [], |row| row.get::<_, String>(0))).await.unwrap();
            for _ in 0..2 {
                script(&db, change).await.unwrap();
                cluster.shorten_log_now(1).await;
            }
            let file = tempfile::NamedTempFile::new().unwrap();
            assert_eq!(std::io::copy(&mut copy, &mut file.as_file()).unwrap(), copy.bytes);
            let file = rusqlite::Connection::open(file.path()).unwrap();
            let text = |sql| file.query_row(sql, [], |row| row.get::<_, String>(0)).unwrap();
            assert_eq!(
                [text("PRAGMA integrity_check"), text("PRAGMA journal_mode"), text(sum)],
                ["ok", "delete", &expected]
            );
        }
    });
}

#[test]
fn a_member_that_is_short_of_space_leaves_deleted_rows_to_a_vacuum() {
    super::virtual_time::run(async || {
        let cluster = Cluster::with_schema(1, "CREATE TABLE t(a)").await;
        let (db, free) = (cluster.db(1), cluster.dir(1).join("free-bytes"));
        let has_secret = async || {
            let (mut copy, ()) = db.internal().copy(|_| Ok(())).await.unwrap();
            let mut bytes = Vec::new();
            copy.read_to_end(&mut bytes).unwrap();
            String::from_utf8_lossy(&bytes).contains("secret")
        };
        let insert = "INSERT INTO t VALUES (replace(hex(zeroblob(9000)), '00', 'secret'))";
        for sql in [insert, "DELETE FROM t"] {
            db.execute(sql, ()).await.unwrap();
        }
        assert!(!has_secret().await && !db.internal().needs_clearing(false).await);
        assert!(db.internal().needs_clearing(true).await);

        fs::write(&free, (70_u64 << 20).to_string()).unwrap();
        db.execute(insert, ()).await.unwrap();
        let can_overwrite = &db.inner.shared.can_overwrite;
        until("the member measures its disk", || async { !can_overwrite.load(Ordering::Relaxed) }).await;
        db.execute("DELETE FROM t", ()).await.unwrap();
        assert!(!db.internal().needs_clearing(false).await, "there is no space for a vacuum");
        fs::remove_file(&free).unwrap();
        assert!(has_secret().await && db.internal().needs_clearing(false).await);
        db.internal().shrink().await.unwrap();
        assert!(!has_secret().await && !db.internal().needs_clearing(true).await);
    });
}
