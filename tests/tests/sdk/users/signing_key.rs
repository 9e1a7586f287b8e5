//! A member that has missed a rotation of the signing key cannot judge the tokens of the new key.

use cluster_tests::Fixtures;
use http::{Method, Request};
use http_body_util::BodyExt;
use microcluster::testing::{Cluster, Member, address_free, eventually};
use microcluster_apiserver::ApiServer;
use microcluster_client::{Client, Secret};
use serde_json::Value;

const TOKENS: &str = "/api/v1/namespaces/default/serviceaccounts/default/token";

#[tokio::test(flavor = "multi_thread")]
async fn a_lagging_member_does_not_reject_a_token_of_the_next_signing_key() {
    let mut cluster =
        Cluster::start(3, |builder| builder.module(ApiServer::new().listen(address_free().to_string()))).await;
    let leader = cluster.leader().await;
    let lagging = (leader + 1) % 3;
    let admin = cluster.member(leader).server_client("apiserver");
    let admin = admin.bearer(cluster.member(leader).user_token("root", &["admins"]).await);
    let old = account_token(&admin).await;
    wait_for_status(cluster.member(lagging), &old, 200).await;

    cluster.partition(&[lagging]);
    let rotate = "UPDATE apiserver_keys SET key = zeroblob(32)";
    cluster.member(leader).state().database().unwrap().execute(rotate, ()).await.unwrap();
    let new = account_token(&admin).await;
    assert_eq!(status(cluster.member(lagging), &new).await, 503);

    cluster.heal();
    wait_for_status(cluster.member(lagging), &new, 200).await;
    assert_eq!(status(cluster.member(lagging), &old).await, 401);
}

async fn account_token(admin: &Client) -> Secret {
    eventually("the default account gets a token", async || {
        let request = Request::builder().method(Method::POST).uri(TOKENS).header("content-type", "application/json");
        let response = admin.forward(request.body("{}".into()).unwrap()).await.unwrap();
        let body: Value = serde_json::from_slice(&response.collect().await.unwrap().to_bytes()).unwrap();
        body["status"]["token"].as_str().map(Secret::from).ok_or(body.to_string())
    })
    .await
}

/// The status of a request that every authenticated user may send.
async fn status(member: &Member, token: &Secret) -> u16 {
    let request = Request::get("/api").body(String::new().into()).unwrap();
    member.server_client("apiserver").bearer(token.clone()).forward(request).await.unwrap().status().as_u16()
}

async fn wait_for_status(member: &Member, token: &Secret, expected: u16) {
    eventually("the member has caught up", async || {
        let status = status(member, token).await;
        (status == expected).then_some(()).ok_or(status)
    })
    .await;
}
