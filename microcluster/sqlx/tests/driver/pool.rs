//! Pragmas and transactions that a connection has when it returns to the pool.

use futures_util::future::join_all;
use microcluster::testing::eventually;
use microcluster_db::internal::AsInternal;
use sqlx::sqlite::SqliteConnectOptions;
use sqlx::{Executor, SqlitePool};

use crate::{count, folder, log, pool_of, start};

const FAMILY: &str = "DROP TABLE IF EXISTS child; DROP TABLE IF EXISTS parent; DROP TABLE IF EXISTS rebuilt;
    CREATE TABLE parent (id INTEGER PRIMARY KEY); INSERT INTO parent VALUES (1);
    CREATE TABLE child (parent REFERENCES parent ON DELETE CASCADE); INSERT INTO child VALUES (1)";
const OFF: &str = "PRAGMA foreign_keys = OFF";
const ON: &str = "PRAGMA foreign_keys = ON";
const REBUILD: [&str; 4] = [
    "CREATE TABLE rebuilt (id INTEGER PRIMARY KEY)",
    "INSERT INTO rebuilt SELECT id FROM parent",
    "DROP TABLE parent",
    "ALTER TABLE rebuilt RENAME TO parent",
];

/// Sends each statement by itself, as SeaORM does. Returns the first that fails, with its error.
async fn each(pool: &SqlitePool, statements: &[&'static str]) -> Option<(&'static str, String)> {
    for sql in statements {
        if let Err(error) = pool.execute(*sql).await {
            return Some((sql, error.to_string()));
        }
    }
    None
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_statement_that_relies_on_another_connection_fails() {
    let (cluster, _) = start(1).await;
    for connections in 0..4 {
        let pool = pool_of(&cluster, 0);
        join_all((0..connections).map(|_| pool.acquire())).await;
        assert_eq!(each(&pool, &[FAMILY, OFF]).await, None);
        let (sql, error) = each(&pool, &REBUILD).await.unwrap();
        assert!(
            sql == "DROP TABLE parent" && error.contains("rows of child") && error.contains("same connection"),
            "{error}"
        );
        for sql in ["DELETE FROM parent", "INSERT OR REPLACE INTO parent VALUES (1)"] {
            let error = pool.fetch_optional(sql).await.err().unwrap().to_string();
            assert!(error.contains("rows of child") && error.contains("acquire()"), "{error}");
        }
        assert_eq!(count(&pool, "child").await, 1);
        assert_eq!(each(&pool, &[ON, "DELETE FROM parent"]).await, None);
        assert_eq!(count(&pool, "child").await, 0);
    }

    let pool = pool_of(&cluster, 0);
    let legacy = [FAMILY, "PRAGMA legacy_alter_table = ON", "ALTER TABLE parent RENAME TO old"];
    assert!(each(&pool, &legacy).await.unwrap().1.contains("child refers to parent"));
    let views = ["CREATE VIEW v AS SELECT 1 AS children FROM ports", "ALTER TABLE child RENAME TO kid"];
    assert_eq!(each(&pool, &views).await, None);
    assert!(each(&pool, &["ALTER TABLE Ports RENAME TO old"]).await.unwrap().1.contains("v refers to Ports"));
    // A cancelled check leaves no transaction.
    pool.execute(OFF).await.unwrap();
    let mut connection = pool.acquire().await.unwrap();
    let lock = pool.begin().await.unwrap();
    let short = std::time::Duration::from_millis(100);
    tokio::time::timeout(short, connection.execute("DELETE FROM parent")).await.unwrap_err();
    drop(lock);
    connection.execute("BEGIN; ROLLBACK").await.unwrap();
}

#[tokio::test]
async fn a_pragma_that_is_harmless_or_holds_is_accepted() {
    let (_cluster, pool) = start(1).await;
    let without_children = [FAMILY, "DELETE FROM child", OFF, "PRAGMA legacy_alter_table = ON"];
    assert_eq!(each(&pool, &[&without_children[..], &REBUILD, &["DELETE FROM parent", ON]].concat()).await, None);

    pool.execute(FAMILY).await.unwrap();
    let mut connection = pool.acquire().await.unwrap();
    for sql in [OFF].into_iter().chain(REBUILD) {
        connection.execute(sql).await.unwrap();
    }
    assert_eq!(count(&pool, "child").await, 1);
    // The pragma was meant for that connection, so the others still cascade.
    pool.execute("DELETE FROM parent").await.unwrap();
    assert_eq!(count(&pool, "child").await, 0);

    let files = [(1, FAMILY), (2, "-- no-transaction\nPRAGMA foreign_keys = OFF"), (3, "DROP TABLE parent")];
    folder(&files[..2]).run(&pool).await.unwrap();
    pool.execute("DELETE FROM parent").await.unwrap();

    assert_eq!(each(&pool, &[FAMILY, OFF]).await, None);
    folder(&files).run(&pool).await.unwrap();
    assert_eq!(count(&pool, "child").await, 1);
}

#[tokio::test]
async fn a_released_connection_is_reset() {
    log::record();
    let (cluster, _) = start(1).await;
    let database = cluster.member(0).state().database().unwrap();
    let pool = sqlx::cluster::pool(SqliteConnectOptions::from(database.clone()).pragma("legacy_alter_table", "ON"));
    let left = ["SELECT 1", "PRAGMA query_only = ON; PRAGMA legacy_alter_table = OFF", OFF, "BEGIN; DELETE FROM ports"];
    for (resets, sql) in (0..).zip(left) {
        pool.acquire().await.unwrap().execute(sql).await.unwrap();
        eventually("the connection is idle", async || (pool.num_idle() == 1).then_some(()).ok_or(sql)).await;
        assert_eq!((pool.size(), database.internal().stats().session_resets), (1, resets), "{sql}");
        let mut connection = pool.acquire().await.unwrap();
        for (pragma, value) in [("PRAGMA foreign_keys", 1), ("PRAGMA legacy_alter_table", 1), ("PRAGMA query_only", 0)]
        {
            assert_eq!(sqlx::query_scalar::<_, i64>(pragma).fetch_one(&mut *connection).await.unwrap(), value, "{sql}");
        }
        connection.execute("ROLLBACK").await.unwrap_err();
        connection.return_to_pool().await;
    }
    assert_eq!(log::lines_with("with PRAGMA legacy_alter_table and PRAGMA query_only, which was undone").len(), 1);
}

#[tokio::test]
async fn the_pool_rejects_a_transaction_that_would_end_with_its_query() {
    let (_cluster, pool) = start(1).await;
    pool.execute(FAMILY).await.unwrap();
    for sql in ["BEGIN", "DELETE FROM child; BEGIN IMMEDIATE", "SAVEPOINT a; ROLLBACK TO a", "PRAGMA query_only = ON"] {
        for error in [sqlx::query(sql).execute(&pool).await.err(), pool.fetch_optional(sql).await.err()] {
            assert!(error.expect(sql).to_string().contains("use begin()"), "{sql}");
        }
    }
    pool.execute("BEGIN; DELETE FROM child; ROLLBACK; SAVEPOINT a; SAVEPOINT b; RELEASE A").await.unwrap();
    let mut connection = pool.acquire().await.unwrap();
    for sql in ["BEGIN", "DELETE FROM child", "ROLLBACK"] {
        sqlx::query(sql).execute(&mut *connection).await.unwrap();
    }
    assert_eq!(count(&pool, "child").await, 1);
}

#[tokio::test]
async fn only_a_migration_may_have_a_double_quoted_string() {
    let (_cluster, pool) = start(1).await;
    let insert = r#"INSERT INTO notes VALUES ("text")"#;
    let files = [(1, "CREATE TABLE notes (a)"), (2, insert), (3, insert)];
    folder(&files[..2]).run(&pool).await.unwrap();
    let mut transaction = pool.begin().await.unwrap();
    folder(&files).run(&mut *transaction).await.unwrap();
    transaction.commit().await.unwrap();
    let error = pool.execute(r#"INSERT INTO notes VALUES ("other")"#).await.unwrap_err();
    assert!(error.to_string().contains("single quotes"), "{error}");
    assert_eq!(count(&pool, "notes").await, 2);
}
