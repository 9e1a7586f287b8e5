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
use crate::store::objects::Store;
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
/// cluster keeps what it has, or gets back what it had before a restore, and the result names them.
pub(super) async fn install(service: &Service, state: &State, own: &Own, replaces: bool) -> Result<Vec<String>> {
    let kind = name(&own.definition);
    let own_spec = &own.definition["spec"];
    let store = Store::new(state.database()?);
    for _ in 0..ATTEMPTS_MAX {
        // Before the definition, so that a restore in between makes the record count as older than the restore.
        let restore = store.last_restore().await?;
        let stored = read(service, state, kind).await?;
        let stored_spec = stored.as_ref().map(|stored| &stored["spec"]);
        let is_current = stored_spec == Some(own_spec);
        if let Some(stored) = stored.as_ref().filter(|_| !replaces) {
            return accept(own, stored);
        }
        let before = store.spec_before_restore(kind).await?;
        if let Some(before) = before.filter(|before| !is_current && stored_spec != Some(before)) {
            match write(service, state, own, stored.clone(), &before).await {
                Ok(()) => continue,
                // This release's definition may fit the backup's where the earlier one does not.
                Err(_) if before != *own_spec && members_without(state, own).await?.is_empty() => {}
                Err(error) => return Err(error),
            }
        } else if let Some(stored) = &stored {
            store.record_in_force(kind, &stored["spec"], restore).await?;
            if is_current {
                return accept(own, stored);
            }
        }
        let lacking = members_without(state, own).await?;
        if !lacking.is_empty() {
            return Ok(lacking);
        }
        write(service, state, own, stored, own_spec).await?;
    }
    Err(ApiError::unavailable(format!("the CRD {kind} keeps changing concurrently")))
}

async fn read(service: &Service, state: &State, kind: &str) -> Result<Option<Value>> {
    match call(service, state, Method::GET, &format!("{PATH_OF_DEFINITIONS}/{kind}"), Value::Null).await? {
        (StatusCode::OK, stored) => Ok(Some(stored)),
        (StatusCode::NOT_FOUND, _) => Ok(None),
        (_, response) => Err(ApiError::unavailable(format!("cannot read {kind}: {}", text(&response, "/message")))),
    }
}

/// Gives the definition this `spec`, unless another member was quicker.
async fn write(service: &Service, state: &State, own: &Own, stored: Option<Value>, spec: &Value) -> Result<()> {
    let kind = name(&own.definition);
    let (status, response) = if let Some(mut new) = stored {
        new["spec"] = spec.clone();
        call(service, state, Method::PUT, &format!("{PATH_OF_DEFINITIONS}/{kind}"), new).await?
    } else {
        let mut new = json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition"});
        new["spec"] = spec.clone();
        new["metadata"] = own.definition["metadata"].clone();
        map(&mut new, "metadata").remove("creationTimestamp");
        call(service, state, Method::POST, PATH_OF_DEFINITIONS, new).await?
    };
    match status {
        StatusCode::OK | StatusCode::CREATED => tracing::info!(kind, "installed the CRD of this release"),
        StatusCode::CONFLICT => {}
        _ => return Err(ApiError::internal(format!("cannot add {kind}: {}", text(&response, "/message")))),
    }
    Ok(())
}

/// Lets requests use the stored definition, unless a definition of a client has taken one of its names before.
fn accept(own: &Own, definition: &Value) -> Result<Vec<String>> {
    if has_names(definition) {
        own.is_provided.store(true, Ordering::Relaxed);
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
