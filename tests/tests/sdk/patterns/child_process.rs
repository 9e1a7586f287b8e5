//! The service of `doc/patterns.md` runs for as long as its machine is a member, whatever the cluster's state.

use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use microcluster::client::ResetRequest;
use microcluster::testing::{Cluster, Member, eventually};
use rustix::process::{Pid, Signal, kill_process};

use super::{service, write};

const SCHEMA: [&str; 2] = ["CREATE TABLE hosts (name TEXT PRIMARY KEY) STRICT", "CREATE TABLE racks (name TEXT)"];
const SCRIPT: &str = "grep -q broken service.conf && exit 1; echo $$ $(cat service.conf) > loaded; exec sleep 300";

/// Returns a cluster whose services have loaded the host `a`, and the number of migrations for later starts.
async fn start(size: usize) -> (Cluster, Arc<AtomicUsize>) {
    let release = Arc::new(AtomicUsize::new(1));
    let migrations = release.clone();
    let cluster = Cluster::start(size, move |builder| {
        service::application(builder.schema(SCHEMA[..migrations.load(Ordering::SeqCst)].to_vec()))
    })
    .await;
    cluster.members().for_each(|member| fs::write(member.dir().join("service.sh"), SCRIPT).unwrap());
    write(cluster.member(0), "REPLACE INTO hosts VALUES ('a')").await;
    for member in cluster.members() {
        child_with(member, "a", None).await;
    }
    (cluster, release)
}

/// False for a zombie too.
fn is_running(pid: i32) -> bool {
    fs::read(format!("/proc/{pid}/cmdline")).is_ok_and(|command| !command.is_empty())
}

/// Waits for a child other than `former` that runs with this configuration, and returns its process ID.
async fn child_with(member: &Member, config: &str, former: Option<i32>) -> i32 {
    eventually("the service runs", async || {
        let loaded = fs::read_to_string(member.dir().join("loaded")).unwrap_or_default();
        let pid = loaded.strip_suffix(&format!(" {config}\n")).and_then(|pid| pid.parse::<i32>().ok());
        pid.filter(|pid| Some(*pid) != former && is_running(*pid)).ok_or(loaded)
    })
    .await
}

async fn ends(pid: i32) {
    eventually("the child ends", async || if is_running(pid) { Err(pid) } else { Ok(()) }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_service_starts_and_restarts_without_a_quorum() {
    let (mut cluster, _) = start(3).await;
    let first = child_with(cluster.member(0), "a", None).await;
    (0..3).for_each(|index| cluster.member_mut(index).kill());
    ends(first).await;
    let member = cluster.member_mut(0);
    member.start().await;
    let second = child_with(member, "a", Some(first)).await;
    kill_process(Pid::from_raw(second).unwrap(), Signal::KILL).unwrap();
    let third = child_with(member, "a", Some(second)).await;
    assert!(!member.client().status().await.unwrap().ready, "on_start has not waited for a quorum");
    member.stop().await;
    ends(third).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_service_runs_while_its_member_waits_for_an_upgrade() {
    let (mut cluster, release) = start(2).await;
    let first = child_with(cluster.member(1), "a", None).await;
    release.store(2, Ordering::SeqCst);
    cluster.member_mut(1).stop().await;
    cluster.member_mut(1).start().await;
    let second = child_with(cluster.member(1), "a", Some(first)).await;
    assert!(cluster.member(1).state().database().is_err(), "the member does not wait");

    cluster.member_mut(0).stop().await;
    cluster.member_mut(0).start().await;
    let client = cluster.member(1).client();
    eventually("the upgrade is complete", async || {
        let report = client.upgrade_report().await.map_err(|error| error.to_string())?;
        if report.is_complete && report.is_settled { Ok(()) } else { Err(format!("{report:?}")) }
    })
    .await;
    assert!(is_running(second), "the same configuration has restarted the service");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_that_does_not_start_fails_its_job_until_the_configuration_is_corrected() {
    let (cluster, _) = start(1).await;
    let member = cluster.member(0);
    write(member, "UPDATE hosts SET name = 'broken'").await;
    eventually("the gate names the service", async || {
        let report = member.client().upgrade_report().await.map_err(|error| error.to_string())?;
        let problems = report.application_problems.join(", ");
        if problems.contains("the service does not start") { Ok(()) } else { Err(problems) }
    })
    .await;
    write(member, "UPDATE hosts SET name = 'b'").await;
    child_with(member, "b", None).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_service_stops_on_the_member_that_leaves_and_on_no_other() {
    let (mut cluster, _) = start(3).await;
    let staying = child_with(cluster.member(0), "a", None).await;
    let removed = child_with(cluster.member(2), "a", None).await;
    cluster.member(0).client().remove_cluster_member(cluster.member(2).name(), false).await.unwrap();
    ends(removed).await;

    cluster.member_mut(1).stop().await;
    let app = cluster.member(1).app();
    eventually("the directory is free", async || app.reset(ResetRequest::default()).await).await;
    cluster.member_mut(1).start().await;
    for index in [1, 2] {
        let config = cluster.member(index).dir().join("service.conf");
        eventually("the configuration is deleted", async || if config.exists() { Err(index) } else { Ok(()) }).await;
    }
    assert!(is_running(staying));
}
