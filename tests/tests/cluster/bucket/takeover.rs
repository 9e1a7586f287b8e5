//! A recovered cluster whose bucket is ahead of it.

use cluster_tests::{Daemon, eventually, microctl, microctl_with, status_says};
use microcluster::App;
use microcluster_client::Role;

use super::{ADDRESS, Site, begin, notes, status};
use crate::cluster::corruption::{copy, restore};

/// Recovers a cluster on a member that has missed the test write of `status`, and perhaps a note.
async fn stale_survivor(site: &Site, misses_note: bool) -> Daemon {
    // No `TestCluster`, because its watchdog writes after a fault.
    let mut daemons = ["c1", "c2", "c3"].map(|name| site.daemon(name, &[]));
    for daemon in &mut daemons {
        daemon.start_again().await;
    }
    daemons[0].bootstrap().await;
    for joiner in &daemons[1..] {
        joiner.join_retrying(&daemons[0].token(joiner.name()).await).await;
    }
    let [first, second, mut survivor] = daemons;
    status_says(&first, "Any 1 member can fail").await;
    begin(&first).await;
    first.sql("INSERT INTO notes (text) VALUES ('early')").await;
    assert_eq!(notes(&survivor).await.len(), 1);
    survivor.kill();
    if misses_note {
        first.sql("INSERT INTO notes (text) VALUES ('late')").await;
    }
    second.client().probe().await.unwrap();
    microctl(&first, &["backup", "flush"]).await.done();
    drop((first, second));
    let mut members = App::new(survivor.dir()).local_members().await.unwrap().members;
    members.iter_mut().for_each(|it| it.role = if it.name == *survivor.name() { Role::Voter } else { Role::Spare });
    microctl_with(&survivor, &["cluster", "edit"], &serde_json::to_string(&members).unwrap()).await.done();
    survivor.start_again().await;
    survivor
}

#[tokio::test]
async fn status_advises_a_restore_first_and_no_longer_after_it() {
    let site = Site::new().await;
    let survivor = stale_survivor(&site, true).await;
    status_says(&survivor, "the bucket is ahead").await;
    // The test write of the first `status` is no write that a restore would lose.
    status_says(&survivor, &format!("If so, first run `microctl restore {ADDRESS}`")).await;
    site.microctl(&survivor, &["restore", ADDRESS]).await.done();
    let said = status_says(&survivor, "or run `microctl backup take-over`").await;
    assert!(!said.contains("ahead"), "{said}");
    let takeover = microctl(&survivor, &["backup", "take-over", "--yes"]).await;
    assert!(!takeover.stderr.contains("Warning"), "{takeover:?}");
    takeover.done();
    assert_eq!(site.restorable_notes(&[]).await, ["early", "late"]);
}

#[tokio::test]
async fn a_takeover_says_what_it_displaces_and_keeps_it() {
    let site = Site::new().await;
    let mut survivor = stale_survivor(&site, true).await;
    survivor.sql("INSERT INTO notes (text) VALUES ('own')").await;
    status_says(&survivor, "and this cluster has writes that it lacks. Save both with `microctl backup FILE`").await;

    // By its name, the old full backup is long overdue for deletion.
    survivor.kill();
    site.configure(&mut survivor, &["--backup-keep", "1", "--backup-every", "1h"]);
    let name = site.s3.keys("/full/").remove(0);
    let overdue = format!("{}.2020-01-01T000000Z.tar.gz", name.rsplitn(4, '.').last().unwrap());
    let content = site.s3.store().objects.remove(&name).unwrap();
    site.s3.store().objects.insert(overdue.clone(), content);
    survivor.start_again().await;
    let before = site.s3.store().objects.clone();
    let said = microctl(&survivor, &["backup", "take-over"]).await.failed_after_warnings();
    assert!(said.contains("add --yes") && site.s3.store().objects == before, "{said}");
    let takeover = microctl(&survivor, &["backup", "take-over", "--yes"]).await;
    let warning = takeover.stderr.clone();
    takeover.done();
    assert!(warning.contains("the bucket is ahead") && warning.contains("for at least 1 h"), "{warning}");
    eventually("retention has run after the new full backup", async || {
        let ranges = status(&survivor).await.ranges;
        (ranges.iter().map(|range| range.full_backups).sum::<u64>() == 2).then_some(()).ok_or(format!("{ranges:?}"))
    })
    .await;
    let content = site.s3.store().objects.remove(&overdue).unwrap();
    site.s3.store().objects.insert(name, content);

    let time = warning.split_once("--at ").unwrap().1.split('`').next().unwrap();
    assert_eq!(site.restorable_notes(&["--at", time]).await, ["early", "late"]);
    assert_eq!(site.restorable_notes(&[]).await, ["early", "own"]);
}

#[tokio::test]
async fn entries_that_change_no_table_are_no_reason_for_a_restore() {
    let site = Site::new().await;
    let survivor = stale_survivor(&site, false).await;
    let said = status_says(&survivor, "another incarnation").await;
    assert!(!said.contains("ahead"), "{said}");
}

#[tokio::test]
async fn a_rollback_is_remembered_by_leaders_that_cannot_compare_the_logs() {
    let site = Site::new().await;
    let mut daemon = site.daemon("c1", &["--backup-key", &site.path("key")]);
    daemon.start_again().await;
    daemon.bootstrap().await;
    begin(&daemon).await;
    let snapshot = copy(&daemon).await;
    daemon.sql("INSERT INTO notes (text) VALUES ('lost')").await;
    microctl(&daemon, &["backup", "flush"]).await.done();
    daemon.kill();
    restore(&daemon, snapshot.path());
    daemon.start_again().await;
    status_says(&daemon, "may be ahead").await;
    for _ in 0..20 {
        daemon.sql("INSERT INTO notes (text) VALUES ('own')").await;
    }

    // The digests of the segments depend on the key.
    assert!(daemon.stop().await.success());
    site.configure(&mut daemon, &["--backup-key", &site.path("other.key")]);
    daemon.start_again().await;
    status_says(&daemon, "another incarnation").await;
    assert_eq!(site.restorable_notes(&["--backup-key", &site.path("key")]).await, ["lost"]);
    microctl(&daemon, &["backup", "take-over", "--yes"]).await.done();
    assert!(daemon.stop().await.success());
    daemon.start_again().await;
    microctl(&daemon, &["backup", "flush"]).await.done();
}
