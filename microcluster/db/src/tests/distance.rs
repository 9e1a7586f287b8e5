//! Members that are far apart, and the choice of the leader among them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use super::virtual_time;
use crate::entry::Membership;
use crate::harness::simulated_network::{Blocked, Links};
use crate::harness::{Cluster, number, until};
use crate::support::internal_handle::AsInternal;
use crate::{NodeId, RaftState, Unfit};

/// A cluster in which the member `far` has this round-trip time to all others, and all members know that.
async fn with_far_member(size: u64, far: NodeId, round_trip_ms: u64) -> (Cluster, Arc<Links>) {
    let (links, round_trip) = (Links::new(0), Duration::from_millis(round_trip_ms));
    links.shape(size, |from, to| (if [from, to].contains(&far) { round_trip } else { Duration::ZERO }, 0.0));
    let cluster = Cluster::on(size, &links).await;
    let has_measured = |id| cluster.db(id).inner.consensus.report().quorum_round_trip.is_some();
    until("all members have probed the others", async || (1..=size).all(has_measured)).await;
    (cluster, links)
}

#[test]
fn probes_measure_the_round_trip_time_of_an_open_connection() {
    virtual_time::run(async || {
        let links = Links::new(0);
        let cluster = Cluster::on(3, &links).await;
        let round_trip = || cluster.db(2).inner.consensus.report().quorum_round_trip;
        until("the members are connected", async || round_trip().is_some()).await;
        links.shape(3, |_, _| (Duration::from_millis(80), 0.0));
        until("the distance is known", async || round_trip() >= Some(Duration::from_millis(80))).await;
    });
}

#[test]
#[ignore = "slow"]
fn a_distant_member_runs_transactions_next_to_busy_writers() {
    virtual_time::run(async || {
        let (cluster, _) = with_far_member(3, 3, 300).await;
        let (near, far) = (cluster.db(1), cluster.db(3));
        near.script("CREATE TABLE n(n); INSERT INTO n VALUES (0); CREATE TABLE t(a)".to_owned()).await.unwrap();
        let busy = async {
            loop {
                near.execute("INSERT INTO t VALUES (1)", ()).await.unwrap();
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        let transactions = async {
            let added = far.local_transaction(|tx| {
                let n: i64 = tx.query_row("SELECT n FROM n", (), |row| row.get(0))?;
                tx.execute("UPDATE n SET n = ?1", [n + 1])
            });
            added.await.unwrap();
            let tx = far.begin().await.unwrap();
            // Longer than the lease of the write lock, which the member must renew.
            tokio::time::sleep(far.inner.consensus.timeouts.write_lock() + Duration::from_millis(200)).await;
            tx.execute("UPDATE n SET n = n + 1", ()).await.unwrap();
            tx.commit().await.unwrap();
        };
        tokio::select! {
            () = transactions => {}
            () = busy => {}
        }
        assert_eq!(number(&far, "SELECT n FROM n").await, 2);
    });
}

#[test]
fn a_transfer_prefers_the_voter_with_the_fastest_quorum() {
    virtual_time::run(async || {
        let checks = [2, 3].map(|far| async move {
            let (cluster, _) = with_far_member(3, far, 200).await;
            let leader = cluster.leader().await;
            cluster.db(leader).internal().transfer_leadership_to(&BTreeSet::new()).await.unwrap();
            assert_ne!(cluster.leader().await, far);
        });
        futures_util::future::join_all(checks).await;
    });
}

#[test]
fn a_named_successor_takes_over_unless_it_is_unfit() {
    virtual_time::run(async || {
        let (cluster, links) = with_far_member(3, 3, 120).await;
        let leader = cluster.db(cluster.leader().await);
        cluster.db(3).internal().avoid_leadership(true);
        assert_eq!(leader.internal().check_successor(3).await, Err(Unfit::Impaired));
        cluster.db(3).internal().avoid_leadership(false);
        links.block(Blocked::Connections([(3, 1), (3, 2)].into()));
        until("it has no majority", async || leader.internal().check_successor(3).await == Err(Unfit::NoMajority))
            .await;
        links.block(Blocked::NOTHING);
        until("it is fit", async || leader.internal().check_successor(3).await.is_ok()).await;
        assert_eq!(leader.internal().make_leader(3).await.unwrap(), 3);
    });
}

#[test]
fn an_unreachable_leader_finds_a_successor_while_the_voters_change() {
    virtual_time::run(async || {
        let links = Links::new(0);
        let mut cluster = Cluster::on(4, &links).await;
        let (raft, nodes) = (cluster.db(1).inner.consensus.openraft().clone(), cluster.db(1).status().nodes);
        cluster.db(1).internal().set_voters([1, 2, 3].into()).await.unwrap();
        let joint = Membership::new(vec![[1, 2, 3].into(), [2, 3, 4].into()], nodes).unwrap();
        raft.append_membership(joint, openraft::EntryPayload::Blank, []).await.unwrap();
        cluster.kill(4).await;
        links.block(Blocked::Connections([(2, 1), (3, 1)].into()));
        until("it transfers leadership", async || matches!(cluster.db(2).status().leader, Some(2 | 3))).await;
    });
}

#[test]
fn a_leader_without_a_quorum_steps_down_in_its_term() {
    virtual_time::run(async || {
        let cluster = Cluster::new(3).await;
        let leader = cluster.leader().await;
        let (db, term) = (cluster.db(leader), cluster.db(leader).status().term);
        cluster.isolate(leader);
        until("it steps down", async || db.status().state == RaftState::Follower).await;
        assert_eq!((db.status().term, db.status().leader), (term, None));
        cluster.heal();
        until("it writes again", async || db.execute("CREATE TABLE IF NOT EXISTS t(a)", ()).await.is_ok()).await;
    });
}

#[test]
fn a_transfer_prefers_the_preferred_voters() {
    virtual_time::run(async || {
        let (cluster, _) = with_far_member(3, 2, 80).await;
        let leader = cluster.db(cluster.leader().await);
        (1..=3).for_each(|id| cluster.db(id).internal().prefer_leaders(BTreeSet::from([1, 2]), BTreeSet::new()));
        leader.internal().transfer_leadership_to(&BTreeSet::new()).await.unwrap();
        assert_ne!(cluster.leader().await, 3, "although it has the fastest quorum");
    });
}

#[test]
fn a_last_resort_waits_longer_only_if_running_voters_hand_the_leadership_back() {
    virtual_time::run(async || {
        let mut cluster = Cluster::new(3).await;
        let tenure = async |cluster: &Cluster| {
            (1..=3).for_each(|id| cluster.db(id).internal().prefer_leaders(BTreeSet::new(), BTreeSet::from([3])));
            let leader = cluster.db(cluster.leader().await);
            until("it could lead", async || leader.internal().check_successor(3).await.is_ok()).await;
            assert_eq!(leader.internal().make_leader(3).await.unwrap(), 3);
            let since = tokio::time::Instant::now();
            until("it stops leading", async || cluster.db(3).status().leader.is_some_and(|id| id != 3)).await;
            since.elapsed().as_secs()
        };
        for _ in 0..4 {
            let follower = if cluster.leader().await == 1 { 2 } else { 1 };
            cluster.restart(follower).await;
            let seconds = tenure(&cluster).await;
            assert!(seconds <= 4, "{seconds} s after a restart");
        }
        let seconds = [tenure(&cluster).await, tenure(&cluster).await];
        assert!(seconds[1] >= 8, "{seconds:?} s without a restart");
    });
}
