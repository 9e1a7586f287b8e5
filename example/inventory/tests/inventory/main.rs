//! Tests the inventory on in-process members.
#![allow(clippy::unwrap_used)]

mod consoles;
mod drain;
mod followers;
mod programs;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use inventory::{Machine, NewMachine, Reservation, SCHEMA, Status, product};
use microcluster::Page;
use microcluster::axum::body::{Body, to_bytes};
use microcluster::axum::http::Method;
use microcluster::client::{Change, Client, Empty, Error, ServerTrust, UserRequest};
use microcluster::testing::{Cluster, Member, eventually};
use serde_json::Value;

/// A client of a new user over the network.
async fn user(member: &Member, name: &str, groups: &[&str]) -> Client {
    let groups = groups.iter().map(|group| group.parse().unwrap());
    let token = member.client().add_user(&UserRequest::token(name.parse().unwrap()).groups(groups)).await.unwrap();
    let certificate = std::fs::read_to_string(member.dir().join("cluster.crt")).unwrap();
    Client::any([member.address()], &ServerTrust::pinned_pem(&certificate).unwrap()).unwrap().bearer(token)
}

async fn add(client: &Client, name: &str, rack: &str, labels: &[(&str, &str)]) -> Result<Machine, Error> {
    let labels = labels.iter().map(|(label, value)| ((*label).into(), (*value).into())).collect();
    client.query(Method::PUT, &format!("/1.0/machines/{name}"), NewMachine { rack: rack.into(), labels }).await
}

async fn reserve(client: &Client, name: &str, seconds: u32) -> Result<Machine, Error> {
    client.query(Method::PUT, &format!("/1.0/machines/{name}/reservation"), Reservation { seconds }).await
}

async fn names(client: &Client, path: &str) -> Vec<String> {
    let page: Page<Machine> = client.query(Method::GET, path, ()).await.unwrap();
    page.items.iter().map(|machine| machine.name.to_string()).collect()
}

async fn status(client: &Client, name: &str, expected: Status) {
    eventually("the status of a machine", async || {
        match client.query::<Machine>(Method::GET, &format!("/1.0/machines/{name}"), ()).await {
            Ok(machine) if machine.status == expected => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })
    .await;
}

#[tokio::test]
async fn operators_add_machines_and_all_users_find_them() {
    let cluster = Cluster::start(2, product).await;
    let operator = user(cluster.member(0), "olga", &["operators"]).await;
    let reader = user(cluster.member(0), "rita", &[]).await;
    add(&operator, "h1", "r1", &[("gpu", "a100")]).await.unwrap();
    add(&operator, "h2", "r1", &[("gpu", "none, yet")]).await.unwrap();
    add(&operator, "h3", "r2", &[]).await.unwrap();
    assert_eq!(add(&reader, "h4", "r1", &[]).await.unwrap_err().code(), Some(403));
    assert_eq!(add(&operator, "h_4", "r1", &[]).await.unwrap_err().code(), Some(400));

    assert_eq!(names(&reader, "/1.0/machines?rack=r1").await, ["h1", "h2"]);
    assert_eq!(names(&reader, "/1.0/labels/gpu/none%2C%20yet").await, ["h2"]);
    assert_eq!(names(&reader, "/1.0/machines?status=up").await, [""; 0]);
    let moved = add(&operator, "h3", "r1", &[]).await.unwrap();
    assert_eq!((moved.rack.as_str(), moved.status), ("r1", Status::Down));
    operator.query::<Empty>(Method::DELETE, "/1.0/machines/h3", ()).await.unwrap();
    let gone = operator.query::<Empty>(Method::DELETE, "/1.0/machines/h3", ()).await.unwrap_err();
    assert_eq!(gone.to_string(), "there is no machine \"h3\"");
}

#[tokio::test]
async fn one_user_at_a_time_has_a_machine_until_the_reservation_expires() {
    let cluster = Cluster::start(2, product).await;
    let (alice, bob) = (user(cluster.member(0), "alice", &[]).await, user(cluster.member(0), "bob", &[]).await);
    add(&cluster.member(1).client(), "h1", "", &[]).await.unwrap();
    let mut changes = bob.follow::<Change>("/1.0/watch", None).await.unwrap();

    let first = reserve(&alice, "h1", 3600).await.unwrap();
    assert_eq!(first.holder.as_deref(), Some("alice"));
    let rejected = reserve(&bob, "h1", 1).await.unwrap_err();
    assert_eq!(rejected.to_string(), format!("alice has reserved h1 until {}", first.until.unwrap()));
    assert_eq!(reserve(&bob, "h2", 1).await.unwrap_err().code(), Some(404));
    assert_eq!(reserve(&bob, "h1", 0).await.unwrap_err().code(), Some(400));
    let end = |client: Client| async move {
        client.query::<Empty>(Method::DELETE, "/1.0/machines/h1/reservation", ()).await.map_err(|e| e.code())
    };
    assert_eq!(end(bob.clone()).await.unwrap_err(), Some(404));
    end(alice.clone()).await.unwrap();

    reserve(&bob, "h1", 1).await.unwrap();
    eventually("the reservation expires", async || reserve(&alice, "h1", 60).await).await;
    let mut holders = Vec::new();
    while holders.len() < 5 {
        let change = changes.next().await.unwrap();
        let row: Option<Value> = change.row().unwrap();
        holders.push(row.map(|row| row["holder"].as_str().unwrap().to_owned()));
    }
    assert_eq!(holders, [Some("alice"), None, Some("bob"), None, Some("alice")].map(|one| one.map(str::to_owned)));
}

#[tokio::test]
async fn a_machine_is_up_while_its_agent_reports() {
    let cluster = Cluster::start(2, product).await;
    let agent = user(cluster.member(1), "agent", &["agents"]).await;
    let client = cluster.member(0).client();
    let beat = async |name: &str| {
        agent.query::<Empty>(Method::POST, &format!("/1.0/machines/{name}/beat?period_seconds=1"), ()).await
    };
    assert_eq!(beat("h1").await.unwrap_err().code(), Some(404));
    add(&client, "h1", "", &[]).await.unwrap();
    beat("h1").await.unwrap();
    status(&client, "h1", Status::Up).await;
    status(&client, "h1", Status::Down).await;
}

#[tokio::test]
async fn a_cluster_of_version_1_gets_version_2() {
    let is_new = Arc::new(AtomicBool::new(false));
    let installed = is_new.clone();
    let mut cluster = Cluster::start(2, move |builder| match installed.load(Ordering::Relaxed) {
        false => builder.schema(SCHEMA[..1].to_vec()),
        true => product(builder),
    })
    .await;
    let first = "INSERT INTO machines (name, labels) VALUES ('h1', '{}')";
    cluster.member(0).state().database().unwrap().execute(first, ()).await.unwrap();
    is_new.store(true, Ordering::Relaxed);
    for place in [0, 1] {
        cluster.member_mut(place).stop().await;
        cluster.member_mut(place).start().await;
    }
    let client = cluster.member(0).client();
    eventually("all members have version 2", async || add(&client, "h2", "r1", &[]).await).await;
    assert_eq!(names(&client, "/1.0/machines?rack=").await, ["h1"]);
}

#[tokio::test]
async fn browsers_monitors_and_generators_find_what_they_need() {
    let cluster = Cluster::start(1, product).await;
    let client = cluster.member(0).client();
    add(&client, "h1", "", &[]).await.unwrap();
    let text = async |path: &str| {
        let response = client.query_raw(Method::GET, path, "").await.unwrap();
        assert_eq!(response.status(), 200, "{path}");
        let text = to_bytes(Body::new(response.into_body()), usize::MAX).await.unwrap().to_vec();
        String::from_utf8(text).unwrap()
    };
    let metrics = text("/1.0/metrics").await;
    for line in ["inventory_machines{status=\"down\"} 1.0\n", "inventory_reservations 0.0\n", "microcluster_members"] {
        assert!(metrics.contains(line), "{line:?} in {metrics}");
    }
    for file in ["/inventory", "/inventory/page.js", "/inventory/page.css"] {
        assert!(!text(file).await.is_empty(), "{file}");
    }
    let description: Value = serde_json::from_str(&text("/core/1.0/openapi.json").await).unwrap();
    let reservation = &description["paths"]["/1.0/machines/{name}/reservation"]["put"];
    assert_eq!(reservation["operationId"], "reservation_put");
    assert_eq!(
        reservation["requestBody"]["content"]["application/json"]["schema"]["$ref"],
        "#/components/schemas/Reservation"
    );
}
