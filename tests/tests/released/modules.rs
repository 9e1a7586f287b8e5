//! A product that adds a module to a cluster of a released version.

use std::fs::File;
use std::path::Path;
use std::time::Duration;

use microcluster::db::Consistency;
use microcluster::testing::address_free;
use microcluster::{Daemon, Module, SchemaUpdate};

/// The released cluster has no column for modules yet: the upgrade first adds that, then the tables of the module.
#[tokio::test]
async fn a_cluster_of_4ca4af6_gets_a_module() {
    let unpacked = tempfile::tempdir().unwrap();
    let archive = Path::new(env!("CARGO_MANIFEST_DIR")).join("released/4ca4af6/state.tar.gz");
    tar::Archive::new(flate2::read::GzDecoder::new(File::open(archive).unwrap())).unpack(unpacked.path()).unwrap();
    let fill = SchemaUpdate::named_function("fill", |tx| {
        tx.execute("INSERT INTO labels VALUES ('by a function')", ()).map(drop)
    });
    let labels = Module::new("labels").schema([SchemaUpdate::sql("CREATE TABLE labels (name TEXT)"), fill]);
    let handle = Daemon::builder(unpacked.path().join("state/kv"))
        // The address in the archive may be taken.
        .listen(address_free().to_string())
        // The cluster has applied two updates of the product.
        .schema(["-- one", "-- two", "CREATE TABLE new_notes (text TEXT)"])
        .api_extensions(["kv"])
        .module(labels);
    let handle = handle.start().await.unwrap();
    microcluster::App::new(unpacked.path().join("state/kv")).ready(Duration::from_mins(1)).await.unwrap();
    let database = handle.state().database().unwrap();
    let sql = "SELECT name || (SELECT count(*) FROM new_notes) FROM labels";
    let labels: Vec<String> = database.query(Consistency::Linearizable, sql, (), |row| row.get(0)).await.unwrap();
    assert_eq!(labels, ["by a function0"]);
    assert!(database.query_row(Consistency::Local, "SELECT 1 FROM kv", (), |row| row.get::<_, i64>(0)).await.is_ok());
    handle.shutdown().await;
    handle.wait().await.unwrap();

    // The upgrade has adopted the migrations that the released version had applied.
    let moved = Daemon::builder(unpacked.path().join("state/kv"))
        .listen(address_free().to_string())
        .schema(["-- two", "-- one", "CREATE TABLE new_notes (text TEXT)"])
        .api_extensions(["kv"])
        .without_module("labels");
    let error = moved.start().await.unwrap_err().to_string();
    assert!(error.contains("migration 1 is now number 2"), "{error}");
}
