//! The code of ordinary handlers: their arguments, queries, results and descriptions.

mod descriptions;
mod error_statuses;
mod ignored_inputs;
mod pagination;
mod queries;
mod query_strings;

use http::Method;
use http_body_util::BodyExt;
use microcluster::testing::Cluster;
use microcluster::{Resources, Server};
use microcluster_client::Error;
use serde_json::Value;

async fn serve(resources: fn() -> Resources) -> Cluster {
    Cluster::start(1, move |builder| builder.server("app", Server::core_api().serve_unix().resources(resources())))
        .await
}

async fn get(cluster: &Cluster, path: &str) -> Result<Value, Error> {
    cluster.member(0).client().query(Method::GET, path, ()).await
}

async fn assert_fails(cluster: &Cluster, path: &str, status: u16, reason: &str) {
    let error = get(cluster, path).await.expect_err(path);
    assert!(error.code() == Some(status) && error.to_string().contains(reason), "{path}: {error}");
}

/// The whole body, whatever the status.
async fn body(cluster: &Cluster, path: &str) -> Value {
    let request = http::Request::get(path).body(Default::default()).unwrap();
    let response = cluster.member(0).client().forward(request).await.unwrap();
    serde_json::from_slice(&response.into_body().collect().await.unwrap().to_bytes()).unwrap()
}
