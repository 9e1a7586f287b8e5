//! Every write has a deadline and can be cancelled, and neither leaves its SQL in the log.

use std::assert_matches;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::activity::ActivityKind;
use crate::entry::{Batch, Body, Execution, Request, RequestId, Scope};
use crate::harness::{Cluster, number, script, until};
use crate::state::work_unit::faults::Fault;
use crate::support::internal_handle::AsInternal;
use crate::tests::virtual_time;
use crate::{Consistency, Database, Error, Requester, Statement, Transaction, WriteTimeouts};

const ENDLESS: &str = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n) SELECT count(*) FROM n";
const SHORT: Duration = Duration::from_millis(200);
const LONG: Duration = Duration::from_mins(2);

/// Whether any entry in the log of this member contains `text`.
async fn is_logged(db: &Database, text: &str) -> bool {
    let entries = db.inner.log.entries(1..db.status().last_log_index + 1).await.unwrap();
    entries.iter().any(|entry| match &entry.payload {
        openraft::EntryPayload::Normal(command) => memchr::memmem::find(&command.0, text.as_bytes()).is_some(),
        _ => false,
    })
}

/// Waits until a work unit of this kind runs the endless query on any member, and returns its id and its client.
async fn running(db: &Database, kind: ActivityKind) -> (u32, String) {
    let find = async || {
        let mut all = db.internal().activity().await.into_iter().map(|(_, running)| running);
        all.find(|running| running.kind == kind && running.statement.contains("RECURSIVE"))
    };
    until("the statement is listed", || async { find().await.is_some() }).await;
    find().await.map(|running| (running.id, running.client)).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_write_past_its_deadline_never_reaches_the_log() {
    let cluster = Cluster::with_schema(2, "CREATE TABLE t(a)").await;
    let insert = format!("INSERT INTO t {ENDLESS}");
    for id in 1..=2 {
        let (db, in_closure) = (cluster.db(id).with_timeout(SHORT), insert.clone());
        let patient = cluster.db(id);
        let (before, plain, after) = tokio::join!(
            patient.execute("INSERT INTO t VALUES (1)", ()),
            db.execute(&insert, ()),
            patient.execute("INSERT INTO t VALUES (1)", ())
        );
        assert_eq!((before.unwrap(), after.unwrap()), (1, 1), "the neighbours in its batch are not affected");
        let closure = db.local_transaction(move |tx| Ok(tx.execute(&in_closure, ()).unwrap_or_default())).await;
        let read = db.local_transaction(|tx| tx.query_row(ENDLESS, (), |row| row.get::<_, i64>(0))).await;
        let many = db.script("INSERT INTO t VALUES (zeroblob(10) || 'RECURSIVE');".repeat(250_000)).await;
        for error in [plain.map(drop), closure.map(drop), read.map(drop), many.map(drop)].map(Result::unwrap_err) {
            assert_matches!(error, Error::TooLong { limit: SHORT, .. });
        }
    }
    assert_eq!(number(&cluster.db(2), "SELECT count(*) FROM t").await, 4);
    assert!(is_logged(&cluster.db(2), "VALUES (1)").await && !is_logged(&cluster.db(2), "RECURSIVE").await);
    cluster.assert_verified().await;
}

/// The first attempt stops at the missing parent. Only a second one, without foreign keys, reaches the endless query.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_deadline_covers_every_attempt_that_members_would_make() {
    let cluster = Cluster::with_schema(1, "CREATE TABLE p(a PRIMARY KEY); CREATE TABLE c(a REFERENCES p)").await;
    let db = cluster.db(1).with_timeout(SHORT);
    let error = db.script(format!("INSERT INTO c VALUES (1); INSERT INTO p {ENDLESS}")).await.unwrap_err();
    assert_matches!(error, Error::TooLong { .. });
    let keys = |count| format!("(SELECT json_group_object(value, 1) FROM json_each('[{}0]'))", "1,".repeat(count));
    let error = db.script(format!("INSERT INTO p SELECT json_patch({0}, {0})", keys(100_000))).await.unwrap_err();
    assert_matches!(error, Error::TooLong { .. }, "a call that cannot be interrupted: {error:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_instruction_that_visits_a_whole_table_stops_at_the_deadline() {
    let rows = "CREATE TABLE big AS WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT 4000)
        SELECT zeroblob(3000) FROM n";
    let mut cluster = Cluster::with_schema(1, rows).await;
    let db = cluster.db(1).with_timeout(LONG);
    let faults = &db.inner.shared.quotas.faults;
    for sql in ["DELETE FROM big", "DROP TABLE big", "CREATE TABLE total AS SELECT count(*) FROM big"] {
        for is_closure in [false, true] {
            // Each statement has too few instructions for the progress handler, but thousands of pages.
            faults.arm(Fault::SlowFile, 500);
            faults.accesses.store(0, Ordering::Relaxed);
            let result = match is_closure {
                true => db.local_transaction(move |tx| tx.execute(sql, ())).await,
                false => db.execute(sql, ()).await,
            };
            let accesses = faults.accesses.load(Ordering::Relaxed);
            assert!((500..1000).contains(&accesses), "{sql}: {accesses}");
            let error = result.expect_err(sql);
            assert!(matches!(error, Error::TooLong { .. }) && error.to_string().contains("in batches"), "{error}");
            assert_eq!(number(&db, "SELECT count(*) FROM big").await, 4000);
        }
    }
    drop(db);
    // Nothing can stop the commit of a transaction, so its first run has to overwrite the table too.
    cluster.restart(1).await;
    let transaction = cluster.db(1).with_timeout(LONG).begin().await.unwrap();
    transaction.execute("DELETE FROM big", ()).await.unwrap();
    assert!(cluster.state_bytes(1, ".db-wal") > 4 << 20);
    transaction.commit().await.unwrap();
    cluster.assert_verified().await;
}

/// In tests, entries that were not executed first stop after three million steps.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn members_apply_an_executed_write_without_limits() {
    let cluster = Cluster::with_schema(2, "CREATE TABLE t(a)").await;
    let insert = "INSERT INTO t WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT 400000) SELECT max(i) FROM n";
    let db = cluster.db(2).with_timeout(LONG);
    db.execute(insert, ()).await.unwrap();
    db.local_transaction(move |tx| tx.execute(insert, ())).await.unwrap();
    assert_eq!(number(&db, "SELECT sum(a) FROM t").await, 800_000);
    cluster.assert_verified().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_closure_that_never_returns_loses_the_lock_at_its_deadline() {
    let cluster = Cluster::with_schema(1, "CREATE TABLE t(a)").await;
    let db = cluster.db(1);
    let (resume, paused) = std::sync::mpsc::channel::<()>();
    let paused = parking_lot::Mutex::new(paused);
    let stuck = move |tx: &Transaction<'_>| {
        tx.execute("INSERT INTO t VALUES (1)", ())?;
        tx.query_row("SELECT a FROM t", (), |_| Ok(paused.lock().recv().is_ok()))?;
        tx.execute("INSERT INTO t VALUES (2)", ())
    };
    let error = db.with_timeout(SHORT).local_transaction(stuck).await.unwrap_err();
    assert_matches!(error, Error::TooLong { .. });
    db.local_transaction(|tx| tx.execute("INSERT INTO t VALUES (3)", ())).await.unwrap();
    db.execute("INSERT INTO t VALUES (4)", ()).await.unwrap();
    drop(resume);
    assert_eq!(number(&db, "SELECT sum(a) FROM t").await, 7);
}

#[test]
fn an_idle_transaction_is_rolled_back() {
    virtual_time::run(async || {
        let cluster = Cluster::with_schema(1, "CREATE TABLE t(a)").await;
        let db = cluster.db(1);
        let idle = db.with_timeouts(WriteTimeouts::default().idle(SHORT)).begin().await.unwrap();
        // This waits for the transaction of its own task.
        db.execute("INSERT INTO t VALUES (2)", ()).await.unwrap();
        for error in [idle.execute("DELETE FROM t", ()).await.unwrap_err(), idle.commit().await.unwrap_err()] {
            assert_matches!(&error, Error::RolledBack { reason } if reason.contains("idle"));
        }
        assert_eq!(number(&db, "SELECT sum(a) FROM t").await, 2);
    });
}

#[test]
fn only_the_queue_timeout_ends_the_wait_for_the_lock() {
    virtual_time::run(async || {
        let cluster = Cluster::with_schema(2, "CREATE TABLE t(a)").await;
        let holder = cluster.db(1).with_timeout(LONG).begin().await.unwrap();
        let insert = |tx: &Transaction<'_>| tx.execute("INSERT INTO t VALUES (1)", ());
        let db = cluster.db(2);
        let patient = async { tokio::join!(db.execute("INSERT INTO t VALUES (1)", ()), db.local_transaction(insert)) };
        let impatient = async {
            // Longer than a call waits for a quorum.
            let db = db.with_timeouts(WriteTimeouts::default().queue(db.inner.timings.request + SHORT));
            let (plain, closure, begun) =
                tokio::join!(db.execute("DELETE FROM t", ()), db.local_transaction(insert), db.begin());
            drop(holder);
            [plain.map(drop), closure.map(drop), begun.map(drop)]
        };
        let ((plain, closure), failed) = tokio::join!(patient, impatient);
        assert!(failed.iter().all(|result| matches!(result, Err(Error::Busy { .. }))), "{failed:?}");
        assert_eq!((plain.unwrap(), closure.unwrap()), (1, 1));
        assert_eq!(number(&db, "SELECT count(*) FROM t").await, 2);
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn any_member_lists_and_cancels_a_running_statement() {
    let cluster = Cluster::with_schema(3, "CREATE TABLE t(a)").await;
    let insert = format!("INSERT INTO t {ENDLESS}");
    for kind in [ActivityKind::Write, ActivityKind::Transaction, ActivityKind::Read] {
        let (db, insert) = (cluster.db(2).with_timeout(LONG), insert.clone());
        let statement = tokio::spawn(Requester::described_as("the test".to_owned()).scope(async move {
            match kind {
                ActivityKind::Write => db.execute(&insert, ()).await.map(drop),
                ActivityKind::Transaction => db.local_transaction(move |tx| tx.execute(&insert, ())).await.map(drop),
                _ => db.sql(ENDLESS, vec![], Consistency::Local).await.map(drop),
            }
        }));
        let (id, client) = running(&cluster.db(3), kind).await;
        assert_eq!(client, "the test");
        assert!(
            !cluster.db(3).internal().cancel(id.wrapping_add(1)).await && cluster.db(3).internal().cancel(id).await
        );
        let error = statement.await.unwrap().unwrap_err();
        assert_matches!(error, Error::Cancelled { .. }, "{kind:?}: {error:?}");
    }
    script(&cluster.db(1), "INSERT INTO t VALUES (1)").await.unwrap();
    assert!(!is_logged(&cluster.db(1), "RECURSIVE").await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_shutdown_cancels_a_slow_write() {
    let cluster = Cluster::with_schema(1, "CREATE TABLE t(a)").await;
    let db = cluster.db(1).with_timeout(LONG);
    let stop = async {
        running(&db, ActivityKind::Write).await;
        db.internal().cancel_slow_writes();
    };
    let (slow, ()) = tokio::join!(db.batch(vec![Statement::new(format!("INSERT INTO t {ENDLESS}"))]), stop);
    assert_matches!(&slow, Err(Error::Busy { detail }) if detail.contains("shutting down"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_shutdown_interrupts_a_committed_entry_without_an_outcome() {
    let mut cluster = Cluster::with_schema(1, "CREATE TABLE t(a)").await;
    let (id, body) = (RequestId { origin: 7, sequence: 1 }, Body::Script(format!("INSERT INTO t {ENDLESS}")));
    let request = Request {
        id,
        completed_below: 1,
        time_ms: 0,
        seed: 0,
        only_in_term: None,
        scope: Scope::User,
        write: body.into(),
    };
    let command = Batch { requests: vec![request] }.encode_executed(Execution::default()).unwrap();
    drop(cluster.db(1).inner.consensus.propose(command).await.unwrap());
    let (id, _) = running(&cluster.db(1), ActivityKind::Apply).await;
    assert!(!cluster.db(1).internal().cancel(id).await);
    cluster.restart(1).await;
    running(&cluster.db(1), ActivityKind::Apply).await;
    cluster.kill(1).await;
}

#[test]
fn a_leader_rolls_back_what_it_executed_and_could_not_commit() {
    virtual_time::run(async || {
        let cluster = Cluster::with_schema(3, "CREATE TABLE t(a)").await;
        let id = cluster.leader().await;
        let (leader, last) = (cluster.db(id), cluster.db(id).status().last_log_index);
        cluster.isolate(id);
        let write = leader.script("INSERT INTO t VALUES (1); CREATE TABLE lost(a)".to_owned());
        let proposed = until("the entry is proposed", || async { leader.status().last_log_index > last });
        tokio::select! {
            written = write => panic!("{written:?}"),
            () = proposed => {}
        }
        let local = leader.query_row(Consistency::Local, "SELECT count(*) FROM t", (), |row| row.get::<_, i64>(0));
        assert_eq!(local.await.unwrap(), Some(0), "reads do not see the open transaction");
        script(&cluster.db(id % 3 + 1), "INSERT INTO t VALUES (2)").await.unwrap();
        cluster.heal();
        assert_eq!(number(&leader, "SELECT sum(a) FROM t").await, 2);
        script(&leader, "CREATE TABLE lost(b)").await.unwrap();
        cluster.assert_verified().await;
    });
}
