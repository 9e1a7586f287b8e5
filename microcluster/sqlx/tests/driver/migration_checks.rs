//! Releases whose migrations differ from those that the cluster has applied.

use std::sync::{Arc, Mutex};

use microcluster::testing::{Cluster, eventually};
use microcluster::{Daemon, SchemaUpdate};
use sqlx::cluster::{SchemaOptions, schema_with};

use crate::{File, count, folder, log, pool_of};

const A: File = (10, "CREATE TABLE a (x)");
const B: File = (20, "CREATE TABLE b (x)");
const C: File = (30, "CREATE TABLE c (x)");
const D: File = (40, "CREATE TABLE d (x)");
const E: File = (50, "CREATE TABLE e (x)");
const EDITED: File = (30, "CREATE TABLE a (x); CREATE TABLE c (x)");

fn schema(files: &[File]) -> Vec<SchemaUpdate> {
    sqlx::cluster::schema(&folder(files))
}

/// A stopped cluster of one member.
async fn installed(schema: Vec<SchemaUpdate>) -> Cluster {
    let mut cluster = Cluster::start(1, move |builder| builder.schema(schema.clone())).await;
    cluster.member_mut(0).stop().await;
    cluster
}

/// Starts a release, runs a statement, and stops.
async fn release(cluster: &Cluster, schema: Vec<SchemaUpdate>, sql: &'static str) -> Result<(), String> {
    let daemon = Daemon::builder(cluster.member(0).dir()).schema(schema);
    let (daemon, pool) = sqlx::cluster::start(daemon).await.map_err(|error| error.to_string())?;
    sqlx::query(sql).execute(&pool).await.unwrap();
    daemon.shutdown().await;
    daemon.wait().await.map_err(|error| error.to_string())
}

#[tokio::test]
async fn the_start_fails_and_names_the_migration() {
    let cluster = installed(schema(&[A, C])).await;
    let then = |more: SchemaUpdate| [schema(&[A, C]), vec![more]].concat();
    let broken = (50, "SELECT 1;\nALTER TABLE missing ADD y");
    for (schema, expected) in [
        (schema(&[A, EDITED]), "migration 30 was modified"),
        (schema(&[EDITED, D, E]), "migration 10, which this release lacks"),
        (schema(&[EDITED]), "migration 10, which this release lacks"),
        (sqlx::cluster::schema(folder(&[C, D]).set_ignore_missing(true)), "migration 40 is not applied"),
        (schema(&[A, C, D, broken]), "migration 50 (step), line 2: no such table: missing"),
        (then("DROP TABLE missing".into()), "migration 3, line 1: no such table"),
        (
            then(SchemaUpdate::named_function("drop", |tx| tx.execute_batch("DROP TABLE missing"))),
            "migration drop: no such table",
        ),
    ] {
        let error = release(&cluster, schema, "SELECT 1").await.unwrap_err();
        assert!(error.contains(expected), "{expected}: {error}");
    }
    let cascade = "CREATE TABLE p (id INTEGER PRIMARY KEY); CREATE TABLE q (p REFERENCES p ON DELETE CASCADE);
        INSERT INTO p VALUES (1); INSERT INTO q VALUES (1); DROP TABLE p";
    let error = release(&cluster, then(cascade.into()), "SELECT 1").await.unwrap_err();
    assert!(error.contains("DROP TABLE p would") && !error.contains(", line "), "{error}");
    let lenient = schema_with(&folder(&[A, EDITED]), SchemaOptions::default().allow_mismatch(true));
    release(&cluster, lenient, "SELECT * FROM a, c").await.unwrap();
}

#[tokio::test]
async fn a_changed_migration_of_an_earlier_version_only_warns() {
    log::record();
    let cluster = installed(schema(&[(7, A.1), C])).await;
    release(&cluster, schema(&[(7, A.1), C]), "UPDATE _sqlx_migrations SET execution_time = -1").await.unwrap();
    release(&cluster, schema(&[EDITED, D, E]), "SELECT * FROM d, e").await.unwrap();
    assert_eq!(log::lines_with("migration 7, which this release lacks").len(), 1);
}

#[tokio::test]
async fn migrations_that_were_plain_sql_do_not_run_again() {
    let cluster = installed(vec![A.1.into(), B.1.into()]).await;
    release(&cluster, schema(&[A, B, C]), "SELECT * FROM c").await.unwrap();
    release(&cluster, schema(&[A, B, C, D]), "SELECT * FROM d").await.unwrap();
}

#[tokio::test]
async fn a_migration_whose_row_is_gone_is_noticed() {
    let (files, lenient) = ([A, B], SchemaOptions::default().allow_mismatch(true));
    let cluster = installed(schema(&files)).await;
    for (sql, version) in
        [("DELETE FROM _sqlx_migrations WHERE version = 20", 20), ("DELETE FROM _sqlx_migrations", 10)]
    {
        release(&cluster, schema_with(&folder(&files), lenient), sql).await.unwrap();
        let error = release(&cluster, schema(&files), "SELECT 1").await.unwrap_err();
        assert!(
            error.contains(&format!("migration {version} was applied, but _sqlx_migrations has no row")),
            "{error}"
        );
    }
    // The repair that the error recommends.
    let daemon = Daemon::builder(cluster.member(0).dir()).schema(schema_with(&folder(&files), lenient));
    let (daemon, pool) = sqlx::cluster::start(daemon).await.unwrap();
    sqlx::query("DROP TABLE b").execute(&pool).await.unwrap();
    folder(&files).skip(&pool, Some(A.0)).await.unwrap();
    folder(&files).run(&pool).await.unwrap();
    daemon.shutdown().await;
    daemon.wait().await.unwrap();
    release(&cluster, schema(&files), "SELECT * FROM b").await.unwrap();
}

#[tokio::test]
async fn a_rolling_upgrade_applies_a_migration_out_of_order() {
    let files = Arc::new(Mutex::new(vec![A, C]));
    let current = Arc::clone(&files);
    let mut cluster =
        Cluster::start(3, move |builder| builder.schema(schema(&current.lock().unwrap())).serves_schema_since(2)).await;
    *files.lock().unwrap() = vec![A, B, C];
    for index in 0..3 {
        assert_eq!(count(&pool_of(&cluster, index), "_sqlx_migrations").await, 2);
        cluster.member_mut(index).stop().await;
        cluster.member_mut(index).start().await;
        cluster.member(index).state().lazy_database().wait().await.unwrap();
    }
    let pool = pool_of(&cluster, 0);
    eventually("the migration is applied", async || sqlx::query("SELECT * FROM b").execute(&pool).await).await;

    // A joiner has no replica to check at its start.
    *files.lock().unwrap() = vec![A, B, EDITED];
    let token = cluster.member(0).app().new_join_token("n4".parse().unwrap(), None).await.unwrap();
    let joiner = cluster.add_uninitialised().await;
    let error =
        joiner.app().join(joiner.name().clone(), joiner.address(), token, Default::default()).await.unwrap_err();
    assert!(error.to_string().contains("migration 30 was modified"), "{error}");
}
