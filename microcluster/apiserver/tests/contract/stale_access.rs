//! An application's handlers act only with current permissions, and an unknown verdict is no rejection.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

use futures_util::future::join_all;
use microcluster::client::{Client, UserRequest};
use microcluster::db::Consistency;
use microcluster::testing::{Cluster, address_free, eventually};
use microcluster::{
    Access, Builder, Endpoint, Error, Path, Resources, Result, Revocation, Server, Shared, State, action,
};
use microcluster_apiserver::{ApiServer, Permissions, Requester, Verdict, by_roles};
use serde_json::{Value, json};

use crate::send::Api;

const BINDINGS: &str = "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings";
const INSERT: &str = "INSERT INTO t VALUES (1)";

/// Counts its start, and uses the database in the way that the path names.
async fn act(
    state: State,
    Shared(started): Shared<AtomicUsize>,
    revocation: Revocation,
    Path(way): Path<String>,
) -> Result<String> {
    let database = state.database()?;
    match way.as_str() {
        "permitted" if !Permissions::read(&state).await?.allow(&Requester::new("ann", []), "get", "nodes", None) => {
            return Err(Error::forbidden("Ann may not"));
        }
        "write-and-wait" => _ = database.execute(INSERT, ()).await?,
        _ => {}
    }
    started.fetch_add(1, SeqCst);
    match way.as_str() {
        "read" => {
            return Ok(format!(
                "{:?}",
                database.query_row(Consistency::Linearizable, "SELECT 1", (), |_| Ok(())).await?
            ));
        }
        "closure" => return Ok(database.try_transaction(|tx| tx.execute(INSERT, ())).await?.to_string()),
        "wait" | "write-and-wait" => revocation.revoked().await,
        _ => {}
    }
    Ok(database.execute(INSERT, ()).await?.to_string())
}

fn routes(prefix: &str) -> Resources {
    Resources::at(prefix).endpoint(Endpoint::new("{way}").post(action(act).access(Access::User)))
}

fn application(builder: Builder, api: ApiServer, started: &Arc<AtomicUsize>) -> Builder {
    let server = Server::core_api().resources(routes("plain")).resources(by_roles(routes("roles")));
    let api = api.listen(address_free().to_string()).resources(routes("roles"));
    builder.schema(["CREATE TABLE t (a)"]).shared(started.clone()).module(api).server("own", server)
}

/// The clients of a new user for one member: on its cluster address, and on its API server.
async fn user(cluster: &Cluster, index: usize, name: &str) -> [Api; 2] {
    let member = cluster.member(index);
    let token = member.client().add_user(&UserRequest::token(name.parse().expect("a name"))).await.expect("a token");
    [member.address(), member.server_address("apiserver")]
        .map(|address| Api::with_token(member, address, token.expose()))
}

fn binding(user: &str) -> Value {
    let role = json!({"kind": "ClusterRole", "name": "cluster-admin"});
    json!({"metadata": {"name": user}, "roleRef": role, "subjects": [{"kind": "User", "name": user}]})
}

async fn status(client: &Client, path: &str) -> u16 {
    client.query_raw("POST".parse().expect("a method"), path, "").await.expect("a response").status().as_u16()
}

#[tokio::test(flavor = "multi_thread")]
async fn handlers_on_a_stale_member_inherit_the_check() {
    let started = Arc::new(AtomicUsize::new(0));
    let counter = started.clone();
    let mut cluster = Cluster::start(3, move |builder| application(builder, ApiServer::new(), &counter)).await;
    let leader = cluster.leader().await;
    let (stale, socket) = ((leader + 1) % 3, cluster.member(leader).client());
    let admin = Api::new(cluster.member(leader), cluster.member(leader).server_address("apiserver"));
    for name in ["ann", "cy"] {
        admin.create(BINDINGS, binding(name)).await;
    }
    let ([ann, _], [bob, _], [cy, cy_api]) =
        tokio::join!(user(&cluster, stale, "ann"), user(&cluster, stale, "bob"), user(&cluster, stale, "cy"));
    cluster.partition(&[stale]);
    assert_eq!(admin.call("DELETE", &format!("{BINDINGS}/ann"), Value::Null).await.0, 200);
    socket.remove_user(&"bob".parse().expect("a name")).await.expect("a removal");

    let mut calls = vec![(&ann, "/plain/permitted".to_owned(), 503)];
    for way in ["read", "write", "closure"] {
        let (plain, roles) = (format!("/plain/{way}"), format!("/roles/{way}"));
        calls.extend([(&bob, plain, 401), (&ann, roles.clone(), 403), (&cy, roles, 200)]);
    }
    let responses = join_all(
        calls
            .iter()
            .map(async |(api, path, expected)| assert_eq!(status(api.client(), path).await, *expected, "{path}")),
    );
    let heal = async {
        eventually("the stale member admits all", async || {
            (started.load(SeqCst) == calls.len()).then_some(()).ok_or("not yet")
        })
        .await;
        cluster.heal();
    };
    tokio::join!(responses, heal);
    assert_eq!(status(ann.client(), "/plain/permitted").await, 403);
    let database = cluster.member(leader).state().database().expect("a database");
    let rows: Vec<i64> = database.query_as(Consistency::Linearizable, "SELECT a FROM t", ()).await.expect("rows");
    assert_eq!(rows.len(), 2, "only Cy has written");
    assert_eq!(cy_api.call("DELETE", &format!("{BINDINGS}/cy"), Value::Null).await.0, 200, "a user gives up a role");
}

#[tokio::test(flavor = "multi_thread")]
async fn unconfirmed_access_is_a_503_or_after_a_write_a_504() {
    let started = Arc::new(AtomicUsize::new(0));
    let counter = started.clone();
    let api = ApiServer::new().authorize(move |_| {
        let is_down = counter.load(SeqCst) > 0;
        async move { if is_down { Err(Error::unavailable("the authorizer is down")) } else { Ok(Verdict::Allow) } }
    });
    let counter = started.clone();
    let cluster = Cluster::start(1, move |builder| application(builder, api.clone(), &counter)).await;
    let admin = Api::new(cluster.member(0), cluster.member(0).server_address("apiserver"));
    for (index, ann) in user(&cluster, 0, "ann").await.iter().enumerate() {
        for (path, expected) in [("/roles/wait", 503), ("/roles/write-and-wait", 504)] {
            started.store(0, SeqCst);
            // A change of the roles has to be confirmed.
            let change = async {
                eventually("the handler runs", async || (started.load(SeqCst) > 0).then_some(()).ok_or("no")).await;
                admin.create(BINDINGS, binding(&format!("u{index}-{expected}"))).await;
            };
            assert_eq!(tokio::join!(status(ann.client(), path), change).0, expected, "{path} on server {index}");
        }
    }
}
