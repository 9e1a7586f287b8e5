//! Console handlers for Kubernetes objects. They read directly from the replicated database, so they need neither the
//! API server's address nor a credential for it.

use std::sync::Arc;

use anyhow::Context as _;
use microcluster::axum::Json;
use microcluster::axum::extract::{Path, Query, State};
use microcluster_client::SqlRequest;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::Console;
use super::answer::Answer;
use super::sql::rows;

/// Most objects of a list.
const OBJECTS_MAX: i64 = 1_000;
const HAS_OBJECTS: &str = "SELECT count(*) FROM sqlite_schema WHERE name = 'apiserver_objects'";
/// The kinds of the product come before those that every API server has.
const KINDS: &str = "SELECT resource, count(*) FROM apiserver_objects GROUP BY resource \
     ORDER BY resource GLOB '*.k8s.io' \
         OR resource IN ('configmaps', 'events', 'namespaces', 'secrets', 'serviceaccounts'), \
     count(*) DESC, resource";
const LIST: &str = "SELECT namespace, name, json_extract(body, '$.metadata.creationTimestamp'), deleting \
     FROM apiserver_objects WHERE resource = ?1 ORDER BY namespace, name LIMIT ?2";
const ONE: &str = "SELECT body, version FROM apiserver_objects WHERE resource = ?1 AND namespace = ?2 AND name = ?3";
/// Where kubectl keeps a copy of the object.
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";
/// What these objects hold is not shown.
const SECRETS: &str = "secrets";

#[derive(Serialize)]
pub(super) struct Kind {
    /// The plural name, with the group.
    resource: Value,
    count: Value,
}

/// GET `/objects`: the kinds that have objects. Without an API server there are none.
pub(super) async fn kinds_list(State(console): State<Arc<Console>>) -> Answer<Vec<Kind>> {
    let has_objects = rows(&console.client(), SqlRequest::new(HAS_OBJECTS)).await?;
    if has_objects != [[json!(1)]] {
        return Ok(Json(Vec::new()));
    }
    let kinds = rows(&console.client(), SqlRequest::new(KINDS)).await?;
    let kind = |row: Vec<Value>| <[Value; 2]>::try_from(row).ok().map(|[resource, count]| Kind { resource, count });
    Ok(Json(kinds.into_iter().filter_map(kind).collect()))
}

#[derive(Serialize)]
pub(super) struct Listed {
    namespace: Value,
    name: Value,
    created: Value,
    is_deleting: bool,
}

/// GET `/objects/{resource}`
pub(super) async fn objects_list(
    State(console): State<Arc<Console>>,
    Path(resource): Path<String>,
) -> Answer<Vec<Listed>> {
    let request = SqlRequest::new(LIST).with_parameters(vec![resource.into(), OBJECTS_MAX.into()]);
    let listed = |row: Vec<Value>| {
        let [namespace, name, created, deleting] = <[Value; 4]>::try_from(row).ok()?;
        Some(Listed { namespace, name, created, is_deleting: deleting == 1 })
    };
    Ok(Json(rows(&console.client(), request).await?.into_iter().filter_map(listed).collect()))
}

#[derive(Deserialize)]
pub(super) struct Place {
    #[serde(default)]
    namespace: String,
}

/// GET `/objects/{resource}/{name}`: the object in YAML.
pub(super) async fn object_show(
    State(console): State<Arc<Console>>,
    Path((resource, name)): Path<(String, String)>,
    Query(Place { namespace }): Query<Place>,
) -> Answer<String> {
    let is_secret = resource == SECRETS;
    let parameters = vec![resource.into(), namespace.into(), name.clone().into()];
    let objects = rows(&console.client(), SqlRequest::new(ONE).with_parameters(parameters)).await?;
    let row = objects.into_iter().next().with_context(|| format!("{name} was deleted"))?;
    let body = row.first().and_then(Value::as_str).unwrap_or_default();
    let mut object: Value = serde_json::from_str(body).context("cannot parse the object")?;
    if let (Some(metadata), Some(version)) = (object["metadata"].as_object_mut(), row.get(1)) {
        metadata.insert("resourceVersion".into(), version.to_string().into());
        // Kept for programs, and as long as the object itself.
        metadata.remove("managedFields");
        if let Some(annotations) = metadata.get_mut("annotations").and_then(Value::as_object_mut) {
            annotations.remove(LAST_APPLIED);
        }
    }
    if is_secret {
        hide(&mut object);
    }
    Ok(Json(serde_norway::to_string(&object)?))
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
    use super::*;

    #[test]
    fn what_a_secret_holds_is_hidden() {
        let mut secret = json!({"kind": "Secret", "data": {"password": "aHVudGVyMg=="}});
        hide(&mut secret);
        assert_eq!(secret, json!({"kind": "Secret", "data": {"password": "(not shown)"}}));
    }
}
