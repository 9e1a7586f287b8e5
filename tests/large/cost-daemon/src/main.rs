//! An application with an empty handler and no log, for `cost.py`. It is a crate of its own, so that it has no test
//! features.

use microcluster::{Access, Daemon, Endpoint, Json, Resources, Server, action};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let state_dir = std::env::args().nth(2).ok_or("usage: cost-daemon --state-dir DIR")?;
    let empty = Endpoint::new("empty").get(action(async || Json("x".to_owned())).proxy_target());
    let routes = Resources::at("1.0").access(Access::User).endpoint(empty);
    Ok(Daemon::builder(state_dir).server("app", Server::core_api().serve_unix().resources(routes)).run().await?)
}
