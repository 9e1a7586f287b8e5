//! Schemas and statements that people bring from `sqlite3`, on several members.

use std::assert_matches;
use std::time::Duration;

use tokio::time::Instant;

use crate::harness::Cluster;
use crate::{Consistency, Database, Error, QueryResult, Value, Verdict};

async fn run(db: &Database, sql: &str) -> Result<Vec<QueryResult>, Error> {
    db.sql(sql, vec![], Consistency::Linearizable).await
}

/// The rows of the last statement, with a comma between their values.
async fn rows(db: &Database, sql: &str) -> Vec<String> {
    let mut results = run(db, sql).await.unwrap_or_else(|error| panic!("{sql:.300}: {error}"));
    let Some(QueryResult::Rows { rows, .. }) = results.pop() else { return Vec::new() };
    let value = |value: &Value| match value {
        Value::Text(text) => text.clone(),
        Value::Integer(number) => number.to_string(),
        other => format!("{other:?}"),
    };
    rows.iter().map(|row| row.iter().map(value).collect::<Vec<_>>().join(",")).collect()
}

async fn members_agree(cluster: &Cluster) {
    cluster.wait_same().await;
    let verification = cluster.db(1).verify().await.unwrap();
    assert!(verification.members.iter().all(|(_, _, verdict)| *verdict == Verdict::Same), "{verification:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn date_functions_of_a_column_work_in_indexes_and_generated_columns() {
    let mut cluster = Cluster::new(3).await;
    let db = cluster.db(1);
    let schema = "CREATE TABLE visit (id INTEGER PRIMARY KEY, at TEXT);
        CREATE INDEX visit_day ON visit (date(at));
        CREATE INDEX visit_new ON visit (id) WHERE at > datetime('2026-01-01');
        CREATE TABLE bill (at TEXT, month TEXT GENERATED ALWAYS AS (strftime('%Y-%m', at)) STORED);
        INSERT INTO visit (at) VALUES ('2026-01-02 03:04:05'), ('2025-01-02 03:04:05');
        INSERT INTO bill VALUES ('2026-02-03'), (CURRENT_TIMESTAMP)";
    rows(&db, schema).await;
    let plan = rows(&db, "EXPLAIN QUERY PLAN SELECT id FROM visit WHERE date(at) = '2026-01-02'").await;
    assert!(plan[0].contains("visit_day"), "{plan:?}");
    assert_eq!(rows(&db, "SELECT id FROM visit WHERE date(at) = '2026-01-02'").await, ["1"]);
    assert_eq!(rows(&db, "SELECT month FROM bill ORDER BY rowid LIMIT 1").await, ["2026-02"]);
    let error = run(&db, "INSERT INTO visit (at) VALUES ('now')").await.unwrap_err();
    assert!(error.to_string().contains("non-deterministic use of date() in an index"), "{error}");
    for sql in
        ["INSERT INTO bill (at) SELECT datetime(at, 'localtime') FROM visit", "UPDATE bill SET at = time(at, 'utc')"]
    {
        let error = run(&db, sql).await.unwrap_err();
        assert_matches!(&error, Error::Refused { message } if message.contains("time zones"), "{sql}: {error:?}");
    }
    assert_eq!(rows(&db, "SELECT count(datetime(at, 'localtime')) FROM bill").await, ["2"], "a read may use it");
    cluster.restart(2).await;
    rows(&cluster.db(2), "DELETE FROM visit WHERE date(at) < '2026-01-01'; CREATE TABLE later (a)").await;
    members_agree(&cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn views_can_use_full_text_search_and_table_valued_pragmas() {
    let cluster = Cluster::new(2).await;
    let db = cluster.db(1);
    let schema = "CREATE VIRTUAL TABLE note USING fts5(body); INSERT INTO note VALUES ('hello world');
        CREATE VIEW hit AS SELECT rowid, highlight(note, 0, '[', ']') AS body FROM note WHERE note MATCH 'hello';
        CREATE VIEW best AS SELECT body FROM note WHERE note MATCH 'hello' ORDER BY bm25(note);
        CREATE VIRTUAL TABLE word USING fts5vocab('note', 'row'); CREATE VIEW count AS SELECT term, cnt FROM word;
        CREATE VIEW columns AS SELECT m.name, c.name AS col FROM sqlite_schema m, pragma_table_info(m.name) c;
        CREATE TABLE found (body)";
    rows(&db, schema).await;
    for _ in 0..2 {
        assert_eq!(rows(&db, "SELECT * FROM hit").await, ["1,[hello] world"]);
        assert_eq!(rows(&db, "SELECT * FROM best").await, ["hello world"]);
        assert_eq!(rows(&db, "SELECT * FROM count").await, ["hello,1", "world,1"]);
        assert_eq!(rows(&db, "SELECT col FROM columns WHERE name = 'found'").await, ["body"]);
    }
    let written = "INSERT INTO found SELECT body FROM hit; INSERT INTO found SELECT term FROM count;
        INSERT INTO found SELECT col FROM columns WHERE name = 'found'; SELECT count(*) FROM found";
    assert_eq!(rows(&db, written).await, ["4"]);
    // A view does not get around the authorizer.
    rows(&db, "CREATE VIEW local AS SELECT * FROM pragma_data_version; CREATE VIEW version AS SELECT sqlite_version()")
        .await;
    for sql in ["local", "version", "best"].map(|view| format!("INSERT INTO found SELECT * FROM {view}")) {
        assert_matches!(run(&db, &sql).await, Err(Error::Refused { .. }), "{sql}");
    }
    members_agree(&cluster).await;
}

/// A request gets a connection for itself, so these functions would return 0.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_last_rowid_of_an_earlier_request_is_rejected() {
    let cluster = Cluster::new(1).await;
    let db = cluster.db(1);
    rows(&db, "CREATE TABLE t (id INTEGER PRIMARY KEY, parent); CREATE VIEW v AS SELECT 1 AS one").await;
    assert_eq!(rows(&db, "INSERT INTO t VALUES (41, NULL); SELECT last_insert_rowid(), changes()").await, ["41,1"]);
    let child = "INSERT INTO t (parent) VALUES (last_insert_rowid())";
    rows(&db, &format!("INSERT INTO t (parent) VALUES (NULL); {child}")).await;
    for sql in [
        "SELECT last_insert_rowid()",
        "SELECT one, changes() FROM v; SELECT 2",
        child,
        "SELECT 1; DELETE FROM t WHERE id = changes()",
    ] {
        // Twice, because the second run could use a cached statement.
        for _ in 0..2 {
            let error = run(&db, sql).await.unwrap_err();
            assert_matches!(&error, Error::Refused { message } if message.contains("RETURNING"), "{sql}: {error:?}");
            let error = db.execute(child, ()).await.unwrap_err();
            assert_matches!(error, Error::Refused { .. });
        }
    }
    assert_eq!(rows(&db, "INSERT INTO t (parent) VALUES (1) RETURNING last_insert_rowid()").await, ["44"]);
    assert_eq!(rows(&db, "SELECT count(*), max(parent) FROM t").await, ["4,42"]);
}

/// Several clients read while the schema changes, so that all connections of the pool know the old one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_read_after_a_new_column_knows_it() {
    let cluster = Cluster::new(1).await;
    let db = cluster.db(1);
    for round in 0..5 {
        rows(&db, &format!("CREATE TABLE a{round} (n); CREATE TABLE b{round} (m, k)")).await;
        let readers = &db.inner.shared.readers;
        // Each of the nested reads needs a connection of its own.
        fn read_all(readers: &crate::state::Readers, left: u32) {
            let read = readers.with(Duration::from_secs(9), |reader| {
                reader.connection().query_row("SELECT count(*) FROM sqlite_schema", (), |_| Ok(()))?;
                if left > 0 {
                    read_all(readers, left - 1);
                }
                Ok(())
            });
            read.unwrap();
        }
        read_all(readers, 8);
        db.execute(&format!("ALTER TABLE a{round} ADD COLUMN k"), ()).await.unwrap();
        for sql in [
            format!("SELECT count(*) FROM a{round} JOIN b{round} USING (k)"),
            format!("SELECT * FROM a{round} UNION ALL SELECT * FROM b{round}"),
        ] {
            run(&db, &sql).await.unwrap();
            let count = db.query(Consistency::Local, &sql, (), |_| Ok(()));
            count.await.unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn one_call_of_a_function_does_not_stop_the_writes() {
    let cluster = Cluster::new(3).await;
    let db = cluster.db(1);
    let began = Instant::now();
    rows(&db, "CREATE TABLE t (a); INSERT INTO t SELECT instr(printf('%.*c', 8000000, 'a'), printf('%.*c', 4000000, 'a') || 'b')").await;
    assert_eq!(rows(&db, "SELECT a FROM t").await, ["0"]);
    let many = "INSERT INTO t WITH RECURSIVE n(x) AS (SELECT 1 UNION ALL SELECT x + 1 FROM n LIMIT 100000)
        SELECT sum(instr(text, x)) FROM n, (SELECT printf('%.*c', 8000000, 'a') AS text)";
    let error = run(&db.with_timeout(Duration::from_millis(300)), many).await.unwrap_err();
    assert_matches!(error, Error::TooLong { .. });
    assert!(began.elapsed() < Duration::from_mins(1), "{:?}", began.elapsed());
    members_agree(&cluster).await;
}
