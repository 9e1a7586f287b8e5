//! The daemon's log file and log rotation.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Stdio;

use cluster_tests::{Daemon, eventually};
use rustix::process::Signal;

#[tokio::test]
async fn hup_opens_a_new_log_file_after_a_rotation() {
    let dir = tempfile::tempdir().unwrap();
    let (path, old) = (dir.path().join("log"), dir.path().join("log.1"));
    let mut daemon = Daemon::new("c1");
    daemon.arguments(["--log-file", path.to_str().unwrap()]);
    daemon.start_again().await;
    let log = || fs::read_to_string(&path).unwrap_or_default();
    assert!(log().contains("waiting to be initialised"), "{}", log());
    assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777 & !0o640, 0);
    assert_eq!(daemon.log(), "", "the daemon still logs to standard error");
    fs::rename(&path, &old).unwrap();
    daemon.signal(Signal::HUP);
    eventually("the daemon opens a new file", async || if path.exists() { Ok(()) } else { Err("there is no file") })
        .await;
    daemon.bootstrap().await;
    eventually("the log continues in the new file", async || {
        let log = log();
        if log.contains("c1") { Ok(()) } else { Err(log) }
    })
    .await;
    let before = fs::read_to_string(&old).unwrap();
    assert!(before.contains("waiting to be initialised") && !before.contains("bootstrapped"), "{before}");
    assert!(daemon.stop().await.success());
}

#[tokio::test]
async fn a_daemon_does_not_start_without_its_log_file() {
    let mut daemon = Daemon::new("c1");
    daemon.arguments(["--log-file", "/nowhere/at/all/log"]);
    let output = daemon.command().stderr(Stdio::piped()).output().unwrap();
    let said = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(1), "{said}");
    assert!(said.contains("/nowhere/at/all/log"), "{said}");
}
