//! What `status` advises while members run on both sides of a recovery.

use std::process::Command;

use cluster_tests::{Daemon, TestCluster, eventually, microctl, microctl_with, status_says};

use super::{edited, voters};
use crate::cluster::corruption::{cp, restore};

fn listed(daemons: &[Daemon]) -> String {
    daemons.iter().map(|daemon| format!("{} ({})", daemon.name(), daemon.address())).collect::<Vec<_>>().join(", ")
}

/// Waits until the first problem is the split, with the advice to stop exactly these daemons.
async fn advises_to_stop(asked: &Daemon, stopped: &[Daemon]) -> String {
    let said = status_says(asked, &format!("microctl shutdown on each of: {}. Keep", listed(stopped))).await;
    assert!(said.starts_with("The cluster is split in two:\n- Two clusters accept writes"), "{said}");
    assert!(said.contains(&format!("First stop the clients of {}", listed(stopped))), "{said}");
    said
}

async fn remove(through: &Daemon, name: &str) {
    eventually("a member is removed", async || {
        through.client().remove_cluster_member(&name.parse().unwrap(), true).await
    })
    .await;
}

#[tokio::test]
async fn a_majority_that_returns_is_reported_on_both_sides_also_after_the_removals() {
    let mut cluster = TestCluster::start(3).await;
    cluster.members.iter_mut().for_each(Daemon::kill);
    let mut recovered = cluster.members.pop().unwrap();
    microctl_with(&recovered, &["cluster", "edit"], &voters(&recovered, &["c3"]).await).await.done();
    recovered.start_again().await;

    // One old member has no quorum, and nothing may tell its operator to start the other.
    cluster.members[0].spawn();
    let said = status_says(&cluster.members[0], "start no member of this side").await;
    assert!(!said.contains("Start ") && !said.contains("cluster edit"), "{said}");
    status_says(&recovered, &format!("microctl shutdown on: {}.", listed(&cluster.members[..1]))).await;

    cluster.members[1].spawn();
    for daemon in cluster.members.iter().chain([&recovered]) {
        let said = advises_to_stop(daemon, &cluster.members).await;
        assert!(said.contains("after a quorum recovery on c3 at 20"), "{said}");
        assert!(!said.contains("unreachable") && !said.contains("remove"), "{said}");
    }
    remove(&recovered, "c1").await;
    remove(&recovered, "c2").await;
    remove(&cluster.members[0], "c3").await;
    // The restart loses what the recovered member knew about the others from their calls.
    recovered.kill();
    std::fs::remove_file(recovered.dir().join("database/other_side.json")).unwrap();
    recovered.start_again().await;
    for daemon in [&recovered].into_iter().chain(&cluster.members) {
        advises_to_stop(daemon, &cluster.members).await;
        daemon.sql("CREATE TABLE IF NOT EXISTS still_serving (a)").await;
    }

    for daemon in &mut cluster.members {
        let file = daemon.dir().join("saved.tar.gz");
        microctl(daemon, &["backup", "--local", file.to_str().unwrap()]).await.done();
        let stopped = microctl(daemon, &["shutdown"]).await;
        assert!(!stopped.stderr.contains("To resume writes"), "{stopped:?}");
        stopped.done();
        daemon.ended().await;
    }
    status_says(&recovered, "The cluster is healthy").await;
}

#[tokio::test]
async fn a_member_that_was_recovered_by_mistake_is_stopped_and_never_started_again() {
    let mut cluster = TestCluster::start(3).await;
    let mut apart = [cluster.members.pop().unwrap()];
    assert!(apart[0].stop().await.success());
    microctl_with(&apart[0], &["cluster", "edit"], &voters(&apart[0], &["c3"]).await).await.done();
    apart[0].start_again().await;
    for daemon in apart.iter().chain(&cluster.members) {
        advises_to_stop(daemon, &apart).await;
    }
    apart[0].kill();
    cluster.members.iter_mut().for_each(Daemon::kill);
    cluster.members[0].spawn();
    let said = status_says(&cluster.members[0], "Start the daemons on: ").await;
    assert!(said.contains("Start the daemons on: c2\n"), "{said}");
    cluster.members[1].spawn();
    let said = status_says(&cluster.members[0], "c3 is unreachable, and was on the other side").await;
    assert!(!said.contains("Start it"), "{said}");
    remove(&cluster.members[0], "c3").await;
    status_says(&cluster.members[0], "The cluster is healthy").await;
}

#[tokio::test]
async fn a_drill_on_a_copy_is_the_side_to_stop_and_leaves_no_trace() {
    let mut cluster = TestCluster::start(2).await;
    cluster.members.iter_mut().for_each(Daemon::kill);
    let mut copy = [Daemon::new("c2")];
    std::fs::create_dir_all(copy[0].dir()).unwrap();
    assert!(Command::new("cp").arg("-aT").arg(cluster.members[1].dir()).arg(copy[0].dir()).status().unwrap().success());
    let members = edited(&copy[0], |member| match member.name.as_str() {
        "c2" => {
            member.address = copy[0].address();
            member.role = microcluster_client::Role::Voter;
        }
        _ => member.role = microcluster_client::Role::Spare,
    })
    .await;
    microctl_with(&copy[0], &["cluster", "edit"], &members).await.done();
    // The original starts after the recovery, like a majority that returns.
    cluster.start_all().await;
    copy[0].start_again().await;
    for daemon in copy.iter().chain(&cluster.members) {
        advises_to_stop(daemon, &copy).await;
    }
    copy[0].kill();
    status_says(&cluster.members[0], "The cluster is healthy").await;
}

#[tokio::test]
async fn a_recovered_member_that_is_rolled_back_is_no_original_of_a_test_copy() {
    let mut cluster = TestCluster::start(3).await;
    cluster.members.iter_mut().for_each(Daemon::kill);
    let (recovered, other) = (&cluster.members[1], &cluster.members[2]);
    let snapshot = tempfile::tempdir().unwrap();
    cp(&recovered.dir(), snapshot.path());
    microctl_with(recovered, &["cluster", "edit"], &voters(recovered, &["c2", "c3"]).await).await.done();
    std::fs::copy(recovered.dir().join("recovery_db.tar.gz"), other.dir().join("recovery_db.tar.gz")).unwrap();
    cluster.members[1].spawn();
    cluster.members[2].start_again().await;
    cluster.members[2].sql("CREATE TABLE t (a)").await;

    cluster.members[1].kill();
    restore(&cluster.members[1], snapshot.path());
    cluster.members[1].spawn();
    let client = cluster.members[2].client();
    let met = eventually("the two sides meet", async || {
        let sides = client.daemon_status().await.map_err(|error| error.to_string())?.other_side;
        sides.into_iter().next().ok_or_else(|| "not yet".to_owned())
    });
    assert!(!met.await.was_recovery_needless);
}
