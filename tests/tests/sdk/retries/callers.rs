//! Whom keys and records belong to, and how many a caller may have.

use super::*;

async fn callers_seen_by(client: &Client, key: Option<&str>) -> Vec<String> {
    client.operations(key, 100).await.unwrap().operations.into_iter().map(|operation| operation.caller).collect()
}

#[tokio::test]
async fn a_key_belongs_to_an_identity_that_still_has_access() {
    let (cluster, workshop) = start(2, |builder| builder).await;
    let (member, admin) = (cluster.member(0), cluster.member(0).client());
    let (alice, bob) = (user(member, "alice").await, user(member, "bob").await);
    let peer = member.state().connect().unwrap().member("n2").unwrap().client;
    for (client, run) in [(&alice, 1), (&bob, 2), (&admin, 3), (&peer, 3), (&alice, 1)] {
        assert_eq!(post(client, "tracked?target=n2", "k", "x").await.unwrap(), run);
    }
    for key in [None, Some("k")] {
        assert_eq!(callers_seen_by(&bob, key).await, ["user bob"]);
        assert_eq!(callers_seen_by(&admin, key).await, ["the control socket", "user bob", "user alice"]);
    }
    assert!(admin.operations(None, 2).await.unwrap().is_truncated);

    workshop.hold(true);
    let first = spawn(alice.clone(), ["exclusive", "held", "x"]);
    workshop.started(4).await;
    let waiting = spawn(alice.clone(), ["exclusive", "held", "x"]);
    let conflict = post(&bob, "exclusive", "held", "x").await.unwrap_err();
    assert!(conflict.code() == Some(409) && !conflict.to_string().contains("alice"), "{conflict}");
    admin.remove_user(&"alice".parse().unwrap()).await.unwrap();
    assert!(waiting.await.unwrap().unwrap_err().to_string().contains("revoked"));
    workshop.hold(false);
    drop(first.await);
    let successor = user(member, "alice").await;
    assert_eq!(callers_seen_by(&successor, None).await, [""; 0]);
    assert_eq!(post(&successor, "tracked?target=n2", "k", "x").await.unwrap(), 5);
    assert_eq!(post(&bob, "exclusive", "held", "x").await.unwrap(), 6, "a revoked caller's lock is freed");

    let unknown = anonymous(member);
    assert_fails(post(&unknown, "agents", "k", "x").await, 400, "only an authenticated caller");
    assert_eq!(unknown.query::<u32>(Method::POST, "/1.0/agents", "x").await.unwrap(), 7);
    let [one, other] = ["one", "other"].map(|name| with_header(&unknown, "agent", name));
    for (agent, run) in [(&one, 8), (&other, 9), (&one, 8)] {
        assert_eq!(post(agent, "agents", "k", "x").await.unwrap(), run);
    }
    assert_fails(post(&with_header(&one, "banned", "1"), "agents", "k", "x").await, 403, "banned");
}

#[tokio::test]
async fn a_caller_at_its_bound_keeps_its_records() {
    let (cluster, workshop) = start(1, |builder| builder.operation_records_max(3).operation_bytes_max(128 << 10)).await;
    for (name, order, keys) in [("many", "x", &["a", "b", "c"][..]), ("large", "medium", &["a", "b"])] {
        let client = user(cluster.member(0), name).await;
        for key in keys {
            post(&client, "tracked", key, order).await.unwrap();
        }
        for route in ["tracked", "items"] {
            assert_fails(post(&client, route, "further", "").await, 429, "operation_records_max");
        }
        post(&client, "tracked", "a", order).await.unwrap();
    }
    assert_eq!(workshop.starts(), 5);
}
