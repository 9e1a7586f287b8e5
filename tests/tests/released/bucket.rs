//! An encrypted S3 bucket that a released version wrote restores to each recorded point in time.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use base64::prelude::{BASE64_STANDARD, Engine};
use cluster_tests::s3_server::S3Server;
use cluster_tests::{Daemon, TestCluster, address_free, finished, microctl, microctl_command};
use serde::Deserialize;

#[derive(Deserialize)]
struct Manifest {
    moments: Vec<PointInTime>,
}

#[derive(Deserialize)]
struct PointInTime {
    at: String,
    /// The table `moments` as CSV.
    rows: String,
}

#[tokio::test]
async fn bucket_of_0_1_2_restores_to_each_point_in_time() {
    restore_each_point_in_time("38a733a").await;
}

#[tokio::test]
async fn bucket_of_0_1_3_restores_to_each_point_in_time() {
    restore_each_point_in_time("ac453d1").await;
}

#[tokio::test]
async fn bucket_of_0_1_4_restores_to_each_point_in_time() {
    restore_each_point_in_time("1267e06").await;
}

#[tokio::test]
async fn bucket_of_0_1_6_restores_to_each_point_in_time() {
    restore_each_point_in_time("776816e").await;
}

#[tokio::test]
async fn bucket_of_0_1_12_restores_to_each_point_in_time() {
    restore_each_point_in_time("735678b").await;
}

#[tokio::test]
async fn bucket_of_0_1_13_restores_to_each_point_in_time() {
    restore_each_point_in_time("f2af619").await;
}

#[tokio::test]
async fn bucket_of_0_1_14_restores_to_each_point_in_time() {
    restore_each_point_in_time("aa50baa").await;
}

#[tokio::test]
async fn bucket_of_0_1_15_restores_to_each_point_in_time() {
    restore_each_point_in_time("4a6f103").await;
}

#[tokio::test]
async fn bucket_of_0_1_16_restores_to_each_point_in_time() {
    restore_each_point_in_time("36f5300").await;
}

#[tokio::test]
async fn bucket_of_0_1_17_restores_to_each_point_in_time() {
    restore_each_point_in_time("ea7dd92").await;
}

#[tokio::test]
async fn bucket_of_0_1_18_restores_to_each_point_in_time() {
    restore_each_point_in_time("254b514").await;
}

#[tokio::test]
async fn bucket_of_0_2_0_restores_to_each_point_in_time() {
    restore_each_point_in_time("847edbf").await;
}

async fn restore_each_point_in_time(commit: &str) {
    let released = Path::new(env!("CARGO_MANIFEST_DIR")).join("released").join(commit);
    let read = |file: &str| fs::read(released.join(file)).unwrap();
    let Manifest { moments } = serde_json::from_slice(&read("manifest.json")).unwrap();
    let objects: BTreeMap<String, String> = serde_json::from_slice(&read("bucket.json")).unwrap();
    let s3 = S3Server::start().await;
    for (key, content) in objects {
        s3.store().objects.insert(key, BASE64_STANDARD.decode(content).unwrap().into());
    }
    // Some buckets have the tables of the API server.
    let mut daemon = Daemon::new("c1");
    daemon.arguments(["--apiserver", &address_free().to_string()]);
    let cluster = TestCluster::of(vec![daemon]).await;
    assert_eq!(moments.len(), 3);
    for PointInTime { at, rows } in moments {
        let mut restore = microctl_command();
        restore.envs(s3.environment()).arg("--state-dir").arg(cluster.any().dir());
        restore.args(["restore", "s3://backups/released", "--at", &at, "--yes", "--accept-access"]);
        finished(restore.arg("--backup-key").arg(released.join("test-bucket.key"))).await.done();
        microctl(cluster.any(), &["waitready"]).await.done();
        let restored = microctl(cluster.any(), &["sql", "SELECT * FROM moments", "-f", "csv"]).await.done();
        assert_eq!(restored, rows, "{at}");
    }
}
