//! Presence tracking across leader changes.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use microcluster::db::Consistency;
use microcluster::testing::{Cluster, eventually};
use microcluster::{Builder, Result, State};

const PERIOD: Duration = Duration::from_secs(4);

async fn absent(state: State, name: String) -> Result<()> {
    state.database()?.execute("INSERT INTO absent VALUES (?1)", (name,)).await?;
    Ok(())
}

fn product(builder: Builder) -> Builder {
    // Nothing but beats, so that the log shows what these write.
    let builder = builder.heartbeat_interval(Duration::from_hours(1));
    builder.schema(["CREATE TABLE absent (name TEXT)"]).on_absent("agents", absent)
}

/// Beats as an agent does that knows all members.
async fn beat(states: &[State], name: &str) {
    for state in states {
        if state.presence("agents").beat(name, PERIOD).await.is_ok() {
            return;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn names_that_beat_stay_present_when_the_leader_dies() {
    let mut cluster = Cluster::start(3, product).await;
    let leader = cluster.leader().await;
    let others = [(leader + 1) % 3, (leader + 2) % 3].map(|place| cluster.member(place).state().clone());
    let at_leader = cluster.member(leader).state().clone();
    at_leader.presence("agents").beat("silent", PERIOD).await.unwrap();
    // The memory of its beats dies with the leader.
    at_leader.presence("agents").beat("moved", PERIOD).await.unwrap();
    others[0].presence("agents").beat("loyal", PERIOD).await.unwrap();
    drop(at_leader);
    let agents = tokio::spawn({
        let others = others.clone();
        async move {
            loop {
                beat(&others, "moved").await;
                beat(&others, "loyal").await;
                tokio::time::sleep(Duration::from_millis(300)).await;
            }
        }
    });
    cluster.member_mut(leader).kill();
    let shown = async || others[1].presence("agents").list().await.unwrap();
    // This replica may not have the first beat of the last one yet.
    eventually("all are present right after the crash", async || match shown().await {
        names if names == ["loyal", "moved", "silent"] => Ok(()),
        names => Err(format!("{names:?}")),
    })
    .await;
    let gone = async |expected: &[&str]| {
        eventually(&format!("{expected:?} are absent"), async || {
            let db = others[0].database().unwrap();
            let rows = db.query(Consistency::Local, "SELECT name FROM absent", (), |row| row.get::<_, String>(0));
            let names = rows.await.unwrap();
            if names == expected { Ok(()) } else { Err(format!("{names:?}")) }
        })
        .await;
    };
    gone(&["silent"]).await;
    eventually("the others are present", async || match shown().await {
        names if names == ["loyal", "moved"] => Ok(()),
        names => Err(format!("{names:?}")),
    })
    .await;
    agents.abort();
}

#[tokio::test(flavor = "multi_thread")]
async fn an_absence_is_reported_again_after_a_beat_during_its_handler_or_after_a_stuck_call() {
    let (calls, mut called) = tokio::sync::mpsc::unbounded_channel();
    let count = Arc::new(AtomicUsize::new(0));
    let handler = move |state: State, name: String| {
        let number = count.fetch_add(1, Ordering::Relaxed);
        calls.send(number).unwrap();
        async move {
            match number {
                0 => state.presence("agents").beat(&name, Duration::from_secs(1)).await,
                1 => std::future::pending().await,
                _ => Ok(()),
            }
        }
    };
    let describe = move |builder: Builder| builder.hook_timeout(PERIOD / 2).on_absent("agents", handler.clone());
    let cluster = Cluster::start(1, describe).await;
    let agents = cluster.member(0).state().presence("agents");
    agents.beat("a", Duration::from_secs(1)).await.unwrap();
    for number in 0..3 {
        assert_eq!(tokio::time::timeout(Duration::from_mins(1), called.recv()).await, Ok(Some(number)));
    }
    eventually("the name is removed", async || agents.list().await.unwrap().pop().map_or(Ok(()), Err)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_first_beat_is_in_the_log() {
    let cluster = Cluster::start(2, product).await;
    let follower = cluster.member(1 - cluster.leader().await).state();
    let agents = follower.presence("agents");
    eventually("beats write nothing", async || {
        agents.beat("a", Duration::from_mins(1)).await.map_err(|e| e.to_string())?;
        let index = || follower.database().unwrap().status().last_log_index;
        let before = index();
        for _ in 0..100 {
            agents.beat("a", Duration::from_mins(1)).await.unwrap();
        }
        if index() == before { Ok(()) } else { Err(format!("{before} {}", index())) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_beat_is_rejected_with_its_cause() {
    let cluster = Cluster::start(1, product).await;
    let state = cluster.member(0).state();
    for (group, name, period, code, expected) in [
        ("agents", "", PERIOD, 400, "1 to 255 bytes"),
        ("agents", &*"x".repeat(256), PERIOD, 400, "this one has 256"),
        ("agents", "a", Duration::from_millis(10), 400, "use 1s to 24 hours"),
        ("agent", "a", PERIOD, 500, "declare it with Builder::on_absent"),
    ] {
        let rejected = state.presence(group).beat(name, period).await.unwrap_err();
        assert_eq!(rejected.status(), code);
        assert!(rejected.message().contains(expected), "{rejected}");
    }
}
