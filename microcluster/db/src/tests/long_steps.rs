//! Steps whose duration grows with the database: they fail only without progress, and leave no files.

use std::assert_matches;
use std::fs;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::restore::{restore_parameters, taken};
use super::virtual_time::{self, WRITER, set_latency};
use crate::entry::SnapshotSource;
use crate::harness::{Cluster, number, peer, script, until};
use crate::state::OwnState;
use crate::support::internal_handle::AsInternal;
use crate::support::progress::{Step, done_bytes};
use crate::{Error, RestoreError, Verdict};

/// A leader with 3 MB that sends a snapshot to joiners, and the empty node 2.
async fn leader_and_joiner() -> Cluster {
    let cluster = Cluster::new(1).await;
    script(&cluster.db(1), "CREATE TABLE t(a); INSERT INTO t VALUES (zeroblob(3000000))").await.unwrap();
    with_joiner(cluster).await
}

async fn with_joiner(mut cluster: Cluster) -> Cluster {
    cluster.shorten_log_now(1).await;
    cluster.add_dir(2);
    cluster.start(2).await;
    cluster
}

/// The joiner computes its checksums in the background, so only that step may outlast the snapshot.
fn assert_snapshot_is_unlisted(cluster: &Cluster) {
    let mut steps = cluster.db(2).internal().steps().list();
    steps.retain(|step| step.action != "computing the checksums of its database");
    assert_eq!(steps, []);
}

#[test]
#[ignore = "slow"]
fn a_snapshot_outlasts_the_call_that_adds_its_receiver() {
    virtual_time::run(async || {
        let cluster = leader_and_joiner().await;
        cluster.throttle(40_000);
        let first = cluster.db(1).internal().add_learner(2, peer(2)).await;
        assert_matches!(first, Err(Error::OutcomeUnknown { .. }));
        let others = cluster.db(1).internal().steps_of_others().await;
        assert!(done_bytes(&others[0].1) > 2_000_000, "{others:?}");
        cluster.db(1).internal().add_learner(2, peer(2)).await.unwrap();
        assert_snapshot_is_unlisted(&cluster);
    });
}

#[test]
fn only_the_joiner_needs_disk_space_for_its_snapshot() {
    virtual_time::run(async || {
        let cluster = leader_and_joiner().await;
        let free = |id| cluster.dir(id).join("free-bytes");
        for id in [1, 2] {
            fs::write(free(id), (64 << 20).to_string()).unwrap();
        }
        cluster.db(1).internal().add_node(2, peer(2)).await.unwrap();
        let reason = "not enough disk space";
        let error = || cluster.db(2).internal().steps().list().pop().and_then(|step| step.error);
        until(reason, async || error().is_some_and(|error| error.starts_with(reason))).await;
        fs::remove_file(free(2)).unwrap();
        cluster.db(1).internal().add_learner(2, peer(2)).await.unwrap();
        assert_snapshot_is_unlisted(&cluster);
    });
}

#[test]
fn a_slow_joiner_gets_the_rest_of_its_snapshot_from_a_copy_and_does_not_hold_the_wal() {
    virtual_time::run(async || {
        const LIMIT: u64 = 2 << 20;
        let cluster = with_joiner(super::wal_limit::cluster_with_limit::<LIMIT>().await).await;
        let (db, copies) = (cluster.db(1), || cluster.state_files(1, crate::harness::is_copy).len());
        cluster.throttle(100_000);
        db.internal().add_node(2, peer(2)).await.unwrap();
        until("the transfer runs", async || cluster.state_files(2, crate::harness::is_copy).len() == 1).await;
        assert_eq!(copies(), 0);
        let arriving = cluster.state_files(2, crate::harness::is_copy);
        for _ in 0..5 {
            // The size of the WAL is not checked after each commit.
            sleep(Duration::from_millis(10)).await;
            db.execute("UPDATE t SET a = randomblob(250000)", ()).await.unwrap();
        }
        until("the WAL is reset", async || copies() == 1 && cluster.state_bytes(1, ".db-wal") < LIMIT / 2).await;
        assert_eq!(cluster.state_files(2, crate::harness::is_copy), arriving, "the transfer continues");
        until("the joiner has caught up", async || db.internal().add_learner(2, peer(2)).await.is_ok()).await;
        until("the copy is removed", async || copies() == 0).await;
        assert_eq!(number(&cluster.db(2), "SELECT count(*) + length(a) FROM big, t").await, 254_000);
    });
}

#[test]
fn an_abandoned_copy_stops_and_leaves_no_file() {
    virtual_time::run(async || {
        let cluster = leader_and_joiner().await;
        let abandoned = Step::unlisted("", 0).meter();
        let state = OwnState::new(Arc::clone(&cluster.db(1).inner.shared));
        state.copy_to(&cluster.dir(1).join("state"), &abandoned).unwrap_err();
        assert_eq!(cluster.state_files(1, crate::harness::is_copy).len(), 0);
    });
}

#[test]
#[ignore = "slow"]
fn a_comparison_waits_as_long_as_a_member_makes_progress() {
    virtual_time::run(async || {
        let cluster = Cluster::new(2).await;
        let (db, hour, started_at) = (cluster.db(1), Duration::from_hours(1), Instant::now());
        set_latency(2, WRITER, hour..=hour);
        let step = cluster.db(2).internal().steps().start("verifying its database", 0);
        let work = async {
            sleep(Duration::from_secs(20)).await;
            step.advance(1);
        };
        let (verification, ()) = tokio::join!(db.verify(), work);
        assert_matches!(verification.unwrap().internal().verdict(2), Some(Verdict::Unknown(_)));
        assert!((140..145).contains(&started_at.elapsed().as_secs()), "{:?}", started_at.elapsed());
    });
}

#[test]
fn a_restore_that_the_leader_cannot_store_leaves_no_file() {
    virtual_time::run(async || {
        let cluster = Cluster::new(3).await;
        let file = taken(&cluster.db(2)).await;
        fs::write(cluster.dir(1).join("free-bytes"), (64 << 20).to_string()).unwrap();
        let error = cluster.db(2).internal().restore(file, restore_parameters(Vec::new()), |_| ()).await.unwrap_err();
        assert_matches!(error, RestoreError::Members { .. }, "{error}");
        for id in 1..=3 {
            assert_eq!(cluster.state_files(id, |name| name.starts_with("restore-")).len(), 0, "on {id}");
        }
    });
}
