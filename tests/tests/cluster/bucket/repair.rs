//! The point in time that `cluster repair` names.

use cluster_tests::{TestCluster, microctl};

use super::{ADDRESS, Site, begin};

#[tokio::test]
async fn a_repair_names_a_time_with_all_writes_and_waits_for_s3_only_briefly() {
    let site = Site::new().await;
    let (key, mut daemon) = (site.path("key"), site.daemon("c1", &[]));
    // Only a flush uploads the log.
    daemon.arguments(["--backup-to", ADDRESS, "--backup-key", &key, "--backup-log-every", "1h"]);
    let cluster = TestCluster::of(vec![daemon]).await;
    let (daemon, repair) = (cluster.any(), ["cluster", "repair", "--from", "c1", "--yes"]);
    begin(daemon).await;
    daemon.sql("INSERT INTO notes (text) VALUES ('latest')").await;
    let said = microctl(daemon, &repair[..4]).await.failed_after_warnings();
    assert!(said.contains("the repair discards") && said.contains("add --yes"), "{said}");

    let repaired = microctl(daemon, &repair).await;
    let said = repaired.stderr.clone();
    repaired.done();
    let time = said.split_once("FILE --backup-key KEY --at ").expect(&said).1.lines().next().unwrap();
    assert_eq!(site.restorable_notes(&["--backup-key", &key, "--at", time]).await, ["latest"]);

    site.s3.store().hangs = true;
    let repaired = microctl(daemon, &repair).await;
    assert!(repaired.stderr.contains("may lack the latest writes before the repair"), "{repaired:?}");
    repaired.done();
    site.s3.store().hangs = false;
}
