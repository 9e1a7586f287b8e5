//! The URLs, file options and addresses that an existing service has.

use std::path::Path;

use microcluster::testing::Cluster;
use sqlx::sqlite::{SqliteConnectOptions, SqliteJournalMode};
use sqlx::{ConnectOptions, Executor, SqlitePool};

use crate::{add, start};

#[tokio::test]
async fn file_options_take_effect_or_fail_if_they_change_results() {
    let (cluster, _) = start(1).await;
    let options = |url: &str| url.parse::<SqliteConnectOptions>().unwrap().cluster(cluster.member(0).state());
    let usual = options("sqlite://a%20b.db?mode=rwc").create_if_missing(true).journal_mode(SqliteJournalMode::Delete);
    let usual = usual.pragma("cache_size", "-2000").pragma("journal_mode", "MEMORY");
    assert_eq!(usual.get_filename(), Path::new("a b.db"));

    let orphan = "INSERT INTO ports VALUES (9, 80)";
    usual.connect().await.unwrap().execute(orphan).await.unwrap_err();
    sqlx::cluster::pool(usual.clone().foreign_keys(false)).execute(orphan).await.unwrap();
    let error = add(&sqlx::cluster::pool(options("sqlite:a.db?mode=ro")), "h1").await.unwrap_err();
    assert_eq!(error.as_database_error().unwrap().code().unwrap(), "8");
    for pragma in ["case_sensitive_like", "key"] {
        let error = usual.clone().pragma(pragma, "1").connect().await.unwrap_err();
        assert!(error.to_string().contains(pragma), "{error}");
    }
    for (url, advice) in [("sqlite:a.db", ".cluster(&daemon)"), ("sqlite:a.db?vfs=other", "remove vfs=other")] {
        let error = SqlitePool::connect(url).await.unwrap_err();
        assert!(error.to_string().contains(advice), "{error}");
    }
}

#[tokio::test]
async fn each_in_memory_pool_has_its_own_database() {
    let connect = || SqlitePool::connect("sqlite::memory:");
    for pool in &[connect().await.unwrap(), connect().await.unwrap()] {
        let mut first = pool.acquire().await.unwrap();
        first.execute("CREATE TABLE t (a)").await.unwrap();
        pool.execute("INSERT INTO t VALUES (1)").await.unwrap();
    }
}

#[tokio::test]
async fn a_router_listens_on_localhost() {
    // A socket that is bound but does not listen reserves the port, and the daemon can still use it.
    let reserved = tokio::net::TcpSocket::new_v4().unwrap();
    reserved.set_reuseaddr(true).unwrap();
    reserved.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let address = reserved.local_addr().unwrap();
    let name = format!("localhost:{}", address.port());
    let _cluster = Cluster::start(1, move |builder| builder.router(&name, microcluster::axum::Router::new())).await;
    tokio::net::TcpStream::connect(address).await.unwrap();
}
