//! Restores from the bucket of a cluster whose clock was wrong for a while.

use cluster_tests::machine::{Machine, Setting};
use cluster_tests::{Daemon, TestCluster, microctl};
use microcluster_client::Timestamp;

use super::{ADDRESS, Site, begin, note};

#[tokio::test]
async fn a_clock_that_was_ahead_blocks_only_the_times_of_its_error() {
    boot_once_with_a_wrong_clock(7200).await;
}

#[tokio::test]
async fn a_clock_that_was_behind_blocks_only_the_times_of_its_error() {
    boot_once_with_a_wrong_clock(-12 * 365 * 86_400).await;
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
