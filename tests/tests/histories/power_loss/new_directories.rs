//! A daemon syncs the name of each directory that it makes, before it relies on the files in there. Unlike the power
//! cuts that have shown the need for this, the test runs without FUSE.

use std::path::Path;

use cluster_tests::Daemon;
use cluster_tests::preload::library;

/// A library that logs each new directory, and each sync.
const TRACE: &str = r#"
#define _GNU_SOURCE
#include <fcntl.h>
#include <stdio.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

int mkdir(const char *path, mode_t mode) {
    int result = mkdirat(AT_FDCWD, path, mode);
    if (result == 0) dprintf(STDERR_FILENO, "made %s\n", path);
    return result;
}

int fsync(int file) {
    char link[32], path[4096] = {0};
    snprintf(link, sizeof link, "/proc/self/fd/%d", file);
    if (readlink(link, path, sizeof path - 1) > 0) dprintf(STDERR_FILENO, "synced %s\n", path);
    return (int)syscall(SYS_fsync, file);
}
"#;

#[tokio::test]
async fn the_names_of_new_directories_are_synced_before_the_log() {
    let folder = tempfile::tempdir().unwrap();
    let mut daemon = Daemon::new("c1");
    daemon.environment("LD_PRELOAD", library(folder.path(), "trace", TRACE).to_str().unwrap());
    daemon.keep_state_in(&folder.path().canonicalize().unwrap().join("new"));
    daemon.start_again().await;
    daemon.bootstrap().await;

    let log = daemon.log();
    let first_segment = log.find(&format!("synced {}/database/log\n", daemon.dir().display())).expect("a sync");
    let lines: Vec<_> = log[..first_segment].lines().collect();
    for directory in ["..", "", "database", "database/log", "database/state"] {
        let directory = daemon.dir().join(directory).canonicalize().unwrap();
        let [made, synced] = [("made", Some(&*directory)), ("synced", directory.parent())]
            .map(|(verb, path): (_, Option<&Path>)| format!("{verb} {}", path.unwrap().display()));
        let mut afterwards = lines.iter().skip_while(|line| **line != made);
        assert!(afterwards.any(|line| *line == synced), "no {synced:?} after {made:?} in {lines:#?}");
    }
}
