//! Tests the driver as an application uses it, under the name `sqlx`.
#![allow(clippy::unwrap_used)]

extern crate microcluster_sqlx as sqlx;

mod bookkeeping;
mod guide;
mod log;
mod migration_checks;
mod migrations;
mod migrator;
mod options;
mod pool;
mod queries;
mod streams;
mod time_zones;
mod transactions;
mod types;

use std::time::Duration;

use microcluster::db::WriteTimeouts;
use microcluster::testing::Cluster;
use sqlx::SqlitePool;
use sqlx::migrate::{Migration, MigrationType, Migrator};

const SCHEMA: &str = "
    CREATE TABLE hosts (id INTEGER PRIMARY KEY, name TEXT NOT NULL UNIQUE CHECK (name <> ''), is_up BOOLEAN);
    CREATE TABLE ports (host INTEGER NOT NULL REFERENCES hosts, number INTEGER)";

/// Long enough for an overloaded machine.
const TIMEOUT: Duration = Duration::from_mins(2);

/// Starts a cluster, and returns the pool of its first member.
async fn start(members: usize) -> (Cluster, SqlitePool) {
    let timeouts = WriteTimeouts::default().execution(TIMEOUT).idle(TIMEOUT).queue(TIMEOUT);
    let cluster = Cluster::start(members, move |builder| builder.schema([SCHEMA]).write_timeouts(timeouts)).await;
    let pool = pool_of(&cluster, 0);
    (cluster, pool)
}

/// The version and the text of a migration.
type File = (i64, &'static str);

fn folder(files: &[File]) -> Migrator {
    let migration = |&(version, sql): &File| {
        let no_tx = sql.starts_with("-- no-transaction");
        Migration::new(version, "step".into(), MigrationType::Simple, sqlx::SqlStr::from_static(sql), no_tx)
    };
    Migrator::with_migrations(files.iter().map(migration).collect())
}

async fn count(pool: &SqlitePool, table: &str) -> i64 {
    sqlx::query_scalar(sqlx::AssertSqlSafe(format!("SELECT count(*) FROM {table}"))).fetch_one(pool).await.unwrap()
}

fn pool_of(cluster: &Cluster, member: usize) -> SqlitePool {
    sqlx::cluster::pool(cluster.member(member).state().lazy_database())
}

async fn add(executor: impl sqlx::SqliteExecutor<'_>, name: &str) -> sqlx::Result<i64> {
    Ok(sqlx::query("INSERT INTO hosts (name) VALUES (?)").bind(name).execute(executor).await?.last_insert_rowid())
}

async fn names(executor: impl sqlx::SqliteExecutor<'_>) -> Vec<String> {
    sqlx::query_scalar("SELECT name FROM hosts ORDER BY id").fetch_all(executor).await.unwrap()
}
