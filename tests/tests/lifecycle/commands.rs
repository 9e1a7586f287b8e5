//! Concurrent and repeated joins and removals: their results, and when their hooks run.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use cluster_tests::{Daemon, TestCluster, address_free, microctl};
use futures_util::future::join_all;
use microcluster::db::WriteTimeouts;
use microcluster::testing::{Cluster, eventually};

use crate::lifecycle::journal::{Journal, join, names, remove, status_shows, token, wait_for_reset};

/// Joins `count` daemons concurrently, and checks that each pair of members has had an `on_new_member`.
async fn join_concurrently(cluster: &mut Cluster, journal: &Journal, count: usize) {
    let size = cluster.members().count();
    for _ in 0..count {
        cluster.add_uninitialised().await;
    }
    let tokens = join_all(cluster.members().skip(size).map(|joiner| token(cluster.member(0), joiner))).await;
    let joins = cluster.members().skip(size).zip(&tokens).map(|(joiner, token)| join(joiner, token));
    for joined in join_all(joins).await {
        joined.unwrap();
    }
    let lines = journal.lines("");
    let is_notified = |one: usize, of: usize| lines.contains(&format!("n{one} on_new_member n{of}"));
    let pairs = (size + 1..=size + count).flat_map(|one| (1..one).map(move |other| (one, other)));
    let untold: Vec<_> =
        pairs.filter(|(one, other)| !is_notified(*one, *other) && !is_notified(*other, *one)).collect();
    assert_eq!(untold, [], "these pairs were not told of each other");
}

#[tokio::test(flavor = "multi_thread")]
async fn members_that_join_and_leave_together_succeed() {
    let (mut cluster, journal) = Journal::cluster(1, false).await;
    join_concurrently(&mut cluster, &journal, 4).await;
    let leader = cluster.leader().await;
    let survivor = cluster.member((leader + 4) % 5);
    let leavers = (0..3).map(|offset| cluster.member((leader + offset) % 5));
    let (app, term) = (survivor.app(), || survivor.state().database().unwrap().status().term);
    let first_term = term();
    for removed in join_all(leavers.clone().map(|leaver| app.remove_member(leaver.name(), true))).await {
        removed.unwrap();
    }
    assert_eq!(names(survivor).await.len(), 2);
    // A leader that finishes the removal of its predecessor runs `post_remove` in the background.
    let calls = || journal.lines(&format!("{} post_remove force=true", survivor.name())).len();
    eventually("post_remove has run three times", async || (calls() == 3).then_some(()).ok_or_else(calls)).await;
    // One election replaces the leaving leader. Each further one may repeat `pre_remove`.
    let calls_max = (term() - first_term).max(1);
    for leaver in leavers {
        let calls = journal.lines(&format!("{} pre_remove", leaver.name()));
        assert!((1..=calls_max).contains(&(calls.len() as u64)), "{calls:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "thirty daemons take minutes of CPU time"]
async fn thirty_machines_join_and_leave_concurrently() {
    let (mut cluster, journal) = Journal::cluster(5, true).await;
    join_concurrently(&mut cluster, &journal, 30).await;
    // Each machine removes itself, the first voters among them.
    let removals = cluster.members().take(32).map(async |it| it.app().remove_member(it.name(), false).await);
    for removed in join_all(removals).await {
        removed.unwrap();
    }
    assert_eq!(names(cluster.member(34)).await, ["n33", "n34", "n35"]);
    assert_eq!(journal.lines("n35 post_remove").len(), 32);
}

/// The transaction outlasts the queue timeout of writes, the time that a joiner allows for an election, and the 20 s of
/// an address change. With one voter, no election can roll it back.
#[tokio::test(flavor = "multi_thread")]
async fn membership_changes_wait_for_a_long_transaction() {
    let minute = Duration::from_mins(1);
    let timeouts = WriteTimeouts::default().queue(Duration::from_secs(3)).idle(minute).execution(minute);
    let (mut cluster, _) = Journal::cluster_with(4, move |_, builder| builder.voters(1).write_timeouts(timeouts)).await;
    let mut tokens = Vec::new();
    for index in 4..7 {
        cluster.add_uninitialised().await;
        tokens.push(token(cluster.member(0), cluster.member(index)).await);
    }
    let transaction = cluster.member(0).state().database().unwrap().begin().await.unwrap();
    transaction.execute("CREATE TABLE t (a)", ()).await.unwrap();
    let commit = async {
        tokio::time::sleep(Duration::from_secs(23)).await;
        transaction.commit().await.unwrap();
    };
    let joins = join_all(cluster.members().skip(4).zip(&tokens).map(|(joiner, token)| join(joiner, token)));
    let (mover, removal) = (cluster.member(1).client(), remove(cluster.member(2), cluster.member(3), false));
    let (joined, moved, (), ()) = tokio::join!(joins, mover.set_address(address_free()), removal, commit);
    moved.unwrap();
    joined.into_iter().for_each(Result::unwrap);
    assert_eq!(names(cluster.member(0)).await, ["n1", "n2", "n3", "n5", "n6", "n7"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn status_names_a_join_as_the_reason_why_the_joiner_accepts_no_writes() {
    let (mut cluster, journal) = Journal::cluster(1, false).await;
    cluster.add_uninitialised().await;
    let token = token(cluster.member(0), cluster.member(1)).await;
    journal.hold("n2 post_join");
    let meanwhile = async {
        journal.wait_for("n2 post_join").await;
        status_shows(cluster.member(0).dir(), "attention:\n- n2 accepts no writes while it is joining").await;
        journal.heal();
    };
    tokio::join!(join(cluster.member(1), &token), meanwhile).0.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_waits_for_an_upgrade_leaves_only_by_force() {
    let is_upgraded = Arc::new(AtomicBool::new(false));
    let has_table = is_upgraded.clone();
    let schema = move || has_table.load(Ordering::Relaxed).then_some("CREATE TABLE t (a)");
    let (mut cluster, _) = Journal::cluster_with(3, move |_, builder| builder.schema(schema())).await;
    cluster.member_mut(2).stop().await;
    is_upgraded.store(true, Ordering::Relaxed);
    cluster.member_mut(2).start().await;
    status_shows(cluster.member(0).dir(), "The upgrade waits").await;
    let rejected = cluster.member(0).client().remove_cluster_member(cluster.member(2).name(), false).await.unwrap_err();
    assert!(rejected.to_string().contains("is waiting for an upgrade; use --force"), "{rejected}");
    remove(cluster.member(0), cluster.member(2), true).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rejected_removal_does_not_run_pre_remove() {
    let (mut cluster, journal) = Journal::cluster(3, false).await;
    let leader = cluster.leader().await;
    cluster.member_mut((leader + 1) % 3).kill();
    let needed = cluster.member((leader + 2) % 3).name();
    let client = cluster.member(leader).client();
    // A slow member or an election causes another error first.
    eventually("the removal is rejected with 409", async || {
        let rejected = client.remove_cluster_member(needed, false).await.unwrap_err();
        if rejected.code() == Some(409) { Ok(()) } else { Err(rejected) }
    })
    .await;
    assert_eq!(journal.lines(""), [""; 0]);
}

/// The reservation of n2 follows the leadership, so n1 is the last member and keeps its data.
#[tokio::test(flavor = "multi_thread")]
async fn a_removal_in_progress_counts_across_a_leadership_transfer() {
    let (cluster, journal) = Journal::cluster(2, false).await;
    let (first, second) = (cluster.member(0), cluster.member(1));
    let client = first.client();
    journal.hold("n2 pre_remove");
    let meanwhile = async {
        journal.wait_for("n2 pre_remove").await;
        eventually("n2 leads", async || client.transfer_leadership(second.name()).await).await;
        // n2 soon transfers leadership back in order to leave. From then on, n1 waits for the removal of n2.
        let mut removal = pin!(client.remove_cluster_member(first.name(), false));
        let early = tokio::time::timeout(Duration::from_secs(5), &mut removal).await;
        journal.heal();
        let rejected = match early {
            Ok(result) => result.unwrap_err(),
            Err(_) => removal.await.unwrap_err(),
        };
        assert_eq!(rejected.code(), Some(409), "{rejected}");
    };
    tokio::join!(client.remove_cluster_member(second.name(), false), meanwhile).0.unwrap();
    assert_eq!(names(first).await, ["n1"]);
    assert_eq!(journal.lines("n1 pre_remove"), [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_next_leader_completes_a_removal_that_has_run_pre_remove() {
    // With a stand-by, the removal leaves a majority even if it resumes before the old leader is back.
    let (mut cluster, journal) = Journal::cluster(4, false).await;
    let leader = cluster.leader().await;
    let (leaver, other) = ((leader + 1) % 3, (leader + 2) % 3);
    let (app, name) = (cluster.member(leader).app(), cluster.member(leaver).name().clone());
    let hook = format!("{name} pre_remove");
    journal.hold(&hook);
    let removal = tokio::spawn(async move { app.remove_member(&name, true).await });
    journal.wait_for(&hook).await;
    status_shows(cluster.member(other).dir(), &format!("{} is being removed", cluster.member(leaver).name())).await;
    cluster.member_mut(leader).kill();
    removal.await.unwrap().unwrap_err();
    cluster.member_mut(leader).start().await;
    journal.heal();
    journal.wait_for(&format!("{} post_remove force=true", cluster.member(other).name())).await;
    assert_eq!(names(cluster.member(other)).await.len(), 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_machine_can_join_as_soon_as_its_removal_returns() {
    let (mut cluster, journal) = Journal::cluster_with_fixed_leader(3).await;
    // It is still resetting when the join arrives.
    journal.hold("n3 post_remove");
    let (app, name) = (cluster.member(0).app(), cluster.member(2).name().clone());
    let (one, same) = tokio::join!(app.remove_member(&name, false), app.remove_member(&name, false));
    one.and(same).unwrap();
    assert_eq!(journal.lines("n3 pre_remove").len(), 1);
    let again = token(cluster.member(0), cluster.member(2)).await;
    let heal = async {
        journal.wait_for("n3 post_remove").await;
        journal.heal();
    };
    tokio::join!(join(cluster.member(2), &again), heal).0.unwrap();
    // It has missed its removal.
    cluster.member_mut(2).stop().await;
    app.remove_member(&name, true).await.unwrap();
    cluster.member_mut(2).start().await;
    join(cluster.member(2), &token(cluster.member(0), cluster.member(2)).await).await.unwrap();
    assert_eq!(names(cluster.member(0)).await, ["n1", "n2", "n3"]);
}

/// The leader cannot respond while its hook runs, so the removed member has to ask whether it has left.
#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_removes_itself_reports_success_without_the_response_of_the_leader() {
    let (cluster, journal) = Journal::cluster_with(2, |_, builder| builder.voters(1).restart_hooks(true)).await;
    let leaver = cluster.member(1);
    journal.hold("n1 post_remove");
    journal.hold("n2 on_stop");
    let reset_after_the_commit = async {
        journal.wait_for("n1 post_remove").await;
        journal.heal_only("n2 on_stop");
    };
    tokio::join!(remove(leaver, leaver, false), reset_after_the_commit);
    wait_for_reset(leaver).await;
    assert_eq!(names(cluster.member(0)).await, ["n1"]);
    journal.heal();
}

/// The joiner is down while its only contact is replaced. A token from the present member tells it whom to ask.
#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_join_ends_after_all_its_members_have_left() {
    let (mut cluster, journal) = Journal::cluster(1, false).await;
    cluster.add_uninitialised().await;
    let first = token(cluster.member(0), cluster.member(1)).await;
    journal.hold("n2 on_joining");
    tokio::select! {
        joined = join(cluster.member(1), &first) => panic!("{joined:?}"),
        () = journal.wait_for("n2 on_joining") => {}
    }
    cluster.member_mut(1).kill();
    journal.heal();
    let app = cluster.add().await.app();
    remove(cluster.member(2), cluster.member(0), false).await;
    remove(cluster.member(2), cluster.member(1), true).await;
    app.revoke_join_token(cluster.member(1).name()).await.unwrap();
    cluster.member_mut(1).start().await;
    let second = token(cluster.member(2), cluster.member(1)).await;
    eventually("n2 joins", async || join(cluster.member(1), &second).await).await;
    assert_eq!(names(cluster.member(2)).await, ["n2", "n3"]);
    wait_for_reset(cluster.member(0)).await;
}

#[tokio::test]
async fn init_exits_with_3_only_on_a_member_of_the_cluster_of_the_token() {
    let (cluster, stray) = (TestCluster::start(1).await, Daemon::start("c2").await);
    stray.bootstrap().await;
    let (token, address) = (cluster.any().token(stray.name()).await, stray.address().to_string());
    let init = ["init", "c2", &address, "--token", token.expose()];
    let failed = microctl(&stray, &init).await;
    assert!(failed.code == Some(1) && failed.stderr.contains("of another cluster"), "{failed:?}");
    microctl(&stray, &["reset", "--force"]).await.done();
    microctl(&stray, &init).await.done();
    assert_eq!(microctl(&stray, &init).await.code, Some(3));
}
