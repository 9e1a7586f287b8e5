//! An application without a log, for `cost.py` and `keyed_cost.py`. It is a crate of its own, so that it has no test
//! features.

use microcluster::{Access, Daemon, Endpoint, Json, Once, Resources, Result, Server, State, action};

const INSERT: &str = "INSERT INTO t (n) VALUES (7)";

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let state_dir = std::env::args().nth(2).ok_or("usage: cost-daemon --state-dir DIR")?;
    let empty = Endpoint::new("empty").get(action(async || Json("x".to_owned())).proxy_target());
    let routes = Resources::at("1.0")
        .access(Access::User)
        .endpoint(empty)
        .endpoint(Endpoint::new("plain").post(insert))
        .endpoint(Endpoint::new("once").post(insert_once))
        .endpoint(Endpoint::new("tracked").post(action(insert).tracked()));
    Ok(Daemon::builder(state_dir).server("app", Server::core_api().serve_unix().resources(routes)).run().await?)
}

async fn insert(state: State) -> Result<Json<u64>> {
    Ok(Json(state.database()?.execute(INSERT, ()).await?))
}

async fn insert_once(once: Once) -> Result<Json<u64>> {
    Ok(Json(once.transaction(|tx| Ok(tx.execute(INSERT, ())?)).await?))
}
