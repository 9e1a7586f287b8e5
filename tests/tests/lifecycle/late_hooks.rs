//! By default, members run the hooks that they have missed, and no others.

use std::io::Cursor;

use cluster_tests::address_free;
use microcluster::testing::{Cluster, eventually};
use microcluster::{Hooks, Result, State};
use microcluster_client::ResetRequest;

use crate::lifecycle::journal::{Journal, join, remove, status_shows, token, wait_for_reset};

async fn rejoin(cluster: &Cluster, index: usize) {
    join(cluster.member(index), &token(cluster.member(0), cluster.member(index)).await).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_was_down_is_told_after_on_start() {
    // With one voter, no election postpones the hooks of n1.
    let (mut cluster, journal) = Journal::cluster_with(4, |_, builder| builder.voters(1)).await;
    cluster.member_mut(3).stop().await;
    // n2 is replaced under its name, and n5 comes and goes unseen.
    remove(cluster.member(0), cluster.member(1), false).await;
    rejoin(&cluster, 1).await;
    cluster.add().await;
    remove(cluster.member(0), cluster.member(4), true).await;
    let on_time = ["n1 post_remove n2 in_use=false force=false", "n1 on_new_member n2", "n1 on_new_member n5"];
    assert_eq!(journal.lines("n1"), [&on_time[..], &["n1 post_remove n5 in_use=false force=true"]].concat());
    wait_for_reset(cluster.member(4)).await;
    assert!(!cluster.member(4).dir().join("known_members.json").exists());

    journal.fail("n4 post_remove");
    cluster.member_mut(3).start().await;
    let client = cluster.member(3).client();
    let failures = async || client.daemon_status().await.map(|it| it.failed_hooks).unwrap_or_default();
    // Until n4 has caught up, the status can show another reason.
    eventually("the status shows it", async || match failures().await.pop_first() {
        Some((name, reason)) if name == "n2" && reason.contains("post_remove failed: on purpose") => Ok(()),
        other => Err(format!("{other:?}")),
    })
    .await;
    status_shows(cluster.member(0).dir(), "n2 is failing: on n4: the hook post_remove failed").await;
    journal.heal();
    journal.wait_for("n4 on_new_member").await;
    let mut lines = journal.lines("n4");
    lines.dedup();
    assert_eq!(
        lines,
        ["n4 on_stop", "n4 on_start", "n4 post_remove n2 in_use=true force=false", "n4 on_new_member n2"]
    );
    eventually("the status is clear", async || failures().await.is_empty().then_some(()).ok_or("no")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_application_can_decline_late_calls() {
    let (mut cluster, journal) = Journal::cluster_with(2, |_, builder| builder.reconcile_hooks(false).voters(1)).await;
    cluster.member_mut(1).stop().await;
    cluster.add().await;
    cluster.member_mut(1).start().await;
    journal.wait_for("n2 on_start").await;
    // A late call would come before the one for this join.
    cluster.add().await;
    assert_eq!(journal.lines("n2 on_new_member"), ["n2 on_new_member n4"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rejected_join_is_undone_by_post_remove() {
    let (mut cluster, journal) = Journal::cluster(2, true).await;
    cluster.add_uninitialised().await;
    journal.fail("n2 on_new_member");
    let token = token(cluster.member(0), cluster.member(2)).await;
    assert_eq!(join(cluster.member(2), &token).await.unwrap_err().code(), Some(409));
    for member in ["n1", "n2"] {
        journal.wait_for(&format!("{member} post_remove n3 in_use=false force=true")).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rebuild_a_restore_and_a_missing_record_cause_no_call() {
    let (mut cluster, journal) = Journal::cluster(3, true).await;
    let app = cluster.member(0).app();
    let id =
        async || app.sql("SELECT id FROM core_cluster_members WHERE name = 'n3'").await.map(|it| format!("{it:?}"));
    let before = id().await.unwrap();
    cluster.member_mut(2).stop().await;
    std::fs::remove_dir_all(cluster.member(2).dir().join("database")).unwrap();
    cluster.member_mut(2).start().await;
    journal.wait_for("n3 on_start").await;
    assert_ne!(id().await.unwrap(), before, "n3 was not rebuilt");
    cluster.member_mut(1).stop().await;
    std::fs::remove_file(cluster.member(1).dir().join("known_members.json")).unwrap();
    cluster.member_mut(1).start().await;
    journal.wait_for("n2 on_start").await;
    cluster.member(0).client().restore(Cursor::new("CREATE TABLE t (a);"), false).await.unwrap();
    // Any wrong call would come before those for this join.
    cluster.add().await;
    for member in ["n1", "n2", "n3"] {
        journal.wait_for(&format!("{member} on_new_member n4")).await;
        let mut lines = journal.lines(member);
        lines.retain(|line| !line.ends_with("on_start") && !line.ends_with("on_stop"));
        assert_eq!(lines, [format!("{member} on_new_member n4")]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_address_and_a_new_certificate_are_reported() {
    let (cluster, journal) = Journal::cluster(3, true).await;
    let (mover, new) = (cluster.member(2), address_free());
    journal.fail("n2 on_member_update");
    mover.client().set_address(new).await.unwrap();
    journal.wait_for(&format!("n1 on_member_update {} {new} renewed=false", mover.address())).await;
    mover.client().renew_member_certificate().await.unwrap();
    journal.wait_for(&format!("n1 on_member_update {new} {new} renewed=true")).await;
    // The retry covers both changes, and the list is current before it succeeds.
    journal.wait_for(&format!("n2 on_member_update {} {new} renewed=true", mover.address())).await;
    let known = cluster.member(1).state().known_members().await.unwrap().pop().unwrap();
    assert_eq!((known.address, known.certificate), (new, mover.state().server_certificate_pem()));
    assert_eq!((journal.lines("n1").len(), journal.lines("n3").len()), (2, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_on_joining_is_undone_even_on_a_member_that_was_down() {
    let (mut cluster, journal) = Journal::cluster(3, true).await;
    cluster.add_uninitialised().await;
    cluster.member_mut(2).stop().await;
    journal.fail("n4 on_joining");
    let token = token(cluster.member(0), cluster.member(3)).await;
    join(cluster.member(3), &token).await.unwrap_err();
    cluster.member_mut(2).start().await;
    for member in ["n1", "n2", "n3"] {
        journal.wait_for(&format!("{member} post_remove n4 in_use=false force=true")).await;
    }
    journal.heal();
    join(cluster.member(3), &token).await.unwrap();
    assert_eq!(journal.lines("").iter().filter(|line| line.contains("post_remove")).count(), 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_removed_member_repeats_its_own_post_remove_until_it_succeeds() {
    let (mut cluster, journal) = Journal::cluster(2, true).await;
    journal.hold("n2 post_remove");
    remove(cluster.member(0), cluster.member(1), false).await;
    journal.wait_for("n2 post_remove").await;
    cluster.member_mut(1).stop().await;
    journal.heal();
    journal.fail("n2 post_remove");
    cluster.member_mut(1).start().await;
    let calls = || journal.lines("n2 post_remove force=false").len();
    eventually("the hook is retried", async || (calls() >= 3).then_some(()).ok_or("not yet")).await;
    let token = token(cluster.member(0), cluster.member(1)).await;
    let rejected = join(cluster.member(1), &token).await.unwrap_err();
    assert!(rejected.to_string().contains("has not finished leaving"), "{rejected}");
    journal.heal();
    join(cluster.member(1), &token).await.unwrap();
    assert!(!cluster.member(1).dir().join("post_remove.pending").exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removed_member_joins_again_although_its_post_remove_uses_the_database() {
    struct Cleanup;
    impl Hooks for Cleanup {
        async fn post_remove(&self, state: &State, _: bool) -> Result<()> {
            state.database()?.execute("DELETE FROM machines", ()).await?;
            Ok(())
        }
    }
    let cluster = Cluster::start(2, |builder| builder.schema(["CREATE TABLE machines (name)"]).hooks(Cleanup)).await;
    remove(cluster.member(0), cluster.member(1), false).await;
    wait_for_reset(cluster.member(1)).await;
    rejoin(&cluster, 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_is_reset_runs_its_own_post_remove_once_whether_it_was_running_or_not() {
    for is_running in [true, false] {
        let (mut cluster, journal) = Journal::cluster(1, true).await;
        let app = cluster.member(0).app();
        if !is_running {
            cluster.member_mut(0).stop().await;
        }
        // The second reset finds no member, and must neither add nor lose a call.
        for _ in 0..2 {
            eventually("the reset succeeds", async || app.reset(ResetRequest::default().force(true)).await).await;
        }
        if !is_running {
            cluster.member_mut(0).start().await;
        }
        journal.wait_for("n1 post_remove").await;
        let pending = cluster.member(0).dir().join("post_remove.pending");
        eventually("the call is recorded", async || if pending.exists() { Err("it is due") } else { Ok(()) }).await;
        assert_eq!(journal.lines("n1 post_remove"), ["n1 post_remove force=true (no member)"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removed_member_without_its_database_runs_its_own_post_remove() {
    let (mut cluster, journal) = Journal::cluster(3, true).await;
    cluster.member_mut(2).stop().await;
    std::fs::remove_dir_all(cluster.member(2).dir().join("database")).unwrap();
    remove(cluster.member(0), cluster.member(2), true).await;
    cluster.member_mut(2).start().await;
    journal.wait_for("n3 post_remove force=true (no member)").await;
}
