//! Voter assignment: by join order, by failure domain, and after a voter fails.

use cluster_tests::{Daemon, TestCluster, Writers, eventually, microctl};
use microcluster_client::{DaemonConfigUpdate, Role};

/// The names of the members with this role, as a running member lists them.
async fn names_with(cluster: &TestCluster, role: Role) -> Result<Vec<String>, String> {
    let members = cluster.any().members().await.map_err(|e| e.to_string())?;
    Ok(members.into_iter().filter(|member| member.role == role).map(|member| member.name.to_string()).collect())
}

/// Waits until exactly these members vote.
async fn wait_voters(cluster: &TestCluster, expected: &[&str]) {
    eventually(&format!("{expected:?} vote"), async || {
        let voters = names_with(cluster, Role::Voter).await?;
        (voters == expected).then_some(()).ok_or_else(|| format!("{voters:?} vote"))
    })
    .await;
}

fn index(cluster: &TestCluster, name: &str) -> usize {
    cluster.members.iter().position(|member| member.name() == name).expect("a member of that name")
}

/// Kills the leader or another voter, and returns its name.
async fn kill_voter(cluster: &mut TestCluster, is_leader: bool) -> String {
    let leader = cluster.leader().await;
    let voters = names_with(cluster, Role::Voter).await.unwrap();
    let is_victim = |index: &usize| {
        let member = &cluster.members[*index];
        member.is_running()
            && voters.iter().any(|name| member.name() == name.as_str())
            && (*index == leader) == is_leader
    };
    let victim = (0..cluster.members.len()).find(is_victim).expect("a running voter");
    cluster.members[victim].kill();
    cluster.members[victim].name().to_string()
}

#[tokio::test]
async fn seven_members_get_three_voters_three_stand_bys_and_a_spare() {
    let cluster = TestCluster::start(7).await;
    for (role, expected) in
        [(Role::Voter, vec!["c1", "c2", "c3"]), (Role::StandBy, vec!["c4", "c5", "c6"]), (Role::Spare, vec!["c7"])]
    {
        assert_eq!(names_with(&cluster, role).await.unwrap(), expected);
    }
}

/// Two of three voters die one after the other, the second time the leader. The quorum survives
/// only because a stand-by replaces the first one.
#[tokio::test]
async fn a_stand_by_replaces_a_dead_voter() {
    let mut cluster = TestCluster::start(4).await;
    let mut writers = Writers::start(&cluster, 2).await.throttled();
    writers.advance(10).await;
    let first = kill_voter(&mut cluster, false).await;
    let expected: Vec<&str> = ["c1", "c2", "c3", "c4"].into_iter().filter(|name| *name != first).collect();
    wait_voters(&cluster, &expected).await;
    writers.advance(10).await;
    let second = kill_voter(&mut cluster, true).await;
    writers.advance(10).await;
    // No running member can replace the second voter, so it keeps its vote until it is back.
    wait_voters(&cluster, &expected).await;
    // Start the member with the vote first. While it is down, the other one could replace it.
    for name in [&second, &first] {
        let index = index(&cluster, name);
        cluster.members[index].start_again().await;
    }
    writers.advance(10).await;
    cluster.settled(&["c1", "c2", "c3", "c4"]).await;
    wait_voters(&cluster, &expected).await;
    assert_eq!(names_with(&cluster, Role::StandBy).await.unwrap(), [first], "the first dead voter took its vote back");
    writers.stop_and_check(&cluster).await;
    cluster.replicas_agree().await;
}

/// Three of five members die one after the other. Stand-bys replace the first two, so the last two
/// members still have a quorum.
#[tokio::test]
async fn two_of_five_members_keep_the_quorum_when_the_others_die_in_turn() {
    let mut cluster = TestCluster::start(5).await;
    let mut writers = Writers::start(&cluster, 2).await.throttled();
    writers.advance(5).await;
    for round in 0..2 {
        let dead = kill_voter(&mut cluster, round == 0).await;
        eventually("the dead member votes no more", async || {
            let voters = names_with(&cluster, Role::Voter).await?;
            (voters.len() == 3 && !voters.contains(&dead)).then_some(()).ok_or_else(|| format!("{voters:?} vote"))
        })
        .await;
        writers.advance(5).await;
    }
    kill_voter(&mut cluster, true).await;
    writers.advance(5).await;
    for member in cluster.members.iter_mut().filter(|member| !member.is_running()) {
        member.start_again().await;
    }
    cluster.settled(&["c1", "c2", "c3", "c4", "c5"]).await;
    writers.stop_and_check(&cluster).await;
    cluster.replicas_agree().await;
}

/// A suspended voter is replaced like a dead one, and does not take its vote back after it resumes.
#[tokio::test]
async fn a_suspended_voter_is_replaced() {
    let cluster = TestCluster::start(4).await;
    let leader = cluster.leader().await;
    let suspended = (0..3).find(|index| *index != leader).unwrap();
    cluster.members[suspended].suspend().await;
    let name = cluster.members[suspended].name().to_string();
    let expected: Vec<&str> = ["c1", "c2", "c3", "c4"].into_iter().filter(|other| *other != name).collect();
    eventually("the suspended voter is replaced", async || {
        let members = cluster.members[leader].members().await.map_err(|e| e.to_string())?;
        let voters: Vec<_> =
            members.iter().filter(|member| member.role == Role::Voter).map(|m| m.name.as_str()).collect();
        (voters == expected).then_some(()).ok_or_else(|| format!("{voters:?} vote"))
    })
    .await;
    cluster.members[suspended].resume();
    cluster.settled(&["c1", "c2", "c3", "c4"]).await;
    wait_voters(&cluster, &expected).await;
}

#[tokio::test]
async fn voters_are_spread_over_failure_domains() {
    let is_seen = a_stand_by_of_another_domain_replaces_a_voter().await
        || a_stand_by_of_another_domain_replaces_a_voter().await
        || a_stand_by_of_another_domain_replaces_a_voter().await;
    assert!(is_seen, "the leader changed in each try");
}

/// With all voters in one failure domain and the stand-by in another, the stand-by replaces one voter, but not
/// the leader. Returns false when the leader changed meanwhile, because the expected voter is unknown then.
async fn a_stand_by_of_another_domain_replaces_a_voter() -> bool {
    let cluster = TestCluster::start(4).await;
    let leader = cluster.leader().await;
    for (index, domain) in [(0, 1), (3, 1), (1, 1), (2, 1), (3, 2)] {
        let update = DaemonConfigUpdate { failure_domain: Some(domain), ..Default::default() };
        cluster.members[index].client().change_daemon_config(&update).await.unwrap();
        // Wait for each change, so that the leader sees them in this order.
        let row = format!("SELECT failure_domain FROM core_cluster_members WHERE name = 'c{}'", index + 1);
        eventually("the member has its failure domain", async || {
            let rows = cluster.any().try_sql(&row).await.map_err(|e| e.to_string())?;
            (rows == [[domain]]).then_some(()).ok_or_else(|| format!("{rows:?}"))
        })
        .await;
    }
    eventually("c4 replaces a voter", async || {
        let voters = names_with(&cluster, Role::Voter).await?;
        let is_so = voters.len() == 3 && voters.iter().any(|name| name == "c4");
        is_so.then_some(()).ok_or_else(|| format!("{voters:?} vote"))
    })
    .await;
    if cluster.leader().await != leader {
        return false;
    }
    let gone = if leader == 2 { "c2" } else { "c3" };
    let expected: Vec<&str> = ["c1", "c2", "c3", "c4"].into_iter().filter(|name| *name != gone).collect();
    wait_voters(&cluster, &expected).await;
    assert_eq!(names_with(&cluster, Role::StandBy).await.unwrap(), [gone]);
    true
}

#[tokio::test]
async fn the_number_of_voters_is_set_at_the_bootstrap() {
    let mut first = Daemon::new("c1");
    let mut second = Daemon::new("c2");
    let mut third = Daemon::new("c3");
    for daemon in [&mut first, &mut second, &mut third] {
        daemon.arguments(["--voters", "1", "--stand-bys", "1"]);
        daemon.start_again().await;
    }
    first.bootstrap().await;
    for joiner in [&second, &third] {
        joiner.join(&first.token(joiner.name()).await).await.unwrap();
    }
    let mut cluster = TestCluster { members: vec![first, second, third] };
    for (role, expected) in [(Role::Voter, "c1"), (Role::StandBy, "c2"), (Role::Spare, "c3")] {
        assert_eq!(names_with(&cluster, role).await.unwrap(), [expected]);
    }
    // Later values of the flag have no effect, and the log says so.
    for member in &mut cluster.members {
        assert_eq!(member.stop().await.code(), Some(0));
        member.arguments(["--voters", "5"]);
        member.spawn();
    }
    for member in &mut cluster.members {
        member.wait_ready().await;
        let what = format!("{} logs that its flag has no effect", member.name());
        eventually(&what, async || {
            let log = member.log();
            log.contains("--voters 5 of this daemon has no effect: the cluster setting is 1").then_some(()).ok_or(log)
        })
        .await;
    }
    wait_voters(&cluster, &["c1"]).await;
    let settings = cluster.members[2].client().cluster_settings().await.unwrap();
    assert_eq!((settings.voters, settings.stand_bys), (1, 1));
}

/// The first member was set up with one voter, the others start without the flag. The setting of
/// the cluster counts under any leader.
#[tokio::test]
async fn the_number_of_voters_is_a_setting_of_the_cluster() {
    let mut first = Daemon::new("c1");
    first.arguments(["--voters", "1"]);
    first.start_again().await;
    first.bootstrap().await;
    let mut cluster = TestCluster { members: vec![first] };
    cluster.add("c2").await;
    cluster.add("c3").await;
    wait_voters(&cluster, &["c1"]).await;
    eventually("the leader logs that only one member votes", async || {
        let log = cluster.members[0].log();
        log.contains("the cluster settings allow only one voter").then_some(()).ok_or(log)
    })
    .await;
    let listed = microctl(&cluster.members[1], &["cluster", "list"]).await;
    assert!(listed.stderr.contains("microctl cluster settings --voters 3"), "{listed:?}");
    let rejected = microctl(&cluster.members[1], &["cluster", "settings", "--voters", "2"]).await;
    assert!(rejected.code != Some(0) && rejected.stderr.contains("even number"), "{rejected:?}");

    let changed = microctl(&cluster.members[1], &["cluster", "settings", "--voters", "3", "-f", "csv"]).await;
    assert_eq!(changed.stdout, "voters,3\nstand-bys,3\n", "{changed:?}");
    cluster.settled(&["c1", "c2", "c3"]).await;
    cluster.members[0].kill();
    cluster.members[1].sql("CREATE TABLE t (a)").await;
    wait_voters(&cluster, &["c1", "c2", "c3"]).await;
}
