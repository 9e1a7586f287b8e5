//! SQL parameters, and the query methods that the database and its transactions share.

use microcluster::Name;
use microcluster::db::Consistency::Linearizable;
use microcluster::db::{Error, Named, from_row, params, params_from_iter};
use microcluster::testing::Cluster;
use serde::Deserialize;

#[tokio::test]
async fn names_and_unsigned_integers_are_parameters() {
    let cluster = Cluster::start(1, |builder| builder.schema(["CREATE TABLE t (name, size)"])).await;
    let (db, name) = (cluster.member(0).state().database().unwrap(), cluster.member(0).name());
    let (sql, largest) = ("INSERT INTO t VALUES (:name, :size)", u64::MAX / 2);
    db.execute(sql, (name, largest)).await.unwrap();
    db.execute(sql, params![Some(name.clone()), largest]).await.unwrap();
    db.execute(sql, Named::new().bind(":name", name).unwrap().bind(":size", largest).unwrap()).await.unwrap();
    for result in [db.execute(sql, (name, largest + 1)).await, db.execute(sql, params_from_iter([0, u64::MAX])).await] {
        assert!(result.unwrap_err().to_string().contains("exceeds SQLite's largest integer"));
    }
    let rows: Vec<(Name, u64)> = db.query_as(Linearizable, "SELECT * FROM t", ()).await.unwrap();
    assert_eq!(rows, vec![(name.clone(), largest); 3]);
}

#[tokio::test]
async fn the_database_and_transactions_have_the_same_methods() {
    macro_rules! check {
        ($tx:ident $($wait:tt)*) => {
            assert_eq!($tx.query_row_as::<u8>("SELECT a FROM t WHERE a = 9", ())$($wait)*.unwrap(), None);
            assert_eq!($tx.execute_as::<u8>("INSERT INTO t VALUES (?1) RETURNING a", [2])$($wait)*.unwrap(), [2]);
            assert!($tx.execute_as::<u8>("DELETE FROM t", ())$($wait)*.is_err());
            assert!($tx.execute_row_as::<u8>("DELETE FROM t", ())$($wait)*.is_err());
            assert_eq!($tx.query_as::<u8>("SELECT a FROM t ORDER BY a", ())$($wait)*.unwrap(), [1, 2]);
            assert_eq!($tx.execute_row_as("DELETE FROM t WHERE a = 2 RETURNING a", ())$($wait)*.unwrap(), Some(2));
        };
    }
    let cluster = Cluster::start(1, |builder| builder).await;
    let db = cluster.member(0).state().database().unwrap();
    db.execute_batch("CREATE TABLE t (a UNIQUE); INSERT INTO t VALUES (1)").await.unwrap();
    db.execute_batch("INSERT INTO t VALUES (5); INSERT INTO t VALUES (1)").await.unwrap_err();
    let tx = db.begin().await.unwrap();
    check!(tx.await);
    tx.commit().await.unwrap();
    let closure = db.transaction_with_behavior(rusqlite::TransactionBehavior::Immediate, |tx| {
        check!(tx);
        Ok::<_, Error>(())
    });
    closure.await.unwrap();
    assert_eq!(db.query_optional(Linearizable, "SELECT sum(a) FROM t", (), from_row).await.unwrap(), Some(1));
}

#[test]
fn a_column_that_differs_from_a_field_in_spelling_is_an_error() {
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Task {
        due_at: Option<i64>,
    }
    let connection = rusqlite::Connection::open_in_memory().unwrap();
    let due_at = |sql| connection.query_row(sql, (), from_row::<Task>).map(|task| task.due_at);
    assert_eq!(due_at("SELECT 1 AS other").unwrap(), None);
    assert_eq!(due_at("SELECT 1 AS due_at, 2 AS dueAt").unwrap(), Some(2));
    let error = due_at("SELECT 1 AS due_at").unwrap_err().to_string();
    assert!(error.contains(r#"the field "dueAt" of Task"#), "{error}");
}
