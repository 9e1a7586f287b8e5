//! `cluster upgrade --wait` stops a rollout at the first member whose application does not work.

use cluster_tests::evolving::Release;
use cluster_tests::{Daemon, Finished, TestCluster, eventually, microctl};

use super::assert_has;

const SCRIPTS: [&str; 2] = ["CREATE TABLE t (a)", "CREATE TABLE tags (a)"];

fn old() -> Release {
    Release::of(&SCRIPTS[..1])
}

fn new(serves_older_schemas: bool) -> Release {
    Release { version: 1, serves_older_schemas, ..Release::of(&SCRIPTS) }
}

fn install(daemon: &mut Daemon, release: &Release, service: &str) {
    release.install(daemon);
    daemon.add_arguments(["--service", service]);
}

async fn old_cluster() -> TestCluster {
    let mut daemons = ["c1", "c2", "c3"].map(Daemon::new);
    daemons.iter_mut().for_each(|daemon| install(daemon, &old(), "works"));
    TestCluster::of(daemons.into()).await
}

async fn restart(daemon: &mut Daemon, release: &Release, service: &str) {
    assert!(daemon.stop().await.success());
    install(daemon, release, service);
    daemon.spawn();
}

async fn gate(daemon: &Daemon, wait: &str) -> Finished {
    microctl(daemon, &["cluster", "upgrade", "--wait", wait, "--require-quorum"]).await
}

/// Waits until the member reports the problem. The gate must stay closed while the member starts, too.
async fn assert_gate_names(daemon: &Daemon, problem: &str) {
    eventually(problem, async || {
        let error = gate(daemon, "500ms").await.failed();
        if error.contains(problem) && error.contains("--force") { Ok(()) } else { Err(error) }
    })
    .await;
    assert!(!daemon.client().upgrade_report().await.unwrap().is_settled);
}

#[tokio::test]
async fn a_broken_release_stops_at_one_member_and_rolls_back() {
    let mut cluster = old_cluster().await;
    for (service, problem) in [
        ("job-hangs", "The member job \"apply\" has not finished its first run"),
        ("job-fails", "The task \"member job apply\" is failing on c1: the resolver did not start"),
        ("task-fails", "The task \"member task format\" is failing on c1: cannot format disks"),
        ("check-fails", "The health check resolver is failing on c1: the resolver did not start"),
    ] {
        restart(&mut cluster.members[0], &new(true), service).await;
        assert_gate_names(&cluster.members[0], problem).await;
    }
    let forced = microctl(&cluster.members[0], &["cluster", "upgrade", "--wait", "50s", "--force"]).await.done();
    assert_has(&forced, &["Warning on c1: The health check", "Next: install the new version"]);

    restart(&mut cluster.members[0], &old(), "works").await;
    for member in &cluster.members {
        assert_has(&gate(member, "50s").await.done(), &["No upgrade is in progress"]);
    }
    cluster.members[0].sql("INSERT INTO t VALUES (1)").await;
    assert!(cluster.members[0].sql("SELECT 1 FROM sqlite_schema WHERE name = 'tags'").await.is_empty());
}

#[tokio::test]
async fn tasks_that_wait_for_the_migration_pass_as_untested() {
    let mut cluster = old_cluster().await;
    restart(&mut cluster.members[0], &new(true), "tasks-work").await;
    let untested = ["the member task \"format\" needs the new schema", "which `microctl status` checks: drain"];
    assert_has(&gate(&cluster.members[0], "50s").await.done(), &untested);

    restart(&mut cluster.members[1], &new(false), "check-fails").await;
    assert_has(&gate(&cluster.members[1], "50s").await.done(), &["its health checks do not count"]);
    let status = microctl(&cluster.members[1], &["status"]).await.stdout;
    assert!(status.contains("serves no requests") && !status.contains("The health check"), "{status}");

    restart(&mut cluster.members[2], &new(true), "works").await;
    microctl(&cluster.members[2], &["cluster", "upgrade", "--wait", "50s", "--check"]).await.done();
    let report = gate(&cluster.members[0], "50s").await.done();
    assert!(!report.contains("format"), "{report}");
}

#[tokio::test]
async fn the_gate_names_what_it_cannot_test_and_tests_it_after_the_migration() {
    let mut cluster = old_cluster().await;
    restart(&mut cluster.members[0], &new(false), "job-fails").await;
    assert_has(&gate(&cluster.members[0], "50s").await.done(), &["Untested on c1", "its jobs and tasks have not run"]);

    restart(&mut cluster.members[1], &new(true), "fails-on-new-schema").await;
    let declared = &cluster.members[1];
    assert_has(&gate(declared, "50s").await.done(), &["Untested on c2: the member job \"apply\" needs the new schema"]);
    let tasks = declared.status().await.unwrap().tasks;
    assert!(!tasks.get("member job apply").is_some_and(|task| task.is_failing), "{tasks:?}");

    restart(&mut cluster.members[2], &new(true), "works").await;
    microctl(&cluster.members[2], &["cluster", "upgrade", "--wait", "50s", "--check"]).await.done();
    for member in &cluster.members[..2] {
        eventually("the job runs after the migration", async || {
            let report = member.client().upgrade_report().await.map_err(|error| error.to_string())?;
            let problems = report.application_problems.join(", ");
            if problems.contains("member job apply\" is failing") { Ok(()) } else { Err(problems) }
        })
        .await;
    }
    assert_gate_names(&cluster.members[1], "The health check resolver is failing").await;
}
