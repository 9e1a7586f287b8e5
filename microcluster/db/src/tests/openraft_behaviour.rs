//! Behaviour of openraft that the database relies on, and that its documentation does not promise. So its version is
//! fixed. Before an update, these tests must pass and its source must be read.
#![allow(clippy::unwrap_used)]

use std::time::Duration;

use openraft::EntryPayload;
use openraft::storage::{RaftLogStorage, RaftLogStorageExt};
use tokio::time::{Instant, sleep};

use super::virtual_time;
use crate::entry::{Batch, Entry, LogId};
use crate::harness::simulated_network::Links;
use crate::harness::{Cluster, number};
use crate::log::{LogOptions, LogStore};
use crate::support::internal_handle::AsInternal;

/// How long the slow disk or network takes at least.
const DELAY: Duration = Duration::from_millis(1_500);

/// Followers may sync an entry before the leader does. The leader's copy must not count before it is durable.
#[test]
fn a_leader_counts_itself_only_after_its_own_flush() {
    virtual_time::run(async || {
        // In both clusters the leader is needed for a majority.
        for size in [1, 2] {
            let cluster = Cluster::new(size).await;
            let db = cluster.db(cluster.leader().await);
            db.execute("CREATE TABLE t(a)", ()).await.unwrap();
            virtual_time::slow_down_log(db.status().node_id, DELAY);
            let begun = Instant::now();
            db.execute("INSERT INTO t VALUES (1)", ()).await.unwrap();
            let took = begun.elapsed();
            virtual_time::slow_down_log(db.status().node_id, Duration::ZERO);
            assert!(took >= DELAY, "{size} members: committed after {took:?}, before the leader's disk had the entry");
        }
    });
}

#[test]
fn the_leader_replicates_during_its_own_sync() {
    virtual_time::run(async || {
        let cluster = Cluster::with_schema(3, "CREATE TABLE t(a)").await;
        let sync = Duration::from_millis(50);
        (1..=3).for_each(|id| virtual_time::slow_down_log(id, sync));
        sleep(sync * 4).await;
        let begun = Instant::now();
        cluster.db(1).execute("INSERT INTO t VALUES (1)", ()).await.unwrap();
        assert!((sync..sync * 3 / 2).contains(&begun.elapsed()), "{:?}", begun.elapsed());
    });
}

/// After a crash, a state that is ahead of its log counts as corrupt.
#[test]
fn no_member_applies_an_entry_before_its_own_sync() {
    virtual_time::run(async || {
        for (slow, other) in [(1, 2), (2, 3)] {
            let cluster = Cluster::with_schema(3, "CREATE TABLE t(a)").await;
            cluster.wait_same().await;
            let before = *cluster.db(slow).applied_index_watch().borrow();
            virtual_time::slow_down_log(slow, DELAY);
            let leader = cluster.db(1);
            tokio::spawn(async move { leader.execute("INSERT INTO t VALUES (1)", ()).await });
            sleep(Duration::from_millis(300)).await;
            let applied = |id| *cluster.db(id).applied_index_watch().borrow();
            assert_eq!((applied(slow), applied(other)), (before, before + 1));
            assert!(cluster.db(slow).inner.log.committed() > before, "it knows of the commit");
            virtual_time::slow_down_log(slow, Duration::ZERO);
        }
    });
}

#[test]
fn a_member_starts_with_a_state_of_a_later_term_than_the_end_of_its_log() {
    virtual_time::run(async || {
        let mut cluster = Cluster::with_schema(1, "CREATE TABLE t(a); INSERT INTO t VALUES (1)").await;
        let last = cluster.db(1).inner.log.ends().1.unwrap();
        cluster.kill(1).await;
        cluster.start(1).await;
        assert_eq!(number(&cluster.db(1), "SELECT count(*) FROM t").await, 1);
        cluster.kill(1).await;
        let mut log = LogStore::open(&cluster.dir(1).join("log"), LogOptions::default()).unwrap();
        log.truncate_after(Some(last)).await.unwrap();
        let stale = |after| Entry { log_id: LogId { index: last.index + after, ..last }, payload: EntryPayload::Blank };
        log.blocking_append((1..=3).map(stale)).await.unwrap();
        log.close().await;
        cluster.start(1).await;
        cluster.db(1).execute("INSERT INTO t VALUES (2)", ()).await.unwrap();
        assert_eq!(number(&cluster.db(1), "SELECT count(*) FROM t").await, 2);
    });
}

/// A demoted voter of 0.1.9 and 0.1.10 relies on that.
#[test]
fn a_single_voter_is_demoted_by_joint_consensus() {
    virtual_time::run(async || {
        let cluster = Cluster::new(3).await;
        let (db, first) = (cluster.db(1), cluster.db(1).status().last_log_index + 1);
        db.internal().set_voters([1, 2].into()).await.unwrap();
        db.internal().remove_node(2).await.unwrap();
        let sets = db.inner.log.entries(first..u64::MAX).await.unwrap().into_iter().map(|entry| match entry.payload {
            EntryPayload::Membership(membership) => format!("{:?}", membership.get_joint_config()),
            payload => panic!("{payload:?}"),
        });
        assert_eq!(Vec::from_iter(sets), ["[{1, 2, 3}, {1, 2}]", "[{1, 2}]", "[{1, 2}, {1}]", "[{1}]", "[{1}]"]);
    });
}

/// Heartbeats do not wait for their responses, so openraft sees none from these voters.
#[test]
fn an_idle_leader_of_distant_voters_accepts_writes() {
    virtual_time::run(async || {
        let links = Links::new(0);
        links.shape(2, |_, _| (Duration::from_millis(300), 0.0));
        let cluster = Cluster::on(2, &links).await;
        sleep(Duration::from_secs(5)).await;
        let nothing = Batch { requests: Vec::new() }.encode().unwrap();
        cluster.db(1).inner.consensus.openraft().client_write(nothing).await.unwrap();
    });
}

#[test]
fn heartbeats_renew_the_quorum_while_a_large_entry_is_in_flight() {
    virtual_time::run(async || {
        let cluster = Cluster::new(2).await;
        let db = cluster.db(cluster.leader().await);
        db.execute("CREATE TABLE t(a)", ()).await.unwrap();
        let bytes = 1_u32 << 20;
        cluster.throttle(bytes / 4);
        let begun = Instant::now();
        let mut write = std::pin::pin!(db.execute("INSERT INTO t VALUES (?1)", [vec![7_u8; bytes as usize]]));
        let mut had_quorum = true;
        loop {
            tokio::select! {
                written = &mut write => break assert_eq!(written.unwrap(), 1),
                () = sleep(Duration::from_millis(10)) => {}
            }
            had_quorum &= db.status().has_quorum;
        }
        let took = begun.elapsed();
        assert!(took >= 2 * DELAY, "the entry was on its way for {took:?} only");
        assert!(had_quorum, "the leader lost its quorum within {took:?}");
    });
}

/// The sequencer asks Raft's own loop where its term begins. The response has to include all earlier proposals.
#[test]
fn with_raft_state_runs_behind_earlier_writes() {
    virtual_time::run(async || {
        let cluster = Cluster::new(1).await;
        let consensus = cluster.db(1).inner.consensus.clone();
        virtual_time::slow_down_log(1, Duration::from_millis(5));
        for round in 0..50 {
            let nothing = Batch { requests: Vec::new() }.encode().unwrap();
            let written = consensus.propose(nothing).await.unwrap();
            let (_, last) = consensus.term_and_last_index().await.unwrap();
            assert_eq!(written.await, Some(last), "round {round}");
        }
        virtual_time::slow_down_log(1, Duration::ZERO);
    });
}
