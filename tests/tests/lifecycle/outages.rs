//! What a member does and advises while it has no quorum.

use std::time::Duration;

use cluster_tests::DEADLINE;
use futures_util::future::{join_all, select_all};
use microcluster::testing::eventually;
use tokio::net::TcpListener;
use tokio::time::timeout;

use crate::lifecycle::journal::{Journal, join, microctl_at, names, remove, status_shows, token, wait_for_reset};
use crate::lifecycle::stops::{cluster, voters};

#[tokio::test(flavor = "multi_thread")]
async fn a_member_without_a_quorum_asks_few_peers_at_a_time() {
    let mut cluster = cluster(7).await;
    let mut listeners = Vec::new();
    for index in [0, 1, 2, 4, 5, 6] {
        cluster.member_mut(index).kill();
    }
    for index in 4..7 {
        let address = cluster.member(index).address().socket_addr();
        listeners.push(eventually("the port is free", async || TcpListener::bind(address).await).await);
    }
    let accept = async || select_all(listeners.iter().map(|listener| Box::pin(listener.accept()))).await.0.unwrap();
    // The connections stay open without a response, so the next round is at least five seconds away.
    let mut round = vec![timeout(DEADLINE, accept()).await.expect("the member asks a non-voter")];
    while let Ok(connection) = timeout(Duration::from_millis(300), accept()).await {
        round.push(connection);
    }
    assert!(round.len() <= 2, "{round:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_whose_peers_were_replaced_is_told_to_rejoin() {
    let (mut cluster, _) =
        Journal::cluster_with(2, |_, builder| builder.voters(1).extra_response_time(Duration::from_secs(1))).await;
    cluster.member_mut(1).stop().await;
    cluster.add().await;
    microctl_at(cluster.member(0).dir(), &["cluster", "role", "n1", "--never-vote"]).await.done();
    eventually("n3 leads", async || (cluster.leader().await == 2).then_some(()).ok_or("not yet")).await;
    remove(cluster.member(2), cluster.member(0), true).await;
    cluster.member_mut(0).kill();
    cluster.member_mut(1).start().await;

    let (returned, leader) = (cluster.member(1), cluster.member(2));
    status_shows(leader.dir(), "it must rejoin: run microctl cluster remove n2 --force").await;
    status_shows(returned.dir(), "rejoin: run on the leader: microctl cluster remove n2 --force").await;
    let advice = microctl_at(returned.dir(), &["status"]).await.done();
    assert!(!advice.contains("cluster edit") && !advice.contains("n1"), "{advice}");

    remove(leader, returned, true).await;
    microctl_at(returned.dir(), &["reset", "--force"]).await.done();
    wait_for_reset(returned).await;
    join(returned, &token(leader, returned).await).await.unwrap();
    assert_eq!(join_all([returned, leader].map(names)).await, [["n2", "n3"]; 2]);
    cluster.member_mut(2).kill();
    status_shows(cluster.member(1).dir(), "cluster edit").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_returning_voter_and_its_unknown_peer_both_advise_the_newer_log() {
    let mut cluster = cluster(3).await;
    cluster.member_mut(2).kill();
    cluster.leader().await;
    cluster.add().await;
    remove(cluster.member(0), cluster.member(1), false).await;
    cluster.member_mut(1).kill();
    eventually("n4 votes", async || {
        let voters = voters(cluster.member(3)).await;
        if voters == [1, 3, 4].into() { Ok(()) } else { Err(format!("{voters:?}")) }
    })
    .await;
    cluster.member_mut(0).kill();
    cluster.member_mut(2).start().await;

    // No command runs on n4 before, so it has to call by itself.
    let (returned, joined) = (cluster.member(2), cluster.member(3));
    status_shows(returned.dir(), "a newer log is on: n4. If a majority of the voters is permanently lost, run").await;
    status_shows(joined.dir(), "recover with `microctl cluster edit`").await;
    let advice = microctl_at(joined.dir(), &["status"]).await.done();
    assert!(advice.contains("Start the daemons on: n1") && !advice.contains("cluster remove"), "{advice}");
    assert!(!returned.client().daemon_status().await.unwrap().quorum, "the hint has granted trust");

    cluster.member_mut(0).start().await;
    assert_eq!(names(cluster.member(2)).await, ["n1", "n3", "n4"]);
}
