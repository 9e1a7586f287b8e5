//! How a restore affects an application: feed subscribers, object versions, and tables from an earlier release.

mod application;
mod credentials;
mod definitions;
mod deleted_rows;
mod dumps;
mod foreign_files;
mod granted_kinds;
mod kinds;
mod migrations;
mod numbers;

use std::io::Cursor;

use microcluster::testing::{Cluster, Member, address_free, eventually};
use microcluster::{Builder, feed};
use microcluster::{Endpoint, Resources, Server};
use microcluster_apiserver::ApiServer;
use microcluster_client::{Change, Client, SqlRequest};

pub use application::bootstrap_from;

const HOSTS: &str = "CREATE TABLE hosts (name TEXT PRIMARY KEY) STRICT";
const ZONES: &str = "ALTER TABLE hosts ADD COLUMN zone TEXT NOT NULL DEFAULT 'east'";

fn product(builder: Builder, schema: &[&'static str]) -> Builder {
    let watch = Resources::at("1.0").endpoint(Endpoint::new("watch").get(feed("hosts")));
    builder
        .schema(schema.to_vec())
        .feed("hosts", ["hosts"])
        .module(ApiServer::new().listen(address_free().to_string()))
        .server("fleet", Server::core_api().serve_unix().resources(watch))
}

async fn taken(client: &Client) -> Vec<u8> {
    let (mut backup, mut bytes) = (client.backup(false).await.unwrap(), Vec::new());
    while let Some(chunk) = backup.next().await {
        bytes.extend_from_slice(&chunk.unwrap());
    }
    bytes
}

async fn execute(member: &Member, sql: &str) {
    member.state().database().unwrap().execute(sql, ()).await.unwrap();
}

async fn number(member: &Member, sql: &'static str) -> i64 {
    let database = member.state().database().unwrap();
    database.query_row(microcluster::db::Consistency::Linearizable, sql, (), |row| row.get(0)).await.unwrap().unwrap()
}

#[tokio::test]
async fn numbers_and_versions_jump_ahead() {
    let cluster = Cluster::start(2, |builder| product(builder, &[HOSTS])).await;
    let (one, other) = (cluster.member(0), cluster.member(1));
    execute(one, "INSERT INTO hosts VALUES ('h1'), ('h2')").await;
    let backup = taken(&other.client()).await;
    execute(one, "INSERT INTO hosts VALUES ('h3'), ('h4')").await;
    let object = "INSERT INTO apiserver_objects VALUES ('notes', '', 'n', 'u', \
                  (SELECT max(version) FROM apiserver_changes) + 1, 0, '{}')";
    execute(one, object).await;
    let versions = "SELECT max(version) FROM apiserver_changes";
    let newest = number(one, versions).await;
    let mut follower = other.client().follow::<Change>("/1.0/watch", Some(4)).await.unwrap();

    let report = other.client().restore(Cursor::new(backup), false).await.unwrap();
    assert!(report.late_members.is_empty() && !report.is_upgrading, "{report:?}");
    assert_eq!(follower.next().await.unwrap_err().code(), Some(410), "the follower reads the hosts again");
    assert_eq!(number(one, "SELECT count(*) FROM hosts").await, 2);
    let mut follower = other.client().follow::<Change>("/1.0/watch", None).await.unwrap();
    execute(one, "INSERT INTO hosts VALUES ('h5')").await;
    let change = follower.next().await.unwrap();
    assert!(change.key.get() == "\"h5\"" && change.number > 4, "{change:?}");
    assert!(number(one, versions).await > newest);
    let lost = "SELECT version FROM apiserver_changes_lost WHERE resource = ''";
    assert!(number(one, lost).await > newest, "clients with an older version read all objects again");
}

#[tokio::test]
async fn older_tables_get_the_updates_since_then() {
    let old = Cluster::start(1, |builder| product(builder, &[HOSTS])).await;
    execute(old.member(0), "INSERT INTO hosts VALUES ('h1')").await;
    let backup = taken(&old.member(0).client()).await;
    let new = Cluster::start(2, |builder| product(builder, &[HOSTS, ZONES])).await;
    let report = new.member(1).client().restore(Cursor::new(backup), false).await.unwrap();
    assert!(report.is_upgrading, "{report:?}");
    // The other member may not have seen the migration yet.
    new.member(0).client().sql(&SqlRequest::new("SELECT zone FROM hosts")).await.unwrap();
    for member in new.members() {
        eventually("the member has the newest tables", async || {
            let database = member.state().database()?;
            let sql = "SELECT name || zone FROM hosts";
            let row = database.query_row(microcluster::db::Consistency::Local, sql, (), |row| row.get::<_, String>(0));
            match row.await? {
                Some(host) if host == "h1east" => Ok(()),
                other => Err(microcluster::Error::internal(format!("{other:?}"))),
            }
        })
        .await;
    }
    let loaded = async |text: &'static str| new.member(0).client().restore(Cursor::new(text), false).await;
    let rejected = loaded("CREATE TABLE hosts(zone);").await.unwrap_err();
    assert!(rejected.code() == Some(400) && rejected.to_string().contains("hosts.name"), "{rejected}");
    let rejected = loaded("CREATE TABLE hosts(name); INSERT INTO hosts VALUES ('h'), ('h')").await.unwrap_err();
    assert!(rejected.code() == Some(400) && rejected.to_string().contains("UNIQUE"), "{rejected}");
    let report = loaded("CREATE TABLE hosts(name PRIMARY KEY); INSERT INTO hosts VALUES ('h2')").await.unwrap();
    assert_eq!(report.schema_version, Some(1));
    assert_eq!(number(new.member(0), "SELECT count(*) FROM hosts WHERE zone = 'east'").await, 1);
    // The tables of the API server are made again.
    let newest = "CREATE TABLE hosts(name PRIMARY KEY, zone NOT NULL DEFAULT 'east');
        INSERT INTO hosts VALUES ('h2', 'west')";
    assert!(loaded(newest).await.unwrap().is_upgrading);
    eventually("the product can use the tables", async || {
        new.member(0).state().database()?.execute("DELETE FROM hosts", ()).await.map_err(microcluster::Error::from)
    })
    .await;
    let newer = taken(&new.member(0).client()).await;
    let rejected = old.member(0).client().restore(Cursor::new(newer), false).await.unwrap_err();
    assert_eq!(rejected.code(), Some(409), "{rejected}");
}

#[tokio::test]
async fn all_parts_of_a_compressed_script_are_restored() {
    let cluster = Cluster::start(1, |builder| builder).await;
    let mut file = Vec::new();
    for table in ["a", "b"] {
        let script = format!("BEGIN; CREATE TABLE {table} (x); INSERT INTO {table} VALUES (1); COMMIT;");
        let mut part = flate2::read::GzEncoder::new(script.as_bytes(), flate2::Compression::fast());
        std::io::copy(&mut part, &mut file).unwrap();
    }
    cluster.member(0).client().restore(Cursor::new(file), false).await.unwrap();
    assert_eq!(number(cluster.member(0), "SELECT count(*) FROM a, b").await, 1);
}
