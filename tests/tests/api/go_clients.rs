//! Output that clients of the Go daemon depend on. That daemon's system test and the clients of its applications match
//! on these strings.

use std::fs;
use std::time::Duration;

use cluster_tests::{Caller, Daemon, Payload, Target, TestCluster, address_free, eventually};
use microcluster_client::{Name, TokenRequest};
use serde_json::{Value, json};

#[tokio::test]
async fn errors_have_the_texts_that_programs_look_for() {
    let (fresh, cluster) = (Daemon::start("fresh").await, TestCluster::start(1).await);
    let first = &cluster.members[0];
    let name: Name = "c3".parse().unwrap();
    let token = first.token(&name).await;
    let other = json!({"name": "c4", "address": address_free()});
    let with = |field: &str, value: Value| {
        let mut body = other.clone();
        body[field] = value;
        body
    };
    for (daemon, request, body, status, text) in [
        (first, "POST /core/control/tokens", json!({"name": "c1"}), 409, "remote with name"),
        (
            first,
            "POST /core/control/tokens",
            json!({"name": "c3"}),
            409,
            "UNIQUE constraint failed: internal_token_records.name",
        ),
        (first, "DELETE /core/control/tokens/c9", Value::Null, 404, "InternalTokenRecord not found"),
        (first, "DELETE /core/1.0/cluster/c9", Value::Null, 404, "No remote exists with the given name \"c9\""),
        (
            first,
            "DELETE /core/1.0/cluster/c1",
            Value::Null,
            409,
            "Cannot remove cluster members, there are no remaining non-pending members",
        ),
        (first, "POST /core/control", with("bootstrap", json!(true)), 409, "already running"),
        (first, "PUT /core/1.0/daemon/config", json!({"name": "c4"}), 400, "Name is immutable"),
        (first, "PUT /core/1.0/daemon/config", json!({"address": address_free()}), 400, "Address is immutable"),
        (
            first,
            "PUT /core/1.0/daemon/config",
            json!({"servers": {"x": {"address": address_free()}}}),
            400,
            "No matching additional listener found for \"x\"",
        ),
        // The token is for another name.
        (
            &fresh,
            "POST /core/control",
            with("join_token", json!(token.expose())),
            403,
            "Failed to join cluster with the given join token",
        ),
        (&fresh, "GET /core/1.0/cluster", Value::Null, 503, "Database is not yet initialized"),
    ] {
        let payload = if body.is_null() { Payload::none() } else { Payload::json(&body) };
        let message = Target::new(daemon, Caller::Socket).send(request, payload).await.error(status);
        assert!(message.contains(text), "{request}: {message}");
    }
}

#[tokio::test]
async fn an_expired_token_is_not_listed_and_makes_way_for_a_new_one() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.members[0].client();
    let request = TokenRequest { name: "c2".parse().unwrap(), expire_after: Some(Duration::from_secs(1)) };
    client.add_token(&request).await.unwrap();
    eventually("the token has expired", async || match &*client.tokens().await.unwrap() {
        [] => Ok(()),
        tokens => Err(format!("{tokens:?}")),
    })
    .await;
    client.add_token(&request).await.unwrap();
}

/// Clients of the Go daemon make these folders when they look for the daemon.
#[tokio::test]
async fn empty_folders_are_no_interrupted_bootstrap() {
    let mut daemon = Daemon::new("c1");
    for folder in ["database", "truststore", "certificates"] {
        fs::create_dir_all(daemon.dir().join(folder)).unwrap();
    }
    daemon.start_again().await;
    assert!(!daemon.log().contains("interrupted"), "{}", daemon.log());
    assert!(!daemon.dir().join("database.removed").exists());
    daemon.bootstrap().await;
    assert_eq!(daemon.member_names().await.unwrap(), ["c1"]);
}
