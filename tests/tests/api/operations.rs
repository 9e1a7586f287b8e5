//! What an operator sees of long requests, and how `microctl query` recovers a lost response.

use std::fs;
use std::process::Stdio;

use cluster_tests::keyed_orders::EffectJournal;
use cluster_tests::{TestCluster, eventually, finished, microctl, microctl_command, on_terminal, status_says};
use http::Method;
use rustix::process::{Pid, Signal, kill_process};
use tokio::process::Command;

/// A cluster whose handlers wait until the hold file is removed.
async fn start(names: &[&str]) -> (tempfile::TempDir, EffectJournal, TestCluster) {
    let directory = tempfile::tempdir().unwrap();
    let journal = EffectJournal(directory.path().join("journal"));
    fs::write(journal.hold_file(), "").unwrap();
    let daemons = names.iter().map(|name| journal.daemon(name, env!("CARGO_BIN_EXE_transaction-daemon")));
    let cluster = TestCluster::of(daemons.collect()).await;
    (directory, journal, cluster)
}

async fn started(journal: &EffectJournal, count: usize) {
    let has_started = async || (journal.read().matches("start").count() == count).then_some(()).ok_or(journal.read());
    eventually("the handlers start", has_started).await;
}

#[tokio::test]
async fn status_upgrade_removal_and_shutdown_name_long_requests() {
    let (_directory, journal, mut cluster) = start(&["c1", "c2"]).await;
    for client in cluster.members.iter().map(|member| member.client()) {
        tokio::spawn(async move { client.query::<i64>(Method::POST, "/target/untracked/1", 0).await });
    }
    started(&journal, 2).await;
    let first = &mut cluster.members[0];
    let request = "POST /target/untracked/{number} from the control socket, running on";
    let on_second = format!("{request} c2 for ");
    tokio::time::sleep(std::time::Duration::from_secs(9)).await;
    assert!(status_says(first, &on_second).await.starts_with("The cluster is healthy"));
    for view in [["status", "--details"], ["cluster", "upgrade"]] {
        let shown = microctl(first, &view).await.done();
        assert!(shown.contains(&on_second), "{shown}");
    }
    let removal = microctl(first, &["cluster", "remove", "c2"]).await;
    assert!(removal.stderr.contains(&format!("Warning: the removal interrupts {on_second}")), "{removal:?}");
    removal.done();
    first.stop().await;
    assert!(first.log().contains(&format!("the shutdown waits up to 500ms for {request} c1")), "{}", first.log());
}

#[tokio::test]
async fn query_draws_a_progress_bar_until_the_operation_is_cancelled() {
    let (directory, _, cluster) = start(&["c1"]).await;
    let (member, screen) = (cluster.any(), directory.path().join("screen"));
    let bar = r"[######--------------] a\u001b[2J: 3 of 10 (30%)";
    // The inner terminal is recorded while the command runs.
    let line = format!(r#"script -qefc '"$MICROCTL" query -X POST /target/wipes/a%1b%5b2J' '{}'"#, screen.display());
    let cancel = async {
        let has_bar = async || {
            let shown = fs::read_to_string(&screen).unwrap_or_default();
            if shown.contains(bar) { Ok(()) } else { Err(shown) }
        };
        eventually("the bar is drawn", has_bar).await;
        let listed = microctl(member, &["operations", "-f", "compact"]).await.done();
        assert!(listed.contains(r"running; a\u001b[2J: 3 of 10 (30%)"), "{listed}");
        let id = member.client().operations(None, 1).await.unwrap().operations[0].id.to_string();
        microctl(member, &["operations", "cancel", &id]).await.done();
    };
    let (query, ()) = tokio::join!(on_terminal(member, &line), cancel);
    assert!(query.code == Some(1) && query.stdout.contains("\r\x1b[KError: "), "the bar is erased: {query:?}");
    assert!(query.stdout.contains("the wipe was cancelled") && !query.stdout.contains("\x1b[2J"), "{query:?}");
    let listed = microctl(member, &["operations", "-f", "csv"]).await.done();
    assert!(listed.contains(",finished: 409; a") && listed.contains("(30%); cancellation requested"), "{listed}");

    let piped = microctl(member, &["query", "-X", "POST", "/target/wipes/b", "--timeout", "4s"]).await;
    let piped = piped.failed_after_warnings();
    assert!(piped.contains("`microctl operations cancel ID`") && !piped.contains("3 of 10"), "{piped}");
}

#[tokio::test]
async fn query_prints_the_command_that_fetches_a_lost_outcome() {
    let (_directory, journal, cluster) = start(&["c1"]).await;
    let member = cluster.any();
    let timed_out = microctl(member, &["query", "/target/tracked/1", "-d", " 0", "--timeout", "3s"]).await;
    let mut command = microctl_command();
    command.arg("--state-dir").arg(member.dir()).args(["query", "/target/exclusive/2", "-d", "0"]);
    let process = command.stderr(Stdio::piped()).spawn().unwrap();
    started(&journal, 2).await;
    kill_process(Pid::from_raw(process.id().unwrap().cast_signed()).unwrap(), Signal::INT).unwrap();
    let cancelled = String::from_utf8(process.wait_with_output().await.unwrap().stderr).unwrap();

    let listed = microctl(member, &["operations", "-f", "csv"]).await.done();
    assert_eq!(listed.matches(",running").count(), 2, "{listed}");
    microctl(member, &["operations", "abandon", listed.split(',').next().unwrap()]).await.done();
    assert!(microctl(member, &["operations", "--key", "other"]).await.failed().contains("has not started"));
    fs::remove_file(journal.hold_file()).unwrap();
    let follow = async |advice: &str| {
        let line = advice.lines().find(|line| line.contains("Idempotency-Key")).unwrap_or_else(|| panic!("{advice}"));
        finished(Command::new("sh").args(["-c", line])).await
    };
    assert_eq!(follow(&timed_out.stderr).await.done(), "1\n");
    let interrupted = follow(&cancelled).await.failed();
    assert!(interrupted.contains("interrupted on c1, because an admin abandoned it"), "{interrupted}");
    assert!(interrupted.contains("it ran on c1. This outcome is final"), "{interrupted}");
    assert_eq!(journal.read().matches("start").count(), 2);
    assert_eq!(microctl(member, &["query", "/target/untracked/3", "-d", "0"]).await.done(), "2\n");
}
