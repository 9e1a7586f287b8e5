//! Queries, scripts, streams and errors.

use std::assert_matches;

use futures_util::{StreamExt, TryStreamExt};
use microcluster::db::{self, Consistency};
use sqlx::error::ErrorKind;
use sqlx::sqlite::{SqliteConnectOptions, SqliteError};
use sqlx::{Column, Executor, QueryBuilder, Row, SqlSafeStr, SqlitePool, Statement, TypeInfo};

use crate::{add, names, pool_of, start};

#[derive(Debug, PartialEq, sqlx::FromRow)]
struct Host {
    id: i64,
    #[sqlx(rename = "name")]
    label: String,
    is_up: Option<bool>,
}

#[tokio::test]
async fn rows_map_to_structs_tuples_and_scalars() {
    let (_cluster, pool) = start(1).await;
    let mut insert = QueryBuilder::new("INSERT INTO hosts (name, is_up) ");
    insert.push_values([("a", Some(true)), ("b", None), ("c", Some(false))], |mut row, (name, is_up)| {
        row.push_bind(name).push_bind(is_up);
    });
    let inserted = insert.build().execute(&pool).await.unwrap();
    assert_eq!((inserted.rows_affected(), inserted.last_insert_rowid()), (3, 3));

    let find = |id: i64| sqlx::query_as::<_, Host>("SELECT * FROM hosts WHERE id = ?").bind(id);
    assert_eq!(find(2).fetch_one(&pool).await.unwrap(), Host { id: 2, label: "b".to_owned(), is_up: None });
    assert_eq!(find(9).fetch_optional(&pool).await.unwrap(), None);
    assert_matches!(find(9).fetch_one(&pool).await, Err(sqlx::Error::RowNotFound));

    let stream = sqlx::query_as::<_, (i32, Option<bool>)>("SELECT id, is_up FROM hosts ORDER BY id").fetch(&pool);
    assert_eq!(stream.try_collect::<Vec<_>>().await.unwrap(), [(1, Some(true)), (2, None), (3, Some(false))]);

    let row = sqlx::query("SELECT name, is_up, 7 AS name FROM hosts ORDER BY id").fetch_one(&pool).await.unwrap();
    assert_eq!((row.get::<&str, _>(0), row.get::<i64, _>("name")), ("a", 7));
    assert_eq!(row.columns().iter().map(|c| c.type_info().name()).collect::<Vec<_>>(), ["TEXT", "BOOLEAN", "NULL"]);
    assert_matches!(row.try_get::<i64, _>("rack"), Err(sqlx::Error::ColumnNotFound(_)));
    assert_matches!(row.try_get::<i64, _>(3), Err(sqlx::Error::ColumnIndexOutOfBounds { .. }));

    let statement = pool.prepare("SELECT name FROM hosts WHERE id = ?".into_sql_str()).await.unwrap();
    assert_eq!((statement.column("name").ordinal(), statement.parameters()), (0, Some(sqlx::Either::Right(1))));
    assert_eq!(statement.query_scalar::<String>().bind(3).fetch_one(&pool).await.unwrap(), "c");

    let endless = "WITH RECURSIVE n (i) AS (VALUES (5) UNION ALL SELECT i + 1 FROM n) SELECT i FROM n";
    assert_eq!(sqlx::query_scalar::<_, i64>(endless).fetch_one(&pool).await.unwrap(), 5);

    // Only the first row is fetched, but the whole write is committed.
    let delete = sqlx::query_scalar::<_, i64>("DELETE FROM hosts WHERE id < 3 RETURNING id");
    assert!(delete.fetch_one(&pool).await.unwrap() < 3);
    assert_eq!(names(&pool).await, ["c"]);
}

#[tokio::test]
async fn parameters_and_scripts_bind_as_in_sqlx() {
    let (_cluster, pool) = start(1).await;
    for (sql, expected) in [
        ("SELECT ? || ?", "ab"),
        ("SELECT $2 || $1 || $2", "bab"),
        ("SELECT ?2 || ?1", "ba"),
        ("SELECT ?2 || '?' /* $1 */", "b?"),
        ("SELECT ?;", "a"),
    ] {
        let found = sqlx::query_scalar::<_, String>(sql).bind("a").bind("b").fetch_one(&pool).await;
        assert_eq!(found.unwrap(), expected, "{sql}");
    }
    sqlx::query("SELECT ?, ?").bind(1).fetch_one(&pool).await.unwrap_err();

    let script = "INSERT INTO hosts (name) VALUES (?); SELECT 1; INSERT INTO hosts (name) VALUES (?), ('c');";
    assert_eq!(sqlx::query(script).bind("a").bind("b").execute(&pool).await.unwrap().rows_affected(), 3);

    // A stream has the rows before the error, and the script stops there.
    let script = "SELECT name FROM hosts WHERE id = 1; SELECT nonsense; DELETE FROM hosts";
    let steps: Vec<_> = sqlx::raw_sql(script).fetch(&pool).collect().await;
    assert_matches!(&steps[..], [Ok(row), Err(_)] if row.get::<&str, _>(0) == "a", "{steps:?}");
    assert_eq!(names(&pool).await, ["a", "b", "c"]);
}

#[tokio::test]
async fn errors_have_the_kinds_codes_and_texts_of_sqlite() {
    let (_cluster, pool) = start(1).await;
    add(&pool, "a").await.unwrap();
    for (sql, kind, code) in [
        ("INSERT INTO hosts (name) VALUES ('a')", ErrorKind::UniqueViolation, "2067"),
        ("INSERT INTO hosts (id, name) VALUES (1, 'b')", ErrorKind::UniqueViolation, "1555"),
        ("INSERT INTO hosts (name) VALUES (NULL)", ErrorKind::NotNullViolation, "1299"),
        ("INSERT INTO hosts (name) VALUES ('')", ErrorKind::CheckViolation, "275"),
        ("INSERT INTO ports VALUES (9, 22)", ErrorKind::ForeignKeyViolation, "787"),
        ("SELECT * FROM racks", ErrorKind::Other, "1"),
    ] {
        let mut tx = pool.begin().await.unwrap();
        let inside = tx.execute(sql).await.unwrap_err();
        tx.rollback().await.unwrap();
        for error in [inside, pool.execute(sql).await.unwrap_err()] {
            let error = error.into_database_error().unwrap();
            assert_eq!((&error.kind(), error.code().as_deref()), (&kind, Some(code)), "{sql}: {error}");
        }
    }
    let error = add(&pool, "a").await.unwrap_err().to_string();
    assert_eq!(error, "error returned from database: (code: 2067) UNIQUE constraint failed: hosts.name");

    let error = pool.execute("DELETE FROM core_schema").await.unwrap_err().into_database_error().unwrap();
    assert_matches!(error.downcast_ref::<SqliteError>().cluster_error(), db::Error::Refused { .. }, "{error}");

    let error = SqlitePool::connect("sqlite:app.db").await.unwrap_err().to_string();
    assert!(error.contains("sqlx::cluster::pool"), "{error}");
}

#[tokio::test]
async fn pools_continue_after_a_failover() {
    let (mut cluster, _) = start(3).await;
    let leader = cluster.leader().await;
    let [first, second] = [1, 2].map(|offset| pool_of(&cluster, (leader + offset) % 3));
    add(&first, "a").await.unwrap();
    assert_eq!(names(&second).await, ["a"]);

    let mut tx = first.begin().await.unwrap();
    add(&mut *tx, "lost").await.unwrap();
    cluster.member_mut(leader).kill();
    cluster.leader().await;
    tx.commit().await.unwrap_err();
    add(&second, "b").await.unwrap();
    assert_eq!(names(&first).await, ["a", "b"]);

    // Local reads need no quorum.
    let database = cluster.member((leader + 1) % 3).state().lazy_database();
    let local = sqlx::cluster::pool(SqliteConnectOptions::from(database).consistency(Consistency::Local));
    cluster.member_mut((leader + 2) % 3).kill();
    assert_eq!(names(&local).await, ["a", "b"]);

    cluster.member_mut((leader + 1) % 3).stop().await;
    assert_matches!(add(&first, "c").await, Err(sqlx::Error::Io(_)));
}
