//! Statements that depend on SQLite's own random generator, on the history of a connection, on the machine or on the
//! application's functions leave the members equal.

use std::assert_matches;

use rusqlite::functions::FunctionFlags;

use crate::harness::{Cluster, number, script};
use crate::internal::AsInternal;
use crate::state::state_file;
use crate::tests::virtual_time;
use crate::{Consistency, Error, declare_deterministic, register_functions};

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
            let in_closure = db.local_transaction(move |tx| tx.execute(&text, ())).await;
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
#[ignore = "slow"]
async fn the_cursor_ids_of_a_full_text_table_are_equal_after_a_restart() {
    let schema = "CREATE VIRTUAL TABLE f USING fts5(a); INSERT INTO f VALUES ('word'), (1), (2); CREATE TABLE t(x);
        CREATE VIEW cursor AS SELECT f AS id FROM f WHERE f MATCH 'word'";
    let mut cluster = Cluster::with_schema(3, schema).await;
    for sql in [
        "INSERT INTO t SELECT f FROM f WHERE f MATCH 'word'",
        "INSERT INTO t SELECT f FROM f('*reads')",
        "INSERT INTO t SELECT id FROM cursor",
        "INSERT INTO t SELECT highlight(a, 0, '[', ']') FROM f WHERE a = 1",
    ] {
        for in_closure in [false, false, true] {
            script(&cluster.db(1), "INSERT INTO t SELECT count(*) FROM f").await.unwrap();
            cluster.wait_same().await;
            cluster.restart(cluster.leader().await % 3 + 1).await;
            let db = cluster.db(1);
            let done = if in_closure {
                db.local_transaction(move |tx| tx.execute(sql, ())).await
            } else {
                db.execute(sql, ()).await
            };
            assert!(done.is_ok() || sql.contains("highlight"), "{sql}: {done:?}");
        }
    }
    script(&cluster.db(3), "DELETE FROM f WHERE f MATCH 'word'").await.unwrap();
    assert_eq!(number(&cluster.db(1), "SELECT count(*) FROM f").await, 2);
    cluster.assert_verified().await;
}

const VOCABULARY: &str =
    "CREATE VIRTUAL TABLE f USING fts5(a); CREATE VIRTUAL TABLE words USING fts5vocab(f, row); CREATE TABLE t(x)";

#[test]
fn a_new_foreign_key_to_a_vocabulary_is_rejected() {
    virtual_time::run(async || {
        let cluster = Cluster::with_schema(2, &format!("{VOCABULARY}; CREATE TABLE early(x REFERENCES late)")).await;
        let db = cluster.db(2);
        let assert_rejected = |sql: &str, error: Option<Error>| {
            let is_explained = matches!(&error, Some(Error::Refused { message }) if message.contains("fts5vocab"));
            assert!(is_explained, "{sql}: {error:?}");
        };
        for sql in [
            "CREATE TABLE c(x REFERENCES \"WORDS\")",
            "ALTER TABLE t ADD y references words(term)",
            "CREATE VIRTUAL TABLE late USING FTS5VOCAB(f, row)",
            "ALTER TABLE words RENAME TO late",
        ] {
            assert_rejected(sql, db.execute(sql, ()).await.err());
            assert_rejected(sql, db.local_transaction(move |tx| tx.execute(sql, ())).await.err());
        }
        for sql in [
            "CREATE TABLE c(x REFERENCES words); INSERT INTO c VALUES (NULL); DROP TABLE c",
            "CREATE TABLE pragma_foreign_key_list(x); CREATE TABLE c(x REFERENCES words)",
            "PRAGMA foreign_keys=OFF; PRAGMA writable_schema=ON;
             INSERT INTO sqlite_schema(type,name,tbl_name,rootpage,sql)VALUES('table','late','late',0,
                 'CREATE VIRTUAL TABLE late USING fts5vocab(f, row)'); PRAGMA writable_schema=OFF",
        ] {
            assert_rejected(sql, db.sql(sql, vec![], Consistency::Linearizable).await.err());
        }
        script(&db, "CREATE TABLE late(id PRIMARY KEY); CREATE TABLE c(words REFERENCES late)").await.unwrap();
        cluster.assert_verified().await;
    });
}

/// Runs `sql` as a plain write and in a closure, each time when one member has not used the vocabulary yet.
async fn run_after_restart(cluster: &mut Cluster, sql: &'static str) {
    for in_closure in [false, true] {
        let leader = cluster.leader().await;
        let db = cluster.db(leader);
        script(&db, "INSERT INTO t SELECT count(*) FROM words").await.unwrap();
        cluster.wait_same().await;
        cluster.restart(leader % 3 + 1).await;
        let closure = move |tx: &crate::Transaction| {
            tx.execute("INSERT INTO t VALUES (0)", ())?;
            tx.query_row("SELECT count(*) FROM words", (), |_| Ok(()))?;
            tx.execute(sql, ())
        };
        let done = if in_closure { db.local_transaction(closure).await } else { db.execute(sql, ()).await };
        if let Err(error) = done {
            assert!(error.to_string().contains("foreign key mismatch"), "{sql}: {error}");
        }
        cluster.assert_verified().await;
    }
}

#[test]
fn the_indexes_of_a_vocabulary_are_equal_after_a_restart() {
    virtual_time::run(async || {
        let mut cluster = Cluster::with_schema(3, VOCABULARY).await;
        for sql in [
            "INSERT INTO t SELECT count(*) FROM pragma_index_list('Words')",
            "INSERT INTO t SELECT count(*) FROM pragma_index_info('words')",
            "INSERT INTO t SELECT count(*) FROM sqlite_schema AS s, pragma_index_xinfo(s.name)",
        ] {
            run_after_restart(&mut cluster, sql).await;
        }
    });
}

#[test]
fn a_stored_foreign_key_to_a_vocabulary_leaves_members_equal_and_can_be_removed() {
    virtual_time::run(async || {
        let mut cluster = Cluster::with_schema(3, VOCABULARY).await;
        // As a migration does.
        script(&cluster.db(1).internal().core(), "CREATE TABLE c(x REFERENCES words)").await.unwrap();
        run_after_restart(&mut cluster, "INSERT INTO c VALUES (NULL)").await;
        let db = cluster.db(1);
        script(&db, "SELECT * FROM words; INSERT INTO c VALUES ('word')").await.unwrap_err();
        let remedy = "DROP TABLE words; CREATE TABLE d AS SELECT * FROM c; DROP TABLE c; ALTER TABLE d RENAME TO c;
            CREATE VIRTUAL TABLE words USING fts5vocab(f, row); INSERT INTO c VALUES ('word')";
        script(&db, remedy).await.unwrap();
        script(&db, "CREATE TABLE again(x REFERENCES words)").await.unwrap_err();
        cluster.assert_verified().await;
    });
}

/// Version 0.1.2 restored such files.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_table_that_already_has_the_largest_rowid_gets_no_random_ones() {
    let mut cluster = Cluster::with_schema(1, "CREATE TABLE t(id INTEGER PRIMARY KEY)").await;
    cluster.kill(1).await;
    let file = rusqlite::Connection::open(state_file::current(&cluster.dir(1).join("state")).unwrap()).unwrap();
    file.execute("INSERT INTO t VALUES (?1)", [i64::MAX]).unwrap();
    drop(file);
    cluster.forget_checksums(1);
    cluster.start(1).await;
    let (db, insert) = (cluster.db(1), "INSERT INTO t VALUES (NULL)");
    for result in [db.execute(insert, ()).await, db.local_transaction(move |tx| tx.execute(insert, ())).await] {
        assert_matches!(&result, Err(Error::Refused { message }) if message.contains("random rowids"));
    }
    script(&db, &format!("UPDATE t SET id = 1 << 50; {insert}")).await.unwrap();
    assert_eq!(number(&db, "SELECT max(id) FROM t").await, (1 << 50) + 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_cannot_use_scores_or_the_other_unlisted_parts_of_sqlite() {
    let schema = "CREATE VIRTUAL TABLE f USING fts5(a); INSERT INTO f VALUES ('word'); CREATE TABLE t(rank);
        CREATE VIEW scores AS SELECT rowid AS id, rank AS score FROM f('word');
        CREATE VIRTUAL TABLE g USING fts5(score, content = scores, content_rowid = id)";
    let cluster = Cluster::with_schema(1, schema).await;
    let db = cluster.db(1);
    for (query, expected) in [
        ("SELECT bm25(f) FROM f('word')", "bm25()"),
        ("SELECT rank FROM f('word')", "bm25()"),
        ("SELECT a FROM f('word') ORDER BY rank LIMIT 1", "bm25()"),
        ("SELECT count(*) FROM f('word') JOIN t USING (rank)", "bm25()"),
        ("SELECT score FROM scores", "bm25()"),
        ("SELECT score FROM g", "bm25()"),
        ("SELECT count(*) FROM dbstat JOIN sqlite_schema USING (name)", "dbstat"),
        ("SELECT rtreedepth(zeroblob(2))", "rtreedepth()"),
        ("SELECT token FROM fts3tokenize WHERE input = 'word'", "fts3tokenize"),
    ] {
        let sql = format!("INSERT INTO t {query}");
        for _ in 0..2 {
            let text = sql.clone();
            let in_closure = db.local_transaction(move |tx| {
                tx.execute("DELETE FROM t", ())?;
                tx.query_row(query, (), |_| Ok(())).unwrap();
                tx.execute(&text, ())
            });
            for result in [db.execute(&sql, ()).await, in_closure.await] {
                let is_explained = matches!(&result, Err(Error::Refused { message }) if message.contains(expected));
                assert!(is_explained, "{sql}: {result:?}");
            }
        }
    }
    let allowed =
        "INSERT INTO t SELECT snippet(f, 0, '[', ']', '', 3) FROM f('word'); UPDATE t SET rank = rank || rank;
        INSERT INTO f(f, rank) VALUES ('rank', 'bm25(2.0)'); UPDATE f SET a = 'x' WHERE f MATCH 'word'; DELETE FROM f";
    script(&db, allowed).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn registered_functions_serve_reads_and_declared_ones_also_writes() {
    let flags = FunctionFlags::SQLITE_UTF8 | FunctionFlags::SQLITE_DETERMINISTIC;
    register_functions(move |connection| {
        connection.create_collation("descending", |left, right| right.cmp(left))?;
        connection.create_scalar_function("doubled", 1, flags, |call| Ok(2 * call.get::<i64>(0)?))
    })
    .unwrap();
    register_functions(move |connection| {
        connection.create_scalar_function("tripled", 1, flags, |call| Ok(3 * call.get::<i64>(0)?))
    })
    .unwrap();
    declare_deterministic("tripled");
    for replaces in [
        register_functions(move |connection| connection.create_scalar_function("lower", 1, flags, |_| Ok(1))),
        register_functions(|connection| connection.create_collation("NOCASE", str::cmp)),
    ] {
        assert_matches!(&replaces, Err(Error::Refused { message }) if message.contains("cannot be replaced"));
    }

    let schema = "CREATE TABLE t(a); CREATE INDEX i ON t(tripled(a)); INSERT INTO t VALUES (tripled(1)), (1)";
    let cluster = Cluster::with_schema(2, schema).await;
    let db = cluster.db(2);
    let view = "CREATE VIEW v AS SELECT doubled(a) AS a FROM t ORDER BY tripled(t.a) || '' COLLATE descending";
    db.local_transaction(move |tx| tx.execute(view, ())).await.unwrap();
    assert_eq!(number(&db, "SELECT a FROM v LIMIT 1").await, 6);
    let copied = db.local_transaction(|tx| {
        tx.execute("INSERT INTO t VALUES (tripled(0))", ())?;
        let first: i64 = tx.query_row("SELECT a FROM v", (), |row| row.get(0))?;
        tx.execute("INSERT INTO t VALUES (?1)", [first])
    });
    copied.await.unwrap();
    for sql in [
        "INSERT INTO t VALUES (doubled(1))",
        "INSERT INTO t SELECT a FROM v",
        "CREATE INDEX j ON t(a COLLATE descending)",
    ] {
        for result in [db.execute(sql, ()).await, db.local_transaction(move |tx| tx.execute(sql, ())).await] {
            let message = result.unwrap_err().to_string();
            assert!(message.contains("declare_deterministic(\"d"), "{sql}: {message}");
        }
    }
    assert_eq!(number(&db, "SELECT sum(a) FROM t").await, 10);
    let check = db.read(Consistency::Local, |db| db.query_row("PRAGMA integrity_check", [], |row| row.get(0)));
    assert_eq!(check.await.ok(), Some("ok".to_owned()));
    cluster.assert_verified().await;
}
