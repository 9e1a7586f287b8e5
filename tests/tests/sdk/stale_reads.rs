//! A partitioned member may read stale data, so it responds with 503 instead of rejecting a request permanently.

use cluster_tests::Fixtures;
use futures_util::future::join_all;
use http::Method;
use microcluster::testing::{Cluster, eventually};
use microcluster::{Access, Builder, Caller, Endpoint, Error, Json, Resources, Result, Server, State, action};
use microcluster_client::{Client, Empty, ServerTrust};
use serde_json::Value;

async fn who(caller: Caller) -> Json<String> {
    Json(format!("{caller:?}"))
}

/// Deletes the only row, or rejects.
async fn take(state: State) -> Result<Json<bool>> {
    let database = state.database()?;
    let taken = database.local_transaction(|tx| match tx.execute("DELETE FROM t", ())? {
        0 => Err(Error::not_found("there is no row").into()),
        _ => Ok(true),
    });
    Ok(Json(taken.await?))
}

fn product(builder: Builder) -> Builder {
    let checked = Access::check(|_, caller| async move {
        match caller {
            Caller::User(_) | Caller::Socket => Ok(()),
            _ => Err(Error::new(http::StatusCode::UNAUTHORIZED, "sign in")),
        }
    });
    let resources = Resources::at("1.0")
        .endpoint(Endpoint::new("user").get(action(who).access(Access::User).proxy_target()))
        .endpoint(Endpoint::new("checked").get(action(who).access(checked)))
        .endpoint(Endpoint::new("open").get(action(who).access(Access::Open)))
        .endpoint(Endpoint::new("row").delete(take));
    builder.schema(["CREATE TABLE t (a)"]).server("users", Server::core_api().serve_unix().resources(resources))
}

#[tokio::test]
async fn a_member_that_is_cut_off_rejects_nothing_permanently() {
    let mut cluster = Cluster::start(3, product).await;
    let follower = (cluster.leader().await + 1) % 3;
    cluster.partition(&[follower]);
    let other = cluster.member((follower + 1) % 3);
    let token = other.user_token("bob", &[]).await;
    other.state().database().unwrap().execute("INSERT INTO t VALUES (1)", ()).await.unwrap();

    let member = cluster.member(follower);
    let trust = member.trust();
    let anonymous = Client::any([member.address()], &trust).unwrap();
    let bob = anonymous.bearer(token);
    let socket = member.client();
    let ask = async |client: &Client, method: Method, path: &str| {
        client.query::<Value>(method, path, ()).await.map_err(|e| e.code().unwrap_or_default())
    };
    let requests = [
        (&bob, Method::GET, "/1.0/user"),
        (&bob, Method::GET, "/1.0/checked"),
        (&bob, Method::GET, "/1.0/open"),
        (&socket, Method::DELETE, "/1.0/row"),
        (&socket, Method::DELETE, "/core/1.0/users/bob"),
        (&socket, Method::GET, "/core/1.0/cluster/n9"),
        (&socket, Method::GET, "/1.0/user?target=n9"),
    ];
    let responses =
        join_all(requests.map(async |(client, method, path)| (path, ask(client, method, path).await))).await;
    for (path, response) in responses {
        assert_eq!(response, Err(503), "{path}");
    }
    assert_eq!(ask(&anonymous, Method::GET, "/1.0/open").await, Ok("Anonymous".into()));

    cluster.heal();
    let member = cluster.member(follower);
    eventually("the member knows the user", async || match ask(&bob, Method::GET, "/1.0/user").await {
        Err(code) if code != 503 => panic!("the member refuses a user with {code}"),
        response => response,
    })
    .await;
    member.client().query::<Empty>(Method::DELETE, "/core/1.0/users/bob", ()).await.unwrap();
    assert_eq!(ask(&bob, Method::GET, "/1.0/user").await, Err(401));
}

#[tokio::test]
async fn a_member_that_starts_knows_users_who_came_meanwhile() {
    let mut cluster = Cluster::start(3, product).await;
    let away = (cluster.leader().await + 1) % 3;
    cluster.member_mut(away).stop().await;
    let other = cluster.member((away + 1) % 3);
    let token = other.user_token("bob", &[]).await;
    let trust = std::fs::read_to_string(other.dir().join("cluster.crt")).unwrap();
    let trust = ServerTrust::pinned_pem(&trust).unwrap();
    cluster.member_mut(away).start().await;
    let bob = Client::any([cluster.member(away).address()], &trust).unwrap().bearer(token);
    eventually("the member answers", async || match bob.query::<String>(Method::GET, "/1.0/user", ()).await {
        Err(e) if e.code().is_some_and(|code| code != 503) => panic!("the member refuses a user: {e}"),
        response => response,
    })
    .await;
}
