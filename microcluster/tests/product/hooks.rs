//! Which hooks run, on which member, and in which order.

use std::time::Duration;

use microcluster_client::{DaemonConfigUpdate, InitConfig};

use crate::member::{Member, cluster, eventually};
use crate::recorder::{Fault, Journal};

fn zone(zone: &str) -> InitConfig {
    [("zone", zone)].into_iter().collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn each_hook_runs_on_its_members_in_order() {
    // A stalled disk can cost c1 its leadership, so the test may need several tries.
    for _ in 0..3 {
        if run_every_hook().await.is_some() {
            return;
        }
    }
    panic!("another member stood for election in each try");
}

/// Returns `None` when another member has stood for election, because the expected hooks are unknown then.
async fn run_every_hook() -> Option<()> {
    let journal = Journal::default();
    let c1 = Member::start("c1", &journal).await;
    assert_eq!(journal.take(), ["c1 on_start (no member)"]);
    c1.bootstrap(zone("north")).await.unwrap();
    assert_eq!(journal.take(), ["c1 pre_init bootstrap north (no member)", "c1 post_bootstrap north"]);
    // c1 leads as long as the term stays the same.
    let term = c1.client().daemon_status().await.unwrap().database.term;

    let mut c2 = Member::start("c2", &journal).await;
    c2.join(&c1.token(&c2.name).await, zone("east")).await.unwrap();
    let expected = [
        "c2 on_start (no member)",
        "c2 pre_init join east (no member)",
        "c2 pre_join east (no member)",
        "c1 on_new_member c2",
        "c2 post_join east",
    ];
    assert_eq!(journal.take(), expected);
    let c3 = Member::start("c3", &journal).await;
    c3.join(&c2.token(&c3.name).await, InitConfig::default()).await.unwrap();
    let mut lines = journal.take();
    lines[3..5].sort();
    let expected = [
        "c3 on_start (no member)",
        "c3 pre_init join (no member)",
        "c3 pre_join (no member)",
        "c1 on_new_member c3",
        "c2 on_new_member c3",
        "c3 post_join",
    ];
    assert_eq!(lines, expected);

    let change = DaemonConfigUpdate { failure_domain: Some(7), ..DaemonConfigUpdate::default() };
    c2.client().change_daemon_config(&change).await.unwrap();
    assert_eq!(journal.take(), ["c2 on_daemon_config_update 7"]);
    c2.client().change_daemon_config(&change).await.unwrap();
    assert!(journal.take().is_empty(), "the hook ran without a change");

    // Runs a heartbeat and returns the hooks of that round, if c1 still leads afterwards.
    let round = async |asked: &Member| {
        let done = asked.heartbeat().await;
        for member in [asked, &c1] {
            if member.client().daemon_status().await.unwrap().database.term != term {
                return None;
            }
        }
        done.unwrap();
        Some(journal.take())
    };
    // The follower gets the request, and the leader does the round.
    assert_eq!(round(&c3).await?, ["c1 on_heartbeat c1:none>voter c2:none>voter c3:none>voter"]);
    assert_eq!(round(&c1).await?, ["c1 on_heartbeat c1:voter>voter c2:voter>voter c3:voter>voter"]);

    c2.client().remove_cluster_member(&c3.name, false).await.unwrap();
    c3.wait_uninitialised().await;
    let mut lines = journal.take();
    lines[1..].sort();
    assert_eq!(lines, ["c3 pre_remove", "c1 post_remove", "c2 post_remove", "c3 post_remove (no member)"]);
    assert_eq!(round(&c1).await?, ["c1 on_heartbeat c1:voter>voter c2:voter>voter c3:voter>none"]);
    // A removed member can join again like any other daemon.
    c3.join(&c1.token(&c3.name).await, InitConfig::default()).await.unwrap();
    assert_eq!(journal.take().len(), 5);

    c2.stop().await;
    assert_eq!(journal.take(), ["c2 on_stop"]);
    c1.client().remove_cluster_member(&c2.name, true).await.unwrap();
    assert_eq!(journal.take_sorted(), ["c1 post_remove force", "c3 post_remove force"]);
    Some(())
}

#[tokio::test(flavor = "multi_thread")]
async fn stop_and_start_hooks_of_a_member_have_the_database() {
    let journal = Journal::default();
    let mut members = cluster(1, &journal).await;
    members[0].stop().await;
    members[0].start_again().await;
    assert_eq!(journal.take(), ["c1 on_stop", "c1 on_start"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_removal_of_the_leader_runs_all_hooks() {
    let journal = Journal::default();
    let members = cluster(2, &journal).await;
    members[1].client().remove_cluster_member(&members[0].name, false).await.unwrap();
    members[0].wait_uninitialised().await;
    let mut lines = journal.take();
    lines[1..].sort();
    assert_eq!(lines, ["c1 pre_remove", "c1 post_remove (no member)", "c2 post_remove"]);
}

/// The cluster skips members that are down, so that they cannot block a join.
#[tokio::test(flavor = "multi_thread")]
async fn a_join_skips_members_that_are_down() {
    let journal = Journal::default();
    let mut members = cluster(3, &journal).await;
    members[2].stop().await;
    let c4 = Member::start("c4", &journal).await;
    journal.take();
    c4.join(&members[0].token(&c4.name).await, InitConfig::default()).await.unwrap();
    let lines = journal.take_sorted();
    assert_eq!(lines[..2], ["c1 on_new_member c4", "c2 on_new_member c4"]);
    assert_eq!(lines.len(), 5, "{lines:?}");
}

/// A joiner that stops during `post_join` is a member already. Its next start completes the join
/// and runs the hook again.
#[tokio::test(flavor = "multi_thread")]
async fn a_join_interrupted_in_post_join_continues_at_the_next_start() {
    let journal = Journal::default();
    let members = cluster(1, &journal).await;
    let mut c2 = Member::start("c2", &journal).await;
    let token = members[0].token(&c2.name).await;
    journal.fault("c2", "post_join", Fault::Hang);
    {
        let mut join = std::pin::pin!(c2.join(&token, InitConfig::default()));
        let runs = eventually("the hook runs", async || journal.lines().iter().any(|line| line == "c2 post_join"));
        tokio::select! {
            ended = &mut join => panic!("{ended:?}"),
            () = runs => {}
        }
    }
    // The token is spent, so it can no longer be revoked during the join.
    assert!(members[0].client().tokens().await.unwrap().is_empty());
    assert_eq!(members[0].client().revoke_token(&c2.name).await.unwrap_err().code(), Some(404));
    c2.stop().await;
    assert!(!c2.dir.path().join("daemon.yaml").exists());
    journal.heal();
    journal.take();
    c2.begin().await;
    eventually("c2 is a member", async || c2.client().status().await.is_ok_and(|status| status.ready)).await;
    eventually("c2 has started", async || journal.lines().iter().any(|line| line.starts_with("c2 on_start"))).await;
    assert_eq!(journal.take_sorted(), ["c2 on_start", "c2 post_join"]);
    assert!(members[0].client().tokens().await.unwrap().is_empty());
    assert_eq!(c2.names().await, ["c1", "c2"]);
}

/// The leader stops while the members run their hooks for a joiner. The next leader runs the hooks again.
#[tokio::test(flavor = "multi_thread")]
async fn a_join_continues_when_the_leader_stops_during_its_hooks() {
    // A stalled disk can cost c1 its leadership, so the test may need several tries.
    for _ in 0..3 {
        if join_while_c1_stops().await {
            return;
        }
    }
    panic!("another member led in each try");
}

/// Returns false when c1 did not lead until its stop, so that the caller can try again.
async fn join_while_c1_stops() -> bool {
    let journal = Journal::default();
    let mut members = cluster(3, &journal).await;
    let c4 = Member::start("c4", &journal).await;
    let token = members[1].token(&c4.name).await;
    journal.fault("c1", "on_new_member", Fault::Hang);
    let mut join = std::pin::pin!(c4.join(&token, InitConfig::default()));
    let runs = eventually("the hook runs", async || journal.lines().iter().any(|line| line == "c1 on_new_member c4"));
    tokio::select! {
        ended = &mut join => panic!("{ended:?}"),
        () = runs => {}
    }
    for other in &members[1..] {
        let leader = other.client().daemon_status().await.unwrap().leader;
        if leader.is_none_or(|leader| leader.name != "c1") {
            return false;
        }
    }
    let (joined, ()) = tokio::join!(join, members[0].stop());
    joined.unwrap();
    let lines = journal.take();
    let count = |line: &str| lines.iter().filter(|other| *other == line).count();
    for again in ["c2 on_new_member c4", "c3 on_new_member c4"] {
        assert!((2..5).contains(&count(again)), "each leader must run the hook once or twice: {lines:?}");
    }
    assert_eq!((count("c4 pre_join (no member)"), count("c4 post_join")), (1, 1), "{lines:?}");
    true
}

/// The API can run a hook on this member and on another one.
#[tokio::test(flavor = "multi_thread")]
async fn a_hook_can_be_run_on_another_member() {
    let journal = Journal::default();
    let members = cluster(2, &journal).await;
    let client = members[0].client();
    let told = microcluster_client::Hook::PreRemove(microcluster_client::RemovalHook { force: true });
    client.run_hook(&told, None).await.unwrap();
    client.run_hook(&told, Some(&members[1].name)).await.unwrap();
    assert_eq!(journal.take(), ["c1 pre_remove force", "c2 pre_remove force"]);
    assert_eq!(members[0].names().await, ["c1", "c2"], "the hook alone must not remove a member");
    journal.fault("c2", "pre_remove", Fault::Error);
    let (code, message) = crate::member::refused(client.run_hook(&told, Some(&members[1].name)).await);
    assert_eq!((code, message.as_str()), (409, "the hook pre_remove failed: c2 has no room"));
}

/// A slow hook must not delay the next heartbeats.
#[tokio::test(flavor = "multi_thread")]
async fn heartbeats_continue_while_their_hook_hangs() {
    let journal = Journal::default();
    let mut c1 = Member::new("c1", &journal);
    c1.handle = Some(c1.builder().heartbeat_interval(Duration::from_millis(100)).start().await.unwrap());
    c1.client().wait_ready(crate::member::DEADLINE).await.unwrap();
    c1.bootstrap(InitConfig::default()).await.unwrap();
    let is_running = |journal: &Journal| journal.lines().iter().any(|line| line.starts_with("c1 on_heartbeat"));
    eventually("the hook runs", async || is_running(&journal)).await;
    // Hooks run one at a time, so an earlier hang could block those of the bootstrap.
    journal.fault("c1", "on_heartbeat", Fault::Hang);
    journal.take();
    for _ in 0..4 {
        let noted = c1.members().await[0].last_heartbeat;
        eventually("another heartbeat", async || c1.members().await[0].last_heartbeat > noted).await;
    }
    c1.stop().await;
    let heartbeats = journal.take().into_iter().filter(|line| line.contains("on_heartbeat")).count();
    assert!(heartbeats <= 1, "the hook ran again while it hung");
}
