//! Console handlers for Kubernetes objects. The console asks the API server, which applies the user's roles. An admin's
//! console reads the stored kinds from the database, so it needs that connection only for computed ones.

mod api_server;
mod database;

use std::sync::Arc;

use anyhow::Context as _;
use microcluster::axum::Json;
use microcluster::axum::extract::{Path, Query, State};
use microcluster_client::Client;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::Console;
use super::caller_permissions::Caller;
use super::response::ApiResult;

/// Most objects of a list.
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
        if Caller::of(&client).await?.is_unrestricted() && database::has_kind(&client, resource).await? {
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
            Some(server) => api_server::kinds(&server).await,
            None => Ok(Vec::new()),
        }
    };
    let mut kinds = if Caller::of(&client).await?.is_unrestricted() {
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
        ObjectSource::ApiServer(client) => api_server::list(&client, &resource).await?,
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
        ObjectSource::ApiServer(client) => api_server::object(&client, &resource, &namespace, &name).await?,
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
