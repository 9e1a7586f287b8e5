//! Tests the orchestrator on in-process members.
#![allow(clippy::unwrap_used)]

mod nodes;
mod routes;

use std::time::Duration;

use microcluster::Builder;
use microcluster::axum::body::{Body, to_bytes};
use microcluster::axum::http::Method;
use microcluster::client::Client;
use microcluster::testing::address_free;
use microcluster_apiserver::ApiServer;
use minik8s::{Minik8s, Settings};
use serde_json::Value;

/// A member with ports of its own.
fn product(settings: Settings) -> impl Fn(Builder) -> Builder + Send + Sync + 'static {
    move |builder| {
        let minik8s = Minik8s { listen: address_free().to_string(), hosts: Vec::new(), settings: settings.clone() };
        builder.module(ApiServer::new()).module(minik8s)
    }
}

fn settings() -> Settings {
    Settings { data_as_text: false, node_timeout: Duration::from_mins(1) }
}

/// The code of a response, and its body; null without one.
async fn ask(client: &Client, method: &str, path: &str, body: impl Into<String>) -> (u16, Value) {
    let method: Method = method.parse().unwrap();
    let response = client.query_raw(method, path, body.into()).await.unwrap();
    let code = response.status().as_u16();
    let text = to_bytes(Body::new(response.into_body()), usize::MAX).await.unwrap();
    let body = if text.is_empty() { Value::Null } else { serde_json::from_slice(&text).unwrap() };
    (code, body)
}
