//! A slow member catches up, delays no other, does not lead, and says what is wrong. On virtual time.

use std::assert_matches;
use std::cell::Cell;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::{Instant, sleep, timeout};

use super::fairness::write;
use super::virtual_time::{self, LOG, WRITER};
use crate::harness::simulated_network::{Blocked, Links};
use crate::harness::{Cluster, number, script, until};
use crate::raft::{BACKLOG_ENTRIES_MAX, Lag};
use crate::support::internal_handle::AsInternal;
use crate::{Error, NodeId, Transaction, TransactionBehavior, WriteTimeouts};

const SCHEMA: &str = "CREATE TABLE t(a)";

fn set_latency(id: NodeId, thread: &'static str, ms: u64) {
    virtual_time::set_latency(id, thread, Duration::from_millis(ms)..=Duration::from_millis(ms));
}

/// How many writes the clients of each member commit in six seconds. Each member has one of each kind.
async fn throughput(cluster: &Cluster) -> [u64; 3] {
    let counts = [0; 3].map(Cell::new);
    let client = async |number: u64| loop {
        write(&cluster.db(number / 3 + 1), number).await.unwrap();
        counts[number as usize / 3].update(|count| count + 1);
    };
    timeout(Duration::from_secs(6), join_all((0..9).map(client))).await.unwrap_err();
    counts.map(Cell::into_inner)
}

#[test]
#[ignore = "slow"]
fn a_slow_follower_leaves_the_others_their_throughput() {
    virtual_time::run(async || {
        let cluster = Cluster::with_schema(3, SCHEMA).await;
        let heal = || (1..=3).for_each(|id| [LOG, WRITER].into_iter().for_each(|thread| set_latency(id, thread, 4)));
        heal();
        let before = throughput(&cluster).await;
        for (thread, ms) in [(LOG, 200), (WRITER, 40)] {
            set_latency(3, thread, ms);
            let after = throughput(&cluster).await;
            println!("{thread} with {ms} ms: {before:?} -> {after:?}");
            assert!((0..2).all(|member| after[member] * 10 >= before[member] * 7) && after[2] > 0);
            assert_eq!(matches!(cluster.db(3).inner.consensus.lag(), Some(Lag::SlowDisk(_))), thread == LOG);
            assert_eq!((cluster.db(2).inner.consensus.lag(), cluster.leader().await), (None, 1));
            heal();
        }
    });
}

#[test]
fn a_pause_of_the_process_does_not_count_as_catching_up() {
    virtual_time::run(async || {
        let cluster = Cluster::with_schema(3, SCHEMA).await;
        cluster.wait_same().await;
        set_latency(2, WRITER, 60_000);
        write(&cluster.db(1), 0).await.unwrap();
        let member = cluster.db(2).with_timeouts(WriteTimeouts::default());
        let transaction = tokio::spawn(async move {
            let insert = |tx: &Transaction<'_>| tx.execute("INSERT INTO t VALUES (1)", ());
            member.transaction_with_behavior(TransactionBehavior::Immediate, insert).await
        });
        sleep(Duration::from_millis(100)).await;
        tokio::time::advance(Duration::from_secs(8)).await;
        sleep(Duration::from_millis(10)).await;
        set_latency(2, WRITER, 0);
        let resumed_at = Instant::now();
        while !transaction.is_finished() {
            write(&cluster.db(1), 0).await.unwrap();
            sleep(Duration::from_millis(200)).await;
        }
        assert!(resumed_at.elapsed() < Duration::from_secs(3), "{:?}", resumed_at.elapsed());
        transaction.await.unwrap().unwrap();
    });
}

#[test]
fn a_backlog_is_applied_in_few_transactions() {
    virtual_time::run(async || {
        let cluster = Cluster::with_schema(3, SCHEMA).await;
        set_latency(3, WRITER, 300);
        for _ in 0..100 {
            write(&cluster.db(1), 0).await.unwrap();
            sleep(Duration::from_millis(10)).await;
        }
        let started = Instant::now();
        assert_eq!(number(&cluster.db(3), "SELECT count(*) FROM t").await, 100);
        assert!(started.elapsed() < Duration::from_millis(700), "{:?}", started.elapsed());
    });
}

#[test]
#[ignore = "slow"]
fn a_long_write_on_the_followers_is_no_loss_of_the_quorum() {
    virtual_time::run(async || {
        let cluster = Cluster::with_schema(3, SCHEMA).await;
        let (leader, follower) = (cluster.db(1), cluster.db(2));
        (2..=3).for_each(|id| virtual_time::keep_writer_busy(id, Duration::from_secs(100)));
        for _ in 0..BACKLOG_ENTRIES_MAX {
            write(&leader, 0).await.unwrap();
        }
        let read = tokio::spawn(async move { number(&follower, "SELECT count(*) FROM t").await });
        while timeout(Duration::from_secs(1), write(&leader, 0)).await.is_ok() {}
        let error = write(&leader, 0).await.unwrap_err();
        assert_matches!(error, Error::Busy { detail } if detail.contains("long write"));
        assert_eq!(cluster.db(2).inner.consensus.lag(), Some(Lag::LongWrite));
        (2..=3).for_each(|id| set_latency(id, WRITER, 0));
        assert!(read.await.unwrap() >= BACKLOG_ENTRIES_MAX as i64, "the read has waited");
    });
}

#[test]
#[ignore = "slow"]
fn a_slow_leader_transfers_leadership_only_to_a_faster_voter() {
    virtual_time::run(async || {
        for (thread, ms) in [(LOG, 200), (WRITER, 200)] {
            let cluster = Cluster::with_schema(3, SCHEMA).await;
            let writes = async || {
                let end = Instant::now() + Duration::from_secs(12);
                while Instant::now() < end {
                    sleep(Duration::from_millis(200)).await;
                    write(&cluster.db(1), 0).await.unwrap();
                }
            };
            (1..=3).for_each(|id| set_latency(id, thread, ms));
            writes().await;
            assert_eq!(cluster.db(1).status().term, 1, "all are slow");
            set_latency(2, thread, 0);
            writes().await;
            assert_eq!(cluster.leader().await, 2);
            (1..=3).for_each(|id| set_latency(id, thread, 0));
        }
    });
}

#[test]
fn a_leader_whose_disk_hangs_is_replaced_as_if_it_had_crashed() {
    virtual_time::run(async || {
        let cluster = Cluster::with_schema(3, SCHEMA).await;
        set_latency(1, LOG, 60_000);
        let started = Instant::now();
        for _ in 0..2 {
            write(&cluster.db(2), 0).await.unwrap();
        }
        assert!(started.elapsed() < Duration::from_secs(2), "{:?}", started.elapsed());
        set_latency(1, LOG, 0);
    });
}

#[test]
fn a_follower_whose_disk_hangs_counts_for_no_quorum_and_blocks_no_compaction() {
    virtual_time::run(async || {
        let mut cluster = Cluster::with_schema(3, SCHEMA).await;
        set_latency(3, LOG, 600_000);
        write(&cluster.db(1), 0).await.unwrap();
        cluster.shorten_log_now(1).await;
        cluster.kill(2).await;
        until("the quorum is lost", async || !cluster.db(1).status().has_quorum).await;
        set_latency(3, LOG, 0);
    });
}

#[test]
fn a_follower_that_catches_up_slowly_blocks_no_compaction() {
    virtual_time::run(async || {
        let cluster = Cluster::with_schema(3, SCHEMA).await;
        set_latency(3, LOG, 4_000);
        // The follower gets one of these per sync.
        for _ in 0..5 {
            cluster.db(1).execute("INSERT INTO t VALUES (length(?1))", ["x".repeat(600_000)]).await.unwrap();
        }
        let started = Instant::now();
        cluster.shorten_log_now(1).await;
        assert!(started.elapsed() < Duration::from_secs(9), "{:?}", started.elapsed());
        set_latency(3, LOG, 0);
        assert_eq!(number(&cluster.db(3), "SELECT count(*) FROM t").await, 5);
    });
}

#[test]
fn a_leader_keeps_its_followers_while_it_syncs_a_compaction() {
    virtual_time::run(async || {
        let cluster = Cluster::with_schema(3, SCHEMA).await;
        set_latency(1, LOG, 1_200);
        cluster.shorten_log_now(1).await;
        sleep(Duration::from_secs(2)).await;
        assert_eq!(cluster.db(2).status().term, 1);
    });
}

#[test]
fn a_stalled_leader_transfers_leadership() {
    virtual_time::run(async || {
        let cluster = Cluster::new(3).await;
        script(&cluster.db(1), SCHEMA).await.unwrap();
        set_latency(1, WRITER, 600_000);
        until("another member leads", async || write(&cluster.db(2), 0).await.is_ok()).await;
        set_latency(1, WRITER, 0);
    });
}

#[test]
fn leadership_moves_to_the_voter_that_reaches_all_others() {
    virtual_time::run(async || {
        let links = Links::new(1);
        let cluster = Cluster::on(3, &links).await;
        script(&cluster.db(1), SCHEMA).await.unwrap();
        links.block(Blocked::Packets([(1, 3), (3, 1)].into()));
        until("the cut-off voter writes", async || write(&cluster.db(3), 0).await.is_ok()).await;
        assert_eq!(cluster.leader().await, 2);
    });
}

#[test]
fn a_leader_without_space_for_a_snapshot_lets_its_receiver_elect_another() {
    virtual_time::run(async || {
        let links = Links::new(1);
        let mut cluster = Cluster::on(3, &links).await;
        cluster.kill(3).await;
        script(&cluster.db(1), SCHEMA).await.unwrap();
        cluster.shorten_log_now(1).await;
        assert_eq!(cluster.leader().await, 1);
        std::fs::write(cluster.dir(1).join("free-bytes"), (32 << 20).to_string()).unwrap();
        cluster.start(3).await;
        links.block(Blocked::Packets([(1, 2), (2, 1)].into()));
        until("the healthy members write", async || write(&cluster.db(2), 0).await.is_ok()).await;
    });
}

#[test]
fn a_cancelled_membership_change_rolls_no_transaction_back() {
    virtual_time::run(async || {
        let cluster = Cluster::with_schema(3, SCHEMA).await;
        let leader = cluster.db(cluster.leader().await);
        (1..=3).for_each(|id| set_latency(id, LOG, 50));
        timeout(Duration::from_millis(10), leader.internal().set_voters([1, 2, 3].into())).await.unwrap_err();
        let mut session = leader.session();
        session.execute_script("BEGIN IMMEDIATE; INSERT INTO t VALUES (1)", Vec::new()).await.unwrap();
        sleep(Duration::from_millis(300)).await;
        session.execute_script("INSERT INTO t VALUES (2); COMMIT", Vec::new()).await.unwrap();
        assert_eq!(number(&leader, "SELECT sum(a) FROM t").await, 3);
    });
}

#[test]
fn requests_do_not_wait_for_a_hung_disk() {
    for thread in [LOG, WRITER] {
        virtual_time::run(async || {
            let cluster = Cluster::with_schema(3, SCHEMA).await;
            set_latency(2, thread, 60_000);
            let (db, hung_at) = (cluster.db(2), Instant::now());
            write(&cluster.db(1), 0).await.unwrap();
            let closure = db.local_transaction(|tx| tx.execute("INSERT INTO t VALUES (1)", ()));
            let (read, begun, written) = tokio::join!(db.linearize(), db.begin(), closure);
            for error in [read.err(), begun.err(), written.err()] {
                assert_matches!(error, Some(Error::Busy { detail }) if detail.contains("disk"));
            }
            assert!(hung_at.elapsed() < Duration::from_millis(3_500), "{thread}: {:?}", hung_at.elapsed());
        });
    }
}
