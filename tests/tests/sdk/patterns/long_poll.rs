use microcluster::axum::http::HeaderMap;
use microcluster::db::Consistency::Linearizable;
use microcluster::{Access, Builder, Endpoint, Error, Json, Path, Resources, Result, Server, State, User, action};

const SCHEMA: &str = "
    CREATE TABLE keys (key TEXT PRIMARY KEY, owner TEXT NOT NULL) STRICT;
    CREATE TABLE secrets (name TEXT PRIMARY KEY, revision INTEGER NOT NULL, value TEXT NOT NULL) STRICT";

/// Returns no row for an unknown key, and NULL while the secret has no newer revision.
const NEWER: &str = "
    SELECT (SELECT value FROM secrets WHERE name = ?2 AND revision > ?3) FROM keys WHERE key = ?1";

fn key_of(headers: &HeaderMap) -> String {
    headers.get("x-api-key").and_then(|key| key.to_str().ok()).unwrap_or_default().to_owned()
}

/// Waits for a revision after the one that the client has.
async fn secret_wait(state: State, headers: HeaderMap, Path(known): Path<(String, i64)>) -> Result<Json<String>> {
    let (name, revision) = known;
    let database = state.database()?;
    let mut changes = database.watch_rows(["keys", "secrets"]);
    loop {
        // One query reads the key and the secret from the same snapshot.
        match database.query_row_as(Linearizable, NEWER, (key_of(&headers), &name, revision)).await? {
            None => return Err(Error::forbidden("the key was revoked")),
            Some(Some(value)) => return Ok(Json(value)),
            Some(None) => _ = changes.changed().await?,
        }
    }
}

pub fn application(builder: Builder) -> Builder {
    let wait = Endpoint::new("secrets/{name}/after/{revision}").get(action(secret_wait).access(Access::User));
    builder
        .schema([SCHEMA])
        .authenticate(|state, _caller, request| async move {
            let sql = "SELECT owner FROM keys WHERE key = ?1";
            let owner = state.database()?.query_row_as(Linearizable, sql, [key_of(&request.headers)]).await?;
            Ok(owner.map(|owner: String| User::external(&owner, [])))
        })
        .server("secrets", Server::core_api().resources(Resources::at("1.0").endpoint(wait)))
}
