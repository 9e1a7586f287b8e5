//! A member task runs on every member, without a timeout, and restarts after a failure.

use std::fs;
use std::time::Duration;

use microcluster::testing::{Cluster, Member, address_free, eventually};
use microcluster::{Builder, Error, Module, Result, State};

use super::member_jobs::{DEADLINE, read, reports, statuses};

fn note(state: &State, file: &str, event: &str) -> Result<()> {
    let path = state.state_dir().join(file);
    Ok(fs::write(&path, fs::read_to_string(&path).unwrap_or_default() + event)?)
}

/// Fails once, panics once, and then runs until it is cancelled.
async fn work(state: State) -> Result<()> {
    note(&state, "journal", "start ")?;
    match fs::read_to_string(state.state_dir().join("journal"))?.matches("start").count() {
        1 => return Err(Error::internal("the first run fails")),
        2 => panic!("the second run panics"),
        _ => state.cancelled().await,
    }
    // The shutdown has to wait for this.
    tokio::time::sleep(Duration::from_millis(50)).await;
    note(&state, "journal", "cancelled ")
}

async fn has_journal(member: &Member, expected: &str) {
    eventually(expected, async || Some(read(member, "journal")).filter(|it| it == expected).ok_or("not yet")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_task_is_supervised_on_every_member() {
    let describe = |builder: Builder| {
        let once = Module::new("m").member_task("once", async |state| note(&state, "once", "start "));
        // The task outlives this timeout, which would stop a member job.
        builder.hook_timeout(Duration::from_secs(3)).member_task("worker", work).module(once)
    };
    let mut cluster = Cluster::start(2, describe).await;
    for member in cluster.members() {
        reports(member, "member task worker", "it panicked: the second run panics").await;
    }
    assert!(cluster.member(1).client().daemon_status().await.unwrap().tasks["member task worker"].is_failing);
    assert_eq!(statuses(cluster.member(0), "worker", DEADLINE).await, [404; 2]);
    for member in cluster.members() {
        eventually("the task counts as recovered", async || {
            let tasks = member.client().daemon_status().await.unwrap().tasks;
            tasks.values().all(|task| !task.is_failing).then_some(()).ok_or(format!("{tasks:?}"))
        })
        .await;
        assert_eq!([read(member, "journal"), read(member, "once")], ["start start start ", "start "]);
    }

    cluster.member(1).client().set_address(address_free()).await.unwrap();
    eventually("the task starts again", async || {
        (read(cluster.member(1), "journal").matches("start").count() == 4).then_some(()).ok_or("not yet")
    })
    .await;
    cluster.member_mut(0).stop().await;
    has_journal(cluster.member(0), "start start start cancelled ").await;
}
