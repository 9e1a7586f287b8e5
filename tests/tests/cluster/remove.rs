//! Removing members in every role and state, and rejoining them.

use cluster_tests::{Daemon, Fixtures, Payload, Target, TestCluster, Writers, eventually, microctl};
use microcluster_client::Name;
use serde_json::json;

/// Which member is removed, and which one gets the request.
#[derive(Clone, Copy, Debug)]
enum Case {
    /// Removes a follower through another follower.
    Follower,
    /// Removes the leader through a follower.
    Leader,
    /// Removes a follower through itself.
    FollowerItself,
    /// Removes the leader through itself.
    LeaderItself,
}

/// Each removed member becomes uninitialised without a restart, the others reject it, and it joins
/// again under the same name. Clients write all the time.
#[tokio::test]
async fn removed_leaders_and_followers_can_retry_join() {
    let mut cluster = TestCluster::start(4).await;
    let mut writers = Writers::start(&cluster, 2).await;
    for case in [Case::Follower, Case::Leader, Case::FollowerItself, Case::LeaderItself] {
        println!("{case:?}");
        let leader = cluster.leader().await;
        let victim = match case {
            Case::Follower | Case::FollowerItself => (leader + 1) % 4,
            Case::Leader | Case::LeaderItself => leader,
        };
        let through = match case {
            Case::Follower | Case::Leader => (leader + 2) % 4,
            Case::FollowerItself | Case::LeaderItself => victim,
        };
        let name = cluster.members[victim].name().clone();
        cluster.members[through].remove(&name).await;
        let gone = cluster.members.remove(victim);
        gone.wait_uninitialised().await;
        assert!(gone.dir().join("database.removed").is_dir(), "{case:?}: the data of the removed member is deleted");
        for member in &cluster.members {
            wait_rejected(member, &gone).await;
            assert!(!member.member_names().await.unwrap().contains(&name.to_string()));
        }
        writers.advance(5).await;
        let token = cluster.members[0].token(&name).await;
        gone.join(&token).await.unwrap_or_else(|e| panic!("{case:?}: {e}"));
        cluster.members.insert(victim, gone);
        cluster.settled(&["c1", "c2", "c3", "c4"]).await;
        writers.advance(5).await;
    }
    writers.stop_and_check(&cluster).await;
    cluster.replicas_agree().await;
}

#[tokio::test]
async fn a_dead_member_is_removed_only_with_force() {
    let mut cluster = TestCluster::start(3).await;
    for is_leader in [false, true] {
        let victim = if is_leader { cluster.leader().await } else { cluster.follower().await };
        let mut dead = cluster.members.remove(victim);
        dead.kill();
        // The request works through the leader, and through a follower that forwards it while a new leader is elected.
        for member in &cluster.members {
            let error = member.client().remove_cluster_member(dead.name(), false).await.unwrap_err();
            assert_eq!(error.code(), Some(503), "{error}");
            assert!(error.to_string().contains("--force"), "{error}");
        }
        microctl(&cluster.members[0], &["cluster", "remove", dead.name().as_str(), "--force"]).await.done();
        let left: Vec<_> = cluster.members.iter().map(|member| member.name().to_string()).collect();
        cluster.settled(&left.iter().map(String::as_str).collect::<Vec<_>>()).await;
        dead.wipe();
        dead.start_again().await;
        dead.join(&cluster.members[0].token(dead.name()).await).await.unwrap();
        cluster.members.insert(victim, dead);
        cluster.settled(&["c1", "c2", "c3"]).await;
    }
}

/// The two remaining members need each other for a quorum. The dead member must be removed first.
#[tokio::test]
async fn a_member_that_the_quorum_needs_is_not_removed() {
    let mut cluster = TestCluster::start(3).await;
    let dead = cluster.follower().await;
    let mut dead = cluster.members.remove(dead);
    dead.kill();
    let leader = cluster.leader().await;
    let (leader, needed) = (&cluster.members[leader], &cluster.members[1 - leader]);
    let remove = async |name: &Name, force: bool| leader.client().remove_cluster_member(name, force).await;
    for force in [false, true] {
        let rejected = remove(needed.name(), force).await.unwrap_err();
        assert_eq!(rejected.code(), Some(409), "{rejected}");
        assert!(
            [needed.name(), dead.name()].iter().all(|name| rejected.to_string().contains(name.as_str())),
            "{rejected}"
        );
    }
    leader.sql("CREATE TABLE t (a)").await;
    remove(dead.name(), true).await.unwrap();
    leader.remove(needed.name()).await;
    leader.sql("INSERT INTO t VALUES (1)").await;
}

#[tokio::test]
async fn a_cluster_shrinks_to_one_member_and_grows_again() {
    let mut cluster = TestCluster::start(3).await;
    cluster.members[0].sql("CREATE TABLE t (a); INSERT INTO t VALUES (1)").await;
    let mut gone = Vec::new();
    for _ in 0..2 {
        // Both times the leader leaves, so the last member has never led before.
        let leader = cluster.leader().await;
        let leaver = cluster.members.remove(leader);
        cluster.members[0].remove(leaver.name()).await;
        leaver.wait_uninitialised().await;
        cluster.any().sql("INSERT INTO t SELECT max(a) + 1 FROM t").await;
        gone.push(leaver);
    }
    let last = &cluster.members[0];
    let error = last.client().remove_cluster_member(last.name(), true).await.unwrap_err();
    assert_eq!(error.code(), Some(409), "{error}");
    assert!(error.to_string().contains("no remaining non-pending members"), "{error}");
    for leaver in gone {
        leaver.join(&cluster.members[0].token(leaver.name()).await).await.unwrap();
        cluster.members.push(leaver);
    }
    cluster.settled(&["c1", "c2", "c3"]).await;
    for member in &cluster.members {
        assert_eq!(member.sql("SELECT max(a) FROM t").await, [[json!(3)]]);
    }
}

/// The others cannot notify a member that is down. After its start the member finds its removal, moves
/// its data aside, and can join again.
#[tokio::test]
async fn a_member_removed_while_it_was_down_leaves_after_its_start() {
    let mut cluster = TestCluster::start(3).await;
    cluster.members[0].sql("CREATE TABLE t (a)").await;
    for is_replaced in [false, true] {
        let victim = cluster.follower().await;
        let mut dead = cluster.members.remove(victim);
        dead.kill();
        cluster.members[0].client().remove_cluster_member(dead.name(), true).await.unwrap();
        if is_replaced {
            // With a new cluster certificate the member cannot verify single members of its
            // cluster, so all of them must confirm the removal.
            let pair = cluster_tests::self_signed("cluster.example");
            cluster.members[0].client().set_certificate(&"cluster".parse().unwrap(), &pair).await.unwrap();
        }
        dead.spawn();
        dead.wait_uninitialised().await;
        assert!(dead.dir().join("database.removed").is_dir(), "the data is deleted");
        // The member is still uninitialised after a restart.
        dead.kill();
        dead.start_again().await;
        dead.is_uninitialised().await.unwrap();
        dead.join(&cluster.members[0].token(dead.name()).await).await.unwrap();
        cluster.members.insert(victim, dead);
        cluster.settled(&["c1", "c2", "c3"]).await;
    }
    cluster.replicas_agree().await;
}

/// A suspended member stands for a member that was cut off from the network during its removal.
#[tokio::test]
async fn a_member_removed_while_it_was_suspended_leaves_after_it_resumes() {
    let mut cluster = TestCluster::start(4).await;
    // One member has a vote, the other has none.
    let leader = cluster.leader().await;
    let voter = (0..3).find(|index| *index != leader).unwrap();
    let through = cluster.members[leader].client();
    let suspended = [cluster.members.remove(3), cluster.members.remove(voter)];
    for member in &suspended {
        member.suspend().await;
        let error = through.remove_cluster_member(member.name(), false).await.unwrap_err();
        assert!(error.to_string().contains("--force"), "{error}");
        through.remove_cluster_member(member.name(), true).await.unwrap();
    }
    for member in &suspended {
        member.resume();
    }
    for member in &suspended {
        member.wait_uninitialised().await;
    }
    for member in suspended {
        member.join(&cluster.members[0].token(member.name()).await).await.unwrap();
        cluster.members.push(member);
    }
    cluster.settled(&["c1", "c2", "c3", "c4"]).await;
}

/// A member must not take silence for its removal, however long the other members are down.
#[tokio::test]
async fn an_isolated_member_does_not_leave_the_cluster() {
    let mut cluster = TestCluster::start(3).await;
    let last = cluster.follower().await;
    cluster.members[last].kill();
    cluster.members[last].arguments(["--debug"]);
    let others: Vec<usize> = (0..3).filter(|index| *index != last).collect();
    cluster.members[others[0]].kill();
    cluster.members[others[1]].kill();
    cluster.members[last].spawn();
    let member = &cluster.members[last];
    eventually("the member has asked twice whether it was removed", async || {
        let asked = member.log().matches("no proof that this member was removed").count();
        (asked >= 2).then_some(()).ok_or_else(|| format!("{asked} times"))
    })
    .await;
    assert_eq!(member.status().await.unwrap().members, 3);
    // First start a member that responds but has no quorum, then the last one.
    for index in others {
        cluster.members[index].spawn();
    }
    cluster.settled(&["c1", "c2", "c3"]).await;
}

/// Waits until a member rejects the certificate of a removed member.
async fn wait_rejected(member: &Daemon, removed: &Daemon) {
    let target = Target::tls(member.address(), Some(&removed.identity()), &member.trust());
    eventually("the removed member is refused", async || {
        match target.send("GET /core/1.0/cluster", Payload::none()).await.status {
            403 => Ok(()),
            other => Err(format!("{} answers {other}", member.name())),
        }
    })
    .await;
}
