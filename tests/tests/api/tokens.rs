//! Issuing, listing and revoking join tokens, and rejecting invalid ones.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use cluster_tests::{
    Caller, Daemon, Payload, Target, TestCluster, address_free, eventually, finished, microctl, microctl_command,
};
use microcluster_client::{Secret, TicketRequest, Timestamp, TokenRequest};
use serde_json::{Value, json};

#[tokio::test]
async fn a_join_token_and_an_invitation_can_come_from_standard_input_or_a_file() {
    let (cluster, joiner) = tokio::join!(TestCluster::start(1), Daemon::start("c2"));
    let (member, folder) = (&cluster.members[0], tempfile::tempdir().unwrap());
    let file = folder.path().join("secret");
    std::fs::write(&file, microctl(member, &["tokens", "add", "c2"]).await.done()).unwrap();
    let mut init = microctl_command();
    init.arg("--state-dir").arg(joiner.dir()).args(["init", "c2", &joiner.address().to_string(), "--token-file", "-"]);
    finished(init.stdin(std::fs::File::open(&file).unwrap())).await.done();
    assert_eq!(member.member_names().await.unwrap(), ["c1", "c2"]);

    std::fs::write(&file, microctl(member, &["users", "add", "alice", "-g", "viewers"]).await.done()).unwrap();
    let remote = async |arguments: &[&str]| {
        finished(microctl_command().env("XDG_CONFIG_HOME", folder.path()).args(arguments)).await.done()
    };
    remote(&["remote", "add", "prod", "--invitation-file", file.to_str().unwrap()]).await;
    assert!(remote(&["--remote", "prod", "cluster", "list"]).await.contains("c2"));
    assert_eq!(remote(&["completions", "fish", "--", "microctl", "--remote", ""]).await, "prod\n");
}

#[tokio::test]
async fn a_token_can_be_issued_listed_and_revoked() {
    let cluster = TestCluster::start(2).await;
    let daemon = &cluster.members[1];
    let target = Target::new(daemon, Caller::Socket);
    let add = async |body: Value| target.send("POST /core/control/tokens", Payload::json(&body)).await;
    let token = add(json!({"name": "new", "expire_after": 0})).await.metadata();
    let content = content(&Secret::new(token.as_str().unwrap()));
    let mut addresses: Vec<_> = cluster.members.iter().map(|member| member.address().to_string()).collect();
    let mut named: Vec<String> = serde_json::from_value(content["join_addresses"].clone()).unwrap();
    addresses.sort();
    named.sort();
    assert_eq!(named, addresses, "the token lacks members");
    let message = add(json!({"name": "new"})).await.error(409);
    assert!(message.contains("new") && message.contains("revoke"), "{message}");
    for (body, named) in [
        (json!({}), "name"),
        (json!({"name": ""}), "empty"),
        (json!({"name": "a_b"}), "a_b"),
        (json!({"name": 5}), "5"),
        (json!({"name": "x", "expire_after": -1}), "negative"),
        (json!({"name": "x", "expire_after": "3h"}), "3h"),
    ] {
        let message = add(body.clone()).await.error(400);
        assert!(message.contains(named), "{body}: {message}");
    }
    let listed = target.send("GET /core/control/tokens", Payload::none()).await.metadata();
    assert_eq!(listed, json!([{"name": "new", "token": token, "expires_at": "0001-01-01T00:00:00Z"}]));
    let revoke = || target.send("DELETE /core/1.0/tokens/new", Payload::none());
    assert_eq!(revoke().await.metadata(), json!({}));
    let message = revoke().await.error(404);
    assert!(message.contains("new") && message.contains("tokens list"), "{message}");
    let said = microctl(daemon, &["tokens", "revoke", "new"]).await.failed();
    assert!(said.contains("new"), "{said}");
}

/// Each kind of invalid token gets its own status, and an error that names the problem.
#[tokio::test]
async fn each_invalid_token_is_rejected_with_the_reason() {
    let cluster = TestCluster::start(1).await;
    let first = &cluster.members[0];
    let name = |text: &str| text.parse().unwrap();
    let mut joiner = Daemon::start("new").await;
    let good = first.token(&name("new")).await;

    let with = |change: &dyn Fn(&mut Value)| {
        let mut content = content(&good);
        change(&mut content);
        Secret::new(STANDARD.encode(content.to_string()))
    };
    let text = good.expose();
    for (token, named) in [
        (Secret::new("###"), "base64"),
        (Secret::new(&text[..text.len() / 2 - 1]), "token is corrupt"),
        (Secret::new(STANDARD.encode("no json")), "JSON"),
        (Secret::new(STANDARD.encode("{}")), "secret"),
        (with(&|content| content["secret"] = json!("00")), "64"),
        (with(&|content| content["fingerprint"] = json!("zz")), "fingerprint"),
        (with(&|content| content["join_addresses"] = json!([])), "no member"),
        (with(&|content| content["join_addresses"] = json!(["nope"])), "join_addresses[0]"),
    ] {
        refused(&joiner, &token, 400, named).await;
    }

    // The cluster does not know this secret.
    refused(&joiner, &with(&|content| content["secret"] = json!("ab".repeat(32))), 404, "unknown join token").await;
    // With the fingerprint of another cluster the joiner must not send its secret.
    let foreign = with(&|content| content["fingerprint"] = json!("cd".repeat(32)));
    refused(&joiner, &foreign, 403, &first.address().to_string()).await;
    // No daemon listens at this address.
    let dead = address_free().to_string();
    refused(&joiner, &with(&|content| content["join_addresses"] = json!([dead])), 503, &dead).await;

    let other_cluster = TestCluster::start(1).await;
    let foreign = other_cluster.members[0].token(&name("new")).await;
    let mixed = with(&|own| own["secret"] = content(&foreign)["secret"].take());
    refused(&joiner, &mixed, 404, "unknown join token").await;

    joiner.rename("another");
    refused(&joiner, &good, 403, "new").await;
    joiner.rename("new");

    let request = TokenRequest { name: name("short"), expire_after: Some(Duration::from_nanos(1)) };
    let short = first.client().add_token(&request).await.unwrap();
    joiner.rename("short");
    refused(&joiner, &short, 403, "expired").await;
    joiner.rename("new");

    first.client().revoke_token(&name("new")).await.unwrap();
    refused(&joiner, &good, 404, "revoked").await;

    // The rejected joins have left nothing, and a valid token works.
    assert_eq!(first.member_names().await.unwrap(), ["c1"]);
    let again = first.token(&name("new")).await;
    joiner.join(&again).await.unwrap();
    let mut late = Daemon::start("late").await;
    late.rename("new");
    refused(&late, &again, 404, "used").await;
    eventually("the cluster lists the new member", async || match first.member_names().await {
        Ok(names) if names == ["c1", "new"] => Ok(()),
        other => Err(format!("{other:?}")),
    })
    .await;
}

/// The newest clients of the Go daemon ignore a 404 here and believe that they have revoked the
/// token, so the route must exist.
#[tokio::test]
async fn clients_of_the_go_daemon_can_revoke_tokens() {
    let cluster = TestCluster::start(1).await;
    let first = &cluster.members[0];
    let joiner = Daemon::start("new").await;
    let token = first.token(joiner.name()).await;
    let response = Target::new(first, Caller::Socket).send("DELETE /core/control/tokens/new", Payload::none()).await;
    assert_eq!(response.metadata(), json!({}));
    refused(&joiner, &token, 404, "revoked").await;
}

#[tokio::test]
async fn tokens_and_tickets_expire_unless_their_lifetime_is_zero() {
    let cluster = TestCluster::start(1).await;
    let (daemon, client) = (&cluster.members[0], cluster.members[0].client());
    client.add_token(&TokenRequest { name: "rust".parse().unwrap(), expire_after: None }).await.unwrap();
    client.add_ticket(&TicketRequest::new("rust".parse().unwrap())).await.unwrap();
    for kind in ["tokens", "tickets"] {
        let (target, line) = (Target::new(daemon, Caller::Socket), format!("POST /core/1.0/{kind}"));
        for body in [json!({"name": "absent"}), json!({"name": "zero", "expire_after": 0})] {
            assert!(target.send(&line, Payload::json(&body)).await.metadata().is_string());
        }
        microctl(daemon, &[kind, "add", "zero-flag", "--expire-after", "0"]).await.done();
    }
    let hours_left = |end: Timestamp| end.since(Timestamp::now()).map(|left| left.as_secs().div_ceil(3600));
    let tokens = client.tokens().await.unwrap().into_iter().map(|it| (it.name, it.expires_at, 3));
    let tickets = client.tickets().await.unwrap().into_iter().map(|it| (it.name, it.expires_at, 30 * 24));
    let all: Vec<_> = tokens.chain(tickets).collect();
    assert_eq!(all.len(), 8);
    for (name, end, hours) in all {
        match name.as_str().starts_with("zero") {
            true => assert_eq!(end, Timestamp::ZERO, "{name}"),
            false => assert_eq!(hours_left(end), Some(hours), "{name}"),
        }
    }
    let endless = TicketRequest::new("auto".parse().unwrap()).uses(1).expire_after(Duration::ZERO).approve();
    assert_eq!(client.add_ticket(&endless).await.unwrap_err().code(), Some(400));
}

/// An expired token does not reserve its name. The name of a member cannot get a token.
#[tokio::test]
async fn only_valid_tokens_and_members_reserve_a_name() {
    let cluster = TestCluster::start(2).await;
    let client = cluster.members[1].client();
    let add = async |name: &str, expire_after| {
        client.add_token(&TokenRequest { name: name.parse().unwrap(), expire_after }).await
    };
    let expired = add("c3", Some(Duration::from_nanos(1))).await.unwrap();
    let good = add("c3", Some(Duration::from_mins(10))).await.unwrap();
    let taken = add("c3", None).await.unwrap_err();
    assert_eq!(taken.code(), Some(409), "{taken}");
    let listed = client.tokens().await.unwrap();
    assert_eq!(listed.iter().map(|token| token.name.as_str()).collect::<Vec<_>>(), ["c3"]);
    let joiner = Daemon::start("c3").await;
    refused(&joiner, &expired, 404, "unknown join token").await;
    joiner.join(&good).await.unwrap();
    for member in ["c1", "c2", "c3"] {
        let taken = add(member, None).await.unwrap_err();
        assert_eq!(taken.code(), Some(409), "{taken}");
        assert!(taken.to_string().contains(&format!("cluster remove {member}")), "{taken}");
    }
}

/// A member cannot join, not even with a token of its own cluster.
#[tokio::test]
async fn a_member_cannot_join() {
    let cluster = TestCluster::start(2).await;
    let token = cluster.members[0].token(&"new".parse().unwrap()).await;
    let error = cluster.members[1].join(&token).await.unwrap_err();
    assert_eq!(error.code(), Some(409), "{error}");
    assert!(error.to_string().contains("c2"), "{error}");
}

async fn refused(joiner: &Daemon, token: &Secret, code: u16, named: &str) {
    let error = joiner.join(token).await.unwrap_err();
    assert_eq!(error.code(), Some(code), "{named:?} was expected: {error}");
    let message = error.to_string();
    assert!(message.contains(named), "{named:?} is missing in: {message}");
    assert!(!message.contains(token.expose()), "the error contains the token: {message}");
    joiner.is_uninitialised().await.unwrap();
}

/// The JSON content of a token.
fn content(token: &Secret) -> Value {
    serde_json::from_slice(&STANDARD.decode(token.expose()).unwrap()).unwrap()
}
