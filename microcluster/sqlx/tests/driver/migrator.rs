//! `Migrator::run`, `#[sqlx::test]`, and the pragmas of migrations.

use std::assert_matches;

use microcluster::testing::Cluster;
use sqlx::SqlitePool;
use sqlx::cluster::{SchemaOptions, schema_with};
use sqlx::migrate::MigrateError;
use sqlx::sqlite::SqliteConnectOptions;

use crate::{count, folder, names, pool_of};

#[sqlx::test(migrations = "tests/migrations", fixtures("hosts"))]
async fn a_test_gets_its_migrations_and_fixtures(pool: SqlitePool) {
    assert_eq!(names(&pool).await, ["h1"]);
    sqlx::migrate!("tests/migrations").undo(&pool, 0).await.unwrap();
    assert_eq!(count(&pool, "sqlite_schema WHERE name = 'hosts'").await, 0);
}

#[sqlx::test]
async fn concurrent_runs_apply_each_migration_once(pool: SqlitePool) {
    let [first, second] = [
        (1, "PRAGMA secure_delete = ON; CREATE TABLE t (a)"),
        (2, "-- no-transaction\nINSERT INTO t VALUES (1); VACUUM;"),
    ];
    let migrator = folder(&[first, second]);
    tokio::try_join!(migrator.run(&pool), migrator.run(&pool), migrator.run(&pool)).unwrap();

    let failed = folder(&[first, second, (3, "DELETE FROM t; DROP TABLE missing")]).run(&pool).await;
    assert_matches!(failed, Err(MigrateError::ExecuteMigration(_, 3)));
    let edited = folder(&[first, (2, "")]).run(&pool).await;
    assert_matches!(edited, Err(MigrateError::VersionMismatch(2)));
    let mut tx = pool.begin().await.unwrap();
    folder(&[first, second, (3, "DELETE FROM t")]).run(&mut tx).await.unwrap();
    tx.rollback().await.unwrap();
    assert_eq!((count(&pool, "t").await, count(&pool, "_sqlx_migrations").await), (1, 2));
}

#[tokio::test]
async fn a_pragma_ends_with_its_migration_unless_that_would_lose_rows() {
    let tables = "CREATE TABLE parent (id INTEGER PRIMARY KEY); INSERT INTO parent VALUES (1);
        CREATE TABLE child (parent REFERENCES parent ON DELETE CASCADE); INSERT INTO child VALUES (1)";
    let replace = "DELETE FROM parent; INSERT INTO parent VALUES (1)";
    let rebuild = "CREATE TABLE new (id INTEGER PRIMARY KEY); INSERT INTO new SELECT * FROM parent;
        DROP TABLE parent; ALTER TABLE new RENAME TO parent";
    for (has_keys, second, third, children) in [
        (true, "PRAGMA foreign_keys = OFF; CREATE TABLE other (a)", replace, 0),
        (true, "-- no-transaction\nPRAGMA foreign_keys = OFF; CREATE TABLE other (a)", rebuild, 1),
        (true, "-- no-transaction\nPRAGMA foreign_keys = OFF", replace, 1),
        (false, rebuild, "PRAGMA foreign_keys = ON; DELETE FROM parent", 1),
    ] {
        let migrator = folder(&[(1, tables), (2, second), (3, third)]);
        let schema = schema_with(&migrator, SchemaOptions::default().foreign_keys(has_keys));
        let cluster = Cluster::start(1, move |builder| builder.schema(schema.clone())).await;
        assert_eq!(count(&pool_of(&cluster, 0), "child").await, children, "schema: {second}");

        let pool = sqlx::cluster::pool(SqliteConnectOptions::new().in_memory(true).foreign_keys(has_keys));
        migrator.run(&pool).await.unwrap();
        assert_eq!(count(&pool, "child").await, children, "run: {second}");
    }
}
