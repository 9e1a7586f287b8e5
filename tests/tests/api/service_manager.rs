//! What a service manager sees of a daemon: notifications, errors, variables and its exit. `packaging/systemd/rehearse`
//! runs systemd itself.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::process::{Command, Stdio};
use std::time::Instant;

use cluster_tests::{DEADLINE, Daemon, TestCluster, binary, eventually, microctl};
use rustix::process::Signal;
use tokio::net::UnixDatagram;

/// The socket on which systemd receives notifications.
struct Notifications(UnixDatagram, tempfile::TempDir);

impl Notifications {
    fn of(daemon: &mut Daemon) -> Notifications {
        let dir = tempfile::tempdir().unwrap();
        let notifications = Notifications(UnixDatagram::bind(dir.path().join("notify")).unwrap(), dir);
        daemon.environment("NOTIFY_SOCKET", notifications.1.path().join("notify").to_str().unwrap());
        daemon.environment("WATCHDOG_USEC", "400000");
        notifications
    }

    async fn wait_for(&self, expected: &str) {
        let received = async {
            let (mut buffer, mut length) = ([0u8; 64], 0usize);
            while &buffer[..length] != expected.as_bytes() {
                length = self.0.recv(&mut buffer).await.unwrap();
            }
        };
        tokio::time::timeout(DEADLINE, received).await.expect(expected);
    }
}

fn service_daemon() -> Daemon {
    let mut daemon = Daemon::new("c1");
    daemon.run_program(binary("service-daemon"));
    daemon
}

#[tokio::test]
async fn a_member_without_a_quorum_is_ready_and_feeds_the_watchdog_until_it_stops() {
    let mut cluster = TestCluster::of(["c1", "c2", "c3"].map(Daemon::new).into()).await;
    cluster.members.iter_mut().for_each(Daemon::kill);
    let daemon = &mut cluster.members[0];
    let notifications = Notifications::of(daemon);
    daemon.spawn();
    for expected in ["READY=1", "WATCHDOG=1", "WATCHDOG=1", "WATCHDOG=1"] {
        notifications.wait_for(expected).await;
    }
    assert!(!daemon.status().await.unwrap().quorum);
    daemon.signal(Signal::TERM);
    notifications.wait_for("STOPPING=1").await;
    notifications.wait_for("WATCHDOG_USEC=0").await;
    assert!(daemon.ended().await.success());
}

#[tokio::test]
async fn the_readiness_waits_for_the_first_attempt_of_an_unattended_bootstrap() {
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    for is_taken in [false, true] {
        let (mut daemon, file) = (Daemon::new("c1"), tempfile::NamedTempFile::new().unwrap());
        let address = if is_taken { taken.local_addr().unwrap().to_string() } else { daemon.address().to_string() };
        fs::write(&file, format!("name: c1\naddress: {address}\n")).unwrap();
        daemon.arguments(["--bootstrap", file.path().to_str().unwrap()]);
        let notifications = Notifications::of(&mut daemon);
        daemon.spawn();
        let is_member = async || daemon.client().status().await.unwrap().address.is_some();
        let notified = async {
            notifications.wait_for("READY=1").await;
            is_member().await
        };
        let ready = async {
            // Without a pause, because the attempt starts a moment after the daemon.
            let started_at = Instant::now();
            while daemon.client().ready().await.is_err() {
                assert!(started_at.elapsed() < DEADLINE, "{}", daemon.log());
                tokio::task::yield_now().await;
            }
            is_member().await
        };
        assert_eq!(tokio::join!(notified, ready), (!is_taken, !is_taken));
    }
}

#[tokio::test]
async fn an_embedded_daemon_notifies_before_its_database_is_usable() {
    let mut daemon = service_daemon();
    let notifications = Notifications::of(&mut daemon);
    daemon.arguments(["--embedded"]);
    daemon.spawn();
    notifications.wait_for("READY=1").await;
    notifications.wait_for("WATCHDOG=1").await;
    daemon.is_uninitialised().await.unwrap();
}

#[tokio::test]
async fn an_embedded_daemon_reports_its_stop_only_if_it_was_asked_to_notify() {
    for is_asked in [true, false] {
        let mut daemon = service_daemon();
        let notifications = Notifications::of(&mut daemon);
        daemon.arguments(["--embedded", "--no-notifications"].into_iter().take(if is_asked { 1 } else { 2 }));
        daemon.start_again().await;
        daemon.bootstrap().await;
        let stop = async {
            microctl(&daemon, &["shutdown"]).await.done();
        };
        if is_asked {
            tokio::join!(stop, notifications.wait_for("STOPPING=1"));
            continue;
        }
        stop.await;
        assert!(daemon.ended().await.success());
        let socket = notifications.0.into_std().unwrap();
        let mut buffer = [0; 64];
        let received = socket.recv(&mut buffer).map(|length| String::from_utf8_lossy(&buffer[..length]));
        assert_eq!(received.unwrap_err().kind(), std::io::ErrorKind::WouldBlock);
    }
}

#[tokio::test]
async fn the_exit_waits_for_the_blocking_work_of_the_application_and_says_so() {
    let mut daemon = service_daemon();
    daemon.start_again().await;
    daemon.bootstrap().await;
    microctl(&daemon, &["query", "-X", "POST", "/1.0/closure"]).await.done();
    daemon.signal(Signal::TERM);
    eventually("the log names the work", async || {
        let log = daemon.log();
        if log.contains("the exit waits for the application's blocking work") { Ok(()) } else { Err(log) }
    })
    .await;
    let release = daemon.dir().join("release");
    fs::write(&release, "").unwrap();
    assert!(daemon.ended().await.success());
    assert!(!release.exists(), "the closure was cut off");
}

#[tokio::test]
async fn a_signal_during_the_start_waits_for_post_stop() {
    let mut daemon = service_daemon();
    daemon.arguments(["--stall-start"]);
    daemon.spawn();
    eventually("pre_start runs", async || fs::metadata(daemon.dir().join("started"))).await;
    assert!(daemon.stop().await.success());
    assert!(daemon.dir().join("flushed").exists(), "{}", daemon.log());
}

#[test]
fn the_reason_for_a_failed_start_has_the_priority_of_an_error_in_the_journal() {
    let failures = [["--audit-log", "/proc/missing/a"], ["--log-file", "/proc/missing/a"], ["--voters", "many"]];
    for (arguments, variable) in failures.into_iter().flat_map(|it| [(it, "format"), (it, "stream"), (it, "")]) {
        let (mut daemon, journal) = (Daemon::new("c1"), tempfile::NamedTempFile::new().unwrap());
        let file = journal.as_file().metadata().unwrap();
        match variable {
            "format" => daemon.environment("MICROCLUSTERD_LOG_FORMAT", "journald"),
            "stream" => daemon.environment("JOURNAL_STREAM", &format!("{}:{}", file.dev(), file.ino())),
            _ => daemon.environment("JOURNAL_STREAM", "1:1"),
        }
        daemon.arguments(arguments);
        assert!(!daemon.command().stderr(journal.reopen().unwrap()).status().unwrap().success());
        let log = fs::read_to_string(journal.path()).unwrap();
        let reason = log.lines().find(|line| line.contains(arguments[1])).expect(&log);
        assert_eq!(reason.starts_with("<3>"), !variable.is_empty(), "{variable}: {log}");
    }
}

#[tokio::test]
async fn the_example_daemons_read_the_variables_of_a_unit_and_reject_misspelt_ones() {
    for name in ["booking", "extendedd", "hypercloudd", "inventoryd", "kvd", "minik8sd"] {
        let dir = tempfile::tempdir().unwrap();
        let (state, log) = (dir.path().join("state"), dir.path().join("log"));
        let mut command = Command::new(binary(name));
        command.env("MICROCLUSTERD_STATE_DIR", &state).env("MICROCLUSTERD_BACKUP_DIR", "");
        // The start then fails after it has created the state directory, and before it listens on a default port.
        command.env("MICROCLUSTERD_BACKUP_DIRECTORY", "/backup");
        command.stdin(Stdio::null()).stderr(File::create(&log).unwrap());
        let ended = tokio::process::Command::from(command).kill_on_drop(true).status();
        let status = tokio::time::timeout(DEADLINE, ended).await.unwrap().unwrap();
        let log = fs::read_to_string(log).unwrap();
        assert!(status.code() == Some(1) && state.is_dir(), "{name}: {log}");
        assert!(log.contains("MICROCLUSTERD_BACKUP_DIRECTORY is unknown"), "{name}: {log}");
    }
}

#[tokio::test]
async fn a_member_starts_without_a_rejected_variable_and_fails_the_status_check() {
    for (variable, value, reason) in [
        ("MICROCLUSTER_BACKUP_DIR", "/backup", "MICROCLUSTER_BACKUP_DIR is unknown"),
        ("MICROCLUSTERD_HRANA", "flase", "MICROCLUSTERD_HRANA is \"flase\", so it is ignored"),
    ] {
        let mut daemon = Daemon::new("c1");
        daemon.environment(variable, value);
        let log = daemon.fail_to_start().await;
        assert!(log.contains(reason), "{log}");

        daemon.environment(variable, "");
        daemon.start_again().await;
        daemon.bootstrap().await;
        daemon.kill();
        daemon.environment(variable, value);
        daemon.start_again().await;
        assert_eq!(daemon.sql("SELECT 1").await, [[1]]);
        let status = microctl(&daemon, &["status", "--check"]).await;
        assert!(status.code == Some(1) && status.stdout.contains(reason), "{status:?}");
        let hrana = daemon.client().query_raw(http::Method::GET, "/v3", Vec::new()).await.unwrap();
        assert_eq!(hrana.status(), 404);
    }
}
