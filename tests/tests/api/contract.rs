//! Contract test for clients of the Go daemon: replays requests that were recorded against a Go daemon, and compares
//! the responses. `recorded-exchanges.jsonl` holds requests from clients and members. `recorded-clients.jsonl` holds
//! the requests that are new in version 3.1 of the Go CLI and client package.
//!
//! A successful response must have the recorded shape and values, and an error must have the recorded status.
//! `differences` lists the intended differences and their reasons. The test fails on an unlisted difference, and on a
//! listed difference that no longer exists.

mod differences;
mod exchange;
mod shape;

use std::collections::BTreeSet;

use cluster_tests::{Caller, Daemon, TestCluster};
use microcluster_client::Secret;

use self::differences::{CLIENT_DIFFERENCES, DIFFERENCES, Difference, Ours};
use self::exchange::{Exchange, World, recorded};

/// The table that the recorded cluster held.
const TABLE: &str = "CREATE TABLE kv (k TEXT PRIMARY KEY, v TEXT, n INTEGER, r REAL, b BLOB);
    INSERT INTO kv VALUES ('a', 'x', 1, 2.5, x'00ff41'), ('f', 'x', NULL, NULL, NULL), ('m1', NULL, NULL, NULL, NULL)";

#[tokio::test]
async fn recorded_requests_get_the_recorded_or_listed_responses() {
    let exchanges = recorded("recorded-exchanges.jsonl");
    assert_eq!(exchanges.len(), 186);
    let world = World { fresh: Daemon::start("fresh").await, cluster: TestCluster::start(3).await };
    world.cluster.members[0].sql(TABLE).await;
    let _: Secret = world.cluster.members[0].token(&"UPPER".parse().unwrap()).await;
    compare_all(&exchanges, &world, DIFFERENCES).await;
}

#[tokio::test]
async fn requests_of_the_newest_clients_get_the_recorded_or_listed_responses() {
    let exchanges = recorded("recorded-clients.jsonl");
    assert_eq!(exchanges.len(), 50);
    let world = World { fresh: Daemon::start("fresh").await, cluster: TestCluster::start(3).await };
    compare_all(&exchanges, &world, CLIENT_DIFFERENCES).await;
}

/// A Go daemon cannot become a member. The error must say so, and must not suggest another version of the Go daemon.
#[tokio::test]
async fn a_joining_go_daemon_is_rejected_as_another_program() {
    let cluster = TestCluster::start(1).await;
    let joins = |exchange: &&Exchange| exchange.is("member-to-member: POST /core/internal/cluster#200");
    let recorded = recorded("recorded-exchanges.jsonl");
    let message = recorded.iter().find(joins).unwrap().sent_by_a_go_daemon(&cluster).await.error(409);
    assert!(message.contains("a different implementation") && !message.contains("the same version"), "{message}");
    assert_eq!(cluster.members[0].member_names().await.unwrap(), ["c1"]);
}

/// Sends all requests and compares each response with the recorded one.
async fn compare_all(exchanges: &[Exchange], world: &World, differences: &[Difference]) {
    let mut wrong = Vec::new();
    let mut seen = BTreeSet::new();
    for exchange in exchanges {
        let found = exchange.difference(world).await;
        let listed = listed(exchange, differences);
        match (&found, listed) {
            (None, None) => {}
            (Some(found), Some((entry, ours))) if ours.is(found) => drop(seen.insert(entry)),
            (Some(found), Some((_, ours))) => wrong.push(format!("{exchange} is listed with {ours:?}: {found}")),
            (Some(found), None) => wrong.push(format!("{exchange} is not listed: {found}")),
            (None, Some((_, ours))) => {
                wrong.push(format!("{exchange} is listed with {ours:?} and answered as recorded"));
            }
        }
    }
    for (entry, difference) in differences.iter().enumerate() {
        if !seen.contains(&entry) {
            wrong.push(format!("no exchange differs as listed: {:?}", difference.exchanges));
        }
    }
    assert!(wrong.is_empty(), "{} of {} exchanges:\n{}", wrong.len(), exchanges.len(), wrong.join("\n"));
}

/// The index of the entry for an exchange, and how the response may differ.
fn listed(exchange: &Exchange, differences: &[Difference]) -> Option<(usize, Ours)> {
    let entries = differences.iter().enumerate();
    let mut all = entries.filter(|(_, entry)| entry.exchanges.iter().any(|pattern| exchange.is(pattern)));
    let (index, entry) = all.next()?;
    assert!(all.next().is_none(), "{exchange} is listed twice");
    assert!(!entry.reason.is_empty(), "{exchange}");
    Some((index, entry.ours))
}

/// The harness must know each kind of caller in the recording.
#[test]
fn every_recorded_caller_is_known() {
    let callers: BTreeSet<Caller> = recorded("recorded-exchanges.jsonl").iter().map(Exchange::caller).collect();
    assert_eq!(callers.len(), 5, "{callers:?}");
}
