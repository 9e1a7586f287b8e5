//! SQL with an `Idempotency-Key` runs only once, regardless of which members receive the request.

use cluster_tests::{Daemon, Fixtures, TestCluster, eventually, microctl};
use microcluster_client::{Client, Error, Outcome, Secret, SqlPermissions, SqlRequest, UserRequest};
use serde_json::{Value, json};

const INSERT: &str = "INSERT INTO t (a) VALUES (random()) RETURNING id, a";

/// The rows of the last statement.
async fn send(daemon: &Daemon, key: &str, query: &str) -> Result<Vec<Vec<Value>>, Error> {
    send_as(&daemon.client(), key, query).await
}

async fn send_as(client: &Client, key: &str, query: &str) -> Result<Vec<Vec<Value>>, Error> {
    let client = client.header("idempotency-key".parse().unwrap(), key.parse().unwrap());
    let results = client.sql(&SqlRequest::new(query)).await?;
    Ok(results.into_iter().last().and_then(|result| result.rows).unwrap_or_default())
}

/// Repeats the request as a client does.
async fn done(daemon: &Daemon, key: &str, query: &str) -> Vec<Vec<Value>> {
    eventually("the cluster answers", async || send(daemon, key, query).await).await
}

#[tokio::test]
async fn a_repetition_gets_the_first_response_from_any_member_and_leader() {
    let mut cluster = TestCluster::start(3).await;
    cluster.any().sql("CREATE TABLE t (id INTEGER PRIMARY KEY, a)").await;
    let [one, two, three] = [0, 1, 2].map(|index| done(&cluster.members[index], "shop:1", INSERT));
    let (first, second, third) = tokio::join!(one, two, three);
    assert!(first[0][0] == 1 && first == second && first == third, "{first:?} {second:?} {third:?}");

    let leader = cluster.leader().await;
    cluster.members[leader].kill();
    assert_eq!(done(cluster.any(), "shop:1", INSERT).await, first);
    cluster.members[leader].start_again().await;
    assert_eq!(done(&cluster.members[leader], "shop:1", INSERT).await, first);

    assert_eq!(done(cluster.any(), "shop:7", INSERT).await[0][0], 2);
    assert_eq!(done(cluster.any(), "\"bank:7\"", INSERT).await[0][0], 3, "another client");
    // The repetition could not even be prepared.
    let last = "SELECT count(*) FROM t; DROP TABLE t; SELECT 'dropped'";
    for member in &cluster.members {
        assert_eq!(done(member, "shop:8", last).await, [[json!("dropped")]]);
    }
    cluster.replicas_agree().await;
}

#[tokio::test]
async fn a_repetition_renews_its_key_on_every_member() {
    let cluster = TestCluster::start(2).await;
    cluster.any().sql("CREATE TABLE t (id INTEGER PRIMARY KEY, a)").await;
    let large = "INSERT INTO t (a) VALUES (1) RETURNING hex(zeroblob(5000))";
    done(&cluster.members[0], "large", large).await;
    done(&cluster.members[0], "other", INSERT).await;
    let newest = "SELECT statements FROM core_cluster_idempotency_keys ORDER BY id DESC LIMIT 1";
    let before = cluster.any().client().sql(&SqlRequest::new(newest)).await.unwrap().into_iter().last().unwrap().rows;
    let error = send(&cluster.members[1], "large", large).await.unwrap_err();
    assert!(error.outcome_unknown() && error.is_final(), "{error}");
    let after = cluster.any().client().sql(&SqlRequest::new(newest)).await.unwrap().into_iter().last().unwrap().rows;
    assert_ne!(after, before, "the repeated key is the last to expire");
    cluster.replicas_agree().await;
}

#[tokio::test]
async fn keys_belong_to_their_user_and_can_be_uuids() {
    const UUID: &str = "8e03978e-40d5-43e8-bc93-6894a57f9324";
    let mut cluster = TestCluster::start(1).await;
    let daemon = &mut cluster.members[0];
    daemon.sql("CREATE TABLE t (id INTEGER PRIMARY KEY, a)").await;
    daemon.client().grant_sql("writers", &SqlPermissions::default().write(["t".parse().unwrap()])).await.unwrap();
    let mut clients = vec![daemon.client()];
    for (name, group) in [("shop", "admins"), ("billing", "admins"), ("worker", "writers")] {
        let request = UserRequest::token(name.parse().unwrap()).groups([group.parse().unwrap()]);
        let token = daemon.client().add_user(&request).await.unwrap();
        clients.push(Client::any([daemon.address()], &daemon.trust()).unwrap().bearer(token));
    }
    let send_all = async || {
        let mut responses = Vec::new();
        for (client, key) in clients.iter().flat_map(|client| [(client, "worker:1"), (client, UUID)]) {
            responses.push(eventually("the member responds", async || send_as(client, key, INSERT).await).await);
        }
        responses
    };
    let first = send_all().await;
    daemon.kill();
    daemon.start_again().await;
    assert_eq!(send_all().await, first);
    assert_eq!(daemon.sql("SELECT id, a FROM t").await, first.concat(), "each user and key has its own row");
    assert_eq!(send_as(&clients[3], UUID, "DELETE FROM t").await.unwrap_err().code(), Some(422));
    for _ in 0..2 {
        assert_eq!(send_as(&clients[3], "denied", "DROP TABLE t").await.unwrap_err().code(), Some(403));
    }
    microctl(daemon, &["users", "remove", "worker"]).await.done();
    let token = microctl(daemon, &["users", "token", "worker", "--group", "writers"]).await.done();
    let namesake = clients[3].bearer(Secret::new(token.trim()));
    assert_eq!(send_as(&namesake, UUID, INSERT).await.unwrap()[0][0], 9, "a later user of the name inherits no key");
}

#[tokio::test]
async fn wrong_keys_are_rejected_and_change_nothing() {
    let cluster = TestCluster::start(1).await;
    let daemon = cluster.any();
    daemon.sql("CREATE TABLE t (id INTEGER PRIMARY KEY, a)").await;
    let first = done(daemon, "shop:5", INSERT).await;
    for (key, query, code, advice) in [
        ("shop:5", "DELETE FROM t", 400, "higher number"),
        ("shop:4", INSERT, 409, "higher number than 4"),
        ("shop:8796093022208", INSERT, 400, "at most 8796093022207"),
        (&*"x".repeat(256), INSERT, 400, "up to 255"),
        (":1", INSERT, 400, "CLIENT:NUMBER"),
        ("shop:-1", INSERT, 400, "CLIENT:NUMBER"),
    ] {
        let error = send(daemon, key, query).await.unwrap_err();
        assert!(error.code() == Some(code) && error.to_string().contains(advice), "{key}: {error:?}");
    }
    assert_eq!(done(daemon, "shop:5", INSERT).await, first);
    assert_eq!(daemon.sql("SELECT id, a FROM t").await, first);

    let large = "INSERT INTO t (a) VALUES (zeroblob(5000)) RETURNING a";
    done(daemon, "shop:6", large).await;
    let error = send(daemon, "shop:6", large).await.unwrap_err();
    assert_eq!((error.code(), error.outcome()), (Some(500), Some(Outcome::FinishedWithoutBody)), "{error}");
    assert_eq!(daemon.sql("SELECT count(*) FROM t").await, [[json!(2)]]);
}
