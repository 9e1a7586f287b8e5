//! Restores from the bucket of a cluster whose clock was wrong for a while.

use cluster_tests::machine::{Machine, Setting};
use cluster_tests::{Daemon, TestCluster, eventually, microctl};
use microcluster_client::Timestamp;

use super::{ADDRESS, Site, begin, note, status};

#[tokio::test]
async fn a_clock_that_was_ahead_blocks_only_the_times_of_its_error() {
    boot_once_with_a_wrong_clock(7200).await;
}

#[tokio::test]
async fn a_clock_that_was_behind_blocks_only_the_times_of_its_error() {
    boot_once_with_a_wrong_clock(-12 * 365 * 86_400).await;
}

/// The log ends with the wrong time, and the next full backup has the right one.
#[tokio::test]
async fn a_clock_correction_between_a_restore_and_its_full_backup_is_no_gap() {
    let site = Site::new().await;
    let mut cluster = TestCluster::of(vec![site.daemon("c1", &[])]).await;
    let (daemon, file) = (&mut cluster.members[0], site.path("one.tar.gz"));
    let fulls = async |count| {
        let keys = || Some(site.s3.keys("/full/")).filter(|keys| keys.len() >= count).ok_or("not yet");
        eventually("the leader uploads a full backup", async || keys()).await
    };
    begin(daemon).await;
    assert!(daemon.stop().await.success());
    Machine::under(daemon).set(Setting::ClockAhead, -12 * 365 * 86_400);
    daemon.start_again().await;
    let complete = fulls(2).await;

    site.s3.store().crashes_during = Some("/full/");
    microctl(daemon, &["backup", &file]).await.done();
    microctl(daemon, &["restore", &file]).await.done();
    fulls(3).await;
    daemon.kill();
    site.s3.store().objects.retain(|key, _| !key.contains("/full/") || complete.contains(key));
    site.s3.store().crashes_during = None;

    Machine::under(daemon).set(Setting::ClockAhead, 0);
    daemon.start_again().await;
    note(daemon, "after").await;
    assert_eq!(status(daemon).await.gap, None);
}

async fn boot_once_with_a_wrong_clock(error_seconds: i64) {
    let site = Site::new().await;
    let mut cluster = TestCluster::of(vec![site.daemon("c1", &[])]).await;
    let daemon = &mut cluster.members[0];
    let restart = async |daemon: &mut Daemon, seconds| {
        assert!(daemon.stop().await.success());
        Machine::under(daemon).set(Setting::ClockAhead, seconds);
        daemon.start_again().await;
    };
    begin(daemon).await;
    let before = note(daemon, "before").await;
    restart(daemon, error_seconds).await;
    daemon.sql("INSERT INTO notes (text) VALUES ('during')").await;
    let during = Timestamp::now();
    microctl(daemon, &["backup", "flush"]).await.done();
    site.microctl(daemon, &["backup", ADDRESS]).await.done();
    restart(daemon, 0).await;
    // Until the first upload after the restart, the status may have a time in the future, for which `note` would not
    // wait.
    microctl(daemon, &["backup", "flush"]).await.done();
    let after = note(daemon, "after").await;
    note(daemon, "too late").await;
    microctl(daemon, &["backup", "flush"]).await.done();

    let fetch = ["backup", "fetch", ADDRESS, &site.path("out.tar.gz"), "--at", &during.to_string()];
    let rejected = site.run(&fetch).await.failed();
    assert!(rejected.contains("clock stepped back") && rejected.contains("omit --at"), "{rejected}");
    assert_eq!(site.restorable_notes(&["--at", &before]).await, ["before"]);
    assert_eq!(site.restorable_notes(&["--at", &after]).await, ["before", "during", "after"]);
    // The manual backup may have the latest time, but not the newest state.
    assert_eq!(site.restorable_notes(&[]).await, ["before", "during", "after", "too late"]);

    let listed = site.run(&["backup", "list", ADDRESS, "-f", "csv"]).await.done();
    assert!(!listed.is_empty());
    for range in listed.lines() {
        let time = |field| range.split(',').nth(field).unwrap().parse::<Timestamp>().unwrap();
        assert!(time(1) < during || time(0) > during, "{listed}");
    }
}
