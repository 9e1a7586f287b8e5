//! Bounds: a call beyond one gets its own error and HTTP code, and changes nothing.

use std::assert_matches;
use std::time::Duration;

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};

use super::count;
use super::version_floor::{LEVEL_OF_0_1_2, log_unexecuted};
use super::virtual_time;
use crate::entry::{Batch, Body, Outcome, Request, RequestId, Scope, Submission, SubmitError, Terms};
use crate::harness::{Cluster, DEADLINE, address, until};
use crate::raft::{APPEND_ENTRIES_MAX, BACKLOG_ENTRIES_MAX, Call, CallError, Reply};
use crate::support::internal_handle::AsInternal;
use crate::{Consistency, Error, QueryResult, Statement, Value};

/// A query without an end.
const ENDLESS: &str = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n) SELECT count(*) FROM n";

/// No entry is applied meanwhile, so all writes wait.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn writes_beyond_the_queue_are_busy_and_change_nothing() {
    let cluster = Cluster::new(1).await;
    let db = cluster.db(1);
    db.execute("CREATE TABLE t(a)", ()).await.unwrap();
    let entered = db.inner.shared.gate.enter_as_writer();
    // The limit of one member.
    let mut ours: FuturesUnordered<_> = (0..4_200).map(|_| db.execute("INSERT INTO t VALUES (1)", ())).collect();
    let rejected = ours.next().await.unwrap().unwrap_err();
    assert_matches!(rejected, Error::Busy { .. });
    // The leader's limit for all members.
    let sequencer = &db.inner.service.sequencer;
    let mut theirs = FuturesUnordered::new();
    let rejected = loop {
        let request = insertion(theirs.len() as u64 + 1, Value::Integer(2));
        let patient = Terms {
            claimant: Default::default(),
            preconditions: Vec::new(),
            client: String::new(),
            execution: Duration::from_mins(1),
            queue: Duration::from_mins(10),
        };
        let mut submitted = Box::pin(sequencer.submit(request, patient));
        match submitted.as_mut().now_or_never() {
            None => theirs.push(submitted),
            Some(result) => break result.unwrap_err(),
        }
        assert!(theirs.len() < 20_000, "no bound");
    };
    assert_eq!(rejected, SubmitError::Busy);
    drop(entered);
    // The waiting writes are done, and the rejected ones are not.
    let (mut one, two) = (0_usize, theirs.len());
    while let Some(result) = ours.next().await {
        assert_matches!(result, Ok(_) | Err(Error::Busy { .. }));
        one += usize::from(result.is_ok());
    }
    assert!(one > 0, "no write has waited");
    while let Some(result) = theirs.next().await {
        result.unwrap();
    }
    assert_eq!(count(&cluster, 1, "t WHERE a = 1").await, i64::try_from(one).unwrap());
    assert_eq!(count(&cluster, 1, "t WHERE a = 2").await, i64::try_from(two).unwrap());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_bytes_that_wait_for_the_leader_have_a_bound() {
    let cluster = Cluster::new(1).await;
    let db = cluster.db(1);
    let entered = db.inner.shared.gate.enter_as_writer();
    let megabytes = |count: usize| Value::Blob(vec![0; count << 20]);
    let mut waiting = Vec::new();
    let rejected = loop {
        let request = insertion(waiting.len() as u64 + 1, megabytes(15));
        let mut submitted = Box::pin(db.inner.service.sequencer.submit(request, Terms::anonymous(DEADLINE)));
        match submitted.as_mut().now_or_never() {
            None => waiting.push(submitted),
            Some(result) => break result.unwrap_err(),
        }
        assert!(waiting.len() < 20, "no bound");
    };
    assert_eq!(rejected, SubmitError::Busy);
    assert!(waiting.len() <= 4, "{} of 15 MiB wait", waiting.len());
    let error = db.execute("INSERT INTO t VALUES (?1)", vec![megabytes(15)]).await.unwrap_err();
    assert_matches!(error, Error::Busy { .. });
    drop(entered);
}

#[test]
fn writes_that_wait_together_share_an_entry() {
    virtual_time::run(async || {
        let cluster = Cluster::new(1).await;
        let db = cluster.db(1);
        db.execute("CREATE TABLE t(a)", ()).await.unwrap();
        let holder = db.begin().await.unwrap();
        let waiting = FuturesUnordered::new();
        for sequence in 1..=3 {
            let mut submitted = Box::pin(
                db.inner.service.sequencer.submit(insertion(sequence, Value::Integer(1)), Terms::anonymous(DEADLINE)),
            );
            assert!(submitted.as_mut().now_or_never().is_none());
            waiting.push(submitted);
        }
        drop(holder);
        let indices: Vec<u64> = waiting.map(|response| response.unwrap().index).collect().await;
        assert_eq!(indices, [indices[0]; 3]);
    });
}

/// No entry is applied meanwhile. After a while, the member pings the leader, behind all its writes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_with_thousands_of_writes_in_flight_still_gets_responses() {
    const WRITES: usize = 2_000;
    let cluster = Cluster::new(2).await;
    let id = cluster.leader().await;
    let (leader, follower, address) = (cluster.db(id), cluster.db(3 - id), address(id));
    leader.execute("CREATE TABLE t(a)", ()).await.unwrap();
    let peers = &follower.inner.consensus.peers;
    let entered = leader.inner.shared.gate.enter_as_writer();
    let mut writes = Vec::new();
    while writes.len() < WRITES {
        let write = Call::Write(insertion(writes.len() as u64 + 1, Value::Integer(1)), Terms::anonymous(DEADLINE));
        match peers.start(id, &address, write) {
            Ok(reply) => writes.push(reply),
            // Until some earlier calls are sent.
            Err(CallError::Full { .. }) => tokio::time::sleep(Duration::from_millis(1)).await,
            Err(error) => panic!("{error}"),
        }
    }
    let asked = peers.call(id, &address, Call::Ping);
    let response = tokio::time::timeout(Duration::from_secs(10), asked).await;
    assert_matches!(response, Ok(Ok(Reply::Pong(_))));
    // The writes that the leader's sequencer does not get at once wait, and are not rejected.
    drop(entered);
    for write in writes {
        let response = write.await.unwrap();
        assert!(!matches!(response, Ok(Reply::Submit(Err(SubmitError::Busy)))), "{response:?}");
    }
}

#[test]
fn a_transaction_waits_for_a_write_that_is_in_flight_for_long() {
    virtual_time::run(async || {
        let cluster = Cluster::new(1).await;
        let db = cluster.db(1);
        db.execute("CREATE TABLE t(a)", ()).await.unwrap();
        virtual_time::slow_down_log(1, Duration::from_secs(2));
        let add = || {
            db.local_transaction(|tx| {
                let rows: i64 = tx.query_row("SELECT count(*) FROM t", (), |row| row.get(0))?;
                tx.execute("INSERT INTO t VALUES (?1)", [rows])
            })
        };
        let (one, other) = tokio::join!(add(), add());
        one.unwrap();
        other.unwrap();
        let distinct =
            db.query_row(Consistency::Local, "SELECT count(DISTINCT a) FROM t", (), |row| row.get::<_, i64>(0));
        assert_eq!(distinct.await.unwrap(), Some(2));
    });
}

/// One leader has accepted the transaction, and the log of another leader gets it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transaction_of_another_term_is_rejected_permanently() {
    let cluster = Cluster::new(1).await;
    let db = cluster.db(1);
    db.execute("CREATE TABLE t(a)", ()).await.unwrap();
    let term = db.status().term;
    let counts = async |request: Request| {
        let command = Batch { requests: vec![request] }.encode().unwrap();
        db.inner.consensus.openraft().client_write(command).await.unwrap();
        count(&cluster, 1, "t").await
    };
    let request = |sequence, only_in_term| Request { only_in_term, ..insertion(sequence, Value::Null).request };
    assert_eq!(counts(request(1, Some(term + 1))).await, 0);
    assert_eq!(counts(request(1, None)).await, 0, "that it was refused is remembered");
    assert_eq!(counts(request(2, Some(term))).await, 1);
    assert_eq!(counts(request(2, Some(0))).await, 1, "it was applied");
}

/// A write of another member.
fn insertion(sequence: u64, value: Value) -> Submission {
    let statement = Statement { sql: "INSERT INTO t VALUES (?1)".to_owned(), parameters: vec![value] };
    let request = Request {
        id: RequestId { origin: 7, sequence },
        completed_below: 1,
        time_ms: 0,
        seed: 0,
        only_in_term: None,
        scope: Scope::User,
        write: Body::Statements([statement].into()).into(),
    };
    Submission::new(request)
}

/// The follower's writer thread is blocked. Its log stays bounded, it does not count as dead, and it starts no
/// election.
#[test]
#[ignore = "slow"]
fn a_member_that_applies_too_slowly_is_held_back() {
    virtual_time::run(async || {
        let cluster = Cluster::new(3).await;
        let leader = cluster.leader().await;
        let db = cluster.db(leader);
        db.execute("CREATE TABLE t(a)", ()).await.unwrap();
        let slow = cluster.db(leader % 3 + 1);
        let (term, writes) = (db.status().term, BACKLOG_ENTRIES_MAX + APPEND_ENTRIES_MAX + 50);
        virtual_time::keep_writer_busy(leader % 3 + 1, Duration::from_hours(1));
        for a in 0..writes.cast_signed() {
            db.execute("INSERT INTO t VALUES (?1)", [a]).await.unwrap();
        }
        let behind = || {
            let last = slow.status().last_log_index;
            last - *slow.applied_index_watch().borrow()
        };
        until("the member has what may wait", || async { behind() >= BACKLOG_ENTRIES_MAX }).await;
        // The entries of one message are accepted together.
        assert!(behind() <= BACKLOG_ENTRIES_MAX + APPEND_ENTRIES_MAX + 3, "{} entries wait", behind());
        db.execute("INSERT INTO t VALUES (-1)", ()).await.unwrap();
        virtual_time::keep_writer_busy(leader % 3 + 1, Duration::ZERO);
        cluster.wait_same().await;
        assert_eq!(count(&cluster, leader, "t").await, writes.cast_signed() + 1);
        assert_eq!(db.status().term, term, "a member stood for election");
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_entry_of_0_1_2_stops_at_the_same_step_everywhere() {
    let cluster = Cluster::at_level(2, LEVEL_OF_0_1_2).await;
    let db = cluster.db(cluster.leader().await);
    db.execute("CREATE TABLE t(a)", ()).await.unwrap();
    let endless = log_unexecuted(&db, format!("INSERT INTO t VALUES (1); INSERT INTO t {ENDLESS}")).await;
    let Outcome::Failed(failure) = endless else { panic!("{endless:?}") };
    let error = Error::from(failure);
    assert_matches!(error, Error::TooManySteps { .. });
    assert!(log_unexecuted(&db, "INSERT INTO t VALUES (2)".to_owned()).await.is_applied());
    assert_eq!(count(&cluster, 1, "t").await, 1);
    cluster.assert_verified().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_read_over_its_time_is_interrupted() {
    let cluster = Cluster::new(1).await;
    let db = cluster.db(1);
    let limit = Duration::from_millis(50);
    let read = db
        .inner
        .shared
        .readers
        .with(limit, |reader| Ok(reader.connection().query_row(ENDLESS, [], |row| row.get::<_, i64>(0))?));
    let error = read.unwrap_err();
    assert_matches!(error, Error::TooLong { .. });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_is_too_large_is_rejected() {
    let cluster = Cluster::new(2).await;
    cluster.db(1).execute("CREATE TABLE t(a)", ()).await.unwrap();
    let leader = cluster.leader().await;
    for id in [leader, 3 - leader] {
        let db = cluster.db(id);
        let rows = "INSERT INTO t VALUES (1), (2), (3) RETURNING zeroblob(9000000)";
        let select = "SELECT zeroblob(9000000) FROM (VALUES (1), (2), (3))";
        for (what, result) in [
            ("values", db.execute("INSERT INTO t VALUES (?1)", vec![Value::Blob(vec![0; 17 << 20])]).await.map(drop)),
            ("text", db.script(format!("SELECT 1 -- {}", "-".repeat(17 << 20))).await.map(drop)),
            ("what a write answers", db.batch(vec![Statement::new(rows)]).await.map(drop)),
            ("what a read answers", db.sql(select, vec![], Consistency::Local).await.map(drop)),
        ] {
            let error = result.unwrap_err();
            assert_matches!(error, Error::TooLarge { .. }, "{what}: {error:?}");
        }
        let none = db.sql("SELECT * FROM t", vec![], Consistency::Linearizable).await.unwrap();
        assert_matches!(&none[0], QueryResult::Rows { rows, .. } if rows.is_empty(), "{none:?}");
    }
}

/// Sending the large entry takes longer than the lease of a leader.
#[test]
fn a_large_write_on_a_slow_network_delays_nothing_else() {
    virtual_time::run(async || {
        let cluster = Cluster::new(3).await;
        cluster.db(1).execute("CREATE TABLE t(a)", ()).await.unwrap();
        cluster.throttle(1 << 20);
        let leader = cluster.leader().await;
        for id in [leader, leader % 3 + 1] {
            let (db, other) = (cluster.db(id), cluster.db((leader + 1) % 3 + 1));
            let text = "x".repeat(3 << 19);
            let large = db.execute("INSERT INTO t VALUES (?1)", [text]);
            // A request to the leader gets a response meanwhile.
            let (written, read) = tokio::join!(
                large,
                other.query_row(Consistency::Linearizable, "SELECT 1", (), |row| row.get::<_, i64>(0))
            );
            assert_eq!(read.unwrap(), Some(1));
            written.unwrap();
        }
        assert_eq!(count(&cluster, leader, "t").await, 2);
        cluster.wait_same().await;
    });
}

/// Raft waits no longer than a lease for a vote, and each vote is synced first.
#[test]
fn members_with_slow_disks_elect_a_leader() {
    virtual_time::run(async || {
        let mut cluster = Cluster::new(3).await;
        cluster.db(1).execute("CREATE TABLE t(a)", ()).await.unwrap();
        let leader = cluster.leader().await;
        let left: Vec<_> = (1..=3).filter(|id| *id != leader).collect();
        for id in &left {
            virtual_time::slow_down_log(*id, Duration::from_millis(900));
        }
        cluster.kill(leader).await;
        for id in left {
            let written = async || cluster.db(id).execute("INSERT INTO t VALUES (1)", ()).await.is_ok();
            until("a leader is elected", written).await;
        }
    });
}

/// The leader may stop waiting before that, but the cluster then elects a leader.
#[test]
fn members_with_slow_disks_can_transfer_leadership() {
    virtual_time::run(async || {
        let cluster = Cluster::new(3).await;
        cluster.db(1).execute("CREATE TABLE t(a)", ()).await.unwrap();
        let leader = cluster.leader().await;
        for id in 1..=3 {
            virtual_time::slow_down_log(id, Duration::from_millis(900));
        }
        cluster.db(leader).internal().transfer_leadership_to(&Default::default()).await.ok();
        until("another one leads", async || cluster.leader().await != leader).await;
        let written = async || cluster.db(leader).execute("INSERT INTO t VALUES (1)", ()).await.is_ok();
        until("it takes writes", written).await;
    });
}

/// A sync takes longer than a leader's lease, on the followers and then on all members.
#[test]
fn slow_disks_make_writes_slow_and_keep_the_leader() {
    virtual_time::run(async || {
        let cluster = Cluster::new(3).await;
        cluster.db(1).execute("CREATE TABLE t(a)", ()).await.unwrap();
        let slow_down = |but: Option<u64>, delay| {
            for id in (1..=3).filter(|id| Some(*id) != but) {
                virtual_time::slow_down_log(id, delay);
            }
        };
        let leader = cluster.leader().await;
        let term = cluster.db(leader).status().term;
        for but in [Some(leader), None] {
            slow_down(but, Duration::from_millis(900));
            // The write of one member is in flight while that of another is synced.
            let writers = (1..=3).map(|id| {
                let db = cluster.db(id);
                async move {
                    for _ in 0..2 {
                        db.execute("INSERT INTO t VALUES (1)", ()).await?;
                    }
                    Ok::<_, Error>(())
                }
            });
            futures_util::future::try_join_all(writers).await.unwrap();
            slow_down(None, Duration::ZERO);
            cluster.db(1).execute("INSERT INTO t VALUES (1)", ()).await.unwrap();
            assert_eq!(cluster.db(cluster.leader().await).status().term, term);
        }
    });
}
