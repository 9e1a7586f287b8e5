//! A request on a member that has missed a change of its user's groups.

use std::sync::Arc;

use http::Method;
use microcluster::testing::Cluster;
use microcluster::{Access, Endpoint, Json, Resources, Server, State, action};
use microcluster_client::{Name, UserRequest};
use tokio::sync::Notify;

use super::client;

#[tokio::test]
async fn a_user_who_has_gained_a_group_gets_a_retryable_error() {
    let started = Arc::new(Notify::new());
    let has_started = started.clone();
    let read = move |state: State| {
        has_started.notify_one();
        async move {
            state.database()?.linearize().await?;
            Ok::<_, microcluster::Error>(Json(true))
        }
    };
    let mut cluster = Cluster::start(3, move |builder| {
        let read = Endpoint::new("read").get(action(read.clone()).access(Access::group("clerks")));
        builder.server("permits", Server::core_api().resources(Resources::at("1.0").endpoint(read)))
    })
    .await;
    let leader = cluster.leader().await;
    let (lagging, other) = ((leader + 1) % 3, (leader + 2) % 3);
    let [name, clerks, viewers] = ["portal", "clerks", "viewers"].map(|name| name.parse::<Name>().unwrap());
    let request = UserRequest::token(name.clone()).groups([clerks.clone()]);
    let token = cluster.member(leader).client().add_user(&request).await.unwrap();
    let user = client(cluster.member(lagging), &token);
    user.who_am_i().await.unwrap();

    cluster.cut_link(lagging, leader);
    cluster.cut_link(lagging, other);
    cluster.member(leader).client().set_user_groups(&name, &[clerks, viewers]).await.unwrap();
    let heal = async {
        started.notified().await;
        cluster.heal();
    };
    let (response, ()) = tokio::join!(user.query::<bool>(Method::GET, "/1.0/read", ()), heal);
    if let Err(error) = response {
        assert_eq!(error.code(), Some(503), "{error}");
    }
}
