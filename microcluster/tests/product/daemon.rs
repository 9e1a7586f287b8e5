//! Daemons that are used through their sockets: bootstrap, join, removal, restart, and rejected requests.

use std::assert_matches;
use std::net::TcpListener;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::Method;
use microcluster::testing::{Cluster, Member, address_free, eventually};
use microcluster::{App, Daemon, StartError};
use microcluster_client::{
    Address, Client, ControlRequest, Empty, Error, Identity, Role, Secret, ServerTrust, SqlRequest, TokenRequest,
};

const DEADLINE: Duration = Duration::from_mins(1);

async fn start(size: usize) -> Cluster {
    Cluster::start(size, |builder| {
        builder.version("1.2.3").drain_timeout(Duration::from_secs(2)).extra_response_time(Duration::from_secs(10))
    })
    .await
}

async fn add_uninitialised(cluster: &mut Cluster) {
    cluster.add_uninitialised().await.client().wait_ready(DEADLINE).await.unwrap();
}

async fn token(through: &Member, name: &str) -> Secret {
    through.app().new_join_token(name.parse().unwrap(), None).await.unwrap()
}

async fn join(joiner: &Member, token: Secret) -> Result<(), Error> {
    joiner.client().control(&ControlRequest::join(joiner.name().clone(), joiner.address(), token)).await
}

async fn sql(member: &Member, query: &str) -> Vec<Vec<serde_json::Value>> {
    let results = member.client().sql(&SqlRequest::new(query)).await.unwrap();
    results.into_iter().last().and_then(|result| result.rows).unwrap_or_default()
}

async fn members(member: &Member) -> Vec<microcluster_client::Member> {
    member.client().cluster_members().await.unwrap()
}

/// A TLS client with the certificate of a daemon, or without any.
fn tls_client(server: &Member, identity: Option<&Member>) -> Client {
    let read = |member: &Member, file: &str| std::fs::read_to_string(member.dir().join(file)).unwrap();
    let identity = identity.map(|member| Identity::new(read(member, "server.crt"), read(member, "server.key")));
    let trust = ServerTrust::pinned_pem(&read(server, "cluster.crt")).unwrap();
    Client::tls(server.address(), identity.as_ref(), &trust).unwrap()
}

async fn until(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    eventually(what, async || holds().await.then_some(()).ok_or("not yet")).await;
}

fn code<T: std::fmt::Debug>(result: Result<T, Error>) -> (u16, String) {
    match result.unwrap_err() {
        Error::Status { code, message, .. } => (code, message),
        other => panic!("no answer of the daemon: {other:?}"),
    }
}

#[tokio::test]
async fn three_daemons_are_one_cluster_with_one_database() {
    let cluster = start(3).await;
    let [n1, n2] = [0, 1].map(|index| cluster.member(index));
    let tokens: Vec<Empty> = n1.client().query(Method::GET, "/core/control/tokens", ()).await.unwrap();
    assert!(tokens.is_empty(), "tokens remain");
    sql(n1, "CREATE TABLE t(id INTEGER PRIMARY KEY, by TEXT)").await;
    for member in cluster.members() {
        sql(member, &format!("INSERT INTO t(by) VALUES ('{}')", member.name())).await;
    }
    for member in cluster.members() {
        assert_eq!(sql(member, "SELECT by FROM t ORDER BY by").await, [["n1"], ["n2"], ["n3"]]);
        let members = members(member).await;
        let shown: Vec<_> = members.iter().map(|m| (m.name.as_str(), m.role, m.status.as_str())).collect();
        let expected: Vec<_> = ["n1", "n2", "n3"].map(|name| (name, Role::Voter, "ONLINE")).into();
        assert_eq!(shown, expected);
        assert!(members.iter().all(|member| member.secret.is_empty() && member.extensions.len() == 2));
        let status = member.client().status().await.unwrap();
        assert!(status.ready);
        assert_eq!((status.name.as_str(), status.address), (member.name().as_str(), Some(member.address())));
        let status = member.client().daemon_status().await.unwrap();
        assert_eq!((status.role, status.members), (Role::Voter, 3));
        // Any member may lead, because a stalled disk can cost the first one its leadership.
        until("a leader with a quorum", async || {
            member.client().daemon_status().await.is_ok_and(|status| status.leader.is_some() && status.quorum)
        })
        .await;
    }
    until("heartbeats in the list", async || members(n2).await.iter().all(|m| !m.last_heartbeat.is_zero())).await;
}

#[tokio::test]
async fn members_keep_their_data_when_all_restart() {
    let mut cluster = start(2).await;
    sql(cluster.member(0), "CREATE TABLE t(id INTEGER PRIMARY KEY)").await;
    sql(cluster.member(1), "INSERT INTO t VALUES (7)").await;
    cluster.member_mut(0).stop().await;
    cluster.member_mut(1).stop().await;
    cluster.member_mut(0).start().await;
    cluster.member_mut(1).start().await;
    for member in cluster.members() {
        member.client().wait_ready(DEADLINE).await.unwrap();
        assert_eq!(sql(member, "SELECT id FROM t").await, [[7]]);
    }
}

/// Adds a stopped joiner with the files of a daemon that was killed after its admission.
async fn add_admitted(cluster: &mut Cluster) {
    add_uninitialised(cluster).await;
    // This rejected join makes the daemon create its certificate for the name n2.
    assert_eq!(code(join(cluster.member(1), token(cluster.member(0), "other").await).await).0, 403);
    cluster.member_mut(1).stop().await;
    let token = token(cluster.member(0), "n2").await;
    let secret = token_json(&token)["secret"].clone();
    let certificate = std::fs::read_to_string(cluster.member(1).dir().join("server.crt")).unwrap();
    let own = members(cluster.member(0)).await.remove(0);
    let request = serde_json::json!({
        "name": "n2", "address": cluster.member(1).address(), "certificate": certificate, "secret": secret,
        "schema_internal_version": own.schema_internal_version, "extensions": own.extensions,
    });
    let path = format!("/core/internal/cluster?sqlite={}", rusqlite::version_number());
    let reply: serde_json::Value =
        tls_client(cluster.member(0), None).query(Method::POST, &path, request).await.unwrap();
    let record = serde_json::json!({
        "id": reply["member_id"], "name": "n2", "address": cluster.member(1).address(), "config": {}, "secret": secret,
        "cluster_cert": reply["cluster_cert"], "cluster_key": reply["cluster_key"],
        "members": reply["cluster_members"],
    });
    std::fs::write(cluster.member(1).dir().join("joining.json"), record.to_string()).unwrap();
}

#[tokio::test]
async fn a_join_continues_after_the_joiner_was_killed() {
    let mut cluster = start(1).await;
    add_admitted(&mut cluster).await;
    assert_eq!(members(cluster.member(0)).await[1].role, Role::Pending);
    cluster.member_mut(1).start().await;
    cluster.member(1).client().wait_ready(DEADLINE).await.unwrap();
    assert_eq!(members(cluster.member(1)).await[1].role, Role::Voter);
    let tokens: Vec<serde_json::Value> =
        cluster.member(0).client().query(Method::GET, "/core/control/tokens", ()).await.unwrap();
    assert!(tokens.iter().all(|token| token["name"] != "n2"), "the token remains");
    assert!(!cluster.member(1).dir().join("joining.json").exists());
}

#[tokio::test]
async fn an_interrupted_join_with_a_revoked_token_leaves_nothing() {
    let mut cluster = start(1).await;
    add_admitted(&mut cluster).await;
    let _: Empty = cluster.member(0).client().query(Method::DELETE, "/core/1.0/tokens/n2", ()).await.unwrap();
    cluster.member_mut(1).start().await;
    until("n2 to be uninitialised", async || cluster.member(1).client().ready().await.is_ok()).await;
    let mut left: Vec<_> = std::fs::read_dir(cluster.member(1).dir())
        .unwrap()
        .map(|e| e.unwrap().file_name().into_string().unwrap())
        .collect();
    left.sort();
    let expected = ["certificates", "control.socket", "daemon.lock", "server.crt", "server.key", "truststore"];
    assert_eq!(left, expected);
    until("the row to be dropped", async || members(cluster.member(0)).await.len() == 1).await;
    join(cluster.member(1), token(cluster.member(0), "n2").await).await.unwrap();
    // The cluster does not reuse the id of the first try.
    assert_eq!(sql(cluster.member(0), "SELECT id FROM core_cluster_members ORDER BY id").await, [[1], [3]]);
}

#[tokio::test]
async fn a_removed_member_is_uninitialised_and_can_join_again() {
    let cluster = start(3).await;
    let [n1, n2, n3] = [0, 1, 2].map(|index| cluster.member(index));
    // The follower forwards the removal to the leader.
    let _: Empty = n2.client().query(Method::DELETE, "/core/1.0/cluster/n3", ()).await.unwrap();
    until("n3 to be uninitialised", async || n3.client().status().await.is_ok_and(|s| s.address.is_none())).await;
    assert_eq!(members(n1).await.len(), 2);
    assert_eq!(code(n2.client().query::<Empty>(Method::DELETE, "/core/1.0/cluster/n3", ()).await).0, 404);
    // The cluster no longer trusts the certificate of the removed member.
    until("n1 to refuse n3", async || {
        matches!(tls_client(n1, Some(n3)).ready().await, Err(Error::Status { code: 403, .. }))
    })
    .await;
    n3.client().wait_ready(DEADLINE).await.unwrap();
    let key = || std::fs::read(n3.dir().join("server.key")).unwrap();
    let removed_key = key();
    join(n3, token(n1, "n3").await).await.unwrap();
    assert_eq!(members(n3).await.len(), 3);
    assert!(key() != removed_key, "copies of the removed key are members again");
    // A leader can be removed too, through its own socket.
    let _: Empty = n1.client().query(Method::DELETE, "/core/1.0/cluster/n1", ()).await.unwrap();
    until("n1 to be uninitialised", async || n1.client().status().await.is_ok_and(|s| !s.ready)).await;
    let names: Vec<_> = members(n2).await.into_iter().map(|listed| listed.name.to_string()).collect();
    assert_eq!(names, ["n2", "n3"]);
}

#[tokio::test]
async fn a_dead_member_can_be_removed_by_force_and_join_again() {
    let mut cluster = start(3).await;
    cluster.member_mut(2).stop().await;
    let (status, message) =
        code(cluster.member(0).client().query::<Empty>(Method::DELETE, "/core/1.0/cluster/n3", ()).await);
    assert_eq!(status, 503);
    assert!(message.contains("--force"), "{message}");
    let _: Empty = cluster.member(0).client().query(Method::DELETE, "/core/1.0/cluster/n3?force=1", ()).await.unwrap();
    std::fs::remove_dir_all(cluster.member(2).dir()).unwrap();
    cluster.member_mut(2).start().await;
    cluster.member(2).client().wait_ready(DEADLINE).await.unwrap();
    join(cluster.member(2), token(cluster.member(0), "n3").await).await.unwrap();
    assert_eq!(sql(cluster.member(2), "SELECT count(*) FROM core_cluster_members").await, [[3]]);
}

#[tokio::test]
async fn a_member_returns_after_others_have_joined_and_left() {
    let mut cluster = start(3).await;
    cluster.member_mut(2).stop().await;
    cluster.add().await;
    let _: Empty = cluster.member(0).client().query(Method::DELETE, "/core/1.0/cluster/n1", ()).await.unwrap();
    until("n4 to vote instead of n1", async || {
        cluster.member(3).client().daemon_status().await.is_ok_and(|status| status.role == Role::Voter)
    })
    .await;
    sql(cluster.member(3), "CREATE TABLE t(id INTEGER PRIMARY KEY)").await;
    cluster.member_mut(2).start().await;
    cluster.member(2).client().wait_ready(DEADLINE).await.unwrap();
    sql(cluster.member(2), "INSERT INTO t VALUES (1)").await;
    assert_eq!(sql(cluster.member(3), "SELECT id FROM t").await, [[1]]);
    let trusted = || {
        let files = std::fs::read_dir(cluster.member(2).dir().join("truststore")).unwrap();
        let mut names: Vec<_> = files.map(|file| file.unwrap().file_name().into_string().unwrap()).collect();
        names.sort();
        names
    };
    until("n3 to trust exactly the present members", async || trusted() == ["n2.yaml", "n3.yaml", "n4.yaml"]).await;
}

#[tokio::test]
async fn invalid_tokens_are_rejected_and_leave_nothing() {
    let mut cluster = start(1).await;
    let other = start(1).await;
    add_uninitialised(&mut cluster).await;
    let rejected = async |token: Secret| code(join(cluster.member(1), token).await);
    assert_eq!(rejected("garbage!".into()).await.0, 400);
    let (status, message) = rejected(token(cluster.member(0), "n3").await).await;
    assert_eq!(status, 403);
    assert!(message.contains("n3"), "{message}");
    let revoked = token(cluster.member(0), "n2").await;
    let _: Empty = cluster.member(0).client().query(Method::DELETE, "/core/1.0/tokens/n2", ()).await.unwrap();
    assert_eq!(rejected(revoked).await.0, 404);
    let soon = serde_json::json!({"name": "n2", "expire_after": 1});
    let expired: Secret = cluster.member(0).client().query(Method::POST, "/core/control/tokens", soon).await.unwrap();
    assert_eq!(rejected(expired).await.0, 403);
    let _: Empty = cluster.member(0).client().query(Method::DELETE, "/core/1.0/tokens/n2", ()).await.unwrap();
    // This token has the fingerprint of one cluster and the address of another. The joiner must not
    // send its secret there.
    let crossed = crossed_token(&token(other.member(0), "n2").await, cluster.member(0).address());
    let (status, message) = rejected(crossed).await;
    assert_eq!(status, 403);
    assert!(message.contains("Nothing was sent"), "{message}");
    assert!(!cluster.member(1).dir().join("joining.json").exists());
    // The same daemon can join with a valid token, which then works no more.
    let good = token(cluster.member(0), "n2").await;
    join(cluster.member(1), good.clone()).await.unwrap();
    add_uninitialised(&mut cluster).await;
    let request = ControlRequest::join(cluster.member(1).name().clone(), cluster.member(2).address(), good);
    let (status, message) = code(cluster.member(2).client().control(&request).await);
    assert_eq!(status, 404, "{message}");
    let again = TokenRequest { name: "n2".parse().unwrap(), expire_after: None };
    let (status, message) = code(cluster.member(0).client().add_token(&again).await);
    assert_eq!(status, 409, "{message}");
    assert_eq!(members(cluster.member(0)).await.len(), 2);
}

fn token_json(token: &Secret) -> serde_json::Value {
    serde_json::from_slice(&STANDARD.decode(token.expose()).unwrap()).unwrap()
}

fn crossed_token(token: &Secret, address: Address) -> Secret {
    let mut json = token_json(token);
    json["join_addresses"] = serde_json::json!([address]);
    Secret::new(STANDARD.encode(json.to_string()))
}

#[tokio::test]
async fn invalid_requests_get_their_status() {
    let mut cluster = start(0).await;
    add_uninitialised(&mut cluster).await;
    let client = cluster.member(0).client();
    assert_eq!(client.status().await.unwrap().version, "1.2.3");
    client.ready().await.unwrap();
    let (status, message) = code(client.cluster_members().await);
    assert_eq!((status, message.as_str()), (503, "Database is not yet initialized"));
    let rejected = async |method: Method, path: &str, body: &str| {
        let response = cluster.member(0).client().query_raw(method, path, body.to_owned()).await.unwrap();
        (response.status().as_u16(), response.headers().clone())
    };
    for body in ["", "null", "{bad", "[]", "{}", r#"{"bootstrap":true,"name":"a_b","address":"127.0.0.1:9001"}"#] {
        assert_eq!(rejected(Method::POST, "/core/control", body).await.0, 400, "{body}");
    }
    assert_eq!(rejected(Method::POST, "/core/control", &"x".repeat(65 << 10)).await.0, 413);
    assert_eq!(rejected(Method::GET, "/core/1.0/", "").await.0, 404);
    assert_eq!(rejected(Method::POST, "/nope", "{}").await.0, 404);
    let (status, headers) = rejected(Method::PATCH, "/core/1.0", "").await;
    assert_eq!((status, headers["allow"].to_str().unwrap()), (405, "GET, HEAD, OPTIONS"));
    assert_eq!(rejected(Method::HEAD, "/core/1.0", "").await.0, 200);
    assert_eq!(rejected(Method::OPTIONS, "/core/1.0", "").await.0, 204);
    assert!(rejected(Method::GET, "/core/1.0", "").await.1.contains_key("x-request-id"));

    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let address: Address = taken.local_addr().unwrap().into();
    assert_eq!(
        code(client.control(&ControlRequest::bootstrap(cluster.member(0).name().clone(), address)).await).0,
        409
    );
    let request = ControlRequest::bootstrap(cluster.member(0).name().clone(), cluster.member(0).address());
    client.control(&request).await.unwrap();
    assert_eq!(code(client.control(&request).await).0, 409, "a second init");
    for (query, expected) in [("", 400), ("SELECT * FROM nope", 400), ("ATTACH 'x' AS y", 400), ("SELEC", 400)] {
        assert_eq!(code(client.sql(&SqlRequest::new(query)).await).0, expected, "{query}");
    }
    sql(cluster.member(0), "CREATE TABLE u(id INTEGER UNIQUE)").await;
    sql(cluster.member(0), "INSERT INTO u VALUES (1)").await;
    assert_eq!(code(client.sql(&SqlRequest::new("INSERT INTO u VALUES (1)")).await).0, 409);
    assert_eq!(code(client.cluster_member(&"n9".parse().unwrap()).await).0, 404);
    let (status, _) = code(client.query::<Empty>(Method::DELETE, "/core/1.0/cluster/n1", ()).await);
    assert_eq!(status, 409, "the only member");

    let second = Daemon::builder(cluster.member(0).dir()).start().await.unwrap_err();
    assert_matches!(second, StartError::Held { .. }, "{second}");
    cluster.member_mut(0).stop().await;
    assert!(!cluster.member(0).dir().join("control.socket").exists(), "the socket is left behind");
}

#[tokio::test]
async fn over_tls_only_members_have_access() {
    let mut cluster = start(1).await;
    add_uninitialised(&mut cluster).await;
    let (member, foreign, nobody) = (
        tls_client(cluster.member(0), Some(cluster.member(0))),
        tls_client(cluster.member(0), Some(cluster.member(1))),
        tls_client(cluster.member(0), None),
    );
    assert_eq!(member.cluster_members().await.unwrap().len(), 1);
    member.ready().await.unwrap();
    for client in [&foreign, &nobody] {
        assert!(client.status().await.unwrap().ready, "the public status needs no membership");
        assert_eq!(code(client.ready().await).0, 403);
        assert_eq!(code(client.cluster_members().await).0, 403);
        assert_eq!(code(client.sql(&SqlRequest::new("SELECT 1")).await).0, 403);
    }
    for client in [&member, &foreign, &nobody] {
        assert_eq!(code(client.query::<Empty>(Method::GET, "/core/control/tokens", ()).await).0, 404);
        assert_eq!(code(client.query::<Empty>(Method::POST, "/core/control/shutdown", ()).await).0, 404);
    }
}

#[tokio::test]
async fn the_control_api_stops_the_daemon() {
    let dir = tempfile::tempdir().unwrap();
    let (daemon, app) = (Daemon::builder(dir.path()).start().await.unwrap(), App::new(dir.path()));
    app.bootstrap("n1".parse().unwrap(), address_free(), Default::default()).await.unwrap();
    app.local_client().shutdown().await.unwrap();
    daemon.wait().await.unwrap();
    assert!(!dir.path().join("control.socket").exists());
}
