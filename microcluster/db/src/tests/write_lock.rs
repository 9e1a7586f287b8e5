//! The write lock: transactions wait for each other, commit in groups, and survive the loss of the lock.

mod expired_lease;

use std::assert_matches;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;
use tokio::time::timeout;

use crate::entry::{Body, Failure, LockCall, LockReply, Outcome, Request, RequestId, Scope, TransactionGroup};
use crate::entry::{Statement, SubmitError};
use crate::harness::{Cluster, number, script, until};
use crate::support::internal_handle::AsInternal;
use crate::tests::virtual_time;
use crate::{Database, Error, Fence, Transaction, TransactionBehavior};

const COUNTER: &str = "CREATE TABLE c(n INTEGER); INSERT INTO c VALUES (0); CREATE TABLE t(a UNIQUE)";

fn increment(tx: &Transaction<'_>) -> Result<i64, Error> {
    let n: i64 = tx.query_row("SELECT n FROM c", (), |row| row.get(0))?;
    tx.execute("UPDATE c SET n = ?1", [n + 1])?;
    Ok(n)
}

type Closure = Box<dyn Fn(&Transaction<'_>) -> Result<i64, Error> + Send + Sync>;

/// Queues the closures in their order while another transaction holds the lock, so that they run as one group.
async fn as_group(db: &Database, closures: Vec<(Database, Closure)>) -> Vec<Result<i64, Error>> {
    let holder = db.begin().await.unwrap();
    let queue = |(db, closure): (Database, Closure)| {
        let mut done =
            async move { db.transaction_with_behavior(TransactionBehavior::Immediate, closure).await }.boxed();
        assert!((&mut done).now_or_never().is_none());
        done
    };
    let queued: Vec<_> = closures.into_iter().map(queue).collect();
    drop(holder);
    join_all(queued).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn contended_transactions_all_commit_and_share_entries() {
    let cluster = Cluster::with_schema(3, COUNTER).await;
    let before = cluster.db(1).seen_index();
    let tasks = (0..48).map(|task| {
        let db = cluster.db(task % 3 + 1);
        tokio::spawn(async move {
            let mut seen = Vec::new();
            for _ in 0..10 {
                seen.push(db.local_transaction(increment).await.unwrap());
            }
            seen
        })
    });
    let mut seen: Vec<i64> = join_all(tasks).await.into_iter().flat_map(Result::unwrap).collect();
    seen.sort_unstable();
    assert_eq!(seen, (0..480).collect::<Vec<_>>());
    assert_eq!(number(&cluster.db(1), "SELECT n FROM c").await, 480);
    let entries = cluster.db(1).seen_index() - before;
    assert!(entries < 400, "{entries} entries");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_slow_transaction_commits_next_to_a_stream_of_writes() {
    let cluster = Cluster::with_schema(3, COUNTER).await;
    let other = cluster.db(2);
    let stream = tokio::spawn(async move { while other.execute("UPDATE c SET n = n + 1", ()).await.is_ok() {} });
    for id in 1..=3_i64 {
        let db = cluster.db(id.cast_unsigned());
        let slow = db.local_transaction(move |tx| {
            let before = increment(tx)?;
            std::thread::sleep(Duration::from_millis(200));
            (0..500).try_for_each(|row| tx.execute("INSERT INTO t VALUES (?1)", [id * 1_000 + row]).map(drop))?;
            Ok(increment(tx)? - before)
        });
        assert_eq!(slow.await.unwrap(), 1);
    }
    assert!(!stream.is_finished());
    stream.abort();
    assert_eq!(number(&cluster.db(1), "SELECT count(*) FROM t").await, 1_500);
}

#[test]
fn the_lock_is_granted_in_the_order_of_the_calls() {
    virtual_time::run(async || {
        let cluster = Cluster::with_schema(1, COUNTER).await;
        let db = cluster.db(1);
        let sequencer = &db.inner.service.sequencer;
        // Calls without a claimant, so that no client yields for the time that they hold the lock.
        let acquire = || sequencer.lock(claim(), None).boxed();
        let Ok(LockReply::Claimed(holder, _)) = acquire().await else { panic!("not granted") };
        let (mut first, mut write, mut second) = (acquire(), db.execute("UPDATE c SET n = 1", ()).boxed(), acquire());
        let pause = Duration::from_millis(50);
        assert!(timeout(pause, &mut first).await.is_err() && timeout(pause, &mut write).await.is_err());
        assert!(timeout(pause, &mut second).await.is_err());
        sequencer.lock(LockCall::Release { lease: holder.lease }, None).await.unwrap();
        let Ok(LockReply::Claimed(first, _)) = first.await else { panic!("not granted") };
        sequencer.lock(LockCall::Release { lease: first.lease }, None).await.unwrap();
        let Ok(LockReply::Claimed(second, _)) = second.await else { panic!("not granted") };
        assert_eq!(second.index, first.index + 1, "the write had its turn between the two");
        write.await.unwrap();
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_a_closure_makes_of_its_abandoned_run_is_ignored() {
    let cluster = Cluster::with_schema(1, COUNTER).await;
    let db = cluster.db(1);
    let swallowed = db.local_transaction(|tx| Ok(tx.execute("INSERT INTO t VALUES (1)", ()).is_ok()));
    assert!(swallowed.await.unwrap());
    let wrapped = db.local_transaction(|tx| tx.execute("INSERT INTO t VALUES (2)", ()).map_err(Error::other));
    assert_eq!(wrapped.await.unwrap(), 1);
    let unwrapped = db.local_transaction(|tx| Ok(tx.execute("INSERT INTO t VALUES (3)", ()).unwrap()));
    assert_eq!(unwrapped.await.unwrap(), 1);
    assert_eq!(number(&db, "SELECT count(*) FROM t").await, 3);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reads_do_not_wait_for_the_lock() {
    let cluster = Cluster::with_schema(3, COUNTER).await;
    let holder = cluster.db(2).with_timeout(Duration::from_mins(1)).begin().await.unwrap();
    holder.execute("UPDATE c SET n = 7", ()).await.unwrap();
    for db in (1..=3).map(|id| cluster.db(id)) {
        assert_eq!(number(&db, "SELECT n FROM c").await, 0);
        let read = db.try_transaction(|tx| tx.query_row("SELECT n FROM c", (), |row| row.get::<_, i64>(0)));
        assert_eq!(read.await.unwrap(), 0);
    }
}

#[test]
fn a_transaction_that_decides_not_to_write_can_be_fresh() {
    virtual_time::run(async || {
        let cluster = Cluster::with_schema(3, COUNTER).await;
        let leader = cluster.leader().await;
        let behind = cluster.db(leader % 3 + 1);
        cluster.isolate(leader % 3 + 1);
        cluster.db(leader).execute("INSERT INTO t VALUES (1)", ()).await.unwrap();
        let count = |tx: &Transaction<'_>| tx.query_row("SELECT count(*) FROM t", (), |row| row.get::<_, i64>(0));
        assert_eq!(behind.local_transaction(count).await.unwrap(), 0, "the released method reads the local replica");
        let (confirmed, begun) = tokio::join!(behind.try_transaction(count), behind.begin());
        assert_matches!(confirmed, Err(Error::NoQuorum { .. }));
        assert!(matches!(begun, Err(Error::NoQuorum { .. })));
        cluster.heal();
        assert_eq!(behind.try_transaction(count).await.unwrap(), 1);
    });
}

/// A deferred foreign key fails only when the group is applied, and a fence after its transaction has run.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nothing_that_depends_on_a_failed_transaction_leaves_its_group() {
    let deferred = format!("{COUNTER}; CREATE TABLE child(a REFERENCES t(a) DEFERRABLE INITIALLY DEFERRED)");
    for (schema, spoil) in [(&*deferred, "INSERT INTO child VALUES (7)"), (COUNTER, "DELETE FROM t")] {
        let cluster = Cluster::with_schema(3, schema).await;
        let db = cluster.db(2);
        let doomed =
            if schema == COUNTER { db.internal().fenced(Fence::new("false", vec![], "closed")) } else { db.clone() };
        let closures: Vec<(Database, Closure)> = vec![
            (db.clone(), Box::new(increment)),
            (doomed, Box::new(move |tx| tx.execute(spoil, ()).and_then(|_| increment(tx)))),
            (db.clone(), Box::new(|tx| tx.query_row("SELECT n FROM c", (), |row| row.get(0)))),
            (db.clone(), Box::new(increment)),
        ];
        let results = as_group(&db, closures).await;
        assert!(
            matches!(results[..], [Ok(0), Err(Error::Constraint { .. } | Error::Fenced { .. }), Ok(1), Ok(1)]),
            "{results:?}"
        );
        assert_eq!(number(&db, "SELECT n FROM c").await, 2);
        cluster.assert_verified().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transaction_that_spoils_its_connection_does_not_affect_its_group() {
    let cluster = Cluster::with_schema(2, &format!("{COUNTER}; INSERT INTO t VALUES (1)")).await;
    let db = cluster.db(2);
    let failing = |sql: &'static str| -> Closure {
        Box::new(move |tx| {
            increment(tx)?;
            tx.execute_batch(sql)?;
            Err(Error::other(std::fmt::Error))
        })
    };
    let mut closures: Vec<(Database, Closure)> = vec![(db.clone(), Box::new(increment))];
    for sql in [
        "SELECT 1",
        "INSERT OR ROLLBACK INTO t VALUES (1)",
        "CREATE VIRTUAL TABLE f USING fts5(a); DROP TABLE c",
        "SAVEPOINT open; DELETE FROM c",
    ] {
        closures.extend([(db.clone(), failing(sql)), (db.clone(), Box::new(increment) as Closure)]);
    }
    let results = as_group(&db, closures).await;
    let values: Vec<Option<i64>> = results.into_iter().map(Result::ok).collect();
    assert_eq!(values, [Some(0), None, Some(1), None, Some(2), None, Some(3), None, Some(4)]);
    assert_eq!(number(&db, "SELECT n FROM c").await, 5);
}

#[test]
fn writes_resume_when_the_holder_is_cut_off_and_its_transaction_fails() {
    virtual_time::run(async || {
        for is_leader in [false, true] {
            let cluster = Cluster::with_schema(3, COUNTER).await;
            let leader = cluster.leader().await;
            let id = if is_leader { leader } else { leader % 3 + 1 };
            let holder = cluster.db(id).with_timeout(Duration::from_mins(1)).begin().await.unwrap();
            holder.execute("UPDATE c SET n = 100", ()).await.unwrap();
            cluster.isolate(id);
            assert_eq!(cluster.db(id % 3 + 1).local_transaction(increment).await.unwrap(), 0);
            cluster.heal();
            let error = holder.commit().await.unwrap_err();
            assert_matches!(error, Error::RolledBack { .. });
            assert_eq!(number(&cluster.db(id), "SELECT n FROM c").await, 1);
        }
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_closure_runs_again_after_it_has_lost_the_lock() {
    let cluster = Cluster::with_schema(3, COUNTER).await;
    let leader = cluster.leader().await;
    let (runs, (resume, paused)) = (Arc::new(AtomicU32::new(0)), std::sync::mpsc::channel::<()>());
    let (db, counted, paused) = (cluster.db(leader % 3 + 1), Arc::clone(&runs), parking_lot::Mutex::new(paused));
    let transaction = tokio::spawn(async move {
        let closure = move |tx: &Transaction<'_>| {
            let n = increment(tx)?;
            if counted.fetch_add(1, Ordering::SeqCst) == 0 {
                paused.lock().recv().ok();
            }
            Ok(n)
        };
        db.with_timeout(Duration::from_mins(1)).local_transaction(closure).await
    });
    until("the closure holds the lock", || async { runs.load(Ordering::SeqCst) == 1 }).await;
    cluster.cut_pipes();
    cluster.db(leader).execute("UPDATE c SET n = 10", ()).await.unwrap();
    assert_eq!(transaction.await.unwrap().unwrap(), 10, "the first run is still paused");
    drop(resume);
    assert_eq!(number(&cluster.db(leader), "SELECT n FROM c").await, 11);
}

/// Calls the leader as a member would that stops renewing, or whose response is lost.
#[test]
fn a_group_counts_only_under_the_current_lease_and_only_once() {
    virtual_time::run(async || {
        let cluster = Cluster::with_schema(1, COUNTER).await;
        let db = cluster.db(1);
        let sequencer = &db.inner.service.sequencer;
        let acquire = async || match sequencer.lock(claim(), None).await {
            Ok(LockReply::Claimed(grant, _)) => grant.lease,
            other => panic!("{other:?}"),
        };
        let commit = async |lease, sequence, resent| {
            let (id, body) = (
                RequestId { origin: 7, sequence },
                Body::Statements([Statement::new("UPDATE c SET n = n + 1")].into()),
            );
            let request = Request {
                id,
                completed_below: 1,
                time_ms: 0,
                seed: 0,
                only_in_term: None,
                scope: Scope::User,
                write: body.into(),
            };
            let group = TransactionGroup { lease, requests: vec![request], is_isolated: false, resent };
            sequencer.lock(LockCall::Commit(group), None).await.map(|reply| match reply {
                LockReply::Committed(committed) => committed.outcomes,
                other => panic!("{other:?}"),
            })
        };
        let expired = acquire().await;
        db.execute("INSERT INTO t VALUES (1)", ()).await.unwrap();
        assert_eq!(commit(expired, 1, false).await, Err(SubmitError::Conflict));
        let conflict = Ok(vec![Outcome::Failed(Failure::Conflict)]);
        assert_eq!(commit(expired, 1, true).await, conflict);
        assert_eq!(commit(acquire().await, 1, false).await, conflict, "a late first copy gets the recorded outcome");
        let current = acquire().await;
        assert_eq!(commit(current, 2, false).await, Ok(vec![Outcome::Done(Vec::new())]));
        assert_eq!(commit(current, 2, true).await, Ok(vec![Outcome::Done(Vec::new())]));
        assert_eq!(number(&db, "SELECT n FROM c").await, 1);
    });
}

#[test]
fn a_membership_change_waits_for_the_holder() {
    virtual_time::run(async || {
        let cluster = Cluster::with_schema(3, COUNTER).await;
        let leader = cluster.leader().await;
        let db = cluster.db(leader);
        let holder = db.with_timeout(Duration::from_mins(1)).begin().await.unwrap();
        holder.execute("UPDATE c SET n = 1", ()).await.unwrap();
        let mut change = db.internal().set_voters([leader].into()).boxed();
        assert!(timeout(Duration::from_millis(200), &mut change).await.is_err());
        holder.commit().await.unwrap();
        change.await.unwrap();
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_closure_cannot_wait_for_another_write() {
    let cluster = Cluster::with_schema(1, COUNTER).await;
    let (db, other, runtime) = (cluster.db(1), cluster.db(1), tokio::runtime::Handle::current());
    let nested = db.local_transaction(move |tx| {
        increment(tx)?;
        let plain = runtime.block_on(script(&other, "DELETE FROM t"));
        Ok([
            plain.unwrap_err(),
            runtime
                .block_on(other.transaction_with_behavior(TransactionBehavior::Immediate, increment))
                .unwrap_err()
                .to_string(),
        ])
    });
    for message in nested.await.unwrap() {
        assert!(message.contains("holds the write lock"), "{message}");
    }
}

fn claim() -> LockCall {
    LockCall::Claim { origin: 1, waiting: Vec::new(), queue: Duration::from_mins(1) }
}
