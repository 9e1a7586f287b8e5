//! Reads Kubernetes objects directly from the replicated database.

use anyhow::Context as _;
use microcluster_client::{Client, SqlRequest};
use serde_json::{Value, json};

use super::{ListedObject, OBJECTS_READ, ObjectKind};
use crate::cli::console::sql::rows;

const HAS_OBJECTS: &str = "SELECT count(*) FROM sqlite_schema WHERE name = 'apiserver_objects'";
const KINDS: &str = "SELECT resource, count(*) FROM apiserver_objects GROUP BY resource";
const HAS_KIND: &str = "SELECT 1 FROM apiserver_objects WHERE resource = ?1 LIMIT 1";
const LIST: &str = "SELECT namespace, name, json_extract(body, '$.metadata.creationTimestamp'), deleting \
     FROM apiserver_objects WHERE resource = ?1 ORDER BY namespace, name LIMIT ?2";
const ONE: &str = "SELECT body, version FROM apiserver_objects WHERE resource = ?1 AND namespace = ?2 AND name = ?3";

pub(super) async fn kinds(client: &Client) -> anyhow::Result<Vec<ObjectKind>> {
    if rows(client, SqlRequest::new(HAS_OBJECTS)).await? != [[json!(1)]] {
        return Ok(Vec::new());
    }
    let kind =
        |row: Vec<Value>| Some(ObjectKind { resource: row.first()?.as_str()?.to_owned(), count: row.get(1)?.as_u64() });
    Ok(rows(client, SqlRequest::new(KINDS)).await?.into_iter().filter_map(kind).collect())
}

pub(super) async fn has_kind(client: &Client, resource: &str) -> anyhow::Result<bool> {
    Ok(!rows(client, SqlRequest::new(HAS_KIND).with_parameters(vec![resource.into()])).await?.is_empty())
}

pub(super) async fn list(client: &Client, resource: &str) -> anyhow::Result<Vec<ListedObject>> {
    let request = SqlRequest::new(LIST).with_parameters(vec![resource.into(), OBJECTS_READ.into()]);
    let listed = |row: Vec<Value>| {
        let [namespace, name, created, deleting] = <[Value; 4]>::try_from(row).ok()?;
        Some(ListedObject { namespace, name, created, is_deleting: deleting == 1 })
    };
    Ok(rows(client, request).await?.into_iter().filter_map(listed).collect())
}

pub(super) async fn object(client: &Client, resource: &str, namespace: &str, name: &str) -> anyhow::Result<Value> {
    let request = SqlRequest::new(ONE).with_parameters(vec![resource.into(), namespace.into(), name.into()]);
    let row = rows(client, request).await?.into_iter().next().with_context(|| format!("{name} was deleted"))?;
    let body = row.first().and_then(Value::as_str).unwrap_or_default();
    let mut object: Value = serde_json::from_str(body).context("cannot parse the object")?;
    if let (Some(metadata), Some(version)) = (object["metadata"].as_object_mut(), row.get(1)) {
        metadata.insert("resourceVersion".into(), version.to_string().into());
    }
    Ok(object)
}
