//! `/1.0/kv`: the store's REST API.

use microcluster::db::Consistency;
use microcluster::{Json, Path, Query, Response, Result, State};
use serde::{Deserialize, Serialize};

use crate::store;

/// A key with its value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Item {
    /// The key.
    pub key: String,
    /// The value.
    pub value: String,
    /// The revision of the last write to the key. Revisions increase with every change in the store.
    pub revision: i64,
}

/// The new value of a key.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Put {
    /// The value.
    pub value: String,
    /// Write only if the key has this revision; 0 means that the key does not exist.
    #[serde(default)]
    pub if_revision: Option<i64>,
}

#[derive(Deserialize)]
pub(crate) struct Condition {
    if_revision: Option<i64>,
}

#[derive(Deserialize)]
pub(crate) struct Prefix {
    #[serde(default)]
    prefix: String,
}

/// GET `/1.0/kv?prefix=`
pub(crate) async fn items_list(state: State, Query(Prefix { prefix }): Query<Prefix>) -> Result<Json<Vec<Item>>> {
    let sql = "SELECT key, value, revision FROM kv WHERE substr(key, 1, length(?1)) = ?1 ORDER BY key";
    Ok(Json(state.database()?.query_as(Consistency::Linearizable, sql, (prefix,)).await?))
}

/// GET `/1.0/kv/{key}`
pub(crate) async fn item_show(state: State, Path(key): Path<String>) -> Result<Json<Item>> {
    let sql = "SELECT key, value, revision FROM kv WHERE key = ?1";
    let stored = state.database()?.query_as(Consistency::Linearizable, sql, (&key,)).await?.pop();
    stored.map(Json).ok_or_else(|| store::unknown(&key))
}

/// PUT `/1.0/kv/{key}`: returns the new revision.
pub(crate) async fn item_put(state: State, Path(key): Path<String>, Json(put): Json<Put>) -> Result<Json<i64>> {
    store::change(&state.database()?, key, Some(put.value), put.if_revision).await.map(Json)
}

/// DELETE `/1.0/kv/{key}?if_revision=`
pub(crate) async fn item_delete(
    state: State,
    Path(key): Path<String>,
    Query(condition): Query<Condition>,
) -> Result<Response> {
    store::change(&state.database()?, key, None, condition.if_revision).await?;
    Ok(Response::empty())
}
