//! Cluster events, which have the same sequence numbers on all members.

use std::time::Duration;

use cluster_tests::{Daemon, TestCluster, eventually, microctl};
use microcluster_client::{ClusterEvent, EventKind};

async fn newest(daemon: &Daemon) -> Vec<ClusterEvent> {
    daemon.client().newest_events(1_000).await.unwrap()
}

/// The numbers of the events of this kind about this member.
fn numbers(events: &[ClusterEvent], kind: EventKind, member: &str) -> Vec<i64> {
    let found = events.iter().filter(|event| event.kind == kind && event.member.as_deref() == Some(member));
    found.map(|event| event.number).collect()
}

#[tokio::test]
async fn members_that_come_and_go_are_events() {
    let mut cluster = TestCluster::start(3).await;
    let leader = cluster.leader().await;
    let name = |cluster: &TestCluster, index: usize| cluster.members[index].name().to_string();
    let lost = (leader + 1) % 3;
    let (lost_name, leader_name) = (name(&cluster, lost), name(&cluster, leader));
    let begun = newest(&cluster.members[leader]).await;
    for member in ["c1", "c2", "c3"] {
        assert_eq!(numbers(&begun, EventKind::MemberJoined, member).len(), 1, "{begun:#?}");
    }
    assert_eq!(numbers(&begun, EventKind::Leader, &leader_name).len(), 1, "{begun:#?}");
    let last = begun.last().unwrap().number;
    let witness = &cluster.members[(leader + 2) % 3];
    let mut followed = witness.client().follow_events(Some(last)).await.unwrap();

    cluster.members[lost].kill();
    let event = tokio::time::timeout(Duration::from_mins(1), followed.next()).await.unwrap().unwrap();
    assert_eq!(
        (event.kind, event.member.as_deref(), event.number),
        (EventKind::MemberSilent, Some(&*lost_name), last + 1)
    );
    cluster.members[lost].start_again().await;
    // The leader may replace the silent voter meanwhile.
    eventually("the member is back", async || {
        let events = newest(&cluster.members[leader]).await;
        if numbers(&events, EventKind::MemberBack, &lost_name).is_empty() { Err(format!("{events:?}")) } else { Ok(()) }
    })
    .await;
    cluster.members[leader].remove(cluster.members[lost].name()).await;
    let events = newest(&cluster.members[leader]).await;
    assert_eq!(numbers(&events, EventKind::MemberLeft, &lost_name).len(), 1, "{events:#?}");
    assert!(events.windows(2).all(|pair| pair[1].number == pair[0].number + 1), "{events:#?}");
    let text = microctl(&cluster.members[leader], &["events", "-f", "compact"]).await.done();
    assert!(text.contains(&format!("{lost_name} was removed")), "{text}");
}

#[tokio::test]
async fn the_events_say_why_another_member_leads() {
    let mut cluster = TestCluster::start(3).await;
    let leader = cluster.leader().await;
    let name = cluster.members[leader].name().to_string();
    let begun = eventually("the leader has its event", async || {
        let events = newest(&cluster.members[leader]).await;
        if numbers(&events, EventKind::Leader, &name).is_empty() { Err(format!("{events:?}")) } else { Ok(events) }
    })
    .await;
    assert!(begun.iter().all(|event| event.kind != EventKind::Schema), "a new cluster had no upgrade: {begun:#?}");

    cluster.members[leader].kill();
    let mut followed = cluster.any().client().follow_events(Some(begun.last().unwrap().number)).await.unwrap();
    let mut events = Vec::new();
    while events.last().is_none_or(|event: &ClusterEvent| event.kind != EventKind::Leader) {
        events.push(tokio::time::timeout(Duration::from_mins(1), followed.next()).await.unwrap().unwrap());
    }
    assert_eq!(numbers(&events, EventKind::MemberSilent, &name).len(), 1, "{events:#?}");
}
