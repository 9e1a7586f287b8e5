//! Which hooks run, on which member, and in which order.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use microcluster::testing::eventually;
use microcluster_client::{DaemonConfigUpdate, Hook, InitConfig, RemovalHook};

use crate::lifecycle::journal::{
    Fault, Journal, heartbeat, join, join_as, names, remove, token, wait_for_reset, wait_ready,
};
use crate::sdk::idle::next_logged_round;

fn zone(zone: &str) -> InitConfig {
    [("zone", zone)].into_iter().collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn each_hook_runs_on_its_members_in_order() {
    let (mut cluster, journal) = Journal::cluster_with_fixed_leader(0).await;
    for name in ["n1", "n2", "n3"] {
        wait_ready(cluster.add_uninitialised().await).await;
        assert_eq!(journal.take(), [format!("{name} on_start (no member)")]);
    }
    let [n1, n2, n3] = [0, 1, 2].map(|index| cluster.member(index));
    n1.app().bootstrap(n1.name().clone(), n1.address(), zone("north")).await.unwrap();
    assert_eq!(journal.take(), ["n1 pre_init bootstrap=true north (no member)", "n1 post_bootstrap north"]);

    n2.app().join(n2.name().clone(), n2.address(), token(n1, n2).await, zone("east")).await.unwrap();
    let expected = [
        "n2 pre_init bootstrap=false east (no member)",
        "n2 pre_join east (no member)",
        "n2 on_joining east",
        "n1 on_new_member n2",
        "n2 post_join east",
    ];
    assert_eq!(journal.take(), expected);
    let join_n3 = async || {
        join(n3, &token(n2, n3).await).await.unwrap();
        let mut lines = journal.take();
        lines[3..5].sort();
        let expected = [
            "n3 pre_init bootstrap=false (no member)",
            "n3 pre_join (no member)",
            "n3 on_joining",
            "n1 on_new_member n3",
            "n2 on_new_member n3",
            "n3 post_join",
        ];
        assert_eq!(lines, expected);
    };
    join_n3().await;

    let change = DaemonConfigUpdate { failure_domain: Some(7), ..DaemonConfigUpdate::default() };
    n2.client().change_daemon_config(&change).await.unwrap();
    assert_eq!(journal.take(), ["n2 on_daemon_config_update n2 7"]);
    n2.client().change_daemon_config(&change).await.unwrap();
    assert!(journal.take().is_empty(), "the hook ran without a change");

    journal.record_periodic_hooks();
    // The follower gets the request, and the leader runs the round.
    heartbeat(n3).await.unwrap();
    assert_eq!(journal.take(), ["n1 on_heartbeat n1:none>voter n2:none>stand-by n3:none>stand-by"]);

    remove(n2, n3, false).await;
    wait_for_reset(n3).await;
    let mut lines = journal.take();
    lines[1..].sort();
    let expected = [
        "n3 pre_remove force=false",
        "n1 post_remove n3 in_use=false force=false",
        "n2 post_remove n3 in_use=false force=false",
        "n3 post_remove force=false (no member)",
    ];
    assert_eq!(lines, expected);
    heartbeat(n1).await.unwrap();
    assert_eq!(journal.take(), ["n1 on_heartbeat n1:voter>voter n2:stand-by>stand-by n3:stand-by>none"]);
    join_n3().await;

    cluster.member_mut(1).stop().await;
    assert_eq!(journal.take(), ["n2 on_stop"]);
    remove(cluster.member(0), cluster.member(1), true).await;
    let expected = ["n1 post_remove n2 in_use=false force=true", "n3 post_remove n2 in_use=false force=true"];
    assert_eq!(journal.take_sorted(), expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn stop_and_start_hooks_of_a_member_have_the_database() {
    let (mut cluster, journal) = Journal::cluster(1, false).await;
    cluster.member_mut(0).stop().await;
    cluster.member_mut(0).start().await;
    wait_ready(cluster.member(0)).await;
    assert_eq!(journal.take(), ["n1 on_stop", "n1 on_start"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_removal_of_the_leader_runs_all_hooks() {
    let (cluster, journal) = Journal::cluster(2, false).await;
    remove(cluster.member(1), cluster.member(0), false).await;
    wait_for_reset(cluster.member(0)).await;
    journal.wait_for("n2 post_remove").await;
    let mut lines = journal.take();
    // After an election, the next leader runs `pre_remove` again.
    lines.dedup_by(|line, previous| line == previous && line.contains("pre_remove"));
    lines[1..].sort();
    assert_eq!(
        lines,
        ["n1 pre_remove force=false", "n1 post_remove force=false (no member)", "n2 post_remove force=false"]
    );
}

/// The cluster skips members that are down, so that they cannot block a join.
#[tokio::test(flavor = "multi_thread")]
async fn a_join_skips_members_that_are_down() {
    let (mut cluster, journal) = Journal::cluster_with_fixed_leader(3).await;
    cluster.member_mut(2).stop().await;
    cluster.add().await;
    assert_eq!(journal.take_sorted()[..3], ["n1 on_new_member n4", "n2 on_new_member n4", "n3 on_stop"]);
}

/// A joiner that stops during `post_join` is a member already. Its next start completes the join
/// and runs its last two hooks again.
#[tokio::test(flavor = "multi_thread")]
async fn a_join_interrupted_in_post_join_continues_at_the_next_start() {
    let (mut cluster, journal) = Journal::cluster(1, false).await;
    cluster.add_uninitialised().await;
    let (token, client) = (token(cluster.member(0), cluster.member(1)).await, cluster.member(0).client());
    journal.hold("n2 post_join");
    tokio::select! {
        joined = join(cluster.member(1), &token) => panic!("{joined:?}"),
        () = journal.wait_for("n2 post_join") => {}
    }
    let n2 = cluster.member_mut(1);
    // The token is spent, so it can no longer be revoked during the join.
    assert!(client.tokens().await.unwrap().is_empty());
    assert_eq!(client.revoke_token(n2.name()).await.unwrap_err().code(), Some(404));
    n2.stop().await;
    assert!(!n2.dir().join("daemon.yaml").exists());
    journal.heal();
    journal.take();
    n2.start().await;
    assert_eq!(names(n2).await, ["n1", "n2"]);
    wait_ready(n2).await;
    assert_eq!(journal.take_sorted(), ["n2 on_joining", "n2 on_start", "n2 post_join"]);
    assert!(client.tokens().await.unwrap().is_empty());
}

/// The leader stops while the members run their hooks for a joiner. The next leader runs the hooks again.
#[tokio::test(flavor = "multi_thread")]
async fn a_join_continues_when_the_leader_stops_during_its_hooks() {
    let (mut cluster, journal) = Journal::cluster(3, false).await;
    cluster.add_uninitialised().await;
    let (n4, hooks) = (cluster.member(3), ["n1 on_new_member", "n2 on_new_member", "n3 on_new_member"]);
    let token = token(cluster.member(1), n4).await;
    hooks.iter().for_each(|hook| journal.hold(hook));
    let join = tokio::spawn(join_as(n4.client(), n4.name().clone(), n4.address(), token));
    for hook in hooks {
        journal.wait_for(hook).await;
    }
    let leader = cluster.leader().await;
    cluster.member_mut(leader).stop().await;
    journal.heal();
    join.await.unwrap().unwrap();
    let count = |prefix| journal.lines(prefix).len();
    assert!([1, 2].iter().all(|offset| count(hooks[(leader + offset) % 3]) >= 2), "{:?}", journal.lines(""));
    assert_eq!((count("n4 pre_join"), count("n4 post_join")), (1, 1));
}

/// The first 503 makes the leader check that the member is up. The second one comes from its shutdown.
#[tokio::test(flavor = "multi_thread")]
async fn a_join_skips_a_member_that_stops_during_a_repeated_hook() {
    let (mut cluster, journal) = Journal::cluster_with_fixed_leader(2).await;
    cluster.add_uninitialised().await;
    let (n3, hook) = (cluster.member(2), "n2 on_new_member");
    let token = token(cluster.member(0), n3).await;
    journal.fault(hook, Fault::UnavailableThenHang);
    let join = tokio::spawn(join_as(n3.client(), n3.name().clone(), n3.address(), token));
    eventually("the hook runs again", async || journal.lines(hook).get(1).cloned().ok_or("not yet")).await;
    cluster.member_mut(1).stop().await;
    join.await.unwrap().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hook_can_be_run_on_another_member() {
    let (cluster, journal) = Journal::cluster(2, false).await;
    let (client, other) = (cluster.member(0).client(), Some(cluster.member(1).name()));
    let hook = Hook::PreRemove(RemovalHook { force: true });
    client.run_hook(&hook, None).await.unwrap();
    client.run_hook(&hook, other).await.unwrap();
    assert_eq!(journal.take(), ["n1 pre_remove force=true", "n2 pre_remove force=true"]);
    assert_eq!(names(cluster.member(0)).await, ["n1", "n2"], "the hook alone must not remove a member");
    journal.fail("n2 pre_remove");
    let error = client.run_hook(&hook, other).await.unwrap_err();
    assert_eq!((error.code(), error.to_string().as_str()), (Some(409), "the hook pre_remove failed: on purpose"));
}

#[tokio::test(flavor = "multi_thread")]
async fn heartbeats_continue_while_their_hook_hangs() {
    let (cluster, journal) =
        Journal::cluster_with(1, |_, builder| builder.heartbeat_interval(Duration::from_millis(100))).await;
    journal.hold("n1 on_heartbeat");
    journal.record_periodic_hooks();
    journal.wait_for("n1 on_heartbeat").await;
    for _ in 0..4 {
        next_logged_round(cluster.member(0)).await;
    }
    assert_eq!(journal.take().len(), 1, "the hook ran again while it hung");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_other_members_learn_of_a_configuration_and_of_a_new_release() {
    let is_released = Arc::<AtomicBool>::default();
    let is_new = is_released.clone();
    let (mut cluster, journal) = Journal::cluster_with(2, move |_, builder| {
        builder.api_extensions(is_new.load(Ordering::SeqCst).then_some("new")).broadcast_config_updates(true)
    })
    .await;
    // Another member cannot undo the change.
    journal.fail("n1 on_daemon_config_update");
    let client = cluster.member(1).client();
    client.change_daemon_config(&DaemonConfigUpdate { failure_domain: Some(7), ..Default::default() }).await.unwrap();
    assert_eq!(journal.take_sorted(), ["n1 on_daemon_config_update n2 7", "n2 on_daemon_config_update n2 7"]);
    assert_eq!(client.daemon_config().await.unwrap().failure_domain, 7);

    journal.record_periodic_hooks();
    journal.fail("n1 on_upgrade_needed");
    is_released.store(true, Ordering::SeqCst);
    cluster.member_mut(1).stop().await;
    cluster.member_mut(1).start().await;
    journal.wait_for("n1 on_upgrade_needed").await;
    assert_eq!(journal.lines("n2 on_upgrade_needed"), [""; 0]);
    let client = cluster.member(0).client();
    let task = eventually("the failure is reported", async || {
        client.daemon_status().await.unwrap().tasks.remove("newer members").ok_or("no error yet")
    })
    .await;
    assert!(task.last_error.contains("on purpose") && !task.is_failing, "{task:?}");
}
