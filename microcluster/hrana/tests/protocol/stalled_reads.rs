//! Reads on a follower that has yet to apply a committed write, as during a large one.

use std::pin::pin;

use microcluster::client::{Consistency, SqlRequest, SqlResults};
use microcluster::testing::{Cluster, eventually};
use microcluster_db::internal::AsInternal;
use serde_json::{Value, json};

use super::{Driver, execute, patient, scalar, start, token};

const READ: &str = "SELECT value FROM items";

/// A cluster in which one follower still has the old value, until the hold is dropped. Bind the hold after the cluster,
/// so that a failed test drops it first.
struct Stalled {
    hold: Box<dyn Send>,
    cluster: Cluster,
    leader: usize,
    follower: usize,
    /// A user's client for the follower.
    driver: Driver,
}

impl Stalled {
    async fn start() -> Stalled {
        let cluster = start(3, patient(), |builder| builder).await;
        let (leader, token) = (cluster.leader().await, token(&cluster, "ann").await);
        let follower = (leader + 1) % 3;
        let driver = Driver::new(&cluster, follower, &token);
        driver.0.sql(&SqlRequest::new("INSERT INTO items VALUES (1, 'old')")).await.unwrap();
        let local = SqlRequest::new(READ).with_consistency(Consistency::Local);
        let pinned = driver.0.on_member(cluster.member(follower).name().clone());
        eventually("the follower has the row", async || pinned.sql(&SqlRequest::new(READ)).await).await;
        assert_eq!(value(driver.0.sql(&local).await.unwrap()), "old");

        let hold = cluster.member(follower).state().database().unwrap().internal().hold_writer();
        cluster.member(leader).client().sql(&SqlRequest::new("UPDATE items SET value = 'new'")).await.unwrap();
        Stalled { hold, cluster, leader, follower, driver }
    }
}

fn value(results: SqlResults) -> Value {
    results.into_iter().last().unwrap().rows.unwrap().remove(0).remove(0)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_leader_serves_the_reads_that_are_not_bound_to_the_follower() {
    let Stalled { cluster, follower, driver, hold, .. } = Stalled::start().await;
    let (member, request) = (cluster.member(follower), SqlRequest::new(READ));
    let on_follower = driver.0.on_member(member.name().clone());
    // It may fail with 503, because a held writer looks like a hung disk.
    let mut pinned = pin!(eventually("the follower reads", async || on_follower.sql(&request).await));
    let others = async {
        for client in [&driver.0, &member.client()] {
            assert_eq!(value(client.sql(&request).await.unwrap()), "new");
            assert_eq!(value(client.sql(&SqlRequest::new(format!("SELECT 1; {READ}"))).await.unwrap()), "new");
            assert_eq!(value(client.sql(&request.clone().with_consistency(Consistency::Local)).await.unwrap()), "old");
        }
        let first = driver.run(&Value::Null, &[READ]).await;
        let second = driver.send(&first["baton"], json!([execute(READ), {"type": "close"}])).await;
        assert_eq!([scalar(&first, 0), scalar(&second, 0)], ["new", "new"]);
        let cursor = driver.post("/v3/cursor", json!({"batch": {"steps": [{"stmt": {"sql": READ}}]}})).await.1;
        assert!(cursor.contains(r#""new""#), "{cursor}");
        let prompt = driver.post("/core/internal/sql/session", json!({"query": READ})).await.1;
        assert!(prompt.contains(r#""new""#), "{prompt}");
        let denied = driver.0.sql(&SqlRequest::new("SELECT * FROM secrets")).await.unwrap_err();
        assert_eq!(denied.code(), Some(403), "{denied}");
    };
    tokio::select! {
        biased;
        results = &mut pinned => panic!("a read with a target has left its member: {results:?}"),
        () = others => drop(hold),
    }
    assert_eq!(value(pinned.await), "new");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_that_has_missed_a_revocation_returns_no_newer_row() {
    let Stalled { cluster, leader, driver, hold, .. } = Stalled::start().await;
    cluster.member(leader).client().remove_user(&"ann".parse().unwrap()).await.unwrap();
    assert_eq!(driver.0.sql(&SqlRequest::new(READ)).await.unwrap_err().code(), Some(401));
    assert_eq!(driver.run(&Value::Null, &[READ]).await["status"], 401);
    drop(hold);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_read_stays_on_the_follower_if_the_leader_lacks_the_route() {
    let cluster = Cluster::start_each(3, |index, builder| {
        let builder = builder.schema(["CREATE TABLE items (value)"]);
        builder.module(patient().at(format!("member-{index}")))
    })
    .await;
    let leader = cluster.leader().await;
    let follower = cluster.member((leader + 1) % 3);
    let hold = follower.state().database().unwrap().internal().hold_writer();
    cluster.member(leader).client().sql(&SqlRequest::new("INSERT INTO items VALUES ('new')")).await.unwrap();
    let (driver, path) = (Driver(follower.client()), format!("/member-{}/v3/pipeline", (leader + 1) % 3));
    let read = eventually("the follower reads", async || {
        let response = driver.call(&path, json!({"requests": [execute(READ)]})).await;
        assert_eq!(response["status"], 200, "{response}");
        (scalar(&response, 0) == "new").then_some(()).ok_or(response)
    });
    let release = async {
        // This read starts later, and is forwarded after the same delay.
        for _ in 0..2 {
            assert_eq!(value(driver.0.sql(&SqlRequest::new(READ)).await.unwrap()), "new");
        }
        drop(hold);
    };
    tokio::join!(read, release);
}
