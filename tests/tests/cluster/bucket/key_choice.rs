//! Nothing is uploaded unencrypted unless the operator has chosen that, or the prefix is unencrypted already.

use cluster_tests::{Daemon, TestCluster, microctl};

use super::{ADDRESS, Site, begin, problem};

const ADVICE: &str = "or pass --backup-key none";

fn without_choice(site: &Site, daemon: &mut Daemon, address: &str) {
    site.configure(daemon, &[]);
    daemon.arguments(["--backup-to", address]);
    daemon.environment("MICROCLUSTERD_BACKUP_KEY", "");
}

#[tokio::test]
async fn a_new_daemon_does_not_start_without_a_key() {
    let (site, mut daemon) = (Site::new().await, Daemon::new("c1"));
    without_choice(&site, &mut daemon, ADDRESS);
    let log = daemon.fail_to_start().await;
    assert!(log.contains(ADVICE), "{log}");
}

#[tokio::test]
async fn a_member_without_a_key_starts_and_continues_only_an_unencrypted_prefix() {
    let site = Site::new().await;
    let mut cluster = TestCluster::of(vec![site.daemon("c1", &[])]).await;
    let daemon = &mut cluster.members[0];
    begin(daemon).await;
    daemon.stop().await;
    without_choice(&site, daemon, ADDRESS);
    daemon.start_again().await;
    daemon.sql("INSERT INTO notes (text) VALUES ('continued')").await;
    microctl(daemon, &["backup", "flush"]).await.done();
    assert_eq!(site.restorable_notes(&[]).await, ["continued"]);
    problem(daemon, ADVICE).await;
    assert_ne!(microctl(daemon, &["status", "--check"]).await.code, Some(0));

    daemon.stop().await;
    without_choice(&site, daemon, "s3://backups/unused");
    daemon.start_again().await;
    daemon.sql("INSERT INTO notes (text) VALUES ('secret')").await;
    let said = microctl(daemon, &["backup", "flush"]).await.failed();
    assert!(said.contains(ADVICE), "{said}");
    daemon.stop().await;
    assert_eq!(site.s3.keys("unused/"), [""; 0]);
}

#[tokio::test]
async fn the_first_manual_backup_needs_a_key_or_the_choice_of_none() {
    let (site, cluster) = tokio::join!(Site::new(), TestCluster::start(1));
    for place in ["s3://backups/named/latest.tar.gz", ADDRESS] {
        let before = site.s3.keys("");
        let said = site.microctl(cluster.any(), &["backup", place, "--force"]).await.failed();
        assert!(said.contains(ADVICE) && site.s3.keys("") == before, "{said}");
        site.microctl(cluster.any(), &["backup", place, "--backup-key", "none"]).await.done();
        site.microctl(cluster.any(), &["backup", place]).await.done();
    }
    site.microctl(cluster.any(), &["backup", "s3://backups/secret", "--backup-key", &site.path("key")]).await.done();
    let said = site.microctl(cluster.any(), &["backup", "s3://backups/secret", "--backup-key", "none"]).await.failed();
    assert!(said.contains("are encrypted"), "{said}");
}
