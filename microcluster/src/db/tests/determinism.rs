//! Statements that depend on SQLite's own random generator, or on the history of a connection, leave the members equal.

use super::harness::{Cluster, number, script};
use crate::db::Error;
use crate::db::state::state_file;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn random_column_names_and_locale_values_are_rejected() {
    const SIX: &str = "SELECT * FROM a, a b, a c, a d, a e, a f";
    let schema = format!("CREATE TABLE a(id); CREATE TABLE t(x); CREATE VIEW wide AS {SIX}");
    let cluster = Cluster::with_schema(3, &schema).await;
    let db = cluster.db(2);
    for (sql, expected) in [
        (format!("CREATE TABLE report AS {SIX}"), "named \"id\""),
        ("CREATE TABLE report AS SELECT * FROM wide".to_owned(), "named \"id\""),
        ("INSERT INTO t SELECT name FROM pragma_table_info('wide')".to_owned(), "named \"id\""),
        ("INSERT INTO t VALUES (fts5_locale('de', 'Wort'))".to_owned(), "fts5_locale"),
    ] {
        // Twice, because SQLite does not authorize a cached statement again.
        for _ in 0..2 {
            let text = sql.clone();
            let in_closure = db.transaction(move |tx| tx.execute(&text, ())).await;
            for result in [db.execute(&sql, ()).await, in_closure] {
                let is_explained = matches!(&result, Err(Error::Refused { message }) if message.contains(expected));
                assert!(is_explained, "{sql}: {result:?}");
            }
        }
    }
    let fixed = "CREATE TABLE five AS SELECT * FROM a, a b, a c, a d, a e; CREATE TABLE spelled(\"id:77\");
        CREATE TABLE copy AS SELECT * FROM spelled; INSERT INTO t SELECT name FROM pragma_table_info('spelled')";
    script(&db, fixed).await.unwrap();
    cluster.assert_verified().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_cursor_ids_of_a_full_text_table_are_equal_after_a_restart() {
    let schema = "CREATE VIRTUAL TABLE f USING fts5(a); INSERT INTO f VALUES ('word'), (1), (2); CREATE TABLE t(x);
        CREATE VIEW cursor AS SELECT f AS id FROM f WHERE f MATCH 'word'";
    let mut cluster = Cluster::with_schema(3, schema).await;
    for sql in [
        "INSERT INTO t SELECT f FROM f WHERE f MATCH 'word'",
        "INSERT INTO t SELECT f FROM f('*reads')",
        "INSERT INTO t SELECT id FROM cursor",
        "INSERT INTO t SELECT bm25(a) FROM f WHERE a = 1",
    ] {
        for in_closure in [false, false, true] {
            script(&cluster.db(1), "INSERT INTO t SELECT count(*) FROM f").await.unwrap();
            cluster.wait_same().await;
            cluster.restart(cluster.leader().await % 3 + 1).await;
            let db = cluster.db(1);
            let done = if in_closure {
                db.transaction(move |tx| tx.execute(sql, ())).await
            } else {
                db.execute(sql, ()).await
            };
            assert!(done.is_ok() || sql.contains("bm25"), "{sql}: {done:?}");
        }
    }
    script(&cluster.db(3), "DELETE FROM f WHERE f MATCH 'word'").await.unwrap();
    assert_eq!(number(&cluster.db(1), "SELECT count(*) FROM f").await, 2);
    cluster.assert_verified().await;
}

/// Version 0.1.2 restored such files.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_table_that_already_has_the_largest_rowid_gets_no_random_ones() {
    let mut cluster = Cluster::with_schema(1, "CREATE TABLE t(id INTEGER PRIMARY KEY)").await;
    cluster.kill(1).await;
    let file = rusqlite::Connection::open(state_file::current(&cluster.dir(1).join("state")).unwrap()).unwrap();
    file.execute("INSERT INTO t VALUES (?1)", [i64::MAX]).unwrap();
    drop(file);
    cluster.start(1).await;
    let (db, insert) = (cluster.db(1), "INSERT INTO t VALUES (NULL)");
    for result in [db.execute(insert, ()).await, db.transaction(move |tx| tx.execute(insert, ())).await] {
        assert!(matches!(&result, Err(Error::Refused { message }) if message.contains("random rowids")), "{result:?}");
    }
    script(&db, &format!("UPDATE t SET id = 1 << 50; {insert}")).await.unwrap();
    assert_eq!(number(&db, "SELECT max(id) FROM t").await, (1 << 50) + 1);
}
