//! Installs the application's CRDs through the API, like any other client.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use microcluster::State;
use microcluster::axum::body::{Body, to_bytes};
use microcluster::axum::http::{Method, Request, StatusCode};
use serde_json::{Value, json};

use super::Own;
use crate::kind::crd::has_names;
use crate::server::dispatch::{self, Service};
use crate::wire::api_error::{ApiError, Result};
use crate::wire::object::{map, name, text};
use crate::wire::offload;
use crate::wire::request::Path;

/// The definitions of a member by name, each with its digest.
pub(crate) const PATH: &str = "/apiserver/1.0/kinds";
const PATH_OF_DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
/// Timeout for one member's response.
const MEMBER_TIMEOUT: Duration = Duration::from_secs(2);
/// The largest response, in bytes. A definition has at most the 3 MiB of a request.
const RESPONSE_MAX: usize = 16 << 20;
/// How often a replacement is tried again after the definition has changed meanwhile.
const ATTEMPTS_MAX: usize = 5;

/// Adds a definition, or replaces an earlier one if `replaces` says so. As long as members lack the definition, the
/// cluster keeps what it has, and the result names them.
pub(super) async fn install(service: &Service, state: &State, own: &Own, replaces: bool) -> Result<Vec<String>> {
    let kind = name(&own.definition);
    let place = format!("{PATH_OF_DEFINITIONS}/{kind}");
    for _ in 0..ATTEMPTS_MAX {
        let (status, stored) = call(service, state, Method::GET, &place, Value::Null).await?;
        let is_there = status == StatusCode::OK;
        if is_there && (!replaces || stored["spec"] == own.definition["spec"]) {
            own.is_provided.store(true, Ordering::Relaxed);
            return check_names(&stored);
        }
        let lacking = members_without(state, own).await?;
        if !lacking.is_empty() {
            return Ok(lacking);
        }
        let (status, response) = if is_there {
            let mut new = stored;
            new["spec"] = own.definition["spec"].clone();
            call(service, state, Method::PUT, &place, new).await?
        } else {
            let mut new = json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition"});
            new["spec"] = own.definition["spec"].clone();
            new["metadata"] = own.definition["metadata"].clone();
            map(&mut new, "metadata").remove("creationTimestamp");
            call(service, state, Method::POST, PATH_OF_DEFINITIONS, new).await?
        };
        match status {
            StatusCode::OK | StatusCode::CREATED => tracing::info!(kind, "installed the CRD of this release"),
            // Another member was quicker.
            StatusCode::CONFLICT => {}
            _ => return Err(ApiError::internal(format!("cannot add {kind}: {}", text(&response, "/message")))),
        }
    }
    Err(ApiError::unavailable(format!("the CRD {kind} keeps changing concurrently")))
}

/// A definition of a client can have taken a name before.
fn check_names(definition: &Value) -> Result<Vec<String>> {
    if has_names(definition) {
        return Ok(Vec::new());
    }
    let message = text(definition, "/status/conditions/0/message");
    Err(ApiError::unavailable(format!("the kind {} cannot be used: {message}", name(definition))))
}

/// The other members that do not have the same definition, or do not respond.
async fn members_without(state: &State, own: &Own) -> Result<Vec<String>> {
    let ask = |member: microcluster::MemberClient| async move {
        member.client.query::<BTreeMap<String, String>>(Method::GET, PATH, ()).await
    };
    let responses = state.connect()?.fan_out(MEMBER_TIMEOUT, ask).await;
    let has_it = |digests: &BTreeMap<String, String>| digests.get(name(&own.definition)) == Some(&own.digest);
    let lacking = responses.into_iter().filter(|(_, response)| !response.as_ref().is_ok_and(has_it));
    Ok(lacking.map(|(member, _)| member.to_string()).collect())
}

async fn call(
    service: &Service,
    state: &State,
    method: Method,
    path: &str,
    body: Value,
) -> Result<(StatusCode, Value)> {
    let body = if body.is_null() { Body::empty() } else { Body::from(body.to_string()) };
    let wrong = |error: &dyn std::fmt::Display| ApiError::internal(format!("cannot call the API server: {error}"));
    let request = Request::builder().method(method).uri(path).body(body).map_err(|error| wrong(&error))?;
    let (parts, body) = request.into_parts();
    let response = offload::spare(dispatch::serve(service, state, Path::parse(path), parts, body)).await;
    let status = response.status();
    let body = to_bytes(response.into_body(), RESPONSE_MAX).await.map_err(|error| wrong(&error))?;
    Ok((status, serde_json::from_slice(&body).unwrap_or_default()))
}
