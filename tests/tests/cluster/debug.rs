//! `microctl debug`: the archive for a bug report.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read;
use std::path::Path;

use cluster_tests::{TestCluster, microctl};
use flate2::read::GzDecoder;
use microcluster_client::{TicketRequest, UserRequest};
use serde_json::Value;

/// The files of an archive, by their path below its root.
fn unpack(path: &Path) -> BTreeMap<String, String> {
    let mut archive = tar::Archive::new(GzDecoder::new(File::open(path).unwrap()));
    let files = archive.entries().unwrap().map(|entry| {
        let (mut entry, mut text) = (entry.unwrap(), String::new());
        entry.read_to_string(&mut text).unwrap();
        (entry.path().unwrap().strip_prefix("microcluster-debug").unwrap().to_str().unwrap().to_owned(), text)
    });
    files.collect()
}

#[tokio::test]
async fn the_archive_describes_all_members_without_secrets_even_without_a_quorum() {
    let mut cluster = TestCluster::start(3).await;
    let (first, folder) = (&cluster.members[0], tempfile::tempdir().unwrap());
    first.sql("CREATE TABLE t (a); INSERT INTO t VALUES ('a private row')").await;
    let client = first.client();
    let secrets = [
        first.token(&"c4".parse().unwrap()).await,
        client.add_user(&UserRequest::token("ci".parse().unwrap())).await.unwrap(),
        client.add_ticket(&TicketRequest::new("image".parse().unwrap())).await.unwrap(),
    ];
    let mut secrets: Vec<String> = secrets.iter().map(|secret| secret.expose().to_owned()).collect();
    let stored =
        first.sql("SELECT secret FROM core_token_records UNION SELECT fingerprint FROM core_cluster_credentials");
    secrets.extend(stored.await.iter().map(|row| row[0].as_str().unwrap().to_owned()));
    secrets.extend(["a private row", "PRIVATE KEY"].map(str::to_owned));

    let whole = folder.path().join("whole.tar.gz");
    let written = microctl(first, &["debug", whole.to_str().unwrap()]).await;
    assert_eq!(written.stderr, "");
    let files = unpack(&whole);
    for member in ["c1", "c2", "c3"] {
        let file = |name: &str| &files[&format!("members/{member}/{name}")];
        let json = |name: &str| serde_json::from_str::<Value>(file(name)).unwrap();
        assert_eq!(json("status.json")["name"], member);
        assert_eq!(json("settings.json")["heartbeat_interval"], "500ms");
        assert_eq!(json("raft.json")["voters"].as_array().unwrap().len(), 3);
        assert!(file("metrics.txt").contains("microcluster_raft_term"));
    }
    for (path, text) in &files {
        assert!(secrets.iter().all(|secret| !text.contains(secret)), "a secret in {path}");
    }
    let again = microctl(first, &["debug", whole.to_str().unwrap()]).await.failed();
    assert!(again.contains("already exists"), "{again}");

    cluster.members[1..].iter_mut().for_each(cluster_tests::Daemon::kill);
    let alone = folder.path().join("alone.tar.gz");
    let _ = microctl(&cluster.members[0], &["debug", alone.to_str().unwrap(), "--cpu-profile", "1s"]).await.done();
    let files = unpack(&alone);
    assert!(files["status.txt"].contains("no quorum"), "{}", files["status.txt"]);
    assert!(files["members/c1/events.json"].contains("member-joined"));
    assert!(files["members/c1/cluster_settings.json"].contains("voters"));
    assert!(files["missing.txt"].contains("members/c3: it is unreachable from c1"), "{}", files["missing.txt"]);
    // Only builds with the feature `profiler` have one.
    assert_ne!(files.contains_key("members/c1/cpu.folded"), files["missing.txt"].contains("has no CPU profiler"));
}
