//! Emulates `etcd`. It serves only the health check, because the API server has its own database.

use anyhow::Context as _;
use microcluster::axum::{self, Router};
use tokio::net::TcpListener;

use super::flags::Flags;

pub(super) async fn serve(mut flags: Flags) -> anyhow::Result<()> {
    let ended = super::ended()?;
    let urls = flags.take("listen-client-urls").context("--listen-client-urls is missing")?;
    let address = urls.split(',').find_map(|url| url.strip_prefix("http://"));
    let address = address.context("--listen-client-urls needs a URL with http://")?.trim_end_matches('/');
    let listener = TcpListener::bind(address).await.with_context(|| format!("cannot listen on {address}"))?;
    let routes = Router::new().route("/health", axum::routing::get(async || r#"{"health":"true"}"#));
    tokio::select! {
        served = axum::serve(listener, routes) => Ok(served?),
        () = ended => Ok(()),
    }
}
