//! A recovered cluster whose bucket is ahead of it.

use cluster_tests::{Daemon, TestCluster, eventually, microctl, microctl_with, status_says};
use microcluster::App;
use microcluster_client::Role;

use super::{ADDRESS, Site, begin, notes, status};

/// Recovers a cluster on a member that has missed the test write of `status`, and perhaps a note.
async fn stale_survivor(site: &Site, misses_note: bool) -> Daemon {
    let mut cluster = TestCluster::of(["c1", "c2", "c3"].map(|name| site.daemon(name, &[])).into()).await;
    let leader = cluster.leader().await;
    begin(&cluster.members[leader]).await;
    cluster.members[leader].sql("INSERT INTO notes (text) VALUES ('early')").await;
    let index = cluster.follower().await;
    assert_eq!(notes(&cluster.members[index]).await.len(), 1);
    let mut survivor = cluster.members.remove(index);
    survivor.kill();
    if misses_note {
        cluster.any().sql("INSERT INTO notes (text) VALUES ('late')").await;
    }
    cluster.any().client().probe().await.unwrap();
    microctl(cluster.any(), &["backup", "flush"]).await.done();
    cluster.members.iter_mut().for_each(Daemon::kill);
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
    status_says(&survivor, &format!("so first run `microctl restore {ADDRESS}`")).await;
    site.microctl(&survivor, &["restore", ADDRESS]).await.done();
    let said = status_says(&survivor, "or run `microctl backup take-over`").await;
    assert!(!said.contains("ahead"), "{said}");
    let takeover = microctl(&survivor, &["backup", "take-over"]).await;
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
    let takeover = microctl(&survivor, &["backup", "take-over"]).await;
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
