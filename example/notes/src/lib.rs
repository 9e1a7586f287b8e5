//! A small application on the cluster's own API: a table, a transaction and a route.

use std::path::PathBuf;

use microcluster::{Builder, Daemon, Endpoint, Error, Json, Resources, Result, Server, State};

/// POST /1.0/notes: stores a note and returns its ID. The limit holds across the whole cluster.
async fn note_add(state: State, Json(text): Json<String>) -> Result<Json<i64>> {
    let database = state.database()?;
    let id = database.try_transaction(move |tx| {
        let count: i64 = tx.query_row("SELECT count(*) FROM notes", (), |row| row.get(0))?;
        if count >= 100 {
            return Err(Error::conflict("the notebook is full"));
        }
        tx.execute("INSERT INTO notes (text) VALUES (?1)", (&text,))?;
        Ok(tx.last_insert_rowid())
    });
    Ok(Json(id.await?))
}

/// Configures a daemon that keeps its state in `state_dir`.
pub fn daemon(state_dir: PathBuf) -> Builder {
    let routes = Resources::at("1.0").endpoint(Endpoint::new("notes").post(note_add));
    Daemon::builder(state_dir)
        .version(env!("CARGO_PKG_VERSION"))
        .schema(["CREATE TABLE notes (id INTEGER PRIMARY KEY, text TEXT NOT NULL) STRICT"])
        .server("notes", Server::core_api().serve_unix().resources(routes))
}
