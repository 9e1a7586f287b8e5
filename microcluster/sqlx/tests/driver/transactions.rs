//! Transactions and savepoints.

use std::assert_matches;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;
use microcluster::db::WriteTimeouts;
use microcluster::testing::Cluster;
use sqlx::sqlite::{SqliteConnectOptions, SqlitePoolOptions};
use sqlx::{Connection, Executor};

use crate::{SCHEMA, TIMEOUT, add, names, pool_of, start};

#[tokio::test]
async fn savepoints_commit_roll_back_and_drop() {
    let (_cluster, pool) = start(1).await;
    let mut tx = pool.begin().await.unwrap();
    assert_eq!(add(&mut *tx, "a").await.unwrap(), 1);

    let mut rolled_back = tx.begin().await.unwrap();
    add(&mut *rolled_back, "rolled back").await.unwrap();
    rolled_back.rollback().await.unwrap();

    let mut dropped = tx.begin().await.unwrap();
    add(&mut *dropped, "dropped").await.unwrap();
    let mut inner = dropped.begin().await.unwrap();
    add(&mut *inner, "committed into a dropped one").await.unwrap();
    inner.commit().await.unwrap();
    drop(dropped);

    let mut kept = tx.begin().await.unwrap();
    add(&mut *kept, "b").await.unwrap();
    add(&mut *kept, "b").await.unwrap_err();
    // Neither a rejected nor a cancelled `begin` affects the enclosing levels.
    assert_matches!(kept.begin_with("BEGIN").await, Err(sqlx::Error::InvalidSavePointStatement));
    drop(kept.begin().now_or_never());
    kept.commit().await.unwrap();

    let mut last = tx.begin().await.unwrap();
    add(&mut *last, "dropped before the commit").await.unwrap();
    drop(last);
    assert!(names(&pool).await.is_empty(), "other connections read without waiting");
    tx.commit().await.unwrap();
    assert_eq!(names(&pool).await, ["a", "b"]);
}

#[tokio::test]
async fn an_abandoned_transaction_releases_the_lock() {
    let (cluster, pool) = start(1).await;
    let mut connection = pool.acquire().await.unwrap();
    let mut tx = connection.begin().await.unwrap();
    add(&mut *tx, "dropped").await.unwrap();
    drop(tx);
    add(&pool, "a").await.unwrap();
    drop(connection.begin().now_or_never());
    add(&pool, "b").await.unwrap();
    assert_matches!(connection.begin_with("SELECT 1").await, Err(sqlx::Error::BeginFailed));
    assert!(!connection.is_in_transaction());

    // A large pool rolls back a transaction that SQL has left open.
    let left_open = "BEGIN IMMEDIATE; INSERT INTO hosts (name) VALUES ('left open')";
    pool.acquire().await.unwrap().execute(left_open).await.unwrap();

    // As with sqlx's own driver, a pool of one connection continues a transaction that SQL has started.
    let database = cluster.member(0).state().database().unwrap();
    let single = SqlitePoolOptions::new().max_connections(1).connect_lazy_with(database.into());
    for (name, end) in [("rolled back", "ROLLBACK"), ("c", "COMMIT")] {
        single.execute("BEGIN").await.unwrap();
        add(&single, name).await.unwrap();
        single.begin().await.unwrap_err();
        single.execute(end).await.unwrap();
    }
    assert_eq!(names(&pool).await, ["a", "b", "c"]);

    // On a connection of its own, such a transaction works, and `begin` nests in it.
    connection.execute("BEGIN; DELETE FROM hosts WHERE name = 'a'").await.unwrap();
    let mut nested = connection.begin().await.unwrap();
    nested.execute("DELETE FROM hosts").await.unwrap();
    drop(nested);
    connection.execute("COMMIT").await.unwrap();
    assert_eq!(names(&pool).await, ["b", "c"]);
}

#[tokio::test]
async fn the_rest_of_a_failed_transaction_is_not_committed() {
    let (_cluster, pool) = start(1).await;
    let mut tx = pool.begin().await.unwrap();
    add(&mut *tx, "a").await.unwrap();
    tx.execute("INSERT OR ROLLBACK INTO hosts (name) VALUES ('a')").await.unwrap_err();
    add(&mut *tx, "b").await.unwrap_err();
    tx.commit().await.unwrap_err();

    let mut connection = pool.acquire().await.unwrap();
    let mut tx = connection.begin().await.unwrap();
    tx.execute("PRAGMA defer_foreign_keys = ON; INSERT INTO ports VALUES (9, 22)").await.unwrap();
    assert!(tx.commit().await.unwrap_err().into_database_error().unwrap().is_foreign_key_violation());
    add(&mut *connection, "c").await.unwrap();
    assert_eq!(names(&pool).await, ["c"]);
}

#[tokio::test]
async fn an_idle_transaction_is_rolled_back() {
    let timeouts = WriteTimeouts::default().idle(Duration::from_millis(50));
    let cluster = Cluster::start(1, move |builder| builder.schema([SCHEMA]).write_timeouts(timeouts)).await;
    let pool = pool_of(&cluster, 0);
    let mut connection = pool.acquire().await.unwrap();
    let mut tx = connection.begin().await.unwrap();
    // This write gets the lock only after the timeout.
    add(&pool, "a").await.unwrap();
    add(&mut *tx, "late").await.unwrap_err();
    tx.commit().await.unwrap_err();
    add(&mut *connection, "b").await.unwrap();

    // A pool reports the loss of a transaction that was left open, and then recovers.
    let single = SqlitePoolOptions::new().max_connections(1).connect_lazy_with((*pool.connect_options()).clone());
    single.acquire().await.unwrap().execute("BEGIN IMMEDIATE").await.unwrap();
    add(&pool, "c").await.unwrap();
    add(&single, "late").await.unwrap_err();
    assert_eq!(names(&single).await, ["a", "b", "c"]);
}

#[tokio::test]
async fn a_dropped_transaction_stops_its_statement() {
    let (cluster, pool) = start(1).await;
    let database = cluster.member(0).state().database().unwrap().with_timeout(100 * TIMEOUT);
    let mut tx = sqlx::cluster::pool(database).begin().await.unwrap();
    let endless = tx.execute("WITH n(i) AS (SELECT 0 UNION ALL SELECT i FROM n) SELECT count(*) FROM n");
    tokio::time::timeout(Duration::from_millis(100), endless).await.unwrap_err();
    drop(tx);
    add(&pool, "a").await.unwrap();
}

#[tokio::test]
async fn the_statement_that_makes_a_transaction_too_large_says_so() {
    let (_cluster, pool) = start(1).await;
    let mut tx = pool.begin().await.unwrap();
    let insert = || sqlx::query("INSERT INTO hosts (name, is_up) VALUES (random(), ?)").bind(vec![7_u8; 9 << 20]);
    insert().execute(&mut *tx).await.unwrap();
    let error = insert().execute(&mut *tx).await.unwrap_err().to_string();
    assert!(error.contains("the transaction has") && error.contains("limit of 16777216"), "{error}");
    tx.commit().await.unwrap_err();
    assert!(names(&pool).await.is_empty());
}

#[tokio::test]
async fn contended_transactions_wait_unless_they_are_deferred() {
    let (cluster, pool) = start(1).await;
    let append = async || -> sqlx::Result<()> {
        let mut tx = pool.begin().await?;
        let count = names(&mut *tx).await.len();
        add(&mut *tx, &count.to_string()).await?;
        tx.commit().await
    };
    join_all((0..20).map(|_| append())).await.into_iter().for_each(Result::unwrap);
    assert_eq!(names(&pool).await.len(), 20);

    let options = SqliteConnectOptions::from(cluster.member(0).state().lazy_database()).deferred_transactions(true);
    let mut tx = sqlx::cluster::pool(options).begin().await.unwrap();
    names(&mut *tx).await;
    add(&pool, "first").await.unwrap();
    let error = add(&mut *tx, "second").await.unwrap_err().into_database_error().unwrap();
    assert_eq!(error.code().as_deref(), Some("517"), "{error}");
}

#[tokio::test]
async fn a_query_does_not_overtake_a_cancelled_write_of_its_connection() {
    let (_cluster, pool) = start(1).await;
    let (mut connection, holder) = (pool.acquire().await.unwrap(), pool.begin().await.unwrap());
    tokio::time::timeout(Duration::from_millis(100), add(&mut *connection, "late")).await.unwrap_err();
    let release = tokio::time::sleep(Duration::from_millis(200)).then(|()| holder.commit());
    let (seen, released) = tokio::join!(names(&mut *connection), release);
    released.unwrap();
    add(&pool, "next").await.unwrap();
    assert_eq!(names(&pool).await, [seen, vec!["next".to_owned()]].concat());
}
