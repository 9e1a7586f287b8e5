//! Daemon configuration changes: which are accepted, which are rejected, and that they persist across a restart.

use cluster_tests::{Caller, Payload, Target, TestCluster, eventually, microctl};
use microcluster_client::DaemonConfigUpdate;
use serde_json::{Value, json};

#[tokio::test]
async fn the_configuration_is_changed_and_survives_a_restart() {
    let mut cluster = TestCluster::start(2).await;
    let (name, address) = (cluster.members[1].name().to_string(), cluster.members[1].address().to_string());
    let with = |domain: u64| json!({"name": name, "address": address, "servers": {}, "failure-domain": domain});
    let target = Target::new(&cluster.members[1], Caller::Socket);
    let send = async |request: &str, body: &Value| {
        target.send(&format!("{request} /core/1.0/daemon/config"), Payload::json(body)).await
    };
    let shown = async || target.send("GET /core/1.0/daemon/config", Payload::none()).await.metadata();
    assert_eq!(shown().await, with(0));
    assert_eq!(send("PUT", &with(4)).await.metadata(), json!({}));
    assert_eq!(shown().await, with(4));
    assert_eq!(send("PATCH", &json!({})).await.metadata(), json!({}));
    assert_eq!(shown().await, with(4));
    assert_eq!(send("PUT", &json!({})).await.metadata(), json!({}));
    assert_eq!(shown().await, with(0), "PUT must reset the fields that the body lacks");
    for (restart, domain) in [("true", 6), ("false", 7)] {
        let request = format!("PATCH /core/1.0/daemon/config?restart={restart}");
        let patch = Payload::json(&json!({"failure-domain": domain}));
        assert_eq!(target.send(&request, patch).await.metadata(), json!({}));
        assert_eq!(shown().await, with(domain), "a change is in force at once");
    }
    for (body, named) in
        [(json!({"name": "c9"}), ["c2", "c9"]), (json!({"address": "127.0.0.1:1"}), [address.as_str(), "127.0.0.1:1"])]
    {
        let message = send("PUT", &body).await.error(400);
        assert!(named.iter().all(|named| message.contains(named)), "{message}");
        // Neither is a part of a patch.
        let mut patch = body;
        patch["failure-domain"] = json!(5);
        assert_eq!(send("PATCH", &patch).await.metadata(), json!({}));
        assert_eq!(shown().await, with(5));
    }
    for (body, named) in [
        (json!({"failure-domain": -1}), "failure-domain"),
        (json!({"failure-domain": "x"}), "failure-domain"),
        (json!({"servers": {"a_b": {"address": "127.0.0.1:1"}}}), "a_b"),
        (json!({"servers": {"x": {"address": "nowhere"}}}), "nowhere"),
    ] {
        let message = send("PATCH", &body).await.error(400);
        assert!(message.contains(named), "{message}");
    }
    let change = DaemonConfigUpdate { failure_domain: Some(3), ..DaemonConfigUpdate::default() };
    cluster.members[1].client().change_daemon_config(&change).await.unwrap();
    let reported = "SELECT failure_domain FROM core_cluster_members ORDER BY name";
    eventually("the member table has the new failure domain", async || {
        let rows = cluster.members[0].sql(reported).await;
        (rows == [[json!(0)], [json!(3)]]).then_some(()).ok_or_else(|| format!("{rows:?}"))
    })
    .await;
    cluster.members[1].kill();
    cluster.members[1].start_again().await;
    let config = cluster.members[1].client().daemon_config().await.unwrap();
    assert_eq!((config.failure_domain, config.name.as_str()), (3, "c2"));
}

/// Concurrent changes run one after the other, so the stored configuration is always that of a single change.
#[tokio::test]
async fn concurrent_changes_are_applied_one_by_one() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.members[0].client();
    let change = |domain: u64| {
        let client = client.clone();
        let change = DaemonConfigUpdate { failure_domain: Some(domain), ..DaemonConfigUpdate::default() };
        async move { client.change_daemon_config(&change).await }
    };
    let tasks: Vec<_> = (1..=20).map(|domain| tokio::spawn(change(domain))).collect();
    for task in tasks {
        task.await.unwrap().unwrap();
    }
    let config = client.daemon_config().await.unwrap();
    assert!((1..=20).contains(&config.failure_domain));
    let stored = cluster.members[0].read("daemon.yaml");
    assert!(stored.contains(&format!("failure-domain: {}", config.failure_domain)), "{stored}");
}

/// The reference daemon has no additional servers, so a change of their addresses is rejected.
#[tokio::test]
async fn a_change_of_an_unknown_server_is_rejected() {
    let cluster = TestCluster::start(1).await;
    let daemon = &cluster.members[0];
    let target = Target::new(daemon, Caller::Socket);
    let body = json!({"metrics": {"address": "127.0.0.1:9443"}});
    for (request, body) in [
        ("PUT /core/1.0/daemon/servers", body.clone()),
        ("PUT /core/1.0/daemon/config", json!({"servers": body})),
        ("PATCH /core/1.0/daemon/config", json!({"servers": body})),
    ] {
        let message = target.send(request, Payload::json(&body)).await.error(400);
        assert!(message.contains("metrics") && message.contains("none"), "{message}");
    }
    assert_eq!(target.send("PUT /core/1.0/daemon/servers", Payload::json(&json!({}))).await.metadata(), json!({}));
    assert_eq!(microctl(daemon, &["servers", "list", "-f", "csv"]).await.done(), "");
    let said = microctl(daemon, &["servers", "set", "metrics=127.0.0.1:9443"]).await.failed();
    assert!(said.contains("metrics"), "{said}");
    microctl(daemon, &["servers", "set", "metrics="]).await.done();
}

#[tokio::test]
async fn a_misspelt_field_is_rejected_before_anything_changes() {
    let cluster = TestCluster::start(1).await;
    let target = Target::new(cluster.any(), Caller::Socket);
    for (request, mut body, misspelt) in [
        ("PATCH /core/1.0/daemon/config", json!({"name": "", "servers": null, "failure-domain": 0}), "failure_domain"),
        ("PUT /core/1.0/daemon/config", json!({"name": "c1", "servers": {}}), "failure_domain"),
        ("PATCH /core/1.0/settings", json!({"stand_bys": 0}), "leader-domain"),
        ("PATCH /core/1.0/cluster/c1", json!({"labels": {"a": "b", "c": null}}), "failure_domain"),
        ("PUT /core/1.0/cluster/c1/role", json!({"never_votes": false}), "role"),
        ("PUT /core/1.0/daemon/log", json!({"levels": "info"}), "level"),
        ("POST /core/1.0/tickets", json!({"name": "a"}), "expires_after"),
        ("POST /core/1.0/tokens", json!({"name": "c2"}), "expires_after"),
        ("POST /core/1.0/users", json!({"name": "ann", "token": true}), "expires_after"),
    ] {
        let correct = body.clone();
        body[misspelt] = json!(3);
        let response = target.send(request, Payload::json(&body)).await.json();
        assert_eq!(response["error_code"], 400, "{request}: {response}");
        assert!(response["error"].as_str().unwrap().contains(&format!("unknown field \"{misspelt}\"")), "{response}");
        // A ticket or a token that the rejected request had created would make this a conflict.
        assert_eq!(target.send(request, Payload::json(&correct)).await.json()["status_code"], 200, "{request}");
    }
    let nested = json!({"servers": {"metrics": {"address": "127.0.0.1:9443", "port": 1}}});
    let response = target.send("PATCH /core/1.0/daemon/config", Payload::json(&nested)).await.json();
    assert!(response["error"].as_str().unwrap().contains("\"servers.metrics.port\""), "{response}");
}
