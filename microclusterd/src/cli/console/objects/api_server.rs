//! Reads Kubernetes objects through the API server, as kubectl does.

use std::collections::BTreeMap;

use anyhow::{Context as _, bail};
use microcluster::axum::body::{Body, to_bytes};
use microcluster::axum::http::header::ACCEPT;
use microcluster::axum::http::{HeaderValue, Method, StatusCode};
use microcluster_client::{Client, path_segment};
use serde_json::Value;
use tokio::task::JoinSet;

use super::{ListedObject, OBJECTS_MAX, OBJECTS_READ, ObjectKind};

const DISCOVERY: &str = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";
const METADATA: &str = "application/json;g=meta.k8s.io;v=v1;as=PartialObjectMetadataList";
const RESPONSE_BYTES_MAX: usize = 64 << 20;

/// The kinds that have objects, and that the user may list in all namespaces.
pub(super) async fn kinds(client: &Client) -> anyhow::Result<Vec<ObjectKind>> {
    let mut calls = JoinSet::new();
    for (resource, prefix) in discover(client).await? {
        calls.spawn(kind(client.clone(), format!("{prefix}/{}", plural(&resource)), resource));
    }
    calls.join_all().await.into_iter().filter_map(Result::transpose).collect()
}

/// Counts the objects at a path. `None` if there are none that the user may list.
async fn kind(client: Client, path: String, resource: String) -> anyhow::Result<Option<ObjectKind>> {
    // The first page usually has the number of the remaining objects.
    for limit in [1, OBJECTS_MAX] {
        // Forbidden, or deleted since the discovery.
        let Ok(page) = get(&client, &format!("{path}?limit={limit}"), METADATA).await? else { return Ok(None) };
        let remaining = match page["metadata"]["continue"].as_str() {
            None | Some("") => Some(0),
            Some(_) => page["metadata"]["remainingItemCount"].as_u64(),
        };
        if let Some(count) = remaining.map(|remaining| remaining + items(&page["items"]).count() as u64) {
            return Ok((count > 0).then_some(ObjectKind { resource, count: Some(count) }));
        }
    }
    Ok(Some(ObjectKind { resource, count: None }))
}

pub(super) async fn list(client: &Client, resource: &str) -> anyhow::Result<Vec<ListedObject>> {
    let path = format!("{}/{}?limit={OBJECTS_READ}", prefix(client, resource).await?, plural(resource));
    let page = get(client, &path, METADATA).await??;
    let listed = items(&page["items"]).map(|item| &item["metadata"]).map(|metadata| ListedObject {
        namespace: metadata["namespace"].as_str().unwrap_or_default().into(),
        name: metadata["name"].clone(),
        created: metadata["creationTimestamp"].clone(),
        is_deleting: !metadata["deletionTimestamp"].is_null(),
    });
    Ok(listed.collect())
}

pub(super) async fn object(client: &Client, resource: &str, namespace: &str, name: &str) -> anyhow::Result<Value> {
    let scope = if namespace.is_empty() { String::new() } else { format!("/namespaces/{}", path_segment(namespace)) };
    let path = format!("{}{scope}/{}/{}", prefix(client, resource).await?, plural(resource), path_segment(name));
    get(client, &path, "application/json").await?
}

/// The path of the preferred version of each resource that can be listed, by `PLURAL.GROUP`.
async fn discover(client: &Client) -> anyhow::Result<BTreeMap<String, String>> {
    let mut prefixes = BTreeMap::new();
    for root in ["/api", "/apis"] {
        let groups = get(client, root, DISCOVERY).await??;
        for group in items(&groups["items"]) {
            let name = group["metadata"]["name"].as_str().filter(|name| !name.is_empty());
            let (suffix, folder) = name.map(|name| (format!(".{name}"), format!("/{name}"))).unwrap_or_default();
            for version in items(&group["versions"]) {
                let prefix = format!("{root}{folder}/{}", version["version"].as_str().unwrap_or_default());
                let listable =
                    items(&version["resources"]).filter(|one| items(&one["verbs"]).any(|verb| verb == "list"));
                for plural in listable.filter_map(|resource| resource["resource"].as_str()) {
                    prefixes.entry(format!("{plural}{suffix}")).or_insert_with(|| prefix.clone());
                }
            }
        }
    }
    Ok(prefixes)
}

async fn prefix(client: &Client, resource: &str) -> anyhow::Result<String> {
    discover(client).await?.remove(resource).with_context(|| format!("the API server has no resource {resource}"))
}

fn plural(resource: &str) -> &str {
    resource.split_once('.').map_or(resource, |(plural, _)| plural)
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// The inner error is the API server's reason for a 403 or a 404.
async fn get(client: &Client, path: &str, accept: &'static str) -> anyhow::Result<anyhow::Result<Value>> {
    let response = client.header(ACCEPT, HeaderValue::from_static(accept)).query_raw(Method::GET, path, "").await?;
    let status = response.status();
    let body = to_bytes(Body::new(response.into_body()), RESPONSE_BYTES_MAX).await?;
    let content: Value = serde_json::from_slice(&body).context("cannot parse the API server's response")?;
    let message = content["message"].as_str().unwrap_or_default().to_owned();
    match status {
        StatusCode::OK => Ok(Ok(content)),
        StatusCode::FORBIDDEN | StatusCode::NOT_FOUND => Ok(Err(anyhow::Error::msg(message))),
        _ => bail!("the API server responded with {status}: {message}"),
    }
}
