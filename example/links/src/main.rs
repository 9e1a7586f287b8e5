//! A link shortener. `doc/porting.md` shows this file before and after the port to microcluster.

mod routes;

use std::env;

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    microcluster::log_to_stderr();
    let migrations = sqlx::migrate!();
    let daemon = microcluster::Daemon::builder(env::var("STATE_DIR")?)
        .schema(sqlx::cluster::schema(&migrations))
        .import(env::var("DATABASE_FILE")?, sqlx::cluster::file_version(&migrations))
        .auto_init(env::var("CLUSTER_ADDRESS")?)
        .member_name(env::var("MEMBER_NAME")?)
        .join_token(env::var("JOIN_TOKEN").ok())
        .notify_systemd();
    let (daemon, pool) = sqlx::cluster::start(daemon).await?;
    let listener = tokio::net::TcpListener::bind(env::var("LISTEN")?).await?;
    tokio::select! {
        served = axum::serve(listener, routes::router(pool)) => Ok(served?),
        stopped = daemon.wait() => Ok(stopped?),
    }
}
