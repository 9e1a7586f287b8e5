//! `Builder::reconcile_hooks`: members run the hooks that they have missed, and no others.

use std::io::Cursor;

use microcluster::testing::{Cluster, eventually};

use crate::journal::{Journal, join, remove, token, wait_for_reset};
use crate::stalls::repeat_after_stall;

async fn rejoin(cluster: &Cluster, index: usize) {
    join(cluster.member(index), &token(cluster.member(0), cluster.member(index)).await).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_was_down_is_told_after_on_start() {
    repeat_after_stall(|| async {
        let (mut cluster, journal) = Journal::cluster(4, true).await;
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
        let failures = async || client.daemon_report().await.map(|it| it.failed_hooks).unwrap_or_default();
        // Until n4 has caught up, the status can show another reason.
        eventually("the status shows it", async || match failures().await.pop_first() {
            Some((name, reason)) if name == "n2" && reason.contains("post_remove failed: on purpose") => Ok(()),
            other => Err(format!("{other:?}")),
        })
        .await;
        journal.heal();
        journal.wait_for("n4 on_new_member").await;
        let mut lines = journal.lines("n4");
        lines.dedup();
        assert_eq!(lines, ["n4 on_start", "n4 post_remove n2 in_use=true force=false", "n4 on_new_member n2"]);
        eventually("the status is clear", async || failures().await.is_empty().then_some(()).ok_or("no")).await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rejected_join_is_undone_by_post_remove() {
    repeat_after_stall(|| async {
        let (mut cluster, journal) = Journal::cluster(2, true).await;
        cluster.add_uninitialised().await;
        journal.fail("n2 on_new_member");
        let token = token(cluster.member(0), cluster.member(2)).await;
        assert_eq!(join(cluster.member(2), &token).await.unwrap_err().code(), Some(409));
        for member in ["n1", "n2"] {
            journal.wait_for(&format!("{member} post_remove n3 in_use=false force=true")).await;
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rebuild_a_restore_and_a_missing_record_cause_no_call() {
    repeat_after_stall(|| async {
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
            lines.retain(|line| !line.ends_with("on_start"));
            assert_eq!(lines, [format!("{member} on_new_member n4")]);
        }
    })
    .await;
}
