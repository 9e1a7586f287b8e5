//! Members that cannot apply a committed entry for a while.

use std::assert_matches;
use std::time::Duration;

use super::restore::{restore_parameters, taken};
use super::virtual_time;
use crate::harness::{Cluster, number, until};
use crate::state::state_file;
use crate::support::internal_handle::AsInternal;
use crate::{Consistency, Database, Error, Need, NodeId};

/// Fails an entry at its last step, when its requests are already committed.
const BLOCK: &str =
    "CREATE TRIGGER block BEFORE UPDATE ON microcluster_raft BEGIN SELECT RAISE(FAIL, 'simulated fault'); END";
const UNBLOCK: &str = "DROP TRIGGER block";

fn on_file(cluster: &Cluster, id: NodeId, sql: &str) {
    let path = state_file::current(&cluster.dir(id).join("state")).unwrap();
    state_file::connect(&path).unwrap().execute_batch(sql).unwrap();
}

/// Makes the disk full for the file that names a new state, until the returned link is removed.
fn fill_disk(cluster: &Cluster, id: NodeId) -> std::path::PathBuf {
    let link = cluster.dir(id).join("state/current.tmp");
    std::os::unix::fs::symlink("/dev/full", &link).unwrap();
    link
}

async fn until_needs(db: &Database, need: Option<Need>) {
    let needs = || db.internal().shortage().borrow().as_ref().map(|shortage| shortage.need);
    until(&format!("the member needs {need:?}"), || async { needs() == need }).await;
}

async fn local_count(db: &Database) -> i64 {
    db.query_row(Consistency::Local, "SELECT count(*) FROM t", (), |row| row.get(0)).await.unwrap().unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_leader_that_cannot_apply_gives_way_and_catches_up() {
    let cluster = Cluster::with_schema(3, "CREATE TABLE t(a)").await;
    let leader = cluster.leader().await;
    let (short, other) = (cluster.db(leader), cluster.db(leader % 3 + 1));
    let mut watch = short.watch_rows(["t"]);
    on_file(&cluster, leader, BLOCK);
    other.execute("INSERT INTO t VALUES (1)", ()).await.unwrap();
    until_needs(&short, Some(Need::EndOfFault)).await;
    assert_ne!(cluster.leader().await, leader);
    other.execute("INSERT INTO t VALUES (2)", ()).await.unwrap();
    assert_matches!(short.execute("INSERT INTO t VALUES (3)", ()).await, Err(Error::Busy { .. }));
    assert_matches!(short.linearize().await, Err(Error::Busy { .. }));
    assert!(local_count(&short).await <= 1);

    on_file(&cluster, leader, UNBLOCK);
    until_needs(&short, None).await;
    watch.changed().await.unwrap();
    assert_eq!(number(&short, "SELECT sum(a) FROM t").await, 3, "each write is applied once");
    cluster.assert_verified().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_waits_for_disk_space_and_its_caller_gets_the_outcome() {
    let cluster = Cluster::with_schema(1, "CREATE TABLE t(a); INSERT INTO t VALUES (1)").await;
    let db = cluster.db(1);
    let file = taken(&db).await;
    db.execute("DELETE FROM t", ()).await.unwrap();
    let full = fill_disk(&cluster, 1);
    let free_later = async {
        until_needs(&db, Some(Need::DiskSpace)).await;
        assert_eq!(local_count(&db).await, 0);
        std::fs::remove_file(full).unwrap();
    };
    let (restored, ()) = tokio::join!(db.internal().restore(file, restore_parameters(Vec::new()), |_| ()), free_later);
    restored.unwrap();
    until_needs(&db, None).await;
    assert_eq!(number(&db, "SELECT count(*) FROM t").await, 1);
    assert_eq!(cluster.state_files(1, |name| name.ends_with(".db")).len(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_snapshot_waits_for_disk_space_also_across_a_restart() {
    let mut cluster = Cluster::with_schema(3, "CREATE TABLE t(a)").await;
    let leader = cluster.leader().await;
    let away = leader % 3 + 1;
    cluster.kill(away).await;
    cluster.db(leader).execute("INSERT INTO t VALUES (1)", ()).await.unwrap();
    // On a busy machine, either of the two may be the leader when the third returns.
    for id in (1..=3).filter(|id| *id != away) {
        cluster.db(id).linearize().await.unwrap();
        cluster.shorten_log_now(id).await;
    }
    let full = fill_disk(&cluster, away);
    cluster.start(away).await;
    until_needs(&cluster.db(away), Some(Need::DiskSpace)).await;
    cluster.kill(away).await;
    // The start keeps the received file, because it could be the only copy of a restore.
    let error = cluster.try_start(away).await.unwrap_err().to_string();
    assert!(error.contains("No space left on device"), "{error}");
    std::fs::remove_file(full).unwrap();
    cluster.start(away).await;
    cluster.wait_same().await;
    assert_eq!(local_count(&cluster.db(away)).await, 1);
}

#[test]
fn a_checkpoint_that_does_not_fit_waits_and_the_log_is_still_compacted() {
    virtual_time::run(async || {
        let mut cluster = Cluster::with_schema(1, "CREATE TABLE t(a)").await;
        cluster.db(1).execute("INSERT INTO t VALUES (zeroblob(3000000))", ()).await.unwrap();
        let free = cluster.dir(1).join("free-bytes");
        std::fs::write(&free, "1000000").unwrap();
        cluster.shorten_log_now(1).await;
        cluster.restart(1).await;
        assert!(cluster.state_bytes(1, ".db") < 1_000_000);
        assert_eq!(local_count(&cluster.db(1)).await, 1);
        std::fs::remove_file(free).unwrap();
        // A nearly full member counts its free pages after its start, and a shutdown during a read keeps the WAL.
        tokio::time::sleep(Duration::from_millis(10)).await;
        cluster.restart(1).await;
        assert_eq!(local_count(&cluster.db(1)).await, 1);
        assert!(cluster.state_bytes(1, ".db") > 3_000_000, "the shutdown has not checkpointed the WAL");
    });
}

#[test]
fn a_compaction_succeeds_during_an_earlier_sync() {
    virtual_time::run(async || {
        let cluster = Cluster::with_schema(1, "CREATE TABLE t(a)").await;
        let (db, latency) = (cluster.db(1), Duration::from_secs(2));
        virtual_time::set_latency(1, "sqlite-checkpoint", latency..=latency);
        db.inner.consensus.openraft().trigger().snapshot().await.unwrap();
        tokio::time::sleep(latency / 2).await;
        db.execute("INSERT INTO t VALUES (1)", ()).await.unwrap();
        let written = db.status().last_log_index;
        crate::raft::purge(db.inner.consensus.openraft(), &db.inner.log, written).await.unwrap();
    });
}

/// Raft waits for the installation before it purges the log, and would not see the error.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snapshot_that_can_never_be_installed_stops_raft() {
    let mut cluster = Cluster::with_schema(1, "CREATE TABLE t(a)").await;
    cluster.shorten_log_now(1).await;
    cluster.add_dir(2);
    cluster.start(2).await;
    std::fs::create_dir(cluster.dir(2).join("state/current.tmp")).unwrap();
    cluster.db(1).internal().add_node(2, crate::harness::peer(2)).await.unwrap();
    until("Raft stops", async || cluster.db(2).status().is_shut_down()).await;
}

#[test]
fn a_member_notices_each_lost_file_and_accepts_no_writes_until_it_returns() {
    for lost in ["state/state-1.db", "state/state-1.db-wal", "state/current", "log/00000000000000000001.log"] {
        virtual_time::run(async || {
            let cluster = Cluster::with_schema(1, "CREATE TABLE t(a)").await;
            let (db, path) = (cluster.db(1), cluster.dir(1).join(lost));
            let away = cluster.dir(1).join("away");
            std::fs::rename(&path, &away).unwrap();
            until("the loss is noticed", || async { db.internal().corruption().is_known() }).await;
            let error = db.execute("INSERT INTO t VALUES (1)", ()).await.unwrap_err().to_string();
            assert!(error.contains(&format!("{lost} was deleted")), "{error}");
            std::fs::rename(away, path).unwrap();
            until("the file is back", || async { !db.internal().corruption().is_known() }).await;
            db.execute("INSERT INTO t VALUES (1)", ()).await.unwrap();
        });
    }
}
