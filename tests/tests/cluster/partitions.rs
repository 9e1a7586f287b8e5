//! Suspended and partitioned members. The other members continue without delay. The isolated member detects that it has
//! no quorum, and catches up when it returns. A suspended process neither responds nor refuses connections, like a host
//! whose packets are dropped.

use std::time::{Duration, Instant};

use cluster_tests::{DEADLINE, Daemon, Network, TestCluster, eventually, microctl, self_signed, until};
use microcluster_client::{Client, MemberStatus, Role};

/// How much longer a list may take when a member does not respond.
const LIST_DELAY_MAX: Duration = Duration::from_millis(1_000);
/// What a busy machine may add.
const SLACK: Duration = Duration::from_millis(500);
/// How long a write or a read may take with an unresponsive member. One that waited for the member would take a second.
const WORK_MAX: Duration = Duration::from_millis(900);
/// How soon the others write again after the leader was cut off, and how soon the leader knows that it has no quorum.
const RECOVERY_MAX: Duration = Duration::from_secs(4);
/// How often a time limit is tried. A busy machine delays single rounds.
const ROUNDS_MAX: u32 = 3;
/// How soon a write without a quorum must be rejected. The database looks for a quorum this long.
const REJECTION_MAX: Duration = Duration::from_secs(12);
/// How soon all members see each other again when a host is back.
const HEAL_MAX: Duration = Duration::from_secs(10);
/// How much longer the replacement of a certificate may take. It ends when all members that respond
/// have the certificate.
const CERTIFICATE_DELAY_MAX: Duration = Duration::from_millis(1_000);
/// How long a join or a removal may take with an unresponsive member. It waits for that member once.
const CHANGE_MAX: Duration = Duration::from_millis(2_500);
/// How much longer a join may take when the silent member issued the token: the joiner asks that
/// member first, the next after a second.
const ASK_DELAY_MAX: Duration = Duration::from_millis(1_500);
/// The limit for a join or a removal when the silent member leads, so that the others must elect a leader.
const LEADERLESS_CHANGE_MAX: Duration = Duration::from_secs(10);
/// How long a client's pings take to end a request whose server has become unresponsive.
const PING_FAILURE: Duration = Duration::from_secs(8);

async fn timed<T>(work: impl Future<Output = T>) -> (T, Duration) {
    let begun = Instant::now();
    (work.await, begun.elapsed())
}

/// The shortest of three times. A busy machine delays single tries, a wait for the silent member delays all.
async fn shortest<T, F: AsyncFnMut() -> T>(mut work: F) -> (T, Duration) {
    let first = timed(work()).await;
    let (second, third) = (timed(work()).await.1, timed(work()).await.1);
    (first.0, first.1.min(second).min(third))
}

/// Checks that only the list waits for the silent member, and only briefly.
async fn check_delays(cluster: &TestCluster, isolated: usize) {
    let name = cluster.members[isolated].name().clone();
    for (index, member) in cluster.members.iter().enumerate().filter(|(index, _)| *index != isolated) {
        let (listed, time) = shortest(async || member.members().await.unwrap()).await;
        assert!(time <= LIST_DELAY_MAX + SLACK, "{}: listing the members takes {time:?}", member.name());
        for other in &listed {
            let expected = if other.name == name { MemberStatus::Unreachable } else { MemberStatus::Online };
            assert_eq!(other.status, expected, "{} as {} sees it", other.name, member.name());
        }
        let (_, time) = shortest(async || member.client().cluster_member(&name).await.unwrap()).await;
        assert!(time <= LIST_DELAY_MAX + SLACK, "{}: showing the silent member takes {time:?}", member.name());
        let client = member.client();
        let works: [(&str, Duration); 5] = [
            ("a write", shortest(async || member.sql(&format!("INSERT INTO t VALUES ({index})")).await).await.1),
            ("a read", shortest(async || member.sql("SELECT count(*) FROM t").await).await.1),
            ("the status", shortest(async || member.status().await.unwrap()).await.1),
            ("the tokens", shortest(async || client.tokens().await.unwrap()).await.1),
            (
                "readiness",
                shortest(async || eventually("the daemon is ready", async || client.ready().await).await).await.1,
            ),
        ];
        for (what, time) in works {
            assert!(time <= WORK_MAX, "{}: {what} takes {time:?}", member.name());
        }
    }
}

/// Waits until a member knows that it has no quorum, and returns how long that took.
async fn wait_quorum_lost(member: &Daemon) -> Duration {
    let begun = Instant::now();
    eventually("the member reports that it has no quorum", async || match member.client().ready().await {
        Err(e) if e.code() == Some(503) => Ok(()),
        other => Err(format!("{other:?}")),
    })
    .await;
    let took = begun.elapsed();
    println!("the isolated member reports its lost quorum after {took:?}");
    took
}

/// Checks that a member without a quorum says so, rejects writes in time, and still reads its replica.
async fn check_without_quorum(member: &Daemon) {
    assert!(!member.status().await.unwrap().quorum);
    let message = microctl(member, &["waitready", "--timeout", "1"]).await.failed();
    assert!(message.contains("quorum"), "{message}");
    let (rejected, time) = timed(member.try_sql("INSERT INTO t VALUES (-1)")).await;
    let error = rejected.unwrap_err();
    assert_eq!(error.code(), Some(503), "{error}");
    assert!(time <= REJECTION_MAX, "the write is refused only after {time:?}");
    member.sql_local("SELECT count(*) FROM t").await.unwrap();
    let (listed, time) = shortest(async || member.members().await.unwrap()).await;
    assert!(time <= LIST_DELAY_MAX + SLACK, "listing the members takes {time:?}");
    assert_eq!(listed.iter().filter(|other| other.status == MemberStatus::Online).count(), 1);
}

/// Waits until all these clients write again, and returns how long that took.
async fn write_again(clients: impl Iterator<Item = Client>) -> Duration {
    let begun = Instant::now();
    for client in clients {
        let client = client.timeout(DEADLINE);
        let request = microcluster_client::SqlRequest::new("INSERT INTO t VALUES (0)");
        eventually("the client writes again", async || client.sql(&request).await).await;
    }
    let took = begun.elapsed();
    println!("the others write again after {took:?}");
    took
}

#[tokio::test]
async fn no_operation_waits_for_a_suspended_member() {
    let cluster = TestCluster::start(3).await;
    cluster.members[0].sql("CREATE TABLE t (a)").await;
    let suspended = cluster.follower().await;
    cluster.members[suspended].suspend().await;
    check_delays(&cluster, suspended).await;
    let through = cluster.members[(suspended + 1) % 3].client();
    let (name, pair) = ("cluster".parse().unwrap(), self_signed("cluster.example"));
    let set = async || through.set_certificate(&name, &pair).await.unwrap();
    let ((), time) = shortest(set).await;
    assert!(time <= CERTIFICATE_DELAY_MAX + SLACK, "replacing the certificate takes {time:?}");
    cluster.members[suspended].resume();
    cluster.settled(&["c1", "c2", "c3"]).await;
}

#[tokio::test]
async fn a_suspended_leader_is_replaced() {
    let cluster = TestCluster::start(3).await;
    cluster.members[0].sql("CREATE TABLE t (a)").await;
    for round in 1..=ROUNDS_MAX {
        let suspended = cluster.leader().await;
        let others =
            || cluster.members.iter().enumerate().filter(|(index, _)| *index != suspended).map(|(_, member)| member);
        cluster.members[suspended].suspend().await;
        // These lists are requested before any member notices the silent leader.
        for member in others() {
            let (listed, time) = timed(member.members()).await;
            assert!(time <= LIST_DELAY_MAX * 2 + SLACK, "{}: listing the members takes {time:?}", member.name());
            assert_eq!(listed.unwrap().len(), 3);
        }
        let took = write_again(others().map(Daemon::client)).await;
        check_delays(&cluster, suspended).await;
        cluster.members[suspended].resume();
        cluster.settled(&["c1", "c2", "c3"]).await;
        if took <= RECOVERY_MAX {
            break;
        }
        assert!(round < ROUNDS_MAX, "the others write only after {took:?}");
    }
    cluster.replicas_agree().await;
}

/// The suspended member issued the join token, so the joiner asks that member first. It is a
/// follower in the first round and the leader in the second.
#[tokio::test]
async fn members_join_and_leave_despite_a_suspended_member() {
    let cluster = TestCluster::start(3).await;
    for (is_leader, most) in [(false, CHANGE_MAX), (true, LEADERLESS_CHANGE_MAX)] {
        for round in 1..=ROUNDS_MAX {
            let (joining, removal) = join_and_remove(&cluster, is_leader).await;
            println!("leader: {is_leader}; joined after {joining:?}, removed after {removal:?}");
            if joining <= most + ASK_DELAY_MAX && removal <= most {
                break;
            }
            assert!(round < ROUNDS_MAX, "the join takes {joining:?}, the removal {removal:?}");
        }
    }
    cluster.replicas_agree().await;
}

/// How long a join and a removal take with a suspended member.
async fn join_and_remove(cluster: &TestCluster, is_leader: bool) -> (Duration, Duration) {
    let joiner = Daemon::start("c4").await;
    let suspended = if is_leader { cluster.leader().await } else { cluster.follower().await };
    let token = cluster.members[suspended].token(joiner.name()).await;
    cluster.members[suspended].suspend().await;
    let (joined, joining) = timed(joiner.join(&token)).await;
    joined.unwrap();
    let ((), removal) = timed(cluster.members[(suspended + 1) % 3].remove(joiner.name())).await;
    joiner.wait_uninitialised().await;
    cluster.members[suspended].resume();
    cluster.settled(&["c1", "c2", "c3"]).await;
    (joining, removal)
}

/// The suspended leader has admitted the joiner. Its successor must finish the join.
#[tokio::test]
async fn a_join_completes_when_the_leader_is_suspended_halfway() {
    let mut cluster = TestCluster::start(3).await;
    let leader = cluster.leader().await;
    let other = &cluster.members[(leader + 1) % 3];
    let joiner = Daemon::start("c4").await;
    let token = cluster.members[leader].token(joiner.name()).await;
    let joined = {
        let mut join = std::pin::pin!(joiner.join(&token));
        let is_admitted = async || {
            let rows = other.sql_local("SELECT 1 FROM core_cluster_members WHERE name = 'c4'").await;
            rows.is_ok_and(|rows| !rows.is_empty())
        };
        let early = until(join.as_mut(), is_admitted).await;
        cluster.members[leader].suspend().await;
        match early {
            Some(joined) => (joined, Duration::ZERO),
            None => timed(join).await,
        }
    };
    println!("joined {:?} after the leader was suspended", joined.1);
    joined.0.unwrap();
    // The leader may have been suspended before it responded to the joiner.
    assert!(joined.1 <= PING_FAILURE + LEADERLESS_CHANGE_MAX, "the join takes {:?} more", joined.1);
    cluster.members[leader].resume();
    cluster.members.push(joiner);
    cluster.settled(&["c1", "c2", "c3", "c4"]).await;
}

#[tokio::test]
async fn a_follower_that_was_cut_off_delays_no_other_member_and_catches_up() {
    let Some(network) = Network::new(3).await else { return };
    let cluster = TestCluster::on(&network).await;
    cluster.members[0].sql("CREATE TABLE t (a)").await;
    for round in 1..=ROUNDS_MAX {
        let isolated = cluster.follower().await;
        network.cut_off(isolated);
        let ((), took) = tokio::join!(check_delays(&cluster, isolated), wait_quorum_lost(&cluster.members[isolated]));
        check_without_quorum(&cluster.members[isolated]).await;
        check_delays(&cluster, isolated).await;
        network.heal(isolated);
        let (_, time) = timed(cluster.settled(&["c1", "c2", "c3"])).await;
        println!("all members see each other {time:?} after the host is back");
        assert!(time <= HEAL_MAX, "the members see each other only after {time:?}");
        if took <= RECOVERY_MAX {
            break;
        }
        assert!(round < ROUNDS_MAX, "the isolated member reports its lost quorum only after {took:?}");
    }
    cluster.replicas_agree().await;
}

#[tokio::test]
async fn a_leader_that_was_cut_off_is_replaced_and_catches_up() {
    let Some(network) = Network::new(3).await else { return };
    let cluster = TestCluster::on(&network).await;
    cluster.members[0].sql("CREATE TABLE t (a)").await;
    for round in 1..=ROUNDS_MAX {
        let isolated = cluster.leader().await;
        network.cut_off(isolated);
        let others = cluster.members.iter().enumerate().filter(|(index, _)| *index != isolated);
        let others = write_again(others.map(|(_, member)| member.client()));
        let (writes, knows) = tokio::join!(others, wait_quorum_lost(&cluster.members[isolated]));
        check_without_quorum(&cluster.members[isolated]).await;
        check_delays(&cluster, isolated).await;
        network.heal(isolated);
        cluster.settled(&["c1", "c2", "c3"]).await;
        if writes.max(knows) <= RECOVERY_MAX {
            break;
        }
        assert!(
            round < ROUNDS_MAX,
            "the others write only after {writes:?}, the old leader reports its lost quorum only after {knows:?}"
        );
    }
    cluster.replicas_agree().await;
    let rejected = cluster.any().sql("SELECT count(*) FROM t WHERE a = -1").await;
    assert_eq!(rejected, [[serde_json::json!(0)]], "a write that was refused without a quorum was applied");
}

/// Three of five members keep the quorum. The other two know that they have none, and catch up later.
#[tokio::test]
async fn the_side_with_most_voters_keeps_the_quorum() {
    let Some(network) = Network::new(5).await else { return };
    let cluster = TestCluster::on(&network).await;
    let all = ["c1", "c2", "c3", "c4", "c5"];
    cluster.members[0].sql("CREATE TABLE t (a)").await;
    for round in 1..=ROUNDS_MAX {
        // The minority: the leader, which votes, and a member without a vote.
        let leader = cluster.leader().await;
        let members = cluster.any().members().await.unwrap();
        let minority = [leader, members.iter().position(|member| member.role == Role::StandBy).unwrap()];
        network.set_apart(&minority);
        let majority = || cluster.members.iter().enumerate().filter(|(index, _)| !minority.contains(index));
        let took = write_again(majority().map(|(_, member)| member.client())).await;
        for index in minority {
            eventually("the member reports that it has no quorum", async || {
                match cluster.members[index].client().ready().await {
                    Err(e) if e.code() == Some(503) => Ok(()),
                    other => Err(format!("{other:?}")),
                }
            })
            .await;
        }
        for (_, member) in majority() {
            member.client().ready().await.unwrap();
        }
        for index in minority {
            network.heal(index);
        }
        cluster.settled(&all).await;
        if took <= RECOVERY_MAX {
            break;
        }
        assert!(round < ROUNDS_MAX, "the others write only after {took:?}");
    }
    cluster.replicas_agree().await;
}

/// The member was removed while it was cut off.
#[tokio::test]
async fn a_member_removed_while_cut_off_leaves_the_cluster_when_it_is_back() {
    let Some(network) = Network::new(3).await else { return };
    let mut cluster = TestCluster::on(&network).await;
    let isolated = cluster.leader().await;
    network.cut_off(isolated);
    let removed = cluster.members.remove(isolated);
    cluster.any().client().remove_cluster_member(removed.name(), true).await.unwrap();
    network.heal(isolated);
    removed.wait_uninitialised().await;
    removed.join(&cluster.any().token(removed.name()).await).await.unwrap();
    cluster.members.push(removed);
    cluster.settled(&["c1", "c2", "c3"]).await;
}
