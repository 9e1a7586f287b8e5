//! Disks that are not what the operator thinks: a backup share that hangs or is not mounted, and exhausted inodes.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use cluster_tests::machine::{Fault, Machine, Plan};
use cluster_tests::{Daemon, TestCluster, eventually, microctl, preload, report_skipped, status_says};

const HEALTHY: &str = "The cluster is healthy.";

/// While the file `$HANG` exists, the function that `$HANG_IN` names never returns for a path in a directory `share`.
const HANGING_SHARE: &str = r#"
#define _GNU_SOURCE
#include <dlfcn.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
static void hang(const char *function, const char *path) {
    if (!strstr(path, "/share") || strcmp(function, getenv("HANG_IN")) || unlink(getenv("HANG"))) return;
    for (;;) pause();
}
void *opendir(const char *path) {
    hang("opendir", path);
    return ((void *(*)(const char *))dlsym(RTLD_NEXT, "opendir"))(path);
}
int rename(const char *from, const char *to) {
    hang("rename", to);
    return ((int (*)(const char *, const char *))dlsym(RTLD_NEXT, "rename"))(from, to);
}
"#;

fn backups_in(daemon: &mut Daemon, dir: &Path, every: &str) {
    daemon.arguments(["--backup-dir", dir.to_str().unwrap(), "--backup-every", every]);
}

async fn has_backup(dir: &Path) {
    let is_backup = |file: fs::DirEntry| file.path().extension() == Some("gz".as_ref());
    let has_one = || fs::read_dir(dir).is_ok_and(|files| files.flatten().any(is_backup));
    eventually("there is a backup", async || has_one().then_some(()).ok_or("none")).await;
}

#[tokio::test]
async fn a_hanging_backup_share_does_not_block_the_exit() {
    let dir = tempfile::tempdir().unwrap();
    let (library, hang) = (preload::library(dir.path(), "hang", HANGING_SHARE), dir.path().join("hang"));
    for (function, action) in [("opendir", "listing the backups in"), ("rename", "writing a backup to")] {
        let (mut daemon, share) = (Daemon::new("c1"), dir.path().join("share"));
        backups_in(&mut daemon, &share, "24h");
        daemon.environment("LD_PRELOAD", library.to_str().unwrap());
        daemon.environment("HANG", hang.to_str().unwrap());
        daemon.environment("HANG_IN", function);
        fs::write(&hang, "").unwrap();
        daemon.start_again().await;
        daemon.bootstrap().await;
        eventually("the backup hangs", async || if hang.exists() { Err("not yet") } else { Ok(()) }).await;
        assert!(daemon.stop().await.success());
        assert!(daemon.log().contains(&format!("{action} {} does not return", share.display())), "{}", daemon.log());
    }
}

/// The link leads to another file system than the state directory's, and then to the same, as a lost mount does.
#[tokio::test]
async fn backups_wait_for_their_disk_until_it_returns_or_the_operator_gives_it_up() {
    let [disk, root] = ["/dev/shm", env!("CARGO_TARGET_TMPDIR")].map(|dir| tempfile::tempdir_in(dir).unwrap());
    let (link, below) = (root.path().join("backups"), root.path().join("below"));
    let mount = |target: &Path| {
        std::os::unix::fs::symlink(target, root.path().join("new")).unwrap();
        fs::rename(root.path().join("new"), &link).unwrap();
    };
    fs::create_dir(&below).unwrap();
    mount(disk.path());
    let mut daemon = Daemon::new("c1");
    daemon.keep_state_in(root.path());
    backups_in(&mut daemon, &link, "24h");
    daemon.start_again().await;
    daemon.bootstrap().await;
    let record = daemon.dir().join("last_backup.json");
    eventually("the disk is recorded", async || fs::metadata(&record)).await;

    assert!(daemon.stop().await.success());
    mount(&below);
    daemon.start_again().await;
    status_says(&daemon, "is not mounted").await;
    mount(disk.path());
    // No backup is due, so none has to succeed first.
    status_says(&daemon, HEALTHY).await;

    assert!(daemon.stop().await.success());
    mount(&below);
    backups_in(&mut daemon, &link, "1s");
    daemon.start_again().await;
    status_says(&daemon, &format!("run: rm {}", record.display())).await;
    assert_eq!(fs::read_dir(&below).unwrap().count(), 0);
    fs::remove_file(record).unwrap();
    has_backup(&below).await;
}

#[tokio::test]
async fn few_inodes_are_reported_and_stop_no_write() {
    let mut daemon = Daemon::new("c1");
    let database = daemon.dir().join("database");
    fs::create_dir_all(&database).unwrap();
    let mount = r#"mount -t tmpfs -o size=3g,nr_inodes=200 disk "$0" && exec "$@""#;
    let launcher = ["unshare", "--map-root-user", "--mount", "sh", "-c", mount, database.to_str().unwrap()];
    if !Command::new(launcher[0]).args(&launcher[1..]).arg("true").status().is_ok_and(|status| status.success()) {
        return report_skipped("this user cannot mount a file system in a namespace");
    }
    daemon.launcher(launcher.map(str::to_owned).into());
    daemon.start_again().await;
    daemon.bootstrap().await;
    status_says(&daemon, HEALTHY).await;

    let files = PathBuf::from(format!("/proc/{}/root{}/files", daemon.process_id(), database.display()));
    fs::create_dir(&files).unwrap();
    for number in 10..rustix::fs::statvfs(&files).unwrap().f_favail {
        fs::write(files.join(number.to_string()), "").unwrap();
    }
    status_says(&daemon, "The disk of c1 is running out of inodes").await;
    assert_eq!(microctl(&daemon, &["status", "--check"]).await.code, Some(1));
    daemon.sql("CREATE TABLE t (a)").await;
    fs::remove_dir_all(files).unwrap();
    status_says(&daemon, HEALTHY).await;
}

#[tokio::test]
async fn a_quorum_that_storage_errors_have_cost_needs_no_recovery() {
    let mut daemons = ["c1", "c2", "c3"].map(Daemon::new);
    let disks = daemons.each_mut().map(Machine::under);
    let cluster = TestCluster::of(daemons.into()).await;
    let plan = Plan { fault: Fault::OVER_QUOTA, skip: 0, is_lasting: true, includes_database: true };
    disks.iter().for_each(|disk| disk.inject(plan));
    let status = status_says(cluster.any(), "Too few voters can write to their disks").await;
    assert!(status.contains("Disk quota exceeded"), "{status}");
    assert!(!status.contains("cluster edit") && !status.contains("network"), "{status}");
    disks.iter().for_each(Machine::repair);
    status_says(cluster.any(), HEALTHY).await;
}
