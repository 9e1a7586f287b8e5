//! The daemon's log: its file, log rotation, and a destination that blocks.

use std::fs;
use std::io::{BufRead, BufReader, PipeReader, Write};
use std::os::unix::fs::PermissionsExt;
use std::process::{Child, Stdio};

use cluster_tests::{Daemon, Fixtures, eventually};
use microcluster_client::LogLevels;
use rustix::process::{Pid, Signal, kill_process};

#[tokio::test]
async fn hup_opens_a_new_log_file_after_a_rotation() {
    let dir = tempfile::tempdir().unwrap();
    let (path, old) = (dir.path().join("log"), dir.path().join("log.1"));
    let mut daemon = Daemon::new("c1");
    daemon.arguments(["--log-file", path.to_str().unwrap()]);
    daemon.start_again().await;
    daemon.wait_for_log();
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

#[tokio::test]
async fn a_blocked_log_stops_nothing_and_its_lost_lines_are_counted() {
    let daemon = Daemon::new("c1");
    let (mut process, stderr) = Blocked::start(&daemon);
    eventually("the daemon starts", async || daemon.client().ready().await).await;
    daemon.bootstrap().await;
    let metrics = daemon.client().metrics().await.unwrap();
    // Both counters exist before their first event. On a busy machine, a write of the bootstrap can be slow.
    for sample in ["log_lines_dropped_total 0.0\n", "slow_writes_total "] {
        assert!(metrics.contains(&format!("\nmicrocluster_{sample}")), "{sample} is missing: {metrics}");
    }
    // The level is logged, so each of these requests adds a long line.
    let levels = LogLevels::new(format!("info,openraft=off,{}=off", "x".repeat(40_000)));
    for _ in 0..40 {
        daemon.client().set_log_levels(&levels).await.unwrap();
    }
    daemon.sql("CREATE TABLE t (v)").await;
    let metrics = daemon.client().metrics().await.unwrap();
    let dropped = metrics.lines().find_map(|line| line.strip_prefix("microcluster_log_lines_dropped_total "));
    assert!(dropped.unwrap().parse::<f64>().unwrap() > 0.0, "{metrics}");

    let (sender, receiver) = std::sync::mpsc::channel();
    std::thread::spawn(move || BufReader::new(stderr).lines().try_for_each(|line| sender.send(line.unwrap())));
    // Before the stop, because an exiting daemon waits only briefly for its log.
    eventually("the loss is logged", async || {
        receiver.try_iter().find(|line| line.contains("dropped log lines")).ok_or("no such line")
    })
    .await;
    assert_eq!(process.stop().await, Some(0));
    let lines: Vec<String> = receiver.iter().collect();
    assert!(lines.iter().any(|line| line.ends_with(" stopped")), "{lines:#?}");
}

#[tokio::test]
async fn a_daemon_exits_although_its_log_is_blocked() {
    let daemon = Daemon::new("c1");
    let (mut process, _stderr) = Blocked::start(&daemon);
    eventually("the daemon starts", async || daemon.client().ready().await).await;
    // The state directory is locked, so this one exits with an error message.
    let (mut second, _second_stderr) = Blocked::start(&daemon);
    assert_eq!(second.exit_code().await, Some(1));
    assert_eq!(process.stop().await, Some(0));
}

/// A daemon whose standard error is a full pipe. Dropping this kills it.
struct Blocked(Child);

impl Blocked {
    fn start(daemon: &Daemon) -> (Blocked, PipeReader) {
        let (reader, mut writer) = std::io::pipe().unwrap();
        rustix::io::ioctl_fionbio(&writer, true).unwrap();
        while writer.write(&[b'\n'; 4096]).is_ok() {}
        rustix::io::ioctl_fionbio(&writer, false).unwrap();
        (Blocked(daemon.command().stderr(writer).spawn().unwrap()), reader)
    }

    async fn stop(&mut self) -> Option<i32> {
        kill_process(Pid::from_child(&self.0), Signal::TERM).unwrap();
        self.exit_code().await
    }

    async fn exit_code(&mut self) -> Option<i32> {
        eventually("the daemon exits", async || self.0.try_wait().unwrap().ok_or("it runs")).await.code()
    }
}

impl Drop for Blocked {
    fn drop(&mut self) {
        self.0.kill().ok();
        self.0.wait().ok();
    }
}

#[tokio::test]
async fn a_mistyped_variable_neither_reverses_a_switch_nor_silences_the_log() {
    for (hrana, is_on) in [("false # not yet", false), ("Disabled", false), ("yes # now", true)] {
        let mut daemon = Daemon::new("c1");
        daemon.environment("MICROCLUSTERD_HRANA", hrana);
        daemon.environment("MICROCLUSTERD_LOG", "warning # quiet");
        daemon.start_again().await;
        daemon.bootstrap().await;
        let response = daemon.tls_client(&daemon.trust()).query_raw(http::Method::GET, "/v3", "").await.unwrap();
        assert_eq!(response.status() == 200, is_on, "{hrana}");
        daemon.stop().await;
        let log = daemon.log();
        assert!(log.contains("is not a log level"), "{log}");
        assert!(!log.contains("MICROCLUSTERD_HRANA"), "{log}");
    }
}

#[tokio::test]
async fn the_log_names_a_dropped_handler() {
    let mut daemon = Daemon::new("c1");
    daemon.run_program(env!("CARGO_BIN_EXE_transaction-daemon"));
    daemon.arguments(["--orders"]);
    daemon.start_again().await;
    daemon.bootstrap().await;
    let client = daemon.client();
    let has_started = async || client.query::<u32>(http::Method::GET, "/target/polls", ()).await.unwrap() > 0;
    let endless = client.query::<()>(http::Method::POST, "/target/poll", ());
    assert!(cluster_tests::until(endless, has_started).await.is_none());
    assert!(daemon.stop().await.success());
    let log = daemon.log();
    let dropped = log.lines().filter(|line| line.contains("was dropped") && line.contains("/target/poll"));
    assert_eq!(dropped.count(), 1, "{log}");
}
