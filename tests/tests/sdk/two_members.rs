//! A two-member cluster loses one member, and an operator removes it through the survivor.

use std::assert_matches;

use microcluster::db::{self, Consistency};
use microcluster::testing::{Cluster, Member, eventually};
use microcluster::{Name, State};
use microcluster_client::{Error, ResetRequest, SqlRequest};

async fn insert(state: &State, number: i64) -> Result<(), db::Error> {
    state.database().unwrap().execute("INSERT INTO t VALUES (?1)", (number,)).await.map(drop)
}

async fn numbers(state: &State, consistency: Consistency) -> Vec<i64> {
    let sql = "SELECT a FROM t ORDER BY a";
    state.database().unwrap().query(consistency, sql, (), |row| row.get(0)).await.unwrap()
}

async fn member_names(member: &Member) -> Vec<Name> {
    member.app().members().await.unwrap().into_iter().map(|member| member.name).collect()
}

#[tokio::test]
async fn one_of_two_members_continues_without_the_other() {
    // Whichever of the two leads when it is lost.
    for is_leader_lost in [true, false] {
        let mut cluster = Cluster::start(2, |builder| builder.schema(["CREATE TABLE t (a)"])).await;
        let leader = cluster.leader().await;
        let (lost, left) = if is_leader_lost { (leader, 1 - leader) } else { (1 - leader, leader) };
        for number in 0..20 {
            insert(cluster.member(lost).state(), number).await.unwrap();
        }
        let (lost_name, left_name) = (cluster.member(lost).name().clone(), cluster.member(left).name().clone());
        cluster.member_mut(lost).kill();
        cluster.member(left).app().remove_member(&lost_name, true).await.unwrap();
        insert(cluster.member(left).state(), 20).await.unwrap();
        let all: Vec<i64> = (0..=20).collect();
        assert_eq!(numbers(cluster.member(left).state(), Consistency::Linearizable).await, all);
        assert_eq!(member_names(cluster.member(left)).await, [left_name]);

        // The other one comes back, is rejected, and joins again.
        cluster.member_mut(lost).start().await;
        assert_matches!(insert(cluster.member(lost).state(), 99).await, Err(db::Error::NoQuorum { .. }));
        let (back, address) = (cluster.member(lost), cluster.member(lost).address());
        back.app().reset(ResetRequest::default().force(true)).await.unwrap();
        let token = cluster.member(left).app().new_join_token(lost_name.clone(), None).await.unwrap();
        back.app().join(lost_name.clone(), address, token, Default::default()).await.unwrap();
        assert_eq!(numbers(back.state(), Consistency::Linearizable).await, all);
    }
}

/// A member that is only cut off cannot have acknowledged a write alone, so nothing of it is lost.
#[tokio::test]
async fn a_member_that_was_cut_off_during_its_removal_is_rejected() {
    let mut cluster = Cluster::start(2, |builder| builder.schema(["CREATE TABLE t (a)"])).await;
    let leader = cluster.leader().await;
    let left = 1 - leader;
    insert(cluster.member(leader).state(), 1).await.unwrap();
    cluster.partition(&[left]);
    let client = cluster.member(left).client();
    let (unacknowledged, removed) = tokio::join!(
        insert(cluster.member(leader).state(), 2),
        client.remove_cluster_member(cluster.member(leader).name(), true),
    );
    removed.unwrap();
    assert!(unacknowledged.is_err());
    insert(cluster.member(left).state(), 3).await.unwrap();
    cluster.heal();
    // Its log still ends with the second write. It can neither lead nor write.
    eventually("the member that was cut off has no quorum", async || {
        match cluster.member(leader).client().sql(&SqlRequest::new("INSERT INTO t VALUES (4)")).await {
            Err(Error::Status { code: 503, .. }) => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })
    .await;
    // It reaches the other side, so it does not split from it.
    let second = cluster.member(leader).client().remove_cluster_member(cluster.member(left).name(), true).await;
    let rejected = second.unwrap_err();
    assert!(rejected.code() == Some(409) && rejected.to_string().contains("second cluster"), "{rejected}");
    insert(cluster.member(left).state(), 5).await.unwrap();
    assert_eq!(numbers(cluster.member(left).state(), Consistency::Linearizable).await, [1, 3, 5]);
}

#[tokio::test]
async fn only_a_silent_member_is_given_up_and_only_by_force() {
    let mut cluster = Cluster::start(2, |builder| builder.schema(["CREATE TABLE t (a)"])).await;
    let (one, two) = (cluster.member(0).name().clone(), cluster.member(1).name().clone());
    let app = cluster.member(0).app();
    cluster.member_mut(1).kill();
    let rejected = app.remove_member(&two, false).await.unwrap_err().to_string();
    assert!(rejected.contains("quorum") || rejected.contains("no leader"), "{rejected}");
    cluster.member_mut(1).start().await;
    cluster.leader().await;
    // In the usual way: the member itself learns that it was removed.
    app.remove_member(&two, true).await.unwrap();
    assert_eq!(member_names(cluster.member(0)).await, [one]);
    eventually("the removed member is uninitialised", async || match cluster.member(1).state().name() {
        None => Ok(()),
        Some(name) => Err(format!("it is still {name}")),
    })
    .await;
}
