//! Restores from the bucket of a cluster whose clock was wrong for a while.

use std::time::Duration;

use cluster_tests::machine::{Machine, Setting};
use cluster_tests::{Daemon, TestCluster, microctl};
use microcluster_client::Timestamp;

use super::{ADDRESS, Site, begin, note};

#[tokio::test]
async fn a_time_that_the_clock_stepped_back_over_is_rejected() {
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
    restart(daemon, 7200).await;
    daemon.sql("INSERT INTO notes (text) VALUES ('during')").await;
    microctl(daemon, &["backup", "flush"]).await.done();
    site.microctl(daemon, &["backup", ADDRESS]).await.done();
    restart(daemon, 0).await;
    let after = note(daemon, "after").await;
    note(daemon, "too late").await;
    // Until the first upload after the restart, the status has a time in the future, so `note` may not have waited.
    microctl(daemon, &["backup", "flush"]).await.done();

    let rejected = site.run(&["backup", "fetch", ADDRESS, &site.path("out.tar.gz"), "--at", &after]).await.failed();
    assert!(rejected.contains("clock stepped back") && rejected.contains("omit --at"), "{rejected}");
    assert_eq!(site.restorable_notes(&["--at", &before]).await, ["before"]);
    // The manual backup has the latest time, but not the newest state.
    assert_eq!(site.restorable_notes(&[]).await, ["before", "during", "after", "too late"]);

    let after: Timestamp = after.parse().unwrap();
    let ambiguous = after..after.checked_add(Duration::from_secs(7000)).unwrap();
    let listed = site.run(&["backup", "list", ADDRESS, "-f", "csv"]).await.done();
    assert!(!listed.is_empty());
    for range in listed.lines() {
        let time = |field| range.split(',').nth(field).unwrap().parse::<Timestamp>().unwrap();
        assert!(time(1) < ambiguous.start || time(0) > ambiguous.end, "{listed}");
    }
}
