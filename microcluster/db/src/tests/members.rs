//! Several members: clusters in one process, over a network that can be cut.

use std::assert_matches;
use std::time::Duration;

use super::count;
use crate::harness::{self, Cluster, until};
use crate::support::internal_handle::AsInternal;

use crate::support::errors::chain;
use crate::tests::virtual_time;
use crate::{Consistency, Error, ProbeError, Verdict};

/// The response of a call that ends with the request timeout of these tests. Leaves time for a pause of the machine.
async fn responded<T>(call: impl Future<Output = T>) -> T {
    tokio::time::timeout(Duration::from_secs(6 + 14), call).await.expect("an answer in time")
}

/// A read on one member sees a write on another, without the leader. If the member cannot catch up, the read fails.
#[test]
fn a_read_can_ask_for_what_another_member_has_seen() {
    virtual_time::run(async || {
        let cluster = Cluster::new(3).await;
        cluster.db(1).execute("CREATE TABLE t(a)", ()).await.unwrap();
        for turn in 0..30_i64 {
            let (writer, reader) =
                (cluster.db(turn.cast_unsigned() % 3 + 1), cluster.db((turn.cast_unsigned() + 1) % 3 + 1));
            writer.execute("INSERT INTO t VALUES (?1)", [turn]).await.unwrap();
            let fresh = Consistency::AtLeast(writer.seen_index());
            let newest = reader.query_row(fresh, "SELECT max(a) FROM t", (), |row| row.get::<_, i64>(0)).await.unwrap();
            assert_eq!(newest, Some(turn));
        }
        let db = cluster.db(2);
        let future = Consistency::AtLeast(db.seen_index() + 1_000_000);
        let error = db.query_row(future, "SELECT 1", (), |row| row.get::<_, i64>(0)).await.unwrap_err();
        assert_matches!(error, Error::NoQuorum { .. });
    });
}

#[test]
fn another_node_at_an_address_is_distinguished_from_no_node() {
    virtual_time::run(async || {
        let mut cluster = Cluster::new(3).await;
        let db = cluster.db(1);
        let timeout = crate::ResponseTimeout { silence: Duration::from_secs(5), least: Duration::from_secs(5) };
        let ping = async |id, at| db.internal().probe(id, &harness::address(at), timeout).await;
        let response = ping(2, 2).await.unwrap();
        assert!(response.report.is_some() && response.clock.is_some(), "{response:?}");
        let error = ping(9, 2).await.unwrap_err();
        assert_matches!(&error, ProbeError::OtherNode(detail) if detail.contains("node 2 answers there, not node 9"));
        cluster.kill(3).await;
        let error = ping(9, 3).await.unwrap_err();
        assert_matches!(error, ProbeError::Silent(_));
    });
}

/// A leader that restarts may have lost entries that other members have, so it needs an election in another term.
#[test]
fn a_leader_that_restarts_leads_in_another_term() {
    virtual_time::run(async || {
        for size in [1, 3] {
            let mut cluster = Cluster::new(size).await;
            cluster.db(1).execute("CREATE TABLE t(a)", ()).await.unwrap();
            let leader = cluster.leader().await;
            let before = cluster.db(leader).status().term;
            cluster.restart(leader).await;
            cluster.db(leader).execute("INSERT INTO t VALUES (1)", ()).await.unwrap();
            cluster.leader().await;
            assert!(cluster.db(leader).status().term > before);
        }
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn any_member_takes_writes_and_the_members_stay_the_same() {
    let cluster = Cluster::new(3).await;
    cluster
        .db(1)
        .sql(
            "CREATE TABLE t(id INTEGER PRIMARY KEY AUTOINCREMENT, by INTEGER, r DEFAULT (random()), at DEFAULT CURRENT_TIMESTAMP);
             CREATE TABLE log(t_id INTEGER, n INTEGER);
             CREATE TRIGGER tr AFTER INSERT ON t BEGIN INSERT INTO log VALUES (last_insert_rowid(), changes()); END;
             CREATE VIRTUAL TABLE f USING fts5(body)",
            vec![],
            Consistency::Linearizable,
        )
        .await
        .unwrap();
    let mut writers = Vec::new();
    for id in 1..=3_u64 {
        let db = cluster.db(id);
        writers.push(tokio::spawn(async move {
            for n in 0..40_i64 {
                db.execute("INSERT INTO t(by) VALUES (?1)", [n]).await.unwrap();
                db.execute("INSERT INTO f VALUES (hex(randomblob(8)) || datetime('now'))", ()).await.unwrap();
            }
        }));
    }
    for writer in writers {
        writer.await.unwrap();
    }
    let dumps = [cluster.dump(1).await, cluster.dump(2).await, cluster.dump(3).await];
    assert!(dumps[0].contains("INSERT INTO \"t\""));
    assert_eq!(dumps[0], dumps[1]);
    assert_eq!(dumps[0], dumps[2]);
    assert_eq!(count(&cluster, 2, "t").await, 120);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_continue_when_the_leader_is_killed() {
    let mut cluster = Cluster::new(3).await;
    cluster.db(1).execute("CREATE TABLE t(a INTEGER PRIMARY KEY)", ()).await.unwrap();
    let leader = cluster.leader().await;
    let other = (1..=3).find(|id| *id != leader).unwrap();
    let db = cluster.db(other);
    let writer = tokio::spawn(async move {
        for a in 0..150_i64 {
            // A write that is applied twice would break the primary key.
            db.execute("INSERT INTO t VALUES (?1)", [a]).await.unwrap();
        }
    });
    cluster.wait_applied(other, 50).await;
    cluster.kill(leader).await;
    writer.await.unwrap();
    assert_eq!(count(&cluster, other, "t").await, 150);
    cluster.start(leader).await;
    assert_eq!(count(&cluster, leader, "t").await, 150);
}

#[test]
fn without_a_quorum_writes_fail_and_local_reads_continue() {
    virtual_time::run(async || {
        let cluster = Cluster::new(3).await;
        cluster.db(1).execute("CREATE TABLE t(a)", ()).await.unwrap();
        cluster.db(1).execute("INSERT INTO t VALUES (1)", ()).await.unwrap();
        cluster.wait_same().await;
        let leader = cluster.leader().await;
        cluster.isolate(leader);
        let db = cluster.db(leader);
        // The leader reports the lost quorum after a moment.
        let error = responded(db.execute("INSERT INTO t VALUES (2)", ())).await.unwrap_err();
        assert_matches!(error, Error::OutcomeUnknown { .. } | Error::NoQuorum { .. });
        let error = responded(db.execute("INSERT INTO t VALUES (3)", ())).await.unwrap_err();
        assert_matches!(error, Error::NoQuorum { .. });
        let error = responded(db.linearize()).await.unwrap_err();
        assert_matches!(error, Error::NoQuorum { .. });
        let rows = cluster
            .db(leader)
            .query_row(Consistency::Local, "SELECT count(*) FROM t", (), |row| row.get::<_, i64>(0))
            .await;
        assert_eq!(rows.unwrap(), Some(1));
        // The other two members have elected a leader.
        let other = (1..=3).find(|id| *id != leader).unwrap();
        cluster.db(other).execute("INSERT INTO t VALUES (4)", ()).await.unwrap();
        cluster.heal();
        cluster.wait_same().await;
        // Whatever the last call was.
        let db = cluster.db(cluster.leader().await);
        (1..=3).for_each(|id| cluster.isolate(id));
        let (write, read, transaction, verification) = tokio::join!(
            responded(db.execute("INSERT INTO t VALUES (5)", ())),
            responded(db.linearize()),
            responded(db.local_transaction(|tx| tx.execute("INSERT INTO t VALUES (6)", ()))),
            responded(db.verify()),
        );
        let errors =
            [write.map(drop), read.map(drop), transaction.map(drop), verification.map(drop)].map(Result::unwrap_err);
        for error in errors {
            assert_matches!(error, Error::OutcomeUnknown { .. } | Error::NoQuorum { .. });
        }
    });
}

#[test]
#[ignore = "slow"]
fn the_status_reports_that_the_quorum_is_lost_and_back() {
    virtual_time::run(async || {
        let cluster = Cluster::new(3).await;
        let reported = async |has_quorum| {
            for id in 1..=3 {
                let mut watch = cluster.db(id).status_watch();
                let reported = watch.wait_for(|status| status.has_quorum == has_quorum);
                let reported = tokio::time::timeout(harness::DEADLINE, reported).await;
                assert!(reported.is_ok(), "member {id} is not told that it has a quorum: {has_quorum}");
            }
        };
        reported(true).await;
        (1..=3).for_each(|id| cluster.isolate(id));
        reported(false).await;
        cluster.heal();
        reported(true).await;
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_member_that_was_away_for_long_comes_back_by_snapshot() {
    let mut cluster = Cluster::new(3).await;
    cluster.db(1).execute("CREATE TABLE t(a INTEGER PRIMARY KEY, b BLOB)", ()).await.unwrap();
    let leader = cluster.leader().await;
    let away = (1..=3).find(|id| *id != leader).unwrap();
    cluster.kill(away).await;
    let db = cluster.db(leader);
    for _ in 0..80 {
        db.execute("INSERT INTO t(b) VALUES (randomblob(600000))", ()).await.unwrap();
        db.execute("INSERT INTO t(b) VALUES (?1)", [vec![7_u8; 600_000]]).await.unwrap();
    }
    cluster.shorten_log(leader).await;
    let purged = db.purged_index();
    // Writes continue meanwhile.
    let (writing, is_back) = (db.clone(), tokio_util::sync::CancellationToken::new());
    let done = is_back.clone();
    let writer = tokio::spawn(async move {
        let mut written = 0;
        while !done.is_cancelled() {
            writing.execute("INSERT INTO t(b) VALUES (x'00')", ()).await.unwrap();
            written += 1;
        }
        written
    });
    cluster.start(away).await;
    let state = cluster.db(away).applied_index_watch();
    until("it has what was written", async || *state.borrow() > purged).await;
    assert!(count(&cluster, away, "t").await >= 160);
    is_back.cancel();
    let rows = 160 + writer.await.unwrap();
    assert!(rows > 160, "nothing was written meanwhile");
    assert_eq!(count(&cluster, away, "t").await, rows);
    cluster.restart(away).await;
    assert_eq!(count(&cluster, away, "t").await, rows);
    cluster.db(away).execute("INSERT INTO t(b) VALUES (x'01')", ()).await.unwrap();
    // Compares checksums, because dumps of this size are slow.
    until("every member has a checksum", || async {
        let Ok(verification) = cluster.db(cluster.leader().await).verify().await else { return false };
        let verdicts = || verification.members.iter().map(|(_, _, verdict)| verdict);
        assert!(verdicts().all(|verdict| matches!(verdict, Verdict::Same | Verdict::Unknown(_))), "{verification:?}");
        verdicts().all(|verdict| *verdict == Verdict::Same)
    })
    .await;
}

/// The snapshot is sent again, and no part of the first one is left.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_damaged_or_partial_snapshot_is_never_installed() {
    let mut cluster = Cluster::new(3).await;
    cluster.db(1).execute("CREATE TABLE t(a)", ()).await.unwrap();
    let leader = cluster.leader().await;
    let away = leader % 3 + 1;
    let is_arriving = harness::is_copy;
    for is_cut in [false, true] {
        cluster.kill(away).await;
        for _ in 0..20 {
            cluster.db(leader).execute("INSERT INTO t VALUES (randomblob(100000))", ()).await.unwrap();
        }
        cluster.shorten_log_now(leader).await;
        if is_cut {
            cluster.throttle(1 << 20);
            cluster.start(away).await;
            let arriving = async || {
                let files = cluster.state_files(away, is_arriving);
                files.iter().any(|file| file.metadata().is_ok_and(|metadata| metadata.len() > 500_000))
            };
            until("a part of it is there", arriving).await;
            cluster.widen();
        } else {
            cluster.flaw_next_transfer();
            cluster.start(away).await;
            until("it arrives damaged", async || !cluster.is_flaw_to_come()).await;
        }
        cluster.wait_same().await;
        until("no file is left", async || cluster.state_files(away, is_arriving).is_empty()).await;
        let sent = async || cluster.state_files(leader, is_arriving).is_empty();
        until("no copy is left", sent).await;
        assert_eq!(count(&cluster, away, "t").await, if is_cut { 40 } else { 20 });
    }
}

/// The log restores the state. If the log begins later, the member reports that its files do not fit together.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_missing_state_file_is_restored_from_the_log_or_reported() {
    // After a join, no member has the start of the log.
    let (mut cluster, victim) = (Cluster::with_schema(1, "CREATE TABLE t(a)").await, 1);
    cluster.kill(victim).await;
    let files = cluster.state_files(victim, |name| name.contains(".db"));
    assert!(!files.is_empty());
    files.iter().for_each(|file| std::fs::remove_file(file).unwrap());
    cluster.start(victim).await;
    cluster.db(victim).execute("INSERT INTO t VALUES (1)", ()).await.unwrap();
    let applied = cluster.shorten_log_now(victim).await;
    cluster.kill(victim).await;
    let files = cluster.state_files(victim, |name| name.contains(".db"));
    files.iter().for_each(|file| std::fs::remove_file(file).unwrap());
    let error = chain(&cluster.try_start(victim).await.unwrap_err());
    assert!(error.contains(&format!("the log begins behind entry {applied}")), "{error}");
}

#[test]
fn the_leadership_can_be_handed_over() {
    virtual_time::run(async || {
        let cluster = Cluster::new(3).await;
        let leader = cluster.leader().await;
        cluster.db(leader).internal().transfer_leadership_to(&Default::default()).await.unwrap();
        let now = cluster.leader().await;
        assert_ne!(now, leader);
        cluster.db(leader).execute("CREATE TABLE t(a)", ()).await.unwrap();
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_state_file_is_found() {
    let mut cluster = Cluster::new(3).await;
    cluster.db(1).execute("CREATE TABLE t(a INTEGER PRIMARY KEY, b TEXT)", ()).await.unwrap();
    for a in 0..50_i64 {
        cluster.db(1).execute("INSERT INTO t VALUES (?1, ?2)", (a, "the quick brown fox".repeat(20))).await.unwrap();
    }
    cluster.wait_same().await;
    let verification = cluster.db(2).verify().await.unwrap();
    assert!(verification.members.iter().all(|(_, _, verdict)| *verdict == Verdict::Same), "{verification:?}");
    cluster.kill(3).await;
    cluster.corrupt_state(3, b"brown fox", b"brown fix");
    cluster.forget_checksums(3);
    cluster.start(3).await;
    cluster.db(3).linearize().await.unwrap();
    let verification = cluster.db(1).verify().await.unwrap();
    let verdicts: Vec<_> = verification.members.iter().map(|(id, _, verdict)| (*id, verdict.clone())).collect();
    assert_eq!(verdicts, [(1, Verdict::Same), (2, Verdict::Same), (3, Verdict::Different)]);
    cluster.kill(2).await;
    let verification = cluster.db(1).verify().await.unwrap();
    assert!(verification.digest.is_none(), "one against one: nobody can tell who is right");
    assert_matches!(&verification.members[1].2, Verdict::Unknown(_), "{verification:?}");
}
