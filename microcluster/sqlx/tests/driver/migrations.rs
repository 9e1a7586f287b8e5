//! An sqlx migration folder as the schema, and files that sqlx has migrated.

use std::error::Error;
use std::path::Path;

use microcluster::db::rusqlite::Connection;
use microcluster::testing::{Cluster, address_free};
use microcluster::{Daemon, Feed, Handle, Module};
use microcluster_db::internal::AsInternal;
use sqlx::SqlitePool;
use sqlx::migrate::{Migration, MigrationType, Migrator};

use crate::{count, folder, names, pool_of};

static MIGRATOR: Migrator = sqlx::migrate!("tests/migrations");

/// Writes a file with the first migration and one host, as sqlx's own driver does, and then runs `change` on it.
fn write_old_file(dir: &Path, change: &str) {
    let first = MIGRATOR.iter().find(|migration| migration.migration_type.is_up_migration()).unwrap();
    let file = Connection::open(dir.join("old.db")).unwrap();
    let table = "CREATE TABLE _sqlx_migrations (version BIGINT PRIMARY KEY, description TEXT NOT NULL,
        installed_on TIMESTAMP NOT NULL DEFAULT CURRENT_TIMESTAMP, success BOOLEAN NOT NULL, checksum BLOB NOT NULL,
        execution_time BIGINT NOT NULL)";
    file.execute_batch(table).unwrap();
    file.execute_batch(first.sql.as_str()).unwrap();
    let record = "INSERT INTO _sqlx_migrations VALUES (1, 'hosts', '2024-01-01 00:00:00', 1, ?1, 5)";
    file.execute(record, [&*first.checksum]).unwrap();
    file.execute_batch(&format!("INSERT INTO hosts (name) VALUES ('h1'); {change}")).unwrap();
}

async fn start(dir: &Path, migrator: &Migrator) -> Result<(Handle, SqlitePool), Box<dyn Error>> {
    let mut daemon = Daemon::builder(dir.join("state")).schema(sqlx::cluster::schema(migrator));
    if dir.join("old.db").exists() {
        let url = format!("sqlite://{}/old.db?mode=rwc", dir.display());
        daemon = daemon.import(url, sqlx::cluster::file_version(migrator));
    }
    Ok(sqlx::cluster::start(daemon.auto_init(address_free().to_string())).await?)
}

async fn stop(daemon: Handle) {
    daemon.shutdown().await;
    daemon.wait().await.unwrap();
}

/// Checks that the table of migrations is as sqlx's own migrator expects it.
async fn assert_recorded(pool: &SqlitePool, migrator: &Migrator) {
    let sql = "SELECT version, description, checksum FROM _sqlx_migrations WHERE success ORDER BY version";
    let recorded: Vec<(i64, String, Vec<u8>)> = sqlx::query_as(sql).fetch_all(pool).await.unwrap();
    let expected = migrator.iter().filter(|migration| !migration.migration_type.is_down_migration());
    let expected = expected.map(|known| (known.version, known.description.to_string(), known.checksum.to_vec()));
    assert_eq!(recorded, expected.collect::<Vec<_>>());
}

#[tokio::test]
async fn an_imported_file_gets_only_the_missing_migrations() {
    let dir = tempfile::tempdir().unwrap();
    write_old_file(dir.path(), "");
    let (daemon, pool) = start(dir.path(), &MIGRATOR).await.unwrap();
    assert_eq!(names(&pool).await, ["h1.lan"]);
    assert_eq!(sqlx::query_scalar::<_, String>("SELECT rack FROM hosts").fetch_one(&pool).await.unwrap(), "r1");
    assert_recorded(&pool, &MIGRATOR).await;
    stop(daemon).await;
}

#[tokio::test]
async fn an_import_does_not_run_the_migrations_that_the_file_has() {
    let files = [
        (1, "CREATE TABLE users (name PRIMARY KEY, at DEFAULT (datetime('now', 'localtime')))"),
        (2, "ALTER TABLE users DROP COLUMN at; INSERT INTO users VALUES ('u1')"),
    ];
    for module in ["CREATE TABLE m_copy AS SELECT 1", "CREATE TABLE m_copy AS SELECT * FROM users"] {
        let (old, migrator) = (tempfile::NamedTempFile::new().unwrap(), folder(&files));
        let (path, schema) = (old.path().to_owned(), sqlx::cluster::schema(&migrator));
        for update in &schema {
            Connection::open(&path).unwrap().execute_batch(update.internal().text().unwrap()).unwrap();
        }
        let cluster = Cluster::start(1, move |builder| {
            let builder = builder.schema(schema.clone()).import(&path, sqlx::cluster::file_version(&migrator));
            builder.module(Module::new("m").schema([module])).feed("users", Feed::from(["users"]))
        })
        .await;
        assert_eq!(count(&pool_of(&cluster, 0), "users, m_copy").await, 1);
    }
}

#[tokio::test]
async fn a_new_cluster_gets_all_migrations() {
    // Migrations may be empty, or leave sqlx's transaction to rebuild a table.
    let rebuild = "PRAGMA foreign_keys = OFF; BEGIN; CREATE TABLE new (id INTEGER PRIMARY KEY, name TEXT);
        INSERT INTO new SELECT id, name FROM hosts; DROP TABLE hosts; ALTER TABLE new RENAME TO hosts;
        COMMIT; PRAGMA foreign_keys = ON;";
    let ports = "CREATE TABLE ports (host REFERENCES hosts ON DELETE CASCADE);
        INSERT INTO hosts (name) VALUES ('h1'); INSERT INTO ports VALUES (1)";
    let mut migrations: Vec<Migration> = MIGRATOR.iter().cloned().collect();
    for (version, sql) in [(4, "-- nothing"), (5, ports), (6, rebuild), (7, "COMMIT; SELECT 1; BEGIN;")] {
        let sql = sqlx::SqlStr::from_static(sql);
        migrations.push(Migration::new(version, "it's new".into(), MigrationType::Simple, sql, version == 6));
    }
    let (dir, migrator) = (tempfile::tempdir().unwrap(), Migrator::with_migrations(migrations));
    let (daemon, pool) = start(dir.path(), &migrator).await.unwrap();
    assert_recorded(&pool, &migrator).await;
    assert_eq!(sqlx::query_scalar::<_, i64>("SELECT count(*) FROM ports").fetch_one(&pool).await.unwrap(), 1);
    stop(daemon).await;
}

#[tokio::test]
async fn a_file_with_other_migrations_is_rejected() {
    for (change, expected) in [
        ("checksum = x'00'", "migration 1 was modified"),
        ("success = 0", "migration 1 is partly applied"),
        ("version = 2", "has migration 2, but not 1"),
        ("version = 9", "has migration 9, which this release lacks"),
    ] {
        let dir = tempfile::tempdir().unwrap();
        write_old_file(dir.path(), &format!("UPDATE _sqlx_migrations SET {change}"));
        let error = start(dir.path(), &MIGRATOR).await.err().unwrap();
        let chain: Vec<String> =
            std::iter::successors(Some(&*error), |e| (*e).source()).map(|e| e.to_string()).collect();
        assert!(chain.concat().contains(expected), "{chain:?}");
    }
}
