//! Behaviour of openraft that `direct_replication`, `raft_network` and the sequencer rely on, and that its
//! documentation does not promise. So its version is fixed. Before an update, these tests must pass and its source must
//! be read.
#![allow(clippy::unwrap_used)]

use std::time::Duration;

use tokio::time::Instant;

use super::virtual_time;
use crate::entry::Batch;
use crate::harness::Cluster;

/// How long the slow disk or network takes at least.
const DELAY: Duration = Duration::from_millis(1_500);

/// With `direct_replication`, followers sync entries before the leader does. The leader's copy must not count before it
/// is durable.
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

/// While a large entry is in flight, openraft gives up the call and repeats it, and `raft_network` sends a heartbeat
/// each time. Without that, the leader would see no answer from a majority.
#[test]
fn a_repeated_call_renews_the_quorum() {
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
                () = tokio::time::sleep(Duration::from_millis(10)) => {}
            }
            had_quorum &= db.status().has_quorum;
        }
        let took = begun.elapsed();
        assert!(took >= 2 * DELAY, "the entry was on its way for {took:?} only");
        assert!(had_quorum, "the leader lost its quorum within {took:?}");
    });
}

/// The sequencer asks Raft's own loop where its term begins. The answer has to include all earlier proposals.
#[test]
fn with_raft_state_runs_behind_earlier_writes() {
    virtual_time::run(async || {
        let cluster = Cluster::new(1).await;
        let (raft, log) = (cluster.db(1).inner.consensus.openraft().clone(), cluster.db(1).inner.log.clone());
        virtual_time::slow_down_log(1, Duration::from_millis(5));
        for round in 0..50 {
            let nothing = Batch { requests: Vec::new() }.encode().unwrap();
            let written = raft.client_write_ff(nothing).await.unwrap();
            let asked = log.clone();
            let last = raft.with_raft_state(move |_| asked.stats().last_index).await.unwrap();
            let index = written.await.unwrap().unwrap().log_id.index;
            assert!(
                last >= Some(index),
                "round {round}: entry {index} was proposed before, and {last:?} was the last one"
            );
        }
        virtual_time::slow_down_log(1, Duration::ZERO);
    });
}
