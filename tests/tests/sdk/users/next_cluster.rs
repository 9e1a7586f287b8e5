//! A machine that changes its cluster without a restart forgets the roles of the first one.

use cluster_tests::Fixtures;
use http::{Method, Request};
use microcluster::db::Consistency;
use microcluster::testing::{Cluster, Member, address_free, eventually};
use microcluster_apiserver::ApiServer;
use microcluster_client::{Client, Secret};
use serde_json::{Value, json};

const BINDINGS: &str = "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings";
const SECRETS: &str = "/api/v1/namespaces/default/secrets";

#[tokio::test(flavor = "multi_thread")]
async fn the_api_server_decides_by_the_roles_of_its_present_cluster() {
    let start =
        |size| Cluster::start(size, |builder| builder.module(ApiServer::new().listen(address_free().to_string())));
    let (first, next) = tokio::join!(start(2), start(1));
    let (old_admin, old_ci) = set_up(first.member(0), "cluster-admin").await;
    let (admin, ci) = set_up(next.member(0), "view").await;
    // The cached roles look current only if both clusters have changed theirs last at the same version.
    let mut attempts = 0;
    eventually("the roles have the same version", async || {
        let versions = (version(first.member(0)).await, version(next.member(0)).await);
        if versions.0 == versions.1 {
            return Ok(());
        }
        attempts += 1;
        let patch = json!({"metadata": {"labels": {"attempt": attempts.to_string()}}});
        let lower = if versions.0 < versions.1 { &old_admin } else { &admin };
        send(lower, Method::PATCH, &format!("{BINDINGS}/ci"), &patch).await;
        Err(format!("{versions:?}"))
    })
    .await;

    let machine = first.member(1);
    let list_secrets = async |token| send(&client(machine, token), Method::GET, SECRETS, &Value::Null).await;
    machine.state().database().unwrap().linearize().await.unwrap();
    assert_eq!(list_secrets(&old_ci).await, 200);
    first.member(0).app().remove_member(machine.name(), false).await.unwrap();
    let join_token = next.member(0).app().new_join_token(machine.name().clone(), None).await.unwrap();
    machine.app().join(machine.name().clone(), machine.address(), join_token, Default::default()).await.unwrap();
    assert_eq!(list_secrets(&ci).await, 403);
    assert_eq!(list_secrets(&old_ci).await, 401);
}

/// Binds the user `ci` to a role. Returns an admin's client, and that user's token.
async fn set_up(member: &Member, role: &str) -> (Client, Secret) {
    let admin = client(member, &member.user_token("root", &["admins"]).await);
    let role = json!({"kind": "ClusterRole", "name": role});
    let binding = json!({"metadata": {"name": "ci"}, "roleRef": role, "subjects": [{"kind": "User", "name": "ci"}]});
    assert_eq!(send(&admin, Method::POST, BINDINGS, &binding).await, 201);
    (admin, member.user_token("ci", &["tenants"]).await)
}

fn client(member: &Member, token: &Secret) -> Client {
    member.server_client("apiserver").bearer(token.clone())
}

async fn version(member: &Member) -> Option<i64> {
    let sql = "SELECT version FROM apiserver_newest WHERE kinds = 'rights'";
    member.state().database().unwrap().query_row_as(Consistency::Linearizable, sql, ()).await.unwrap()
}

async fn send(client: &Client, method: Method, path: &str, body: &Value) -> u16 {
    let media_type = if method == Method::PATCH { "application/merge-patch+json" } else { "application/json" };
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let request = Request::builder().method(method).uri(path).header("content-type", media_type);
    client.forward(request.body(body.into()).unwrap()).await.unwrap().status().as_u16()
}
