//! Console handlers for Kubernetes objects. The console asks the API server, which applies the user's roles. An admin's
//! console reads the stored kinds from the database, so it needs that connection only for computed ones.
//!
//! The page is hidden from users other than admins if the API server's port is unreachable, or if it has a certificate
//! of its own.

mod database;

use std::collections::BTreeMap;
use std::sync::Arc;

use anyhow::{Context as _, bail};
use microcluster::axum::Json;
use microcluster::axum::body::{Body, to_bytes};
use microcluster::axum::extract::{Path, Query, State};
use microcluster::axum::http::header::ACCEPT;
use microcluster::axum::http::{HeaderValue, Method, StatusCode};
use microcluster_client::{Client, path_segment};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::task::JoinSet;

use super::Console;
use super::caller_permissions::SignedInUser;
use super::response::ApiResult;

/// Maximum number of objects in a list.
const OBJECTS_MAX: usize = 1_000;
/// One more shows whether a list is complete.
const OBJECTS_READ: usize = OBJECTS_MAX + 1;
/// The kinds of the core group that every API server has.
const CORE_KINDS: [&str; 5] = ["configmaps", "events", "namespaces", "secrets", "serviceaccounts"];
/// Where kubectl keeps a copy of the object.
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";
/// What these objects hold is not shown.
const SECRETS: &str = "secrets";

/// Where the objects come from.
enum ObjectSource {
    Database(Client),
    ApiServer(Client),
}

impl ObjectSource {
    async fn of(console: &Console, resource: &str) -> anyhow::Result<ObjectSource> {
        let client = console.client();
        if SignedInUser::of(&client).await?.is_unrestricted() && database::has_kind(&client, resource).await? {
            return Ok(ObjectSource::Database(client));
        }
        console.contact.api_server().await?.map(ObjectSource::ApiServer).context("this member has no API server")
    }
}

#[derive(Serialize)]
pub(super) struct ObjectKind {
    /// The plural name, with the group.
    resource: String,
    /// None if there are more than [`OBJECTS_MAX`], and the API server does not count them.
    count: Option<u64>,
}

/// GET `/objects`: the kinds that have objects which the user may list, the application's first.
pub(super) async fn kinds_list(State(console): State<Arc<Console>>) -> ApiResult<Vec<ObjectKind>> {
    let client = console.client();
    let served = async {
        match console.contact.api_server().await? {
            Some(server) => kinds(&server).await,
            None => Ok(Vec::new()),
        }
    };
    let mut kinds = if SignedInUser::of(&client).await?.is_unrestricted() {
        let mut stored = database::kinds(&client).await?;
        let mut computed = served.await.unwrap_or_default();
        computed.retain(|kind| stored.iter().all(|known| known.resource != kind.resource));
        stored.append(&mut computed);
        stored
    } else {
        served.await?
    };
    kinds.sort_by_cached_key(|ObjectKind { resource, count }| {
        let is_built_in = [".k8s.io", ".cluster.microcluster"].iter().any(|group| resource.ends_with(group))
            || CORE_KINDS.contains(&resource.as_str());
        (is_built_in, std::cmp::Reverse(count.unwrap_or(u64::MAX)), resource.clone())
    });
    Ok(Json(kinds))
}

#[derive(Serialize)]
pub(super) struct ListedObject {
    namespace: Value,
    name: Value,
    created: Value,
    is_deleting: bool,
}

#[derive(Serialize)]
pub(super) struct ObjectList {
    objects: Vec<ListedObject>,
    is_truncated: bool,
}

/// GET `/objects/{resource}`
pub(super) async fn objects_list(
    State(console): State<Arc<Console>>,
    Path(resource): Path<String>,
) -> ApiResult<ObjectList> {
    let mut objects = match ObjectSource::of(&console, &resource).await? {
        ObjectSource::Database(client) => database::list(&client, &resource).await?,
        ObjectSource::ApiServer(client) => list(&client, &resource).await?,
    };
    let is_truncated = objects.len() > OBJECTS_MAX;
    objects.truncate(OBJECTS_MAX);
    Ok(Json(ObjectList { objects, is_truncated }))
}

#[derive(Deserialize)]
pub(super) struct ObjectLocation {
    #[serde(default)]
    namespace: String,
}

/// GET `/objects/{resource}/{name}`: the object in YAML.
pub(super) async fn object_show(
    State(console): State<Arc<Console>>,
    Path((resource, name)): Path<(String, String)>,
    Query(ObjectLocation { namespace }): Query<ObjectLocation>,
) -> ApiResult<String> {
    let mut object = match ObjectSource::of(&console, &resource).await? {
        ObjectSource::Database(client) => database::object(&client, &resource, &namespace, &name).await?,
        ObjectSource::ApiServer(client) => object(&client, &resource, &namespace, &name).await?,
    };
    if let Some(metadata) = object.get_mut("metadata").and_then(Value::as_object_mut) {
        // Kept for programs, and as long as the object itself.
        metadata.remove("managedFields");
        if let Some(annotations) = metadata.get_mut("annotations").and_then(Value::as_object_mut) {
            annotations.remove(LAST_APPLIED);
        }
    }
    if resource == SECRETS {
        hide(&mut object);
    }
    Ok(Json(microcluster::yaml::to_string(&object)?))
}

/// Replaces the values of a secret.
fn hide(object: &mut Value) {
    for field in ["data", "stringData"] {
        let values = object.get_mut(field).and_then(Value::as_object_mut).into_iter().flatten();
        values.for_each(|(_, value)| *value = "(not shown)".into());
    }
}

const DISCOVERY: &str = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";
const METADATA: &str = "application/json;g=meta.k8s.io;v=v1;as=PartialObjectMetadataList";
const RESPONSE_BYTES_MAX: usize = 64 << 20;

/// The kinds that have objects, and that the user may list in all namespaces.
async fn kinds(client: &Client) -> anyhow::Result<Vec<ObjectKind>> {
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

async fn list(client: &Client, resource: &str) -> anyhow::Result<Vec<ListedObject>> {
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

async fn object(client: &Client, resource: &str, namespace: &str, name: &str) -> anyhow::Result<Value> {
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

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn what_a_secret_holds_is_hidden() {
        let mut secret = json!({"kind": "Secret", "data": {"password": "aHVudGVyMg=="}});
        hide(&mut secret);
        assert_eq!(secret, json!({"kind": "Secret", "data": {"password": "(not shown)"}}));
    }
}
