//! Graceful shutdowns: a voter passes its vote on, and a cluster that was shut down completely starts again.

use std::collections::BTreeSet;
use std::time::Duration;

use cluster_tests::{Requests, Seed, TestCluster, Unretried};
use futures_util::future::join_all;
use microcluster::testing::{Cluster, Member, eventually};
use microcluster_client::RoleWish;
use rand::seq::SliceRandom;

use crate::lifecycle::journal::{Journal, join, names, status_shows, token};

/// An interval with which the failure detector replaces no voter.
pub const NO_HEARTBEATS: Duration = Duration::from_hours(1);

pub async fn cluster(size: usize) -> Cluster {
    let (cluster, _) = Journal::cluster_with(size, |_, builder| builder.heartbeat_interval(NO_HEARTBEATS)).await;
    // A stopping member looks for a successor in its own replica.
    join_all(cluster.members().map(names)).await;
    cluster
}

/// The Raft IDs of the voters, which are the numbers in their names. Needs a quorum.
pub async fn voters(member: &Member) -> BTreeSet<u64> {
    names(member).await;
    let database = member.state().database().unwrap();
    eventually("the change is complete", async || Some(database.status()).filter(|it| !it.is_joint).ok_or("joint"))
        .await
        .voters
}

pub async fn stop_together(cluster: &mut Cluster, indices: &[usize]) {
    for asked in join_all(indices.iter().map(async |index| cluster.member(*index).client().shutdown().await)).await {
        asked.unwrap();
    }
    for index in indices {
        cluster.member_mut(*index).stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn stopping_voters_swap_with_members_that_may_vote() {
    let mut cluster = cluster(6).await;
    cluster.member(0).client().wish_role(cluster.member(3).name(), RoleWish::NEVER_VOTE).await.unwrap();
    // The last one has no successor.
    for (index, expected) in [(0, [2, 3, 5]), (1, [3, 5, 6]), (2, [3, 5, 6])] {
        cluster.member_mut(index).stop().await;
        assert_eq!(voters(cluster.member(5)).await, expected.into());
    }
    cluster.member_mut(4).stop().await;
    status_shows(cluster.member(5).dir(), "Start the daemons on: n3, n5").await;
    status_shows(cluster.member(5).dir(), "also start: n1, n2").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn all_voters_can_stop_together() {
    let mut cluster = cluster(6).await;
    stop_together(&mut cluster, &[0, 1, 2]).await;
    assert_eq!(voters(cluster.member(5)).await, [4, 5, 6].into());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_starts_again_after_a_shutdown_in_any_order() {
    let (mut cluster, mut random, mut order) = (cluster(5).await, Seed::new().random, [0, 1, 2, 3, 4]);
    for together in [1, 2, 5] {
        order.shuffle(&mut random);
        for group in order.chunks(together) {
            stop_together(&mut cluster, group).await;
        }
        order.shuffle(&mut random);
        for index in order {
            cluster.member_mut(index).start().await;
        }
        for member in cluster.members() {
            assert_eq!(names(member).await.len(), 5);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rolling_restart_that_moves_votes_fails_no_request() {
    let mut cluster = TestCluster::start(4).await;
    cluster.any().sql("CREATE TABLE notes (id INTEGER PRIMARY KEY)").await;
    let clients = Unretried::start(&cluster.members, Requests::Sql);
    for member in &mut cluster.members {
        let name = member.name().to_string();
        let restart = async {
            assert!(member.stop().await.success());
            member.start_again().await;
        };
        clients.during_restart(&name, false, restart).await;
        clients.advance().await;
    }
    clients.stop().await;
    assert!(cluster.members.iter().any(|member| member.log().contains("transferred the vote")));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_join_that_a_shutdown_interrupts_has_an_unknown_outcome() {
    let (mut cluster, journal) = Journal::cluster(1, false).await;
    let joiner = cluster.add_uninitialised().await.client();
    let token = token(cluster.member(0), cluster.member(1)).await;
    journal.hold("n2 on_joining");
    let stop = async {
        journal.wait_for("n2 on_joining").await;
        joiner.shutdown().await.unwrap();
    };
    let error = tokio::join!(join(cluster.member(1), &token), stop).0.unwrap_err();
    assert!(error.to_string().contains("outcome is unknown"), "{error}");
    cluster.member_mut(1).stop().await;
    journal.heal();
    cluster.member_mut(1).start().await;
    journal.wait_for("n2 post_join").await;
}
