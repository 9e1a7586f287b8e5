//! A daemon with every kind of route, for `tests/greedy`: an application with a feed, Hrana and the API server.

use std::path::PathBuf;
use std::process::ExitCode;

use clap::Parser;
use microcluster::changes::Kept;
use microcluster::db::Consistency;
use microcluster::{Access, Endpoint, Feed, Json, Query, Resources, Response, Result, Server, State, action, feed};
use microcluster_apiserver::ApiServer;
use microcluster_hrana::Hrana;
use serde::Deserialize;

/// A daemon for tests of the budgets
#[derive(Parser)]
struct Arguments {
    /// State directory of this member
    #[arg(long)]
    state_dir: PathBuf,
    /// Address of the Kubernetes API
    #[arg(long)]
    apiserver: String,
    #[command(flatten)]
    options: microclusterd::daemon::Options,
}

#[derive(Deserialize)]
struct Listing {
    copies: u32,
}

fn main() -> ExitCode {
    let Arguments { state_dir, apiserver, options } = Arguments::parse();
    let notes = Endpoint::new("notes")
        .get(action(notes_list).access(Access::User))
        .put(action(note_put).access(Access::User).body_limit(16 << 20));
    let changes = Endpoint::new("changes").get(feed("notes").access(Access::User));
    options.run(state_dir, |builder| {
        builder
            .schema(["CREATE TABLE notes (id INTEGER PRIMARY KEY, text TEXT)"])
            .feed("notes", Feed::of(["notes"]).kept(Kept { changes: 2, ..Kept::default() }))
            .server("notes", Server::core_api().resources(Resources::at("1.0").endpoint(notes).endpoint(changes)))
            .module(Hrana::new())
            .module(ApiServer::new().listen(apiserver))
    })
}

/// Like most handlers, it takes no care of the size of its result.
async fn notes_list(state: State, Query(listing): Query<Listing>) -> Result<Json<Vec<String>>> {
    let sql = "WITH RECURSIVE n(x) AS (VALUES (1) UNION ALL SELECT x + 1 FROM n LIMIT ?1) SELECT text FROM n, notes";
    Ok(Json(state.database()?.query(Consistency::Local, sql, [listing.copies], |row| row.get(0)).await?))
}

async fn note_put(state: State, Json(lines): Json<Vec<String>>) -> Result<Response> {
    let (database, text) = (state.database()?, lines.concat());
    database.try_transaction(move |tx| tx.execute("REPLACE INTO notes VALUES (1, ?1)", [&text])).await?;
    Ok(Response::empty())
}
