//! A majority continues from older copies of its files, and one member has the lost writes only in its log.

use std::assert_matches;
use std::time::Duration;

use rusqlite::Connection;

use super::virtual_time;
use crate::NodeId;
use crate::harness::{Cluster, number, script, until};
use crate::offline_recovery::Draft;
use crate::raft::network::message::AppendResponse;
use crate::raft::{AppendRequest, Reply};
use crate::state::disk::condemnation::LOG_DIVERGENCE_NOTE;
use crate::support::internal_handle::AsInternal;

const COUNT: &str = "SELECT count(*) FROM t";
/// The table in which leaders record their first entries.
const TERM_STARTS: &str = "CREATE TABLE core_cluster_settings (name TEXT PRIMARY KEY, value)";

async fn write(cluster: &Cluster, rows: i64) {
    for _ in 0..rows {
        cluster.db(1).execute("INSERT INTO t VALUES (1)", ()).await.unwrap();
    }
}

/// A stopped cluster after a power loss. No database has the last `rows`, and the members `rolled_back` lack them in
/// their logs too.
async fn after_power_loss(rows: i64, rolled_back: &[NodeId]) -> Cluster {
    let mut cluster = Cluster::with_schema(3, "CREATE TABLE t (a)").await;
    script(&cluster.db(1).internal().core(), TERM_STARTS).await.unwrap();
    cluster.wait_same().await;
    // One at a time, and the leader stays up, so that no election happens after the copies.
    for id in [2, 3] {
        cluster.kill(id).await;
        cluster.save(id, "state");
        cluster.save(id, "log");
        cluster.start(id).await;
        cluster.db(id).linearize().await.unwrap();
    }
    cluster.save(1, "state");
    cluster.save(1, "log");
    write(&cluster, rows).await;
    cluster.wait_same().await;
    for id in [3, 2, 1] {
        cluster.kill(id).await;
        cluster.roll_back(id, "state");
    }
    rolled_back.iter().for_each(|id| cluster.roll_back(*id, "log"));
    cluster
}

async fn start_majority(cluster: &mut Cluster) -> NodeId {
    cluster.start(1).await;
    cluster.start(2).await;
    let leader = cluster.leader().await;
    cluster.db(leader).linearize().await.unwrap();
    leader
}

fn is_reported(cluster: &Cluster, id: NodeId) -> bool {
    let is_noted = cluster.dir(id).join(LOG_DIVERGENCE_NOTE).exists();
    assert_eq!(is_noted, cluster.db(id).internal().condemnation().borrow().is_some());
    is_noted
}

/// Checks that the third member reports the rollback, and that its files yield all `rows`, also after a restart.
async fn assert_kept(cluster: &mut Cluster, rows: i64) {
    until("the rollback is reported", || async { is_reported(cluster, 3) }).await;
    cluster.restart(3).await;
    tokio::time::sleep(Duration::from_secs(3)).await;
    assert!(!is_reported(cluster, 1) && !is_reported(cluster, 2));
    cluster.kill(3).await;
    let draft = Draft::of_replaced(cluster.dir(3), &cluster.dir(3).join("draft"), &[]).unwrap();
    let file = cluster.dir(3).join("lost.db");
    std::fs::copy(draft.path(), &file).unwrap();
    assert_eq!(Connection::open(file).unwrap().query_row(COUNT, [], |row| row.get(0)), Ok(rows));
}

#[test]
fn a_member_keeps_and_reports_writes_that_only_its_log_has() {
    // The leader's log ends before, at and after the end of the member's.
    for (lost, later) in [(2, 0), (2, 1), (2, 9), (8, 0), (8, 6), (8, 7), (8, 8)] {
        virtual_time::run(async move || {
            let mut cluster = after_power_loss(lost, &[1, 2]).await;
            start_majority(&mut cluster).await;
            write(&cluster, later).await;
            cluster.start(3).await;
            assert_kept(&mut cluster, lost).await;
        });
    }
}

#[test]
fn a_snapshot_does_not_replace_such_writes() {
    virtual_time::run(async || {
        let mut cluster = after_power_loss(4, &[1, 2]).await;
        let leader = start_majority(&mut cluster).await;
        let db = cluster.db(leader);
        let term_start = db.internal().term_start(db.status().term).await.unwrap();
        db.internal().core().batch(vec![term_start]).await.unwrap();
        write(&cluster, 9).await;
        cluster.shorten_log_now(leader).await;
        cluster.start(3).await;
        assert_kept(&mut cluster, 4).await;
    });
}

#[test]
fn a_conflict_at_the_last_entry_truncates_nothing_before_the_comparison() {
    virtual_time::run(async || {
        let mut cluster = after_power_loss(4, &[1, 2]).await;
        let leader = start_majority(&mut cluster).await;
        write(&cluster, 9).await;
        let (db, vote) = (cluster.db(leader), cluster.db(leader).inner.log.vote().unwrap());
        cluster.isolate(3);
        cluster.start(3).await;
        let last = cluster.db(3).inner.log.ends().1;
        let prev_log_id = db.inner.log.id_at(last.unwrap().index).await;
        let probe = AppendRequest { vote, prev_log_id, entries: Vec::new(), leader_commit: None };
        let reply = cluster.db(3).inner.service.append(probe, false).await;
        assert_matches!(reply, Reply::Append(AppendResponse::Conflict));
        assert_eq!((cluster.db(3).inner.log.ends().1, cluster.db(3).inner.log.vote()), (last, Some(vote)));
        cluster.heal();
        assert_kept(&mut cluster, 4).await;
    });
}

#[test]
fn a_power_loss_is_no_rollback_and_neither_is_a_single_lost_write() {
    for (rows, rolled_back, remaining) in [(8, &[][..], 8), (8, &[1], 8), (1, &[1, 2], 0)] {
        virtual_time::run(async move || {
            let mut cluster = after_power_loss(rows, rolled_back).await;
            start_majority(&mut cluster).await;
            cluster.start(3).await;
            assert_eq!(number(&cluster.db(3), COUNT).await, remaining);
            assert!((1..=3).all(|id| !is_reported(&cluster, id)));
        });
    }
}
