//! Released migrations with a default that members cannot evaluate.

use microcluster::testing::Cluster;
use microcluster::{Daemon, Feed};
use sqlx::{Executor, SqlitePool};

use crate::{File, count, folder, pool_of};

const LOCAL: File = (1, "CREATE TABLE users (id INTEGER PRIMARY KEY,\nat TEXT DEFAULT (datetime('now', 'localtime')))");
const REBUILD: File = (
    3,
    "CREATE TABLE new (id INTEGER PRIMARY KEY, at TEXT DEFAULT CURRENT_TIMESTAMP); INSERT INTO new SELECT * FROM users;
     DROP TABLE users; ALTER TABLE new RENAME TO users",
);
const INSERT: &str = "INSERT INTO users DEFAULT VALUES";

#[tokio::test]
async fn a_new_cluster_starts_if_a_later_migration_removes_the_default() {
    let schema = sqlx::cluster::schema(&folder(&[LOCAL, REBUILD]));
    let cluster =
        Cluster::start(1, move |builder| builder.schema(schema.clone()).feed("users", Feed::from(["users"]))).await;
    pool_of(&cluster, 0).execute(INSERT).await.unwrap();

    let mut empty = Cluster::start(1, |builder| builder).await;
    empty.member_mut(0).stop().await;
    for (files, expected) in [
        (&[LOCAL][..], "migration 1 (step), line 1: the modifiers 'localtime' and 'utc' are not allowed in a table"),
        (&[LOCAL, (2, INSERT), REBUILD], "migration 2 (step), line 1: the modifiers"),
    ] {
        let daemon = Daemon::builder(empty.member(0).dir()).schema(sqlx::cluster::schema(&folder(files)));
        let error = sqlx::cluster::start(daemon).await.err().unwrap().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[sqlx::test]
async fn a_migrator_creates_the_default_but_no_write_uses_it(pool: SqlitePool) {
    folder(&[LOCAL]).run(&pool).await.unwrap();
    assert!(pool.execute(INSERT).await.unwrap_err().to_string().contains("not allowed in a write"));
    folder(&[LOCAL, REBUILD]).run(&pool).await.unwrap();
    pool.execute(INSERT).await.unwrap();
    assert_eq!(count(&pool, "users WHERE at NOT NULL").await, 1);
}
