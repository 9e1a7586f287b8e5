//! A restore replaces the application's tables atomically on all members, including one that was down.

mod round_trip;

use std::assert_matches;

use crate::database::RestoreFile;
use crate::harness::{Cluster, until};
use crate::raft::network::message::{RestoreFileStart, put_frame};
use crate::raft::network::restore_transfer::send_file;
use crate::state::restore::file_path;
use crate::support::internal_handle::AsInternal;
use crate::tests::virtual_time;
use crate::{Consistency, Counter, Database, Error, RestoreError, RestoreParameters, Verdict, keep_application_tables};

/// The file for a restore of the present tables.
pub(super) async fn taken(db: &Database) -> RestoreFile {
    db.linearize().await.unwrap();
    let (mut copy, ()) = db.internal().copy(|_| Ok(())).await.unwrap();
    let file = db.internal().restore_file();
    std::io::copy(&mut copy, &mut std::fs::File::create(file.path()).unwrap()).unwrap();
    keep_application_tables(&file.path(), &[], &[]).unwrap();
    file
}

pub(super) fn restore_parameters(counters: Vec<Counter>) -> RestoreParameters {
    RestoreParameters { file: 0, schema: Vec::new(), counters, then: Vec::new() }
}

async fn texts(db: &Database, sql: &str) -> Vec<String> {
    db.query(Consistency::Linearizable, sql, (), |row| row.get(0)).await.unwrap()
}

#[test]
fn a_restore_is_one_change_of_all_members() {
    virtual_time::run(async || {
        let mut cluster = Cluster::new(3).await;
        let db = cluster.db(2);
        let schema = "CREATE TABLE t(id INTEGER PRIMARY KEY AUTOINCREMENT, a); CREATE INDEX i ON t(a);
        CREATE TABLE history(number INTEGER PRIMARY KEY, at INTEGER); CREATE VIRTUAL TABLE f USING fts5(text);
        INSERT INTO t(a) VALUES ('x'), ('y'); INSERT INTO f VALUES ('a word'); INSERT INTO history(at) VALUES (1)";
        db.script(schema.to_owned()).await.unwrap();
        db.internal().core().execute("INSERT INTO core_cluster_example VALUES ('old')", ()).await.unwrap();
        let file = taken(&db).await;
        let later =
            "DELETE FROM t; INSERT INTO t(a) VALUES ('later'); INSERT INTO history(at) VALUES (2), (3); DROP TABLE f;
        DROP INDEX i; CREATE TABLE other(a)";
        db.script(later.to_owned()).await.unwrap();
        db.internal().core().execute("UPDATE core_cluster_example SET a = 'new'", ()).await.unwrap();
        let mut watch = cluster.db(3).watch_rows(["t"]);

        let counters = vec![
            Counter::new("SELECT max(number) FROM history", ["INSERT INTO history(number) VALUES (?1)"]),
            Counter::new("SELECT max(a) FROM gone", ["INSERT INTO gone VALUES (?1)"]),
        ];
        let restored = db.internal().restore(file, restore_parameters(counters), |_| ()).await.unwrap();
        assert!(restored.without_file.is_empty() && restored.index > 0, "{restored:?}");
        for id in 1..=3 {
            let db = cluster.db(id);
            assert_eq!(texts(&db, "SELECT id || a FROM t ORDER BY id").await, ["1x", "2y"]);
            assert_eq!(texts(&db, "SELECT text FROM f WHERE f MATCH 'word'").await, ["a word"]);
            assert_eq!(texts(&db, "SELECT a FROM core_cluster_example").await, ["new"], "the cluster's tables stay");
            assert_eq!(texts(&db, "SELECT name FROM sqlite_schema WHERE name IN ('i', 'other')").await, ["i"]);
            assert_eq!(texts(&db, "SELECT number || ifnull(at, '') FROM history").await, ["11", "4"], "3 was given");
            let files = cluster.state_files(id, |name| name.starts_with("restore-") || crate::harness::is_copy(name));
            assert_eq!(files, [""; 0].map(std::path::PathBuf::from), "nothing is left behind");
        }
        watch.changed().await.unwrap();
        db.execute("INSERT INTO t(a) VALUES ('z')", ()).await.unwrap();
        assert_eq!(
            texts(&db, "SELECT CAST(max(id) AS TEXT) FROM t").await,
            ["4"],
            "AUTOINCREMENT gives no number twice"
        );
        let same = db.verify().await.unwrap().members.into_iter().filter(|(_, _, verdict)| *verdict == Verdict::Same);
        assert_eq!(same.count(), 3);
        for id in 1..=3 {
            cluster.restart(id).await;
        }
        assert_eq!(texts(&cluster.db(3), "SELECT a FROM t ORDER BY id").await, ["x", "y", "z"]);
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_without_the_file_gets_the_state_of_another_one() {
    let mut cluster = Cluster::new(3).await;
    let leader = cluster.leader().await;
    let (away, db) = (leader % 3 + 1, cluster.db(leader));
    db.script("CREATE TABLE t(a); INSERT INTO t VALUES ('x')".to_owned()).await.unwrap();
    let file = taken(&db).await;
    db.execute("UPDATE t SET a = 'later'", ()).await.unwrap();
    cluster.kill(away).await;
    let restored = db.internal().restore(file, restore_parameters(Vec::new()), |_| ()).await.unwrap();
    assert_eq!(restored.without_file.len(), 1, "{restored:?}");
    db.execute("INSERT INTO t VALUES ('y')", ()).await.unwrap();
    cluster.start(away).await;
    cluster.wait_same().await;
    assert_eq!(texts(&cluster.db(away), "SELECT a FROM t").await, ["x", "y"]);
    cluster.db(away).execute("INSERT INTO t VALUES ('z')", ()).await.unwrap();
    cluster.restart(away).await;
    cluster.wait_same().await;

    let file = taken(&db).await;
    for id in (1..=3).filter(|id| *id != leader) {
        cluster.kill(id).await;
    }
    let (path, rejected) =
        (file.path(), db.internal().restore(file, restore_parameters(Vec::new()), |_| ()).await.unwrap_err());
    assert_matches!(rejected, RestoreError::Members { .. }, "{rejected}");
    assert!(!path.exists(), "the file of a restore that was refused is removed");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_that_fails_changes_nothing() {
    let cluster = Cluster::new(1).await;
    let db = cluster.db(1);
    db.script("CREATE TABLE t(a NOT NULL); INSERT INTO t VALUES (1)".to_owned()).await.unwrap();
    let file = taken(&db).await;
    db.execute("INSERT INTO t VALUES (2)", ()).await.unwrap();
    let before = cluster.dump(1).await;
    let counter = Counter::new("SELECT max(a) FROM t", ["INSERT INTO t SELECT NULL WHERE ?1"]);
    let failed = db.internal().restore(file, restore_parameters(vec![counter]), |_| ()).await.unwrap_err();
    assert_matches!(failed, RestoreError::Database(Error::Constraint { .. }));
    assert_eq!(cluster.dump(1).await, before);
    db.execute("INSERT INTO t VALUES (3)", ()).await.unwrap();
    until("the state is readable", || async { db.linearize().await.is_ok() }).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_stores_a_file_only_if_it_matches_its_checksum() {
    let cluster = Cluster::new(2).await;
    let (db, mut content) = (cluster.db(1), vec![7; 3 << 20]);
    let (source, address) = (db.internal().restore_file(), db.status().nodes[&2].address.clone());
    let file = 1;
    let start = RestoreFileStart { file, size: content.len() as u64, checksum: crc32c::crc32c(&content) };
    for expected in [Some("the received file is corrupt"), None] {
        // The second flip undoes the first.
        content[2 << 20] ^= 1;
        std::fs::write(source.path(), &content).unwrap();
        let sent = send_file(&db.inner.consensus.peers, 2, &address, &start, &source.path()).await;
        let stored =
            std::fs::read(file_path(cluster.db(2).internal().restore_file().path().parent().unwrap(), file)).ok();
        match expected {
            Some(reason) => assert!(sent.unwrap_err().to_string().contains(reason) && stored.is_none()),
            None => assert!(sent.is_ok() && stored.as_ref() == Some(&content), "{sent:?}"),
        }
    }
}

#[test]
fn the_announcement_is_that_of_the_previous_release() {
    let (mut released, mut current) = (Vec::new(), Vec::new());
    put_frame(&mut released, 43, 1, &(1_u64 << 40, 300_u64, 200_u32)).unwrap();
    RestoreFileStart { file: 1 << 40, size: 300, checksum: 200 }.put(&mut current).unwrap();
    assert_eq!(current, released);
}
