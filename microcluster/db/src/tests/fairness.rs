//! Clients share the write lock by time, and the timeouts of a transaction wait for another writer. On virtual time.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::{Instant, sleep};
use tokio_util::task::AbortOnDropHandle;

use super::virtual_time::{self, WRITER};
use crate::harness::{Cluster, number, script};
use crate::support::client_key::ClientKey;
use crate::support::internal_handle::AsInternal;
use crate::write::IN_FLIGHT_MAX;
use crate::write::Requester;
use crate::{Database, Error, WriteTimeouts, periodic};

const SCHEMA: &str = "CREATE TABLE t(a)";
const INSERT: &str = "INSERT INTO t VALUES (1)";
const SECOND: Duration = Duration::from_secs(1);

fn defaults(cluster: &Cluster, id: u64) -> Database {
    cluster.db(id).with_timeouts(WriteTimeouts::default())
}

fn client<T: Send + 'static>(name: &str, work: impl Future<Output = T> + Send + 'static) -> AbortOnDropHandle<T> {
    AbortOnDropHandle::new(tokio::spawn(Requester::with_key(Some(ClientKey::of(name))).scope(work)))
}

/// A plain write, a closure or an interactive transaction.
pub(super) async fn write(db: &Database, kind: u64) -> Result<(), Error> {
    match kind % 3 {
        0 => db.execute(INSERT, ()).await.map(drop),
        1 => db.try_transaction(|tx| tx.execute(INSERT, ()).map(drop)).await,
        _ => {
            let tx = db.begin().await?;
            tx.execute(INSERT, ()).await?;
            tx.commit().await
        }
    }
}

/// One user with 40 connections, on each of which it begins transactions and abandons them.
fn idle_user(cluster: &Cluster, name: &str, members: u64) -> Vec<AbortOnDropHandle<()>> {
    let idle = async |db: Database| loop {
        let _open = db.begin().await;
        sleep(SECOND * 2).await;
    };
    (0..40).map(|connection| client(name, idle(defaults(cluster, connection % members + 1)))).collect()
}

#[test]
#[ignore = "slow"]
fn a_write_waits_for_at_most_two_turns_of_a_greedy_user() {
    virtual_time::run(async || {
        let cluster = Cluster::with_schema(5, SCHEMA).await;
        let _greedy = idle_user(&cluster, "greedy", 5);
        for attempt in 0..15 {
            sleep(Duration::from_millis(1_370)).await;
            let started = Instant::now();
            write(&cluster.db(attempt % 5 + 1), attempt).await.unwrap();
            assert!(started.elapsed() < SECOND * 21 / 10, "{attempt}: {:?}", started.elapsed());
        }
        let started = Instant::now();
        for attempt in 0..100 {
            write(&cluster.db(2), attempt).await.unwrap();
        }
        assert!(started.elapsed() < SECOND * 5, "one long turn is worth many short ones: {:?}", started.elapsed());
    });
}

#[test]
fn the_cluster_goes_before_many_greedy_users() {
    virtual_time::run(async || {
        let cluster = Cluster::with_schema(3, SCHEMA).await;
        let _greedy = ["a", "b", "c", "d", "e"].map(|name| idle_user(&cluster, name, 3));
        for attempt in 0..6 {
            sleep(Duration::from_millis(1_370)).await;
            let started = Instant::now();
            write(&cluster.db(attempt % 3 + 1).internal().core(), attempt % 2).await.unwrap();
            assert!(started.elapsed() < SECOND * 21 / 10, "{attempt}: {:?}", started.elapsed());
        }
    });
}

#[test]
#[ignore = "slow"]
fn a_write_that_yields_blocks_no_later_write_of_its_member() {
    virtual_time::run(async || {
        let cluster = Cluster::with_schema(2, SCHEMA).await;
        let leader = cluster.leader().await;
        let db = cluster.db(leader % 2 + 1);
        let start = |sql: &'static str| {
            let db = db.clone();
            client("greedy", async move { db.execute(sql, ()).await })
        };
        virtual_time::keep_writer_busy(leader, SECOND * 3);
        let long = start(INSERT);
        sleep(SECOND * 2).await;
        let yielding = start("INSERT INTO t VALUES ('late')");
        virtual_time::set_latency(leader, WRITER, Duration::ZERO..=Duration::ZERO);
        for _ in 0..IN_FLIGHT_MAX / 128 + 2 {
            join_all((0..128).map(|_| db.execute(INSERT, ()))).await.into_iter().for_each(|done| _ = done.unwrap());
        }
        assert!(long.is_finished() && !yielding.is_finished());
        yielding.await.unwrap().unwrap();
        assert_eq!(number(&db, "SELECT count(*) FROM t WHERE a = 'late'").await, 1);
    });
}

#[test]
#[ignore = "slow"]
fn default_timeouts_count_from_the_moment_that_another_write_waits() {
    virtual_time::run(async || {
        let cluster = Cluster::with_schema(3, SCHEMA).await;
        for (waiter, kind, is_busy) in [(1, 0, false), (2, 1, false), (3, 2, false), (3, 0, true)] {
            let tx = Arc::new(defaults(&cluster, 2).begin().await.unwrap());
            let (system, open) = (cluster.db(1).internal().core(), Arc::clone(&tx));
            let heartbeat = tokio::spawn(periodic(async move { write(&system, kind).await }));
            sleep(SECOND * 7).await;
            tx.execute(INSERT, ()).await.unwrap();
            let _statements = client("holder", async move {
                while is_busy && open.execute(INSERT, ()).await.is_ok() {
                    sleep(SECOND / 2).await;
                }
            });
            sleep(SECOND * 2).await;
            let (started, limit) = (Instant::now(), if is_busy { SECOND * 5 } else { SECOND });
            write(&cluster.db(waiter), kind).await.unwrap();
            assert!((limit..limit + SECOND / 10).contains(&started.elapsed()), "{kind}: {:?}", started.elapsed());
            match tx.execute(INSERT, ()).await {
                Err(Error::TooLong { limit: named, .. }) if is_busy => assert_eq!(named, limit),
                other => assert!(!is_busy && matches!(other, Err(Error::RolledBack { .. })), "{other:?}"),
            }
            heartbeat.await.unwrap().unwrap();
        }
        let (_open, started) = (defaults(&cluster, 2).begin().await.unwrap(), Instant::now());
        cluster.db(1).internal().set_voters([1, 2].into()).await.unwrap();
        assert!(started.elapsed() < SECOND * 2, "a membership change counts as a write");
    });
}

#[test]
#[ignore = "slow"]
fn explicit_timeouts_and_the_absolute_limit_need_no_other_writer() {
    virtual_time::run(async || {
        let default = WriteTimeouts::default();
        for (timeouts, limit) in [
            (default, 60),
            (default.idle(SECOND), 1),
            (default.execution(SECOND * 5), 5),
            (default.execution(SECOND * 600), 60),
        ] {
            let cluster = Cluster::new(1).await;
            script(&cluster.db(1), SCHEMA).await.unwrap();
            for (pause, commits) in [(SECOND * limit - SECOND / 10, true), (SECOND * limit + SECOND / 10, false)] {
                let tx = cluster.db(1).with_timeouts(timeouts).begin().await.unwrap();
                tx.execute(INSERT, ()).await.unwrap();
                sleep(pause).await;
                assert_eq!(tx.commit().await.is_ok(), commits, "{timeouts:?} after {pause:?}");
            }
        }
    });
}

#[test]
fn the_daemons_own_work_is_no_idle_time() {
    virtual_time::run(async || {
        let cluster = Cluster::with_schema(1, SCHEMA).await;
        let tx = cluster.db(1).with_timeouts(WriteTimeouts::default().idle(SECOND)).begin().await.unwrap();
        tx.while_busy(sleep(SECOND * 3)).await;
        tx.execute(INSERT, ()).await.unwrap();
        tx.commit().await.unwrap();
    });
}

#[test]
fn the_read_transactions_of_one_user_evict_no_snapshot_of_another() {
    virtual_time::run(async || {
        let cluster = Cluster::with_schema(1, SCHEMA).await;
        let open = async |name: &str| {
            let mut session = cluster.db(1).session();
            session.execute("BEGIN", ()).await.unwrap();
            Requester::with_key(Some(ClientKey::of(name))).scope(session.execute("SELECT a FROM t", ())).await.unwrap();
            session
        };
        let mut sessions = vec![open("modest").await];
        for _ in 0..140 {
            sessions.push(open("greedy").await);
        }
        write(&cluster.db(1), 0).await.unwrap();
        assert!(sessions[0].execute("SELECT a FROM t", ()).await.unwrap().rows.is_empty());
        sessions[1].execute("SELECT a FROM t", ()).await.unwrap_err();
    });
}
