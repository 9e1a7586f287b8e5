//! A daemon with every kind of route, for `tests/greedy` and `tests/browser`: an application with a feed, Hrana, the
//! API server and a web page.

use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::{Mutex, PoisonError};

use clap::Parser;
use microcluster::axum::response::Html;
use microcluster::changes::Kept;
use microcluster::db::Consistency;
use microcluster::{
    Access, AdditionalServer, Endpoint, Feed, Json, Path, Query, Resources, Response, Result, Server, State,
    WebSocketUpgrade, action, feed,
};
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
    /// Address of a server that rejects foreign origins
    #[arg(long, requires = "cors_origin")]
    web: Option<String>,
    /// The origin whose pages may use that server too
    #[arg(long)]
    cors_origin: Option<String>,
    /// Address of a server without TLS, with the default check of origins
    #[arg(long)]
    plain: Option<String>,
    #[command(flatten)]
    options: microclusterd::daemon::Options,
}

#[derive(Deserialize)]
struct Listing {
    copies: u32,
}

fn main() -> ExitCode {
    let Arguments { state_dir, apiserver, web, cors_origin, plain, options } = Arguments::parse();
    let notes = Endpoint::new("notes")
        .get(action(notes_list).access(Access::User))
        .put(action(note_put).access(Access::User).body_limit(16 << 20));
    let changes = Endpoint::new("changes").get(feed("notes").access(Access::User));
    options.run(state_dir, |mut builder| {
        if let Some((address, origin)) = web.zip(cors_origin) {
            builder = builder.server("web", web_server(&address).cors_origin(origin));
        }
        if let Some(address) = plain {
            builder = builder.server("plain", Server::listen(address).without_tls().resources(site(Access::Open)));
        }
        builder
            .server("site", Server::core_api().resources(site(Access::User)))
            .schema(["CREATE TABLE notes (id INTEGER PRIMARY KEY, text TEXT)"])
            .feed("notes", Feed::of(["notes"]).kept(Kept { changes: 2, ..Kept::default() }))
            .server("notes", Server::core_api().resources(Resources::at("1.0").endpoint(notes).endpoint(changes)))
            .module(Hrana::new())
            .module(ApiServer::new().listen(apiserver))
    })
}

/// Every path is a page that hides its origin, except `/handled`, which lists the paths since its last request.
fn web_server(address: &str) -> AdditionalServer {
    static HANDLED: Mutex<Vec<String>> = Mutex::new(Vec::new());
    let handled = || HANDLED.lock().unwrap_or_else(PoisonError::into_inner);
    let page = move |Path(path): Path<String>| async move {
        handled().push(path);
        ([("referrer-policy", "no-referrer")], Html("//"))
    };
    let resources = Resources::at("")
        .access(Access::Open)
        .endpoint(Endpoint::new("handled").get(move || async move { Json(std::mem::take(&mut *handled())) }))
        .endpoint(Endpoint::new("{path}").get(page).post(page));
    Server::listen(address).without_tls().reject_foreign_origins().resources(resources)
}

/// A page, with a write and a WebSocket for the callers with this access.
fn site(access: Access) -> Resources {
    let live = async |upgrade: WebSocketUpgrade| upgrade.on_upgrade(async |mut socket| drop(socket.recv().await));
    Resources::at("site")
        .access(access)
        .endpoint(Endpoint::new("page").get(action(async || Html("<body></body>")).access(Access::Open)))
        .endpoint(Endpoint::new("write").post(async || Response::empty()))
        .endpoint(Endpoint::new("live").get(live))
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
