//! Servers that differ from Amazon's in their listings and reads.

use std::collections::BTreeSet;

use cluster_tests::s3_server::Paging;
use cluster_tests::{TestCluster, eventually, microctl};

use super::{ADDRESS, Site, begin, status};

#[tokio::test]
async fn a_restore_has_all_pages_of_a_listing_or_fails() {
    let site = Site::new().await;
    let mut cluster = TestCluster::of(vec![site.daemon("c1", &[])]).await;
    let daemon = &mut cluster.members[0];
    begin(daemon).await;
    for _ in 0..12 {
        daemon.sql("INSERT INTO notes (text) VALUES ('a')").await;
        daemon.client().flush_backups().await.unwrap();
    }
    daemon.kill();
    for paging in [Paging::Markers, Paging::EmptyFirstPage] {
        site.s3.store().paging = paging;
        assert_eq!(site.restorable_notes(&[]).await.len(), 12, "{paging:?}");
    }
    site.s3.store().paging = Paging::FirstPageOnly;
    let said = site.run(&["backup", "check", ADDRESS]).await.failed();
    assert!(said.contains("cannot list all of s3://backups/production"), "{said}");
}

#[tokio::test]
async fn an_empty_page_a_foreign_key_and_a_whole_object_are_valid_responses() {
    let (site, cluster) = tokio::join!(Site::new(), TestCluster::start(1));
    let url = site.microctl(cluster.any(), &["backup", ADDRESS, "--backup-key", "none"]).await.done();
    site.s3.store().objects.insert("production/manual//notes.txt".to_owned(), "a".into());
    site.s3.store().paging = Paging::EmptyFirstPage;
    site.s3.store().ignores_ranges = true;
    for address in [url.trim(), ADDRESS] {
        site.run(&["backup", "check", address]).await.done();
    }
}

#[tokio::test]
async fn objects_that_are_not_listed_yet_are_not_lost() {
    let site = Site::new().await;
    site.s3.store().unlisted = Some(BTreeSet::new());
    let mut cluster = TestCluster::of(vec![site.daemon("c1", &[])]).await;
    let daemon = &mut cluster.members[0];
    begin(daemon).await;
    let has_one_backup = async |daemon: &cluster_tests::Daemon| {
        eventually("the leader has listed the bucket", async || status(daemon).await.ranges.pop().ok_or("not yet"))
            .await;
        microctl(daemon, &["backup", "flush"]).await.done();
        assert_eq!((site.s3.keys("/full/").len(), status(daemon).await.loss), (1, None));
    };
    has_one_backup(daemon).await;

    // The next leader knows the full backup only from the cluster's record.
    daemon.kill();
    let unlisted = site.s3.keys("/full/").into_iter().collect();
    site.s3.store().unlisted = Some(unlisted);
    daemon.start_again().await;
    has_one_backup(daemon).await;
}
