//! A console vetoes the removal of the member that serves it.

use inventory::product;
use microcluster::axum::http::Method;
use microcluster::client::Empty;
use microcluster::testing::Cluster;

use super::add;

#[tokio::test]
async fn a_member_leaves_only_without_consoles() {
    let cluster = Cluster::start(2, product).await;
    let (client, server) = (cluster.member(0).client(), cluster.member(1).name());
    let assign = async |member: &str| client.query::<Empty>(Method::PUT, "/1.0/machines/h1/console", member).await;
    add(&client, "h1", "r1", &[]).await.unwrap();
    assert_eq!(assign("n9").await.unwrap_err().code(), Some(404));
    assign("n2").await.unwrap();
    let veto = client.remove_cluster_member(server, true).await.unwrap_err();
    assert!(veto.code() == Some(409) && veto.to_string().contains("rows of consoles"), "{veto}");
    assign("n1").await.unwrap();
    client.remove_cluster_member(server, false).await.unwrap();
}
