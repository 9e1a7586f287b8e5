//! Requests to the API server, with the errors of the core API, so that [`Outcome`](crate::histories::clients::Outcome)
//! fits both.

use bytes::Bytes;
use cluster_tests::eventually;
use http::{Method, Request};
use http_body_util::BodyExt;
use microcluster_client::{Client, Error};
use serde_json::Value;

use crate::histories::test_bed::Bed;

/// Starts a cluster with the API server, and returns a client for that of each member.
pub async fn start() -> (Bed, Vec<Client>) {
    let mut addresses = Vec::new();
    let mut bed = Bed::start(|daemon, address| {
        daemon.arguments(["--apiserver", &address.to_string()]);
        addresses.push(address);
    })
    .await;
    let members: Vec<_> = addresses.iter().enumerate().map(|(host, address)| bed.client_at(host, *address)).collect();
    for member in &members {
        eventually("the API server answers", async || send(member, Method::GET, "/api/v1/configmaps", None).await)
            .await;
    }
    (bed, members)
}

pub async fn send(member: &Client, method: Method, path: &str, body: Option<Value>) -> Result<Value, Error> {
    let request = Request::builder().method(method).uri(path).header("content-type", "application/json");
    let body = body.map_or_else(Bytes::new, |body| body.to_string().into());
    let (head, body) = member.forward(request.body(body).unwrap()).await?.into_parts();
    let interrupted =
        |error: hyper::Error| Error::Interrupted { server: member.server().clone(), source: error.into() };
    let response: Value = serde_json::from_slice(&body.collect().await.map_err(interrupted)?.to_bytes()).expect("JSON");
    if head.status.is_success() {
        return Ok(response);
    }
    assert_eq!(response["kind"], "Status", "{response}");
    // The API server says 500 for an unknown outcome, because its clients repeat a request after 503 and 504.
    let code = match head.status.as_u16() {
        500 => 504,
        504 => 503,
        code => code,
    };
    Err(Error::status(code, response["message"].to_string()))
}

/// Replaces an object of the version `expected`, or creates it if that is 0. Returns the new version.
pub async fn write(member: &Client, collection: &str, mut object: Value, expected: u64) -> Result<u64, Error> {
    let (method, path) = if expected == 0 {
        (Method::POST, collection.to_owned())
    } else {
        object["metadata"]["resourceVersion"] = expected.to_string().into();
        (Method::PUT, format!("{collection}/{}", object["metadata"]["name"].as_str().unwrap()))
    };
    Ok(version_of(&send(member, method, &path, Some(object)).await?))
}

pub fn version_of(object: &Value) -> u64 {
    object["metadata"]["resourceVersion"].as_str().unwrap().parse().unwrap()
}
