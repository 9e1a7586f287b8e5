//! Runs the handbook's reload and rolling restart with programs that are slow, fail or hang.

mod reload;
mod rolling_restart;

use std::fs;
use std::path::Path;
use std::time::Duration;

use microcluster::db::Consistency;
use microcluster::testing::{Cluster, Member, eventually};

use super::jobs::{status, transfer_jobs};
use super::member_jobs::{DEADLINE, NEVER, add, read, reports, statuses};

const RELOAD: &str = "cat hosts.conf >> loaded";

#[test]
fn the_handbook_shows_these_recipes() {
    for (page, recipe) in [
        (include_str!("../../../doc/jobs.md"), include_str!("job_recipes/reload.rs")),
        (include_str!("../../../doc/patterns.md"), "#include ../tests/tests/sdk/job_recipes/rolling_restart.rs"),
    ] {
        assert!(page.contains(recipe), "the handbook lacks:\n{recipe}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_reload_is_repeated_and_a_successful_one_is_not() {
    let mut cluster = Cluster::start(1, |builder| reload::application(builder, NEVER)).await;
    let member = cluster.member_mut(0);
    for (host, restarts, loaded) in [("a", false, "a"), ("b", true, "aa\nb")] {
        install(member, "reload.sh", "exit 1");
        add(member, host).await;
        assert_eq!(statuses(member, "hosts", DEADLINE).await, [500]);
        if restarts {
            member.kill();
        }
        install(member, "reload.sh", RELOAD);
        if restarts {
            member.start().await;
        }
        has_content(&member.dir().join("loaded"), loaded).await;
        member.app().sql("UPDATE hosts SET name = name").await.unwrap();
        assert_eq!(statuses(member, "hosts", DEADLINE).await, [200]);
        assert_eq!(read(member, "loaded"), loaded);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hung_reload_is_killed_and_repeated() {
    let timeout = Duration::from_secs(1);
    let cluster = Cluster::start(1, move |builder| reload::application(builder.hook_timeout(timeout), timeout)).await;
    let member = cluster.member(0);
    install(member, "reload.sh", "echo $$ >> pids; exec sleep 300");
    add(member, "a").await;
    reports(member, "member job hosts", "it was stopped").await;
    let pid = eventually("a reload hangs", async || read(member, "pids").lines().next().unwrap_or("").parse::<u32>());
    let command_line = format!("/proc/{}/cmdline", pid.await);
    install(member, "reload.sh", "cp hosts.conf loaded");
    has_content(&member.dir().join("loaded"), "a").await;
    has_content(Path::new(&command_line), "").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rolling_restart_survives_a_failover_in_a_slow_step_and_a_failing_step() {
    let cluster = Cluster::start(3, rolling_restart::application).await;
    let journal = cluster.member(0).dir().join("journal");
    let slow = "while [ -e restart.sh ] && [ ! -e healthy ]; do sleep 0.05; done";
    for (member, step) in cluster.members().zip([slow, "test -e healthy || exit 1", "true"]) {
        let script = format!("exec >> {}; {step}; echo {}", journal.display(), member.name());
        install(member, "restart.sh", &format!("echo >> starts; {script}"));
    }
    cluster.member(0).app().sql("INSERT INTO restarts (member) VALUES ('n1'), ('n2'), ('n3')").await.unwrap();
    has_content(&cluster.member(0).dir().join("starts"), "\n").await;
    transfer_jobs(&cluster, "rolling-restart").await;
    install(cluster.member(0), "healthy", "");
    eventually("the status shows the failing step", async || {
        let error = status(cluster.member(0), "rolling-restart").await.and_then(|job| job.error).unwrap_or_default();
        if error.contains("the restart on n2 failed") { Ok(()) } else { Err(error) }
    })
    .await;
    assert_eq!(read(cluster.member(0), "journal"), "n1\n");
    install(cluster.member(1), "healthy", "");
    has_no_steps(cluster.member(0)).await;
    assert_eq!(read(cluster.member(0), "journal"), "n1\nn2\nn3\n");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "waits for 35 s"]
async fn a_restart_may_exceed_the_default_timeout_of_the_client() {
    let cluster = Cluster::start(1, rolling_restart::application).await;
    let member = cluster.member(0);
    install(member, "restart.sh", "echo >> starts; sleep 35");
    member.app().sql("INSERT INTO restarts (member) VALUES ('n1')").await.unwrap();
    has_no_steps(member).await;
    assert_eq!(read(member, "starts"), "\n");
    assert_eq!(status(member, "rolling-restart").await.unwrap().ended_at, None, "the task has failed");
}

/// Replaces a file atomically, because an empty script would succeed.
fn install(member: &Member, file: &str, text: &str) {
    let draft = member.dir().join("draft");
    fs::write(&draft, text).unwrap();
    fs::rename(draft, member.dir().join(file)).unwrap();
}

async fn has_content(file: &Path, expected: &str) {
    eventually(&format!("{} has {expected:?}", file.display()), async || {
        let text = fs::read_to_string(file).unwrap_or_default();
        if text == expected { Ok(()) } else { Err(text) }
    })
    .await;
}

async fn has_no_steps(member: &Member) {
    let database = member.state().database().unwrap();
    eventually("all steps are done", async || {
        match database.query_as::<String>(Consistency::Linearizable, "SELECT member FROM restarts", ()).await {
            Ok(steps) if steps.is_empty() => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })
    .await;
}
