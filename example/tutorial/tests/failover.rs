//! The application on three members.

use microcluster::axum::http::Method;
use microcluster::testing::{Cluster, eventually};
use serde_json::{Value, json};

#[tokio::test]
async fn reservations_expire_after_a_failover() -> Result<(), microcluster::client::Error> {
    let mut cluster = Cluster::start(3, booking::application).await;
    let leader = cluster.leader().await;
    let client = cluster.member((leader + 1) % 3).client();
    client.query::<Value>(Method::POST, "/1.0/machines", json!({"name": "h1", "rack": "r1"})).await?;

    cluster.member_mut(leader).kill();
    client.query::<()>(Method::POST, "/1.0/reservations", json!({"machine": "h1", "seconds": 1})).await?;
    eventually("the reservation expires", async || match client.list::<Value>("/1.0/reservations").await {
        Ok(reservations) if reservations.is_empty() => Ok(()),
        other => Err(format!("{other:?}")),
    })
    .await;
    Ok(())
}
