//! Members whose disks are too small for a committed write.

use std::fs;
use std::path::PathBuf;

use cluster_tests::preload::library;
use cluster_tests::{Daemon, TestCluster, eventually, microctl, status_says};
use microcluster_client::Error;
use serde_json::json;
use tempfile::TempDir;

/// SQLite keeps this much in memory until the commit, so the leader's first run does not notice a small disk.
const LARGE: &str = "INSERT INTO t VALUES (zeroblob(1200000))";
const COUNT: &str = "SELECT count(*) FROM t";
const NEEDS_SPACE: &str = "cannot apply a committed write: it needs more disk space";

/// A library that keeps write-ahead logs below 1 MB while a file exists.
const SMALL_DISK: &str = r#"
#define _GNU_SOURCE
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

ssize_t pwrite64(int file, const void *bytes, size_t count, off64_t offset) {
    char link[64], path[4096] = {0};
    if (offset + count > 1000000 && access(getenv("TEST_SMALL_DISK"), F_OK) == 0) {
        snprintf(link, sizeof link, "/proc/self/fd/%d", file);
        if (readlink(link, path, sizeof path - 1) > 0 && strstr(path, ".db-wal") != NULL) {
            errno = ENOSPC;
            return -1;
        }
    }
    return syscall(SYS_pwrite64, file, bytes, count, offset);
}

ssize_t pwrite(int file, const void *bytes, size_t count, off_t offset) { return pwrite64(file, bytes, count, offset); }
"#;

/// Three members with one row. Each has a small disk while its file in the returned list exists.
async fn cluster_in(dir: &TempDir) -> (TestCluster, [PathBuf; 3]) {
    let library = library(dir.path(), "disk", SMALL_DISK);
    let switches = ["c1", "c2", "c3"].map(|name| dir.path().join(name));
    let daemons = (1..).zip(&switches).map(|(number, switch)| {
        let mut daemon = Daemon::new(&format!("c{number}"));
        daemon.environment("LD_PRELOAD", library.to_str().unwrap());
        daemon.environment("TEST_SMALL_DISK", switch.to_str().unwrap());
        daemon.expect_faults();
        daemon
    });
    let cluster = TestCluster::of(daemons.collect()).await;
    cluster.any().sql("CREATE TABLE t (a); INSERT INTO t VALUES (1)").await;
    cluster.replicas_agree().await;
    (cluster, switches)
}

#[tokio::test]
async fn a_follower_with_a_smaller_disk_stays_up_and_catches_up() {
    let dir = tempfile::tempdir().unwrap();
    let (cluster, switches) = cluster_in(&dir).await;
    let (leader, small) = (&cluster.members[cluster.leader().await], cluster.follower().await);
    let follower = &cluster.members[small];
    fs::write(&switches[small], "").unwrap();
    leader.sql(LARGE).await;
    for asked in [leader, follower] {
        let status = status_says(asked, &format!("- {} {NEEDS_SPACE}", follower.name())).await;
        assert!(status.starts_with("The cluster is available but"), "{status}");
    }
    leader.sql("INSERT INTO t VALUES (3)").await;
    assert!(!follower.status().await.unwrap().ready);
    assert_eq!(follower.sql_local(COUNT).await.unwrap(), [[json!(1)]]);
    let rejected = follower.try_sql("DELETE FROM t").await.unwrap_err();
    assert!(matches!(rejected, Error::Status { code: 507, .. }), "{rejected}");

    fs::remove_file(&switches[small]).unwrap();
    assert_eq!(eventually("it catches up", async || follower.try_sql(COUNT).await).await, [[json!(3)]]);
    assert_eq!(follower.log().matches("committed write, and keeps trying").count(), 1, "{}", follower.log());
    status_says(leader, "The cluster is healthy.").await;
}

#[tokio::test]
async fn members_that_all_lack_space_restart_and_name_ways_out_that_work() {
    let dir = tempfile::tempdir().unwrap();
    let (mut cluster, switches) = cluster_in(&dir).await;
    switches.iter().for_each(|switch| fs::write(switch, "").unwrap());
    tokio::select! {
        answer = cluster.any().try_sql(LARGE) => assert!(answer.is_err()),
        _ = status_says(cluster.any(), NEEDS_SPACE) => {}
    }
    for member in &mut cluster.members {
        assert!(member.stop().await.success());
    }
    cluster.members.iter_mut().for_each(Daemon::spawn);
    for member in &cluster.members {
        status_says(member, &format!("- {} {NEEDS_SPACE}", member.name())).await;
        assert_eq!(member.sql_local(COUNT).await.unwrap(), [[json!(1)]]);
    }
    status_says(cluster.any(), "microctl backup --local").await;

    let backup = dir.path().join("backup.tar.gz");
    microctl(cluster.any(), &["backup", "--local", backup.to_str().unwrap()]).await.done();
    let new = Daemon::start("new").await;
    let address = new.address().to_string();
    microctl(&new, &["init", "new", &address, "--bootstrap", "--restore", backup.to_str().unwrap()]).await.done();
    assert_eq!(new.sql(COUNT).await, [[json!(1)]]);

    status_says(&new, "The cluster is healthy.").await;

    let larger = switches.each_ref().map(|_| tempfile::tempdir().unwrap());
    for ((member, switch), larger) in cluster.members.iter_mut().zip(&switches).zip(&larger) {
        assert!(member.stop().await.success());
        let state = member.dir();
        member.keep_state_in(larger.path());
        member.take_over(&state);
        fs::remove_file(switch).unwrap();
        member.spawn();
    }
    status_says(cluster.any(), "The cluster is healthy.").await;
    assert_eq!(eventually("the write is applied", async || cluster.any().try_sql(COUNT).await).await, [[json!(2)]]);
}
