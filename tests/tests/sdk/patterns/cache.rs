//! A deny list that every member keeps in memory.
//!
//! A member without a quorum responds with 503, because its list may be outdated. For a value that is better stale than
//! unavailable, use `stale_cache`.

use std::collections::HashSet;

use microcluster::db::Consistency;
use microcluster::{Builder, Cached, Endpoint, Json, Path, Resources, Result, Server, State};

const LOOKUP: &str = "SELECT 1 FROM denied WHERE host = ?1";

struct DenyList(HashSet<String>);

async fn load(state: State) -> Result<DenyList> {
    let hosts = state.database()?.query_as(Consistency::Local, "SELECT host FROM denied", ()).await?;
    Ok(DenyList(hosts.into_iter().collect()))
}

/// Needs no query, and follows a write as soon as this member has reloaded the list.
async fn denial_show(Cached(denied): Cached<DenyList>, Path(host): Path<String>) -> Json<bool> {
    Json(denied.0.contains(&host))
}

/// Includes every acknowledged write, for one lookup. A linearizable `State::cached` would reload the whole list.
async fn denial_confirm(state: State, Path(host): Path<String>) -> Result<Json<bool>> {
    let found: Option<i64> = state.database()?.query_row_as(Consistency::Linearizable, LOOKUP, [host]).await?;
    Ok(Json(found.is_some()))
}

pub fn application(builder: Builder) -> Builder {
    let resources = Resources::at("1.0")
        .endpoint(Endpoint::new("denied/{host}").get(denial_show))
        .endpoint(Endpoint::new("denied/{host}/confirmed").get(denial_confirm));
    builder
        .schema(["CREATE TABLE denied (host TEXT PRIMARY KEY) STRICT"])
        .cache("denied", ["denied"], load)
        .server("denied", Server::core_api().serve_unix().resources(resources))
}
