//! No caller can stop others: not by a future that it parks or drops, a long step of SQLite, or a blocked runtime.

use std::assert_matches;
use std::pin::Pin;
use std::sync::{Arc, Once, mpsc};
use std::task::Poll;
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use futures_util::{FutureExt, StreamExt, stream};
use tokio::time::{Instant, sleep, timeout};

use super::grouped::queue;
use super::simulator::define_spend;
use super::virtual_time;
use crate::harness::{Cluster, DEADLINE, number};
use crate::support::client_key::ClientKey;
use crate::support::internal_handle::{AsInternal, Internal};
use crate::write::IN_FLIGHT_MAX;
use crate::write::Requester;
use crate::{Consistency, Database, Error, WriteTimeouts};

const SCHEMA: &str = "CREATE TABLE t(a); CREATE TABLE pair(a)";
const INSERT: &str = "INSERT INTO t VALUES (1)";
const HALF: &str = "INSERT INTO pair VALUES (1)";

/// Polls `future` whenever it is woken, `polls` times. `None` if it is still pending then.
pub(super) async fn poll_times<F: Future + ?Sized>(mut future: Pin<&mut F>, mut polls: usize) -> Option<F::Output> {
    std::future::poll_fn(|context| {
        polls -= 1;
        match future.as_mut().poll(context) {
            Poll::Pending if polls > 0 => Poll::Pending,
            Poll::Pending => Poll::Ready(None),
            Poll::Ready(output) => Poll::Ready(Some(output)),
        }
    })
    .await
}

/// Every way to use the database. Each write adds two rows to `pair`.
fn call(db: &Database, kind: usize) -> BoxFuture<'_, Result<(), Error>> {
    let session = |script: String| async move { Ok(db.session().execute_script(&script, Vec::new()).await.map(drop)?) };
    match kind {
        0 => db.execute("INSERT INTO pair VALUES (1), (1)", ()).map(|done| done.map(drop)).boxed(),
        1 => db.try_transaction(|tx| tx.execute(HALF, ()).and_then(|_| tx.execute(HALF, ())).map(drop)).boxed(),
        2 => Box::pin(async {
            let tx = db.begin().await?;
            tx.execute(HALF, ()).await?;
            let savepoint = tx.savepoint().await?;
            savepoint.execute(HALF, ()).await?;
            savepoint.commit().await?;
            tx.commit().await
        }),
        3 => session(format!("BEGIN; SELECT count(*) FROM pair; {HALF}; {HALF}; COMMIT")).boxed(),
        // Its first write confirms the read on another connection.
        4 => {
            session(format!("BEGIN; SELECT 1 FROM sqlite_schema; PRAGMA user_version = 1; {HALF}; {HALF}; END")).boxed()
        }
        5 => db.read(Consistency::Linearizable, |_| Ok(())).boxed(),
        6 => Box::pin(async { Ok(db.session().stream("SELECT * FROM pair", ()).await.map(drop)?) }),
        _ => db.internal().set_voters([1, 2].into()).map(|_| Ok(())).boxed(),
    }
}

#[test]
fn a_call_that_is_parked_or_dropped_at_any_point_stops_nobody() {
    virtual_time::run(async || {
        let cluster = Cluster::with_schema(2, SCHEMA).await;
        let patient = WriteTimeouts::default().queue(Duration::from_secs(7));
        for (db, other) in [(1, 2), (2, 1)].map(|(one, other)| (cluster.db(one), cluster.db(other))) {
            let (db, other) = (db.with_timeouts(patient), other.with_timeouts(patient));
            for (kind, is_dropped) in (0..8).flat_map(|kind| [(kind, false), (kind, true)]) {
                for polls in 1.. {
                    let mut future = call(&db, kind);
                    if let Some(done) = poll_times(future.as_mut(), polls).await {
                        done.unwrap();
                        break;
                    }
                    let parked = (!is_dropped).then_some(future);
                    sleep(Duration::from_millis(5)).await;
                    let place = format!("kind {kind} after {polls} polls");
                    db.execute(INSERT, ()).await.expect(&place);
                    other.try_transaction(|tx| tx.execute(INSERT, ())).await.expect(&place);
                    assert_eq!(db.inner.forwarder.in_flight(), 0, "{place}");
                    let before = number(&db, "SELECT count(*) FROM pair").await;
                    assert_eq!(before % 2, 0, "{place}");
                    if let Some(Err(error)) = futures_util::future::OptionFuture::from(parked).await {
                        assert_matches!(error, Error::RolledBack { .. } | Error::TooLong { .. }, "{place}: {error}");
                        assert_eq!(number(&db, "SELECT count(*) FROM pair").await, before, "{place}");
                    }
                }
            }
        }
    });
}

#[test]
fn a_parked_write_does_not_limit_the_request_numbers() {
    virtual_time::run(async || {
        let cluster = Cluster::with_schema(1, SCHEMA).await;
        let db = cluster.db(1);
        let mut parked = Box::pin(db.execute(INSERT, ()));
        assert!(parked.as_mut().now_or_never().is_none());
        let writes = stream::iter(0..IN_FLIGHT_MAX + 100).map(|_| db.execute(INSERT, ())).buffer_unordered(256);
        writes.for_each(async |written| _ = written.unwrap()).await;
        assert_eq!(parked.await.unwrap(), 1);
    });
}

#[test]
fn a_write_on_the_leader_gets_a_task_and_its_deadline_only_if_it_is_slow() {
    virtual_time::run(async || {
        let cluster = Cluster::with_schema(1, SCHEMA).await;
        let second = Duration::from_secs(1);
        let db = cluster.db(1).with_timeouts(WriteTimeouts::default().queue(second).execution(second));
        sleep(second).await;
        let tasks = db.inner.tasks.len();
        virtual_time::keep_writer_busy(1, second * 3_600);
        let mut write = Box::pin(db.execute(INSERT, ()));
        assert!(write.as_mut().now_or_never().is_none());
        assert_eq!((db.inner.tasks.len(), db.inner.forwarder.in_flight()), (tasks, 1));
        sleep(db.inner.forwarder.timeout() + second * 4).await;
        assert_eq!(db.inner.forwarder.in_flight(), 0, "also while its caller does not poll");
        assert_matches!(write.await, Err(Error::OutcomeUnknown { .. }));
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn parked_closures_keep_no_slot() {
    let cluster = Cluster::new(1).await;
    let (db, gate) = (cluster.db(1), Arc::new(parking_lot::RwLock::new(0)));
    let (release, released) = mpsc::channel::<()>();
    let (closed, is_closed) = tokio::sync::oneshot::channel();
    let closing = Arc::clone(&gate);
    let gate_thread = std::thread::spawn(move || {
        let _closed = (closing.write(), closed.send(()));
        released.recv().ok();
    });
    is_closed.await.unwrap();
    let closure = || {
        let gate = Arc::clone(&gate);
        Box::pin(db.local_transaction(move |_| Ok(*gate.read())))
    };
    // The first half takes all slots, and the second waits for them.
    let mut parked: Vec<_> = (0..40).map(|_| closure()).collect();
    assert!(parked.iter_mut().all(|closure| closure.now_or_never().is_none()));
    drop(release);
    gate_thread.join().unwrap();
    closure().await.unwrap();
    assert!(join_all(parked).await.iter().all(Result::is_ok));
}

#[test]
fn a_session_waits_for_its_abandoned_write() {
    virtual_time::run(async || {
        let cluster = Cluster::with_schema(2, SCHEMA).await;
        for db in [cluster.db(1), cluster.db(2)] {
            let mut session = db.session();
            let count = async |session: &mut crate::Session| {
                session.set_database(db.clone());
                session.execute("SELECT count(*) FROM t", ()).await.unwrap().rows
            };
            let holder = cluster.db(1).begin().await.unwrap();
            tokio::spawn(sleep(Duration::from_millis(700)).then(|()| holder.commit()));
            timeout(Duration::from_millis(100), session.execute(INSERT, ())).await.unwrap_err();
            let seen = count(&mut session).await;
            sleep(Duration::from_secs(2)).await;
            assert_eq!(count(&mut session).await, seen, "a plain write");

            session.execute_script(&format!("BEGIN IMMEDIATE; {INSERT}"), Vec::new()).await.unwrap();
            virtual_time::slow_down_log(2, Duration::from_millis(200));
            timeout(Duration::from_millis(50), session.execute("COMMIT", ())).await.unwrap_err();
            assert_ne!(count(&mut session).await, seen, "a commit");
            virtual_time::slow_down_log(2, Duration::ZERO);
        }
    });
}

#[test]
fn a_long_step_keeps_the_lock_and_fails_no_predecessor() {
    static DEFINED: Once = Once::new();
    DEFINED.call_once(|| crate::register_functions(define_spend).unwrap());
    virtual_time::run(async || {
        let cluster = Cluster::with_schema(2, SCHEMA).await;
        let db = cluster.db(2).with_timeouts(WriteTimeouts::default());
        for (step_ms, is_in_time) in [(2_500, true), (20_000, false)] {
            let first = db.begin().await.unwrap();
            first.execute(INSERT, ()).await.unwrap();
            let ([second], commit) = (queue(&db).await, tokio::spawn(first.commit()));
            let (second, started) = (second.await.unwrap().unwrap(), Instant::now());
            let stepped = second.query_row("SELECT spend(?1)", [step_ms], |_| Ok(())).await;
            commit.await.unwrap().unwrap();
            assert!(started.elapsed() < Duration::from_secs(6));
            let ended = stepped.and(second.execute(INSERT, ()).await).and(second.commit().await);
            assert_eq!(ended.is_ok(), is_in_time, "{ended:?}");
        }
        assert_eq!(number(&db, "SELECT count(*) FROM t").await, 3);
    });
}

#[test]
fn a_stall_of_the_leader_does_not_expire_the_lock() {
    virtual_time::run(async || {
        let cluster = Cluster::with_schema(1, SCHEMA).await;
        let db = cluster.db(1).with_timeouts(WriteTimeouts::default().idle(DEADLINE));
        // Either the renewal or the leader's check is due first.
        for offset_ms in (0..500).step_by(50) {
            let tx = db.begin().await.unwrap();
            tx.execute(INSERT, ()).await.unwrap();
            sleep(Duration::from_millis(offset_ms)).await;
            tokio::time::advance(db.inner.forwarder.lease_time() * 3).await;
            sleep(Duration::from_millis(10)).await;
            tx.commit().await.unwrap();
        }
    });
}

/// The database is opened on a runtime with one thread, which the application then blocks.
#[test]
fn a_blocked_runtime_loses_no_lock_and_stops_no_other_runtime() {
    let new = |mut builder: tokio::runtime::Builder| builder.worker_threads(1).enable_all().build().unwrap();
    let [raft, other] = [(); 2].map(|()| new(tokio::runtime::Builder::new_multi_thread()));
    let (application, dir) = (new(tokio::runtime::Builder::new_current_thread()), crate::harness::scratch_dir());
    let db = application.block_on(async {
        let db = open(dir.path(), raft.handle()).await;
        crate::harness::script(&db, SCHEMA).await.unwrap();
        db
    });
    let tx = application.block_on(db.with_timeouts(WriteTimeouts::default().idle(DEADLINE)).begin()).unwrap();
    application.block_on(tx.execute(INSERT, ())).unwrap();
    // Nothing runs on the application's runtime between two calls of `block_on`.
    std::thread::sleep(db.inner.forwarder.lease_time() * 3 / 2);
    application.block_on(tx.commit()).unwrap();
    let forgotten = application.block_on(db.begin()).unwrap();
    other.block_on(Requester::with_key(Some(ClientKey::of("other"))).scope(async {
        db.execute(INSERT, ()).await.unwrap();
        db.try_transaction(|tx| tx.execute(INSERT, ())).await.unwrap();
        let tx = db.with_timeouts(WriteTimeouts::default().idle(DEADLINE)).begin().await.unwrap();
        tx.execute(INSERT, ()).await.unwrap();
        tx.commit().await.unwrap();
        assert_eq!(number(&db, "SELECT count(*) FROM t").await, 4);
    }));
    application.block_on(async {
        assert_matches!(forgotten.commit().await, Err(Error::RolledBack { .. }));
        db.internal().shutdown().await;
    });
}

/// A cluster of one member, whose Raft has a runtime of its own.
async fn open(dir: &std::path::Path, raft: &tokio::runtime::Handle) -> Database {
    struct Nobody;
    impl crate::PeerConnector for Nobody {
        fn connect(&self, _: String) -> BoxFuture<'static, std::io::Result<crate::PeerStream>> {
            Box::pin(std::future::pending())
        }
    }
    let options = crate::Options {
        supervisor: Default::default(),
        credential_tables: Vec::new(),
        journals: Default::default(),
        compares_clocks: false,
        dir: dir.to_owned(),
        node_id: 1,
        is_member: false,
        connector: Arc::new(Nobody),
        internal_schema: vec![""; crate::Level::EXACT_GUARDS as usize],
        timings: crate::Timings::default(),
        budgets: crate::Budgets::default(),
        runtime: raft.clone(),
    };
    let db = Internal::<Database>::open(options).await.unwrap();
    db.internal().initialise(crate::harness::peer(1)).await.unwrap();
    db
}
