//! An existing service with an embedded daemon: its router, its database handle, its first start and its old file.

use std::net::SocketAddr;
use std::path::Path;

use http::Request;
use microcluster::axum::Router;
use microcluster::axum::body::Bytes;
use microcluster::axum::extract::{ConnectInfo, DefaultBodyLimit, State};
use microcluster::axum::routing::{get, post};
use microcluster::db::Consistency;
use microcluster::testing::{Cluster, Member, address_free, eventually};
use microcluster::{Access, Json, Page};
use microcluster::{App, Builder, Daemon, FileVersion, Handle, LazyDatabase, List, Resources, Result, Server, service};
use rusqlite::Connection;

const SCHEMA: [&str; 3] = [
    "CREATE TABLE hosts (name TEXT NOT NULL)",
    "UPDATE hosts SET name = name || '.example'",
    "CREATE UNIQUE INDEX hosts_by_name ON hosts (name)",
];

async fn names(database: &LazyDatabase) -> Result<String> {
    let sql = "SELECT coalesce(group_concat(name, ' ' ORDER BY name), '') FROM hosts";
    Ok(database.get()?.query_row(Consistency::Linearizable, sql, (), |row| row.get(0)).await?.unwrap_or_default())
}

fn router(database: LazyDatabase) -> Router {
    let add = async |State(database): State<LazyDatabase>, name: String| -> Result<()> {
        database.get()?.execute("INSERT INTO hosts VALUES (?1)", (name,)).await?;
        Ok(())
    };
    let newest = async |state: microcluster::State, list: List| -> Result<Json<Page<(String,)>>> {
        list.descending().page(&state, "SELECT name FROM hosts", "name").await
    };
    let length = async |body: Bytes| body.len().to_string();
    Router::new()
        .route("/hosts", get(async |State(database): State<LazyDatabase>| names(&database).await).post(add))
        .route("/newest", get(newest))
        .route("/peer", get(async |ConnectInfo(peer): ConnectInfo<SocketAddr>| peer.ip().is_loopback().to_string()))
        .route("/small", post(length))
        .route("/large", post(length).layer(DefaultBodyLimit::max(4 << 20)))
        .with_state(database)
}

async fn call(member: &Member, method: &str, path: &str, body: impl Into<Bytes>) -> (u16, String) {
    let response = member.send("http", Request::builder().method(method).uri(path).body(body).unwrap()).await;
    (response.status().as_u16(), String::from_utf8_lossy(response.body()).into_owned())
}

async fn stop(handle: Handle) {
    handle.shutdown().await;
    handle.wait().await.unwrap();
}

/// A file at version 1 whose rows are only in its write-ahead log while the connection is open.
fn old_file(path: &Path, rows: &str) -> Connection {
    let file = Connection::open(path).unwrap();
    let fill = format!("{}; INSERT INTO hosts VALUES {rows}; PRAGMA user_version = 1", SCHEMA[0]);
    file.execute_batch(&format!("PRAGMA journal_mode = WAL; {fill}")).unwrap();
    file
}

#[tokio::test]
async fn a_router_keeps_its_state_and_extractors_across_a_rejoin() {
    let addresses = [address_free(), address_free()];
    let mut cluster = Cluster::start_each(1, move |index, builder| {
        let router = router(builder.lazy_database());
        let nested = Resources::at("api").mount("v1", service(router.clone()).access(Access::Open));
        let tls = Server::listen(address_free().to_string()).dedicated_certificate().resources(nested);
        builder.schema(SCHEMA).router(addresses[index].to_string(), router).server("tls", tls)
    })
    .await;
    cluster.add_uninitialised().await;
    let (one, other) = (cluster.member(0), cluster.member(1));
    for name in ["a", "b", "c"] {
        assert_eq!(call(one, "POST", "/hosts", name).await.0, 200);
    }
    assert_eq!(call(one, "GET", "/peer", "").await, (200, "true".to_owned()));
    let nested = one.server_client("tls").query_raw(http::Method::GET, "/api/v1/peer", "").await.unwrap();
    assert_eq!(nested.status(), 200);
    let page = call(one, "GET", "/newest?limit=1&after=c", "").await.1;
    assert!(page.contains(r#"{"items":[["b"]],"next":"/newest?limit=1&after=b"}"#), "{page}");
    assert_eq!(call(one, "POST", "/small", vec![0_u8; 3 << 19]).await.0, 200);
    assert_eq!(call(one, "POST", "/small", vec![0_u8; 3 << 20]).await.0, 413);
    assert_eq!(call(one, "POST", "/large", vec![0_u8; 3 << 20]).await.0, 200);

    for _ in 0..2 {
        assert_eq!(call(other, "GET", "/hosts", "").await.0, 503);
        let token = one.app().new_join_token(other.name().clone(), None).await.unwrap();
        let join =
            async || other.app().join(other.name().clone(), other.address(), token.clone(), Default::default()).await;
        eventually("the daemon joins", join).await;
        assert_eq!(call(other, "GET", "/hosts", "").await, (200, "a b c".to_owned()));
        one.app().remove_member(other.name(), false).await.unwrap();
        eventually("the member leaves", async || other.state().name().map_or(Ok(()), Err)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_starts_alone_with_its_old_file_and_is_joined_later() {
    let dir = tempfile::tempdir().unwrap();
    let (path, addresses) = (dir.path().join("old.db"), [address_free(), address_free()]);
    let _old = old_file(&path, "('h1'), ('h2')");
    let builder = |index: usize| -> Builder {
        let builder = Daemon::builder(dir.path().join(index.to_string())).schema(SCHEMA);
        let builder = builder.import(&path, FileVersion::user_version()).member_name(format!("m{index}"));
        builder.auto_init(addresses[index].to_string())
    };
    let first = builder(0);
    let database = first.lazy_database();
    assert_eq!(database.get().unwrap_err().status(), 503);
    let (waited, first) = tokio::join!(database.wait(), first.start());
    waited.unwrap().execute("INSERT INTO hosts VALUES ('new')", ()).await.unwrap();
    assert_eq!(names(&database).await.unwrap(), "h1.example h2.example new");
    stop(first.unwrap()).await;
    assert_eq!(database.wait().await.unwrap_err().status(), 503);

    // A member ignores the token.
    let first = builder(0).join_token(Some(String::new())).start().await.unwrap();
    first.state().lazy_database().wait().await.unwrap();
    let app = App::new(first.state().state_dir());
    let token = app.new_join_token("m1".parse().unwrap(), None).await.unwrap();
    let second = builder(1).join_token(Some(token.expose().to_owned())).start().await.unwrap();
    assert_eq!(names(&second.state().lazy_database()).await.unwrap(), "h1.example h2.example new");

    app.remove_member(&"m1".parse().unwrap(), false).await.unwrap();
    eventually("the member leaves", async || second.state().name().map_or(Ok(()), Err)).await;
    stop(second).await;
    stop(builder(1).join_token(Some(String::new())).start().await.unwrap()).await;
    let second = builder(1).start().await.unwrap();
    assert_eq!(second.state().name(), None, "a removed member bootstraps no second cluster");
    stop(second).await;
    stop(first).await;
}

#[tokio::test]
async fn a_failed_import_rolls_the_bootstrap_back() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("old.db");
    let described = path.clone();
    let describe = move |builder: Builder| {
        builder.schema(SCHEMA).import(&described, FileVersion::query("SELECT max(n) FROM history"))
    };
    let mut cluster = Cluster::start(0, describe).await;
    let member = &*cluster.add_uninitialised().await;
    let bootstrap = async || member.app().bootstrap(member.name().clone(), member.address(), Default::default()).await;
    let fails_with = async |reason: &str| {
        let error = bootstrap().await.unwrap_err().to_string();
        assert!(error.contains("old.db") && error.matches(reason).count() == 1, "{error}");
        assert_eq!(member.state().name(), None);
    };
    fails_with("does not exist").await;
    std::fs::write(&path, "a text file that is long enough for a header".repeat(9)).unwrap();
    fails_with("not a database").await;
    std::fs::write(&path, "").unwrap();
    fails_with("its database has no tables").await;
    std::fs::remove_file(&path).unwrap();
    let old = old_file(&path, "('h1'), ('h1')");
    fails_with("no such table: history").await;
    old.execute_batch("CREATE TABLE history (n)").unwrap();
    fails_with("any schema version from 1 to 2").await;
    old.execute_batch("INSERT INTO history VALUES (1)").unwrap();
    fails_with("UNIQUE constraint failed").await;
    old.execute_batch("DELETE FROM hosts WHERE rowid = 2").unwrap();
    bootstrap().await.unwrap();
    assert_eq!(names(&member.state().lazy_database()).await.unwrap(), "h1.example");
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_bootstrap_without_a_restore_needs_the_old_file() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("old.db");
    let mut cluster = Cluster::start(0, move |builder| builder.schema(SCHEMA).import(&path, 1)).await;
    let member = &*cluster.add_uninitialised().await;
    let script = format!("{}; INSERT INTO hosts VALUES ('h1')", SCHEMA[0]);
    super::restore::bootstrap_from(member, script.as_bytes(), &["--schema-version", "1"]).await;
    let joiner = cluster.add().await;
    assert_eq!(names(&joiner.state().lazy_database()).await.unwrap(), "h1.example");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_without_its_old_file_waits_for_a_backup() {
    let (dir, address) = (tempfile::tempdir().unwrap(), address_free().to_string());
    let (state, file) = (dir.path().join("state"), dir.path().join("backup.sql"));
    let builder = Daemon::builder(&state).schema(SCHEMA).import(dir.path().join("deleted.db"), 1);
    let daemon = builder.member_name("m0").auto_init(&address).start().await.unwrap();
    let database = daemon.state().lazy_database();
    assert_eq!((daemon.state().name(), database.get().unwrap_err().status().as_u16()), (None, 503));
    std::fs::write(&file, format!("{}; INSERT INTO hosts VALUES ('h1')", SCHEMA[0])).unwrap();
    let init = ["init", "m0", &address, "--bootstrap", "--restore", file.to_str().unwrap(), "--schema-version", "1"];
    crate::lifecycle::journal::microctl_at(&state, &init).await.done();
    assert_eq!(names(&database).await.unwrap(), "h1.example");
    stop(daemon).await;
}

#[tokio::test]
async fn a_wrong_setting_fails_the_first_start() {
    let dir = tempfile::tempdir().unwrap();
    let builder = || Daemon::builder(dir.path()).member_name("m0").auto_init(address_free().to_string());
    for (builder, reason) in [
        (builder().auto_init("0.0.0.0:9000"), "cannot be the cluster address"),
        (builder().bootstrap("cluster.yaml"), "cannot be combined"),
        (Daemon::builder(dir.path()).member_name("m0"), "need Builder::auto_init"),
        (builder().member_name("my machine"), "cannot be the member's name"),
        (builder().join_token(Some(String::new())), "the join token is empty"),
        (builder().join_token(Some(" \n".to_owned())), "pass no token at all"),
        (builder().join_token(Some("?".to_owned())), "m0 cannot join the cluster: the join token is corrupt"),
    ] {
        let database = builder.lazy_database();
        let error = builder.start().await.unwrap_err().to_string();
        assert!(error.contains(reason), "{error}");
        assert_eq!(database.wait().await.unwrap_err().status(), 503);
    }
}

#[tokio::test]
async fn a_restore_applies_the_migrations_after_the_files_version() {
    let describe = |builder: Builder| builder.schema(SCHEMA).schema_version_of_file(FileVersion::user_version());
    let cluster = Cluster::start(2, describe).await;
    let (client, database) = (cluster.member(1).client(), cluster.member(1).state().lazy_database());
    let script = |rest: &str| std::io::Cursor::new(format!("{}; INSERT INTO hosts VALUES {rest};", SCHEMA[0]));
    let at = |version| {
        let mut options = microcluster::client::RestoreOptions::default();
        options.schema_version = Some(version);
        options
    };

    let report = client.restore_with(script("('a')"), &at(1)).await.unwrap();
    assert_eq!((report.schema_version, names(&database).await.unwrap().as_str()), (Some(1), "a.example"));
    client.restore_with(script("('b')"), &at(2)).await.unwrap();
    assert_eq!(names(&database).await.unwrap(), "b");
    let error = client.restore(script("('c')"), false).await.unwrap_err();
    assert!(error.code() == Some(400) && error.to_string().contains("--schema-version"), "{error}");
    assert_eq!(names(&database).await.unwrap(), "b");
    let dir = tempfile::tempdir().unwrap();
    drop(old_file(&dir.path().join("old.db"), "('d')"));
    client.restore(tokio::fs::File::open(dir.path().join("old.db")).await.unwrap(), false).await.unwrap();
    assert_eq!(names(&database).await.unwrap(), "d.example");

    for (version, reason) in [(4, "only 3 migrations"), (1, "UNIQUE constraint failed")] {
        let error = client.restore_with(script("('e'), ('e')"), &at(version)).await.unwrap_err();
        assert!(error.code() == Some(400) && error.to_string().contains(reason), "{error}");
        assert_eq!(names(&database).await.unwrap(), "d.example");
    }
}
