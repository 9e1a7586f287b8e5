//! A tracked request runs at most once, and only its member or an admin frees its lock.

use http_body_util::BodyExt;
use microcluster::testing::address_free;
use microcluster::{Daemon, service};
use microcluster_client::OperationState;

use super::*;

async fn newest(client: &Client) -> client::OperationRecord {
    client.operations(None, 1).await.unwrap().operations.remove(0)
}

#[tokio::test]
async fn a_repetition_gets_the_first_response_on_any_member() {
    let (cluster, workshop) = start(2, |builder| builder).await;
    let [one, two] = [0, 1].map(|index| cluster.member(index).client());
    workshop.hold(true);
    let mut records = cluster.member(1).state().database().unwrap().watch_rows(["core_cluster_operations"]);
    let first = spawn(one.clone(), ["exclusive", "a", "x"]);
    // A restarted member relies on this for a claim that it applies late.
    tokio::time::timeout(cluster_tests::DEADLINE, records.changed()).await.unwrap().unwrap();
    workshop.started(1).await;
    first.abort();
    let impatient = two.once().key("a").deadline(Duration::from_millis(200));
    assert_fails(impatient.query::<Value>(Method::POST, "/1.0/exclusive", "x").await, 504, "with the key a");
    let second = spawn(two.clone(), ["exclusive", "a", "x"]);
    for (route, body) in [("exclusive", "y"), ("tracked", "x"), ("exclusive?target=n1", "x")] {
        assert_fails(post(&two, route, "a", body).await, 422, "an earlier request has used");
    }
    assert_fails(post(&two, "exclusive", "b", "x").await, 409, "(POST /1.0/exclusive from the control socket), on n1");
    assert_fails(two.query::<Value>(Method::POST, "/1.0/everywhere", ()).await, 409, "the lock \"keys\"");
    workshop.hold(false);
    assert_eq!(second.await.unwrap().unwrap(), 1);
    assert_eq!(post(&two, "exclusive", "b", "x").await.unwrap(), 2, "a 409 leaves its key unused");
    assert_eq!(post(&one, "everywhere", "c", "").await.unwrap(), 1, "a handler's own calls share its lock");
}

#[tokio::test]
async fn every_kind_of_outcome_is_final() {
    let (cluster, workshop) = start(1, |builder| builder).await;
    let client = cluster.member(0).client();
    assert_fails(post(&client, "plain", "a", "x").await, 400, "not tracked");
    for key in ["", "a b", "é", &"k".repeat(256)] {
        assert_fails(post(&client, "tracked", key, "x").await, 400, "Idempotency-Key");
    }
    post(&client, "tracked", "large", "large").await.unwrap();
    assert_outcome(
        post(&client, "tracked", "large", "large").await,
        410,
        Outcome::FinishedWithoutBody,
        "with the status 200",
    );
    for _ in 0..2 {
        assert_outcome(post(&client, "exclusive", "panic", "panic").await, 500, Outcome::Interrupted, "panicked");
    }
    for (route, order, status) in
        [("tracked", "created", 201), ("tracked", "unavailable", 504), ("text", "unavailable", 504)]
    {
        let keyed = with_header(&client, "idempotency-key", &format!("{route}-{order}"));
        let send = async || {
            let response = keyed.query_raw(Method::POST, &format!("/1.0/{route}"), format!("{order:?}")).await.unwrap();
            assert!(response.status() == status && response.headers().contains_key("microcluster-operation"));
            assert_eq!(Outcome::of(response.status(), response.headers()), Some(Outcome::Finished));
            let headers =
                ["location", "content-type", "microcluster-outcome"].map(|name| response.headers().get(name).cloned());
            let is_replayed = response.headers().contains_key("idempotent-replayed");
            (is_replayed, headers, response.collect().await.unwrap().to_bytes())
        };
        let (is_replayed, headers, body) = send().await;
        assert!(!is_replayed);
        assert_eq!(send().await, (true, headers, body));
    }
    assert_outcome(
        post(&client, "tracked", "tracked-unavailable", "unavailable").await,
        504,
        Outcome::Finished,
        "busy",
    );
    workshop.hold(true);
    assert_outcome(post(&client, "hasty", "late", "x").await, 500, Outcome::Interrupted, "timed out");
    assert_eq!(workshop.starts(), 6, "each of the six keys has run once");
    post(&client, "exclusive", "next", "hurry").await.expect("the interrupted requests have freed their lock");
}

#[tokio::test]
async fn silence_frees_no_lock_but_a_restart_and_a_removal_do() {
    let (mut cluster, workshop) = start(3, |builder| builder).await;
    let client = cluster.member(0).client();
    workshop.hold(true);
    let crashed = spawn(client.clone(), ["exclusive?target=n3", "a", "x"]);
    workshop.started(1).await;
    cluster.member_mut(2).kill();
    assert_fails(post(&client, "exclusive", "b", "x").await, 409, "on n3");
    cluster.member_mut(2).start().await;
    assert_outcome(crashed.await.unwrap(), 500, Outcome::Interrupted, "on n3, because its member restarted");

    let removed = spawn(client.clone(), ["exclusive?target=n3", "b", "x"]);
    workshop.started(2).await;
    cluster.member_mut(2).kill();
    client.remove_cluster_member(&"n3".parse().unwrap(), true).await.unwrap();
    assert_eq!(post(&client, "exclusive", "c", "hurry").await.unwrap(), 3);
    assert_fails(removed.await.unwrap(), 500, "its member was removed");
    assert_fails(post(&client, "exclusive?target=n3", "b", "x").await, 500, "its member was removed");
}

#[tokio::test]
async fn a_handler_keeps_its_lock_through_a_restore_and_a_new_address() {
    let (cluster, workshop) = start(2, |builder| builder).await;
    let [one, two] = [0, 1].map(|index| cluster.member(index).client());
    let backup = backup(&one).await;
    workshop.hold(true);
    let running = spawn(two, ["exclusive", "a", "every-write"]);
    workshop.started(1).await;
    one.restore(backup, false).await.unwrap();
    cluster.member(1).app().readdress(address_free()).await.unwrap();
    assert_fails(post(&one, "exclusive", "b", "x").await, 409, "on n2");
    workshop.hold(false);
    assert_eq!(running.await.unwrap().unwrap(), 1);
    assert_eq!(post(&one, "exclusive", "a", "every-write").await.unwrap(), 1);
    assert_eq!(count(cluster.member(0), "items").await, 5);
    assert_eq!(count(cluster.member(0), "core_cluster_operation_usage WHERE records = 1 AND bytes < 999").await, 1);
}

#[tokio::test]
async fn a_response_that_cannot_be_stored_at_once_is_stored_later() {
    let (mut cluster, workshop) = start(3, |builder| builder).await;
    workshop.hold(true);
    let running = spawn(cluster.member(2).client(), ["exclusive", "a", "x"]);
    workshop.started(1).await;
    cluster.partition(&[2]);
    workshop.hold(false);
    assert_eq!(running.await.unwrap().unwrap(), 1);
    assert_fails(post(&cluster.member(0).client(), "exclusive", "b", "x").await, 409, "on n3");
    cluster.heal();
    assert_eq!(post(&cluster.member(0).client(), "exclusive", "a", "x").await.unwrap(), 1);
}

#[tokio::test]
async fn an_abandoned_handler_cannot_write_even_after_the_retention() {
    let (cluster, workshop) = start(1, |builder| builder.operation_retention(Duration::from_secs(1))).await;
    let (member, admin) = (cluster.member(0), cluster.member(0).client());
    let alice = user(member, "alice").await;
    post(&alice, "exclusive", "a", "every-write").await.unwrap();
    assert_eq!(*workshop.writes.lock().unwrap(), [true; 5]);

    workshop.hold(true);
    let abandoned = spawn(alice.clone(), ["exclusive", "b", "every-write"]);
    workshop.started(2).await;
    let id = newest(&alice).await.id;
    assert_fails(alice.abandon_operation(id).await, 403, "admins");
    assert_eq!(admin.abandon_operation(id).await.unwrap().state, OperationState::Interrupted);
    post(&alice, "exclusive", "c", "hurry").await.unwrap();
    let remain = async |wanted| {
        let records = async || (count(member, "core_cluster_operations").await == wanted).then_some(()).ok_or(wanted);
        eventually("the closed records expire", records).await;
    };
    remain(1).await;
    workshop.hold(false);
    assert_fails(abandoned.await.unwrap(), 500, "abandoned");
    assert_eq!(*workshop.writes.lock().unwrap(), [false; 5]);
    assert_eq!(count(member, "items").await, 5);
    remain(0).await;
    assert_eq!(count(member, "core_cluster_operation_usage").await, 0);
}

#[tokio::test]
async fn a_removal_waits_for_requests_unless_it_is_forced_or_their_own() {
    let (cluster, workshop) = start(4, |builder| builder.drain_timeout(Duration::from_hours(1))).await;
    let client = cluster.member(0).client().timeout(cluster_tests::DEADLINE);
    cluster.member(3).client().query::<Value>(Method::POST, "/1.0/plain", "leave").await.unwrap();
    workshop.hold(true);
    let awaited = spawn(cluster.member(1).client(), ["tracked", "a", "every-write"]);
    let _interrupted = spawn(cluster.member(2).client(), ["tracked", "b", "x"]);
    workshop.started(3).await;
    client.remove_cluster_member(cluster.member(2).name(), true).await.unwrap();
    let mut removal = Box::pin(client.remove_cluster_member_with_warnings(cluster.member(1).name(), false, false));
    assert!(tokio::time::timeout(Duration::from_secs(1), &mut removal).await.is_err());
    workshop.hold(false);
    assert_eq!(removal.await.unwrap(), [""; 0]);
    awaited.await.unwrap().unwrap();
    assert_eq!(count(cluster.member(0), "items").await, 5);
    assert_fails(
        client.abandon_operation(client.operations(Some("a"), 1).await.unwrap().operations[0].id).await,
        409,
        "",
    );
}

#[tokio::test]
async fn contradictory_options_fail_at_startup() {
    let post = |action| Resources::at("1.0").endpoint(Endpoint::new("x").post(action));
    for (resources, reason) in [
        (post(action(work).idempotent().tracked()), "idempotent()"),
        (post(action(work).exclusive("a").idempotent()), "idempotent()"),
        (post(action(work).exclusive("a").exclusive("b")), "only one lock"),
        (post(action(work).exclusive("")), "no name"),
        (post(action(item_add).tracked()), "`Once`"),
        (post(action(work).tracked().allowed_before_init()), "need a cluster"),
        (Resources::at("1.0").endpoint(Endpoint::new("x").get(item_add)), "a GET"),
        (Resources::at("1.0").mount("x", service(microcluster::axum::Router::new()).tracked()), "mounted"),
    ] {
        let directory = tempfile::tempdir().unwrap();
        let builder = Daemon::builder(directory.path()).server("a", Server::core_api().resources(resources));
        let error = builder.start().await.map(drop).unwrap_err().to_string();
        assert!(error.contains("/1.0/x") && error.contains(reason), "{error}");
    }
}
