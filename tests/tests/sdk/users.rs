//! Users in an application: groups, the caller's identity, and closing open streams.

mod changed_groups;
mod forwarders;
mod kept_users;
mod lent_access;
mod member_states;
mod next_cluster;
mod own_keys;
mod signing_key;
mod writing_checks;

use std::assert_matches;
use std::convert::Infallible;
use std::time::Duration;

use cluster_tests::Fixtures;
use futures_util::{StreamExt, stream};
use http::Method;
use http_body_util::BodyExt;
use microcluster::axum::body::Bytes;
use microcluster::testing::{Cluster, Member};
use microcluster::{
    Access, Builder, Caller, ClientAddress, Endpoint, Json, Resources, Response, Server, WebSocketUpgrade, action,
};
use microcluster_client::{Client, Message, Name, Secret};

/// Far longer than the end of a stream takes.
const ENDED: Duration = Duration::from_secs(20);

async fn who(caller: Caller) -> Json<String> {
    Json(match caller {
        Caller::User(user) => format!("{} in {:?}", user.name, user.groups),
        other => format!("{other:?}"),
    })
}

async fn echo(upgrade: WebSocketUpgrade) -> Response {
    upgrade.on_upgrade(|mut socket| async move {
        while let Some(Ok(message)) = socket.recv().await {
            if socket.send(message).await.is_err() {
                return;
            }
        }
    })
}

/// A first chunk, and then nothing more.
fn chunks() -> impl stream::Stream<Item = Result<Bytes, Infallible>> + Send + 'static {
    stream::iter([Ok(Bytes::from("first"))]).chain(stream::pending())
}

async fn download() -> Response {
    Response::stream("text/plain", chunks())
}

async fn watch() -> Response {
    Response::endless("text/plain", chunks())
}

fn product(builder: Builder) -> Builder {
    let operators = || Access::group("operators");
    let resources = Resources::at("1.0")
        .endpoint(Endpoint::new("any-user").get(action(who).access(Access::User)))
        .endpoint(Endpoint::new("operators").get(action(who).access(operators()).proxy_target()))
        .endpoint(Endpoint::new("leader").get(action(who).access(operators()).leader_only()))
        .endpoint(Endpoint::new("address").get(action(async |ClientAddress(it)| Json(it)).access(Access::User)))
        .endpoint(Endpoint::new("members").get(who))
        .endpoint(Endpoint::new("open").get(action(who).access(Access::Open)))
        .endpoint(Endpoint::new("echo").get(action(echo).access(operators()).proxy_target()))
        .endpoint(Endpoint::new("download").get(action(download).access(operators())))
        .endpoint(Endpoint::new("watch").get(action(watch).access(operators())));
    builder.server("users", Server::core_api().serve_unix().resources(resources))
}

fn client(member: &Member, token: &Secret) -> Client {
    Client::any([member.address()], &member.trust()).unwrap().bearer(token.clone())
}

async fn ask(client: &Client, path: &str) -> Result<String, Option<u16>> {
    client.query(Method::GET, path, ()).await.map_err(|e| e.code())
}

#[tokio::test]
async fn a_group_of_the_product_may_use_its_actions() {
    let cluster = Cluster::start(2, product).await;
    let (one, two) = (cluster.member(0), cluster.member(1));
    let operator = client(two, &one.user_token("alice", &["operators"]).await);
    let admin = client(two, &one.user_token("root", &["admins"]).await);
    let alice = "alice in [\"operators\"]".to_owned();
    for path in ["/1.0/any-user", "/1.0/operators", "/1.0/operators?target=n1", "/1.0/leader", "/1.0/open"] {
        assert_eq!(ask(&operator, path).await, Ok(alice.clone()), "{path}");
    }
    assert_eq!(ask(&operator, "/1.0/members").await, Err(Some(403)));
    assert_eq!(ask(&admin, "/1.0/any-user").await, Ok("root in [\"admins\"]".into()));
    assert_eq!(ask(&admin, "/1.0/operators").await, Err(Some(403)), "the product gives its groups their meaning");
    let unknown = operator.bearer("mcu_0");
    assert_eq!(ask(&unknown, "/1.0/operators").await, Err(Some(401)));
    assert_eq!(ask(&unknown, "/1.0/open").await, Ok("Anonymous".into()));
    assert_eq!(ask(&one.client(), "/1.0/operators").await, Ok("Socket".into()));
}

#[tokio::test]
async fn a_daemon_without_a_cluster_does_not_reject_a_token() {
    let mut cluster = Cluster::start(1, product).await;
    cluster.add_uninitialised().await;
    let (member, newcomer) = (cluster.member(0), cluster.member(1));
    newcomer.app().ready(ENDED).await.unwrap();
    let operator = newcomer.client().bearer(member.user_token("alice", &["operators"]).await);
    for path in ["/1.0/any-user", "/1.0/operators", "/core/1.0/whoami"] {
        assert_eq!(ask(&operator, path).await, Err(Some(503)), "{path}");
    }
    assert_eq!(ask(&operator, "/1.0/members").await, Err(Some(403)), "no cluster admits a user there");

    let join_token = member.app().new_join_token(newcomer.name().clone(), None).await.unwrap();
    newcomer.app().join(newcomer.name().clone(), newcomer.address(), join_token, Default::default()).await.unwrap();
    assert_eq!(ask(&operator, "/1.0/operators").await, Ok("alice in [\"operators\"]".into()));
}

#[tokio::test]
async fn a_connection_outlives_the_token_of_its_first_user() {
    let cluster = Cluster::start(1, product).await;
    let member = cluster.member(0);
    let first = client(member, &member.user_token("first", &["operators"]).await);
    let second = first.bearer(member.user_token("second", &["operators"]).await);
    let connection = ask(&first, "/1.0/address").await.unwrap();
    let watch = first.query_raw(Method::GET, "/1.0/watch", "").await.unwrap();
    member.client().remove_user(&"first".parse().unwrap()).await.unwrap();
    tokio::time::timeout(ENDED, watch.collect()).await.expect("the watch ends").unwrap();
    assert_eq!(ask(&first, "/1.0/address").await, Err(Some(401)));
    assert_eq!(ask(&second, "/1.0/address").await, Ok(connection));
}

#[tokio::test]
async fn streams_and_websockets_end_with_the_credential() {
    let cluster = Cluster::start(2, product).await;
    let (one, two) = (cluster.member(0), cluster.member(1));
    let name: Name = "alice".parse().unwrap();
    let alice = client(two, &one.user_token("alice", &["operators"]).await);
    let mut sockets = Vec::new();
    for client in [alice.clone(), alice.on_member(one.name().clone())] {
        let mut socket = client.websocket("/1.0/echo").await.unwrap();
        socket.send(Message::text("hello")).await.unwrap();
        assert_eq!(socket.next().await.unwrap().unwrap(), Message::text("hello"));
        sockets.push(socket);
    }
    let mut streams = Vec::new();
    for path in ["/1.0/download", "/1.0/watch"] {
        let mut body = alice.query_raw(Method::GET, path, "").await.unwrap().into_body();
        assert_eq!(body.frame().await.unwrap().unwrap().into_data().unwrap(), "first");
        streams.push(body);
    }
    one.client().remove_user(&name).await.unwrap();
    for mut socket in sockets {
        let last = tokio::time::timeout(ENDED, socket.next()).await.expect("the websocket ends");
        let Some(Ok(Message::Close(Some(frame)))) = last else { panic!("no close frame: {last:?}") };
        assert_eq!(u16::from(frame.code), 1008);
    }
    let [download, watch] = &mut streams[..] else { panic!("there are two") };
    let ended = tokio::time::timeout(ENDED, download.frame()).await.expect("the download ends");
    assert_matches!(ended, Some(Err(_)), "a part of an answer does not look like all of it");
    let rest = tokio::time::timeout(ENDED, watch.collect()).await.expect("the watch ends");
    assert_eq!(rest.unwrap().to_bytes(), "", "a watch ends as a whole");
}
