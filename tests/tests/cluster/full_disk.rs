//! Members with full disks: the errors that clients receive, and what `microctl status` reports.

use std::assert_matches;
use std::fs;
use std::time::Duration;

use cluster_tests::machine::{Machine, Setting};
use cluster_tests::{Daemon, TestCluster, eventually, microctl, status_says};
use microcluster_client::{Error, Role, SqlRequest};
use serde_json::json;

const INSERT: &str = "INSERT INTO t VALUES (1)";
/// Less than the reserve, and more than the log needs.
const RESERVE: &str = "40000000";

/// Sets how much space the daemon finds on its disk; `None` for the true number.
fn set_free(daemon: &Daemon, bytes: Option<&str>) {
    daemon.expect_faults();
    let file = daemon.dir().join("database/free-bytes");
    match bytes {
        Some(bytes) => fs::write(file, bytes).unwrap(),
        None => fs::remove_file(file).unwrap(),
    }
}

/// Waits until `microctl status` has this sentence. Writes meanwhile, because members look at their disks then.
async fn until_said(asked: &Daemon, sentence: &str) {
    eventually(&format!("the status says: {sentence}"), async || {
        let _ = asked.client().timeout(Duration::from_millis(200)).sql(&SqlRequest::new(INSERT)).await;
        let status = microctl(asked, &["status"]).await.done();
        if status.contains(sentence) { Ok(()) } else { Err(status) }
    })
    .await;
}

#[tokio::test]
async fn members_with_full_disks_leave_the_writes_to_the_one_with_room() {
    let cluster = TestCluster::start(3).await;
    cluster.any().sql("CREATE TABLE t (a)").await;
    let leader = cluster.leader().await;
    let [full, also_full, other] = [0, 1, 2].map(|step| &cluster.members[(leader + step) % 3]);
    [full, also_full].iter().for_each(|daemon| set_free(daemon, Some(RESERVE)));
    eventually("the member with room leads", async || {
        let _ = other.try_sql(INSERT).await;
        let leader = other.status().await.map_err(|e| e.to_string())?.leader.ok_or("no leader")?;
        if leader.name == *other.name() { Ok(()) } else { Err(format!("{} leads", leader.name)) }
    })
    .await;
    for name in [full.name(), also_full.name()] {
        until_said(other, &format!("- The disk of {name} is full, so it cannot accept writes.")).await;
    }
    let status = microctl(other, &["status"]).await.done();
    assert!(status.starts_with("The cluster is available but"), "{status}");
    let rejected = full.try_sql(INSERT).await.unwrap_err();
    assert_matches!(rejected, Error::Status { code: 507, .. }, "{rejected}");
    other.sql(INSERT).await;
    full.sql("DELETE FROM t").await;

    [full, also_full].iter().for_each(|daemon| set_free(daemon, None));
    eventually("the member takes writes again", async || full.try_sql(INSERT).await).await;
    assert_eq!(other.sql("SELECT a FROM t").await, [[json!(1)]]);
    status_says(other, "The cluster is healthy.").await;
}

#[tokio::test]
async fn a_stand_by_takes_the_vote_of_a_voter_whose_disk_hangs() {
    let mut daemons = ["c1", "c2", "c3", "c4"].map(Daemon::new);
    let machines = daemons.each_mut().map(Machine::under);
    let mut cluster = TestCluster::of(daemons.into()).await;
    cluster.any().sql("CREATE TABLE t (a)").await;
    let leader = &cluster.members[cluster.leader().await];
    let voters = leader.members().await.unwrap().into_iter().filter(|member| member.role == Role::Voter);
    let hung = voters.map(|member| member.name).find(|name| name != leader.name()).unwrap();
    let index = cluster.members.iter().position(|member| *member.name() == hung).unwrap();
    machines[index].set(Setting::DiskHung, 1);
    eventually("a stand-by votes instead", async || {
        let _ = leader.try_sql(INSERT).await;
        let members = leader.client().cluster_members().await.map_err(|e| e.to_string())?;
        let voters: Vec<_> = members.iter().filter(|member| member.role == Role::Voter).collect();
        let found = members.iter().find(|member| member.name == hung).unwrap();
        let is_replaced = found.disk_hangs && found.role != Role::Voter && voters.len() == 3;
        if is_replaced { Ok(()) } else { Err(format!("{members:?}")) }
    })
    .await;
    until_said(leader, &format!("{hung} is reachable, but its disk is unresponsive.")).await;
    machines[index].set(Setting::DiskHung, 0);
    let leader = cluster.leader().await;
    let hung = &mut cluster.members[index];
    assert!(hung.stop().await.success());
    hung.start_again().await;
    status_says(&cluster.members[leader], "The cluster is healthy.").await;
}

/// Nothing here writes: unlike `microctl status`, the member list sends no test write.
#[tokio::test]
async fn an_idle_cluster_notices_a_disk_that_hangs() {
    let mut daemons = ["c1", "c2", "c3"].map(Daemon::new);
    let machines = daemons.each_mut().map(Machine::under);
    let cluster = TestCluster::unwatched(daemons.into()).await;
    let (leader, hung) = (&cluster.members[cluster.leader().await], cluster.follower().await);
    let index = async || leader.status().await.unwrap().database.last_log_index;
    eventually("the log stays as it is", async || {
        let before = index().await;
        tokio::time::sleep(Duration::from_secs(2)).await;
        (index().await == before).then_some(()).ok_or("it grows")
    })
    .await;
    for is_hung in [true, false] {
        machines[hung].set(Setting::DiskHung, is_hung.into());
        eventually("the list shows the state of the disk", async || {
            let members = leader.members().await.map_err(|e| e.to_string())?;
            if members[hung].disk_hangs == is_hung { Ok(()) } else { Err(format!("{members:?}")) }
        })
        .await;
    }
}

#[tokio::test]
async fn a_join_needs_no_space_for_a_copy_on_the_leader() {
    let cluster = TestCluster::start(1).await;
    let (leader, joiner) = (cluster.any(), Daemon::start("c2").await);
    let token = leader.token(joiner.name()).await;
    set_free(leader, Some(RESERVE));
    joiner.join(&token).await.unwrap();
    assert!(leader.log().contains("sending a snapshot"));
}

/// The leader reaches both followers, so the cluster has a quorum, but no majority can store a log entry.
#[tokio::test]
async fn a_cluster_without_room_names_the_full_disks() {
    let cluster = TestCluster::start(3).await;
    cluster.any().sql("CREATE TABLE t (a)").await;
    let leader = cluster.leader().await;
    let mut full: Vec<&Daemon> = [1, 2].map(|step| &cluster.members[(leader + step) % 3]).into();
    full.sort_by_key(|daemon| daemon.name());
    full.iter().for_each(|daemon| set_free(daemon, Some("1")));
    let names = format!("{}, {}", full[0].name(), full[1].name());
    let asked = &cluster.members[leader];
    until_said(asked, &format!("- Too many disks are full. Free disk space on: {names}")).await;
    let status = microctl(asked, &["status", "--check"]).await;
    assert_eq!(status.code, Some(1), "{status:?}");
    assert!(!status.stdout.contains("is full"), "each disk is named once: {status:?}");
    assert!(status.stdout.starts_with("The cluster is out of disk space and cannot accept writes:"), "{status:?}");

    full.iter().for_each(|daemon| set_free(daemon, None));
    eventually("the cluster takes writes again", async || asked.try_sql(INSERT).await).await;
    status_says(asked, "The cluster is healthy.").await;
}
