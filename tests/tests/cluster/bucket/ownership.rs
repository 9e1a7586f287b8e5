//! A prefix has one owner, and the cluster notices when its backups are displaced, lost or misconfigured.

use std::fs;
use std::process::Command;

use cluster_tests::{Daemon, TestCluster, address_free, eventually, microctl, microctl_with};
use microcluster_client::Timestamp;
use serde_json::{Value, json};

use super::{ADDRESS, Site, begin, past_full, problem, shipped, status};

const OWNER: &str = "production/cluster.json";

async fn insert(daemon: &Daemon, text: &str) {
    daemon.sql(&format!("INSERT INTO notes (text) VALUES ('{text}')")).await;
}

async fn ship(daemon: &Daemon, text: &str) {
    insert(daemon, text).await;
    microctl(daemon, &["backup", "flush"]).await.done();
}

async fn metric(daemon: &Daemon, name: &str) -> f64 {
    let metrics = daemon.client().metrics().await.unwrap();
    let prefix = format!("microcluster_bucket_{name} ");
    metrics.lines().find_map(|line| line.strip_prefix(&prefix)).unwrap().parse().unwrap()
}

/// A daemon with the same flags and a copy of the state directory of a stopped one.
fn copy_of(site: &Site, original: &Daemon) -> Daemon {
    let copy = site.daemon("c1", &[]);
    fs::create_dir_all(copy.dir()).unwrap();
    assert!(Command::new("cp").arg("-aT").arg(original.dir()).arg(copy.dir()).status().unwrap().success());
    copy
}

#[tokio::test]
async fn a_test_copy_writes_nothing_until_the_operator_transfers_the_prefix() {
    let site = Site::new().await;
    let mut cluster = TestCluster::of(vec![site.daemon("c1", &[])]).await;
    let original = &mut cluster.members[0];
    begin(original).await;
    ship(original, "order 1").await;
    let (named, file) = (format!("{ADDRESS}/latest.tar.gz"), site.path("latest.tar.gz"));
    for place in ["s3://backups/manual-only", &named, &file] {
        let key: &[&str] = if *place == file { &[] } else { &["--backup-key", "none"] };
        site.microctl(original, &[&["backup", place], key].concat()).await.done();
    }
    original.stop().await;
    let mut copy = copy_of(&site, original);
    let members = json!([{"id": 1, "name": "c1", "address": copy.address(), "role": "voter"}]);
    assert!(microctl_with(&copy, &["cluster", "edit"], &members.to_string()).await.done().contains("backup take-over"));

    // While the original is stopped, nothing but the incarnation tells the two apart.
    let before = site.s3.store().objects.clone();
    copy.start_again().await;
    copy.sql("DELETE FROM notes").await;
    insert(&copy, "test data").await;
    problem(&copy, "has the backups of another incarnation of this cluster").await;
    assert!(microctl(&copy, &["backup", "flush"]).await.failed().contains("another incarnation"));
    for place in [ADDRESS, "s3://backups/manual-only", &named, &file] {
        let said = site.microctl(&copy, &["backup", place, "--yes"]).await.failed();
        assert!(said.contains("another cluster") && said.contains("--force"), "{said}");
    }
    let disguised = format!("{ADDRESS}/manual/2999-01-01T000000Z.c1.tar.gz");
    assert!(site.microctl(&copy, &["backup", &disguised]).await.failed().contains("choose another name"));
    assert!(site.s3.store().objects == before && status(&copy).await.restorable_until.is_none());
    site.microctl(&copy, &["backup", &named, "--yes", "--force"]).await.done();
    original.start_again().await;
    ship(original, "order 2").await;
    assert_eq!(site.restorable_notes(&[]).await, ["order 1", "order 2"]);

    microctl(&copy, &["backup", "take-over", "--yes"]).await.done();
    problem(original, "Another writer has used the S3 prefix: another cluster has taken over").await;
    assert!(metric(original, "foreign_writer_timestamp_seconds").await > 1e9);
    insert(original, "order 3").await;
    assert!(microctl(original, &["backup", "flush"]).await.failed().contains("another incarnation"));
    assert_eq!(site.restorable_notes(&[]).await, ["test data"]);
}

#[tokio::test]
async fn a_member_that_is_salvaged_without_its_log_waits_for_the_transfer_of_the_prefix() {
    let site = Site::new().await;
    let mut cluster = TestCluster::of(vec![site.daemon("c1", &[])]).await;
    let member = &mut cluster.members[0];
    begin(member).await;
    ship(member, "order 1").await;
    member.stop().await;
    fs::remove_dir_all(member.dir().join("database/log")).unwrap();
    microctl(member, &["cluster", "salvage", "--yes"]).await.done();
    member.start_again().await;
    insert(member, "order 2").await;
    problem(member, "has the backups of another incarnation of this cluster").await;
    assert_eq!(site.restorable_notes(&[]).await, ["order 1"]);
    microctl(member, &["backup", "take-over", "--yes"]).await.done();
    ship(member, "order 3").await;
    assert_eq!(site.restorable_notes(&[]).await, ["order 1", "order 2", "order 3"]);
}

#[tokio::test]
async fn a_clone_without_a_recovery_does_not_keep_the_prefix() {
    let site = Site::new().await;
    let mut cluster = TestCluster::of(vec![site.daemon("c1", &[])]).await;
    let original = &mut cluster.members[0];
    begin(original).await;
    original.stop().await;
    let mut clone = copy_of(&site, original);
    let listen = address_free().to_string();
    site.configure(&mut clone, &["--listen", &listen]);
    original.start_again().await;
    ship(original, "order 1").await;
    // A clone that reaches the original does not start.
    original.suspend().await;
    clone.start_again().await;
    original.resume();
    problem(&clone, "has the backups of another incarnation of this cluster").await;
    clone.kill();

    // A clone of a running VM knows the current writer, and can replace it with its own.
    let mut owner: Value = serde_json::from_slice(&site.s3.store().objects[OWNER]).unwrap();
    owner["writer"] = json!("a clone");
    site.s3.store().objects.insert(OWNER.to_owned(), owner.to_string().into());
    problem(original, "Another writer has used the S3 prefix: a copy of this cluster").await;
    ship(original, "order 2").await;
    let reclaimed: Value = serde_json::from_slice(&site.s3.store().objects[OWNER]).unwrap();
    assert_ne!(reclaimed["claim"], owner["claim"]);

    // A copy with version 0.1.2 leaves the owner record alone, and starts a later run.
    let full = site.s3.keys("/full/").remove(0);
    let content = site.s3.store().objects[&full].clone();
    site.s3.store().objects.insert(full.replace("/00000001-", "/00000007-"), content);
    eventually("a later run follows", async || site.s3.keys("/full/00000008-").pop().ok_or("none")).await;
    ship(original, "order 3").await;
    assert_eq!(site.restorable_notes(&[]).await, ["order 1", "order 2", "order 3"]);
}

#[tokio::test]
async fn a_follower_follows_the_uploads_after_its_renewal_and_exports_no_verdict() {
    let site = Site::new().await;
    let cluster = TestCluster::of(["c1", "c2"].map(|name| site.daemon(name, &[])).into()).await;
    let leader = cluster.leader().await;
    let (leader, follower) = (&cluster.members[leader], &cluster.members[1 - leader]);
    begin(leader).await;
    past_full(follower).await;
    microctl(follower, &["certificates", "renew", "server"]).await.done();
    // The leader may still trust the old certificate during the first poll.
    for _ in 0..2 {
        shipped(follower, Timestamp::now()).await;
    }
    assert_eq!(metric(leader, "failed").await, 0.0);
    assert!(!follower.client().metrics().await.unwrap().contains("microcluster_bucket_failed"));
}

#[tokio::test]
async fn different_settings_are_reported_and_an_encrypted_prefix_gets_no_plaintext() {
    let site = Site::new().await;
    let (key, other_key) = (site.path("key"), site.path("other.key"));
    let flags = [&["--backup-key", &key][..], &["--backup-keep", "3"], &["--backup-key", &other_key]];
    let daemons = ["c1", "c2", "c3"].into_iter().zip(flags).map(|(name, flags)| site.daemon(name, flags));
    let mut cluster = TestCluster::of(daemons.collect()).await;
    begin(&cluster.members[0]).await;
    for member in &cluster.members {
        problem(member, "c2 differs from the leader c1 in --backup-key (none instead of ID ").await;
        problem(member, "--backup-keep (3 instead of 7)").await;
        problem(member, "c3 differs from the leader c1 in --backup-key (ID ").await;
    }
    let differ = async || (metric(&cluster.members[0], "settings_differ").await == 1.0).then_some(()).ok_or("not yet");
    eventually("the leader exports the difference", differ).await;
    assert!(microctl(&cluster.members[0], &["status", "--details"]).await.stdout.contains("on, key ID"));
    ship(&cluster.members[1], "encrypted").await;

    cluster.members[0].stop().await;
    let before = site.s3.store().objects.clone();
    let leader = &cluster.members[cluster.leader().await];
    insert(leader, "not shipped").await;
    let said = microctl(leader, &["backup", "flush"]).await.failed();
    assert!(said.contains("are encrypted; pass their key") || said.contains("with another key"), "{said}");
    let manual = site.microctl(leader, &["backup", ADDRESS, "--force"]).await.failed();
    assert!(manual.contains("are encrypted"), "{manual}");
    let manual = site.microctl(leader, &["backup", ADDRESS, "--backup-key", &other_key]).await.failed();
    assert!(manual.contains("another key"), "{manual}");
    cluster.members[1].stop().await;
    cluster.members[2].stop().await;
    assert!(site.s3.store().objects == before);
    assert_eq!(site.restorable_notes(&["--backup-key", &key]).await, ["encrypted"]);
}

#[tokio::test]
async fn a_member_without_access_is_reported_and_stopping_all_members_loses_nothing() {
    let site = Site::new().await;
    let mut without_access = site.daemon("c2", &[]);
    without_access.environment("AWS_ACCESS_KEY_ID", "revoked");
    let mut cluster = TestCluster::of(vec![site.daemon("c1", &[]), without_access, Daemon::new("c3")]).await;
    begin(&cluster.members[0]).await;
    problem(&cluster.members[0], "c2 cannot use the bucket: S3 rejected").await;
    problem(&cluster.members[0], "c3 has no --backup-to").await;

    // The last write is not in the bucket when the leader loses its quorum.
    site.s3.store().writes_left = Some(0);
    insert(&cluster.members[0], "last").await;
    cluster.members[1..].iter_mut().for_each(Daemon::kill);
    problem(&cluster.members[0], "no quorum").await;
    site.s3.store().writes_left = None;
    cluster.members[0].stop().await;
    assert_eq!(site.restorable_notes(&[]).await, ["last"]);
}

#[tokio::test]
async fn lost_objects_are_reported_and_an_expired_owner_record_admits_no_other_cluster() {
    let site = Site::new().await;
    let mut cluster = TestCluster::of(vec![site.daemon("c1", &[])]).await;
    let daemon = &mut cluster.members[0];
    begin(daemon).await;
    site.s3.store().objects.remove(OWNER).unwrap();
    eventually("the owner record is back", async || site.s3.keys(OWNER).pop().ok_or("missing")).await;
    assert_eq!(status(daemon).await.loss, None);

    // Only a flush or the shutdown ships the log now.
    daemon.kill();
    site.s3.store().objects.clear();
    daemon.arguments(["--backup-to", ADDRESS, "--backup-log-every", "1h"]);
    daemon.start_again().await;
    problem(daemon, "Backups have disappeared from S3: the full backup of").await;
    assert!(metric(daemon, "loss_timestamp_seconds").await > 1e9);
    ship(daemon, "flushed").await;
    assert_eq!(site.restorable_notes(&[]).await, ["flushed"]);
    insert(daemon, "last").await;
    daemon.stop().await;

    site.s3.store().objects.remove(OWNER).unwrap();
    let empty = TestCluster::of(vec![site.daemon("c1", &[])]).await;
    problem(empty.any(), "has the backups of another cluster").await;
    assert!(site.microctl(empty.any(), &["backup", ADDRESS]).await.failed().contains("another cluster"));
    assert_eq!(site.restorable_notes(&[]).await, ["flushed", "last"]);
    daemon.start_again().await;
    ship(daemon, "resumed").await;
    assert!(status(daemon).await.loss.is_some(), "the report survives a restart");
}
