//! SQL from elsewhere: texts of `sqlite3`, of schema tools and of applications have the same effect as in SQLite
//! itself, on all members.

use std::assert_matches;
use std::time::Duration;

use super::count;
use crate::harness::Cluster;
use crate::support::internal_handle::AsInternal;
use crate::tests::virtual_time;
use crate::{Consistency, Contents, Database, Error, QueryResult, Statement, Value, Verdict, WriteForm};

/// The `.dump` of `sqlite3` 3.40 for a database with one object of each kind.
const DUMP: &str = r#"PRAGMA foreign_keys=OFF;
BEGIN TRANSACTION;
CREATE TABLE album (id INTEGER PRIMARY KEY, artist INTEGER REFERENCES artist(id));
INSERT INTO album VALUES(1,1);
CREATE TABLE artist(id INTEGER PRIMARY KEY AUTOINCREMENT, n TEXT, r REAL);
INSERT INTO artist VALUES(1,replace(replace('a\r\nb','\r',char(13)),'\n',char(10)),0.10000000000000000555);
INSERT INTO artist VALUES(2,replace('it''s\nx','\n',char(10)),1.0000000000000000047e+300);
PRAGMA writable_schema=ON;
INSERT INTO sqlite_schema(type,name,tbl_name,rootpage,sql)VALUES('table','f','f',0,'CREATE VIRTUAL TABLE f USING fts5(title, body)');
CREATE TABLE IF NOT EXISTS 'f_data'(id INTEGER PRIMARY KEY, block BLOB);
INSERT INTO f_data VALUES(1,X'010201');
INSERT INTO f_data VALUES(10,X'000000000101010001010101');
INSERT INTO f_data VALUES(137438953473,X'0000001f04306f6e650102020105746872656501060101020202776f01020304080c');
CREATE TABLE IF NOT EXISTS 'f_idx'(segid, term, pgno, PRIMARY KEY(segid, term)) WITHOUT ROWID;
INSERT INTO f_idx VALUES(1,X'',2);
CREATE TABLE IF NOT EXISTS 'f_content'(id INTEGER PRIMARY KEY, c0, c1);
INSERT INTO f_content VALUES(1,'one two','three');
CREATE TABLE IF NOT EXISTS 'f_docsize'(id INTEGER PRIMARY KEY, sz BLOB);
INSERT INTO f_docsize VALUES(1,X'0201');
CREATE TABLE IF NOT EXISTS 'f_config'(k PRIMARY KEY, v) WITHOUT ROWID;
INSERT INTO f_config VALUES('version',4);
CREATE TABLE w_content(id INTEGER PRIMARY KEY, b);
INSERT INTO w_content VALUES(1,'hello');
INSERT INTO sqlite_schema(type,name,tbl_name,rootpage,sql)VALUES('table','w','w',0,'CREATE VIRTUAL TABLE w USING fts5(b, content=''w_content'', content_rowid=''id'')');
CREATE TABLE IF NOT EXISTS 'w_data'(id INTEGER PRIMARY KEY, block BLOB);
INSERT INTO w_data VALUES(1,X'0101');
INSERT INTO w_data VALUES(10,X'000000000101010001010101');
INSERT INTO w_data VALUES(137438953473,X'0000000e063068656c6c6f01020204');
CREATE TABLE IF NOT EXISTS 'w_idx'(segid, term, pgno, PRIMARY KEY(segid, term)) WITHOUT ROWID;
INSERT INTO w_idx VALUES(1,X'',2);
CREATE TABLE IF NOT EXISTS 'w_docsize'(id INTEGER PRIMARY KEY, sz BLOB);
INSERT INTO w_docsize VALUES(1,X'01');
CREATE TABLE IF NOT EXISTS 'w_config'(k PRIMARY KEY, v) WITHOUT ROWID;
INSERT INTO w_config VALUES('version',4);
ANALYZE sqlite_schema;
INSERT INTO sqlite_stat1 VALUES('artist','i','2 1');
INSERT INTO sqlite_stat1 VALUES('w_content',NULL,'1');
INSERT INTO sqlite_schema(type,name,tbl_name,rootpage,sql)VALUES('table','voc','voc',0,'CREATE VIRTUAL TABLE voc USING fts5vocab(f, row)');
DELETE FROM sqlite_sequence;
INSERT INTO sqlite_sequence VALUES('artist',7);
CREATE INDEX i ON artist(n);
CREATE VIEW v AS SELECT * FROM artist;
CREATE TRIGGER t AFTER INSERT ON artist BEGIN INSERT INTO f(rowid,title) VALUES(new.id,new.n); END;
PRAGMA writable_schema=OFF;
COMMIT;
"#;

async fn run(db: &Database, sql: &str) -> Result<Vec<QueryResult>, Error> {
    db.sql(sql, vec![], Consistency::Linearizable).await
}

async fn done(db: &Database, sql: &str) -> Vec<QueryResult> {
    run(db, sql).await.unwrap_or_else(|error| panic!("{sql:.300}: {error}"))
}

/// The first column of the first row.
async fn told(db: &Database, sql: &str) -> Value {
    match done(db, sql).await.pop() {
        Some(QueryResult::Rows { mut rows, .. }) if !rows.is_empty() => rows.remove(0).remove(0),
        other => panic!("{sql}: {other:?}"),
    }
}

async fn members_agree(cluster: &Cluster) {
    cluster.wait_same().await;
    let verification = cluster.db(1).verify().await.unwrap();
    assert!(verification.members.iter().all(|(_, _, verdict)| *verdict == Verdict::Same), "{verification:?}");
}

#[test]
fn a_dump_of_sqlite3_loads_and_so_does_our_own() {
    virtual_time::run(async || {
        let mut cluster = Cluster::new(3).await;
        let db = cluster.db(2);
        // Sequence numbers that the dump does not contain stay.
        done(
            &db,
            "CREATE TABLE own(id INTEGER PRIMARY KEY AUTOINCREMENT); INSERT INTO own VALUES (5); DELETE FROM own",
        )
        .await;
        done(&db, DUMP).await;
        let check = async |db: &Database| {
            assert_eq!(told(db, "SELECT rowid FROM f WHERE f MATCH 'two'").await, Value::Integer(1));
            assert_eq!(told(db, "SELECT b FROM w WHERE w MATCH 'hello'").await, Value::Text("hello".into()));
            assert_eq!(told(db, "SELECT term FROM voc").await, Value::Text("one".into()));
            assert_eq!(told(db, "SELECT n FROM artist").await, Value::Text("a\r\nb".into()));
            // The trigger writes to the full-text table.
            assert_eq!(told(db, "INSERT INTO artist(n) VALUES ('Ann') RETURNING id").await, Value::Integer(8));
            assert_eq!(told(db, "SELECT count(*) FROM f WHERE f MATCH 'Ann'").await, Value::Integer(1));
            assert_eq!(told(db, "INSERT INTO own DEFAULT VALUES RETURNING id").await, Value::Integer(6));
        };
        // A dump of the present database, for another cluster.
        db.linearize().await.unwrap();
        let ours = {
            let shared = std::sync::Arc::clone(&db.inner.shared);
            let contents = Contents { application_only: true, ..Contents::default() };
            shared
                .readers
                .with(Duration::from_secs(9), |reader| crate::state::dump::dump(reader.connection(), contents))
                .unwrap()
        };
        check(&db).await;
        members_agree(&cluster).await;
        cluster.restart(1).await;
        members_agree(&cluster).await;
        let other = Cluster::new(1).await;
        done(&other.db(1), &ours).await;
        check(&other.db(1)).await;
        let error = run(&db, DUMP).await.unwrap_err();
        assert!(error.to_string().contains("already exists"), "{error}");
        // The text of `.schema` has tables that exist by then.
        let schema =
            "CREATE TABLE sqlite_sequence(name,seq);\nCREATE VIRTUAL TABLE g USING fts5(title)\n/* g(title) */;
        CREATE TABLE IF NOT EXISTS 'g_data'(id INTEGER PRIMARY KEY, block BLOB);";
        assert_eq!(done(&db, schema).await.len(), 3);
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nothing_gets_into_the_schema_that_sqlite_cannot_read() {
    let cluster = Cluster::new(1).await;
    let db = cluster.db(1);
    done(&db, "CREATE TABLE there(a)").await;
    let row = |values: &str| {
        format!(
            "PRAGMA writable_schema=ON; INSERT INTO sqlite_schema(type,name,tbl_name,rootpage,sql)VALUES({values}); SELECT 1"
        )
    };
    for values in [
        "'table','t','t',2,'CREATE TABLE t(a)'",
        "'table','t','t',0,'CREATE TABLE t(a)'",
        "'table','r','r',0,'CREATE VIRTUAL TABLE r USING rtree(id, low, high)'",
        "'table','t','t',0,'CREATE VIRTUAL TABLE other USING fts5(a)'",
        "'table','t','t',0,'CREATE VIRTUAL TABLE main.t USING fts5(a)'",
        "'table','t','t',0,'CREATE VIRTUAL TABLE t USING fts5(a); DROP TABLE there'",
        "'table','t','t',0,'CREATE VIRTUAL TABLE t USING fts5(a'",
        "'table','t','t',0,'CREATE VIRTUAL TABLE t USING fts5(a)'",
        "'table','there','there',0,'CREATE VIRTUAL TABLE there USING fts5(a)'",
        "'table','core_schema','core_schema',0,'CREATE VIRTUAL TABLE core_schema USING fts5(a)'",
        "1",
    ] {
        run(&db, &row(values)).await.map(drop).expect_err(values);
    }
    run(&db, "INSERT INTO sqlite_schema VALUES ('table', 't', 't', 0, '')").await.unwrap_err();
    run(&db, "PRAGMA writable_schema=ON; DELETE FROM sqlite_schema").await.unwrap_err();
    assert_eq!(count(&cluster, 1, "there").await, 0);
}

/// The steps in SQLite's manual, and the variants of Django, Prisma, Drizzle and Alembic.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_table_is_rebuilt_and_its_children_stay() {
    const REBUILD: &str = "CREATE TABLE new_parent (id INTEGER PRIMARY KEY, name TEXT NOT NULL DEFAULT '');
        INSERT INTO new_parent SELECT id, name FROM parent; DROP TABLE parent; ALTER TABLE new_parent RENAME TO parent;";
    let cluster = Cluster::new(3).await;
    for (turn, action) in ["ON DELETE CASCADE", "", "DEFERRABLE INITIALLY DEFERRED"].into_iter().enumerate() {
        let db = cluster.db(turn as u64 + 1);
        let begin = format!(
            "DROP TABLE IF EXISTS child; DROP TABLE IF EXISTS parent; CREATE TABLE parent (id INTEGER PRIMARY KEY, name TEXT);
             CREATE TABLE child (id INTEGER PRIMARY KEY, parent_id INTEGER NOT NULL REFERENCES parent(id) {action});
             INSERT INTO parent VALUES (1, 'a'), (2, 'b'); INSERT INTO child VALUES (1, 1), (2, 1), (3, 2)"
        );
        for text in [
            format!("PRAGMA foreign_keys=OFF; {REBUILD} PRAGMA foreign_keys=ON;"),
            format!(
                "PRAGMA foreign_keys=OFF;\nBEGIN;\n{REBUILD}\nPRAGMA foreign_key_check;\nCOMMIT;\nPRAGMA foreign_keys=ON;"
            ),
            format!(
                "-- RedefineTables\nPRAGMA defer_foreign_keys=ON;\nPRAGMA foreign_keys=OFF;\n{REBUILD}\nPRAGMA foreign_keys=ON;\nPRAGMA defer_foreign_keys=OFF;"
            ),
            format!(
                "CREATE INDEX IF NOT EXISTS child_i ON child(parent_id); PRAGMA foreign_keys=0; PRAGMA legacy_alter_table=ON; {REBUILD}"
            ),
        ] {
            done(&db, &begin).await;
            done(&db, &text).await;
            assert_eq!(count(&cluster, 1, "child").await, 3, "{action}: {text}");
            // Foreign keys are on again for all connections.
            run(&db, "INSERT INTO child VALUES (9, 9)").await.unwrap_err();
        }
    }
    let db = cluster.db(1);
    let error = run(&db, "PRAGMA foreign_keys=OFF; DELETE FROM parent WHERE id = 2").await.unwrap_err();
    assert_matches!(error, Error::Constraint { unique: false, .. });
    for word in ["row 3", "child", "parent_id", "table parent"] {
        assert!(error.to_string().contains(word), "{error}");
    }
    let batch = ["PRAGMA foreign_keys = OFF", "DELETE FROM parent", "DELETE FROM child"].map(Statement::new);
    db.batch(batch.to_vec()).await.unwrap();
    db.batch(batch.to_vec()).await.unwrap();
    assert_eq!(count(&cluster, 1, "child").await, 0);
    db.local_transaction(|tx| {
        tx.execute("PRAGMA foreign_keys = OFF", ())?;
        tx.execute("INSERT INTO child VALUES (1, 5)", ())?;
        tx.execute("INSERT INTO parent VALUES (5, 'late')", ())
    })
    .await
    .unwrap();
    db.local_transaction(|tx| tx.execute("INSERT INTO child VALUES (2, 6)", ())).await.unwrap_err();
    members_agree(&cluster).await;
}

/// Each request checks its keys at its own end, also when several requests share a transaction.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deferred_keys_are_checked_for_each_request() {
    let cluster = Cluster::new(2).await;
    let db = cluster.db(1);
    done(&db, "CREATE TABLE p(id INTEGER PRIMARY KEY); CREATE TABLE c(p REFERENCES p(id))").await;
    let mut tasks = Vec::new();
    for n in 0..30_i64 {
        let db = db.clone();
        tasks.push(tokio::spawn(async move {
            // The child alone, with its parent, and the parent alone.
            let text = match n % 3 {
                0 => format!("PRAGMA defer_foreign_keys=ON; INSERT INTO c VALUES ({n})"),
                1 => format!("PRAGMA defer_foreign_keys=ON; INSERT INTO c VALUES ({n}); INSERT INTO p VALUES ({n})"),
                _ => format!("INSERT INTO p VALUES ({})", n + 1000),
            };
            (n % 3, run(&db, &text).await)
        }));
    }
    for task in tasks {
        let (kind, result) = task.await.unwrap();
        assert_eq!(result.is_ok(), kind != 0, "{result:?}");
    }
    assert_eq!(count(&cluster, 1, "c").await, 10);
    members_agree(&cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rows_that_are_added_together_may_come_in_any_order() {
    let cluster = Cluster::new(2).await;
    let db = cluster.db(1);
    for text in [
        "CREATE TABLE album (id INTEGER PRIMARY KEY, artist INTEGER REFERENCES artist(id));
         INSERT INTO album VALUES(1,1);
         CREATE TABLE artist (id INTEGER PRIMARY KEY, name TEXT);
         INSERT INTO artist VALUES(1,'Ann');",
        "CREATE TABLE employee (id INTEGER PRIMARY KEY, boss INTEGER REFERENCES employee(id));
         INSERT INTO employee VALUES(1,2);
         INSERT INTO employee VALUES(2,NULL);",
        "-- a comment\nINSERT INTO employee VALUES(3,4); INSERT INTO employee VALUES(4,1)",
    ] {
        done(&db, text).await;
    }
    for (text, word) in [
        ("INSERT INTO employee VALUES (5, 6); INSERT INTO employee VALUES (7, NULL)", "FOREIGN KEY"),
        ("INSERT INTO employee VALUES (5, 6); INSERT INTO employee VALUES (6, 1); DELETE FROM album", "FOREIGN KEY"),
        ("INSERT INTO employee VALUES (5, 6); INSERT OR REPLACE INTO employee VALUES (6, 1)", "FOREIGN KEY"),
        ("INSERT INTO employee VALUES (5, 6)", "FOREIGN KEY"),
    ] {
        let error = run(&db, text).await.unwrap_err().to_string();
        assert!(error.contains(word), "{text}: {error}");
    }
    assert_eq!(count(&cluster, 1, "employee").await, 4);
    members_agree(&cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_orphan_in_one_table_admits_none_in_another() {
    let cluster = Cluster::new(2).await;
    let db = cluster.db(1);
    done(
        &db,
        "CREATE TABLE turbines (id INTEGER PRIMARY KEY); CREATE TABLE alarms (turbine REFERENCES turbines);
         CREATE TABLE orders (turbine REFERENCES turbines); INSERT INTO turbines VALUES (1)",
    )
    .await;
    done(&db, "PRAGMA foreign_keys = unchecked; INSERT INTO alarms VALUES (7)").await;
    let error = run(&db, "INSERT INTO orders VALUES (7); INSERT INTO orders VALUES (1)").await.unwrap_err();
    assert!(error.to_string().contains("FOREIGN KEY"), "{error}");
    assert_eq!(count(&cluster, 1, "orders").await, 0);
    members_agree(&cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rows_in_any_order_do_not_disable_the_keys_of_a_statement_with_parameters() {
    let cluster = Cluster::new(2).await;
    let db = cluster.db(1);
    done(
        &db,
        "CREATE TABLE turbines (id INTEGER PRIMARY KEY); CREATE TABLE alarms (turbine REFERENCES turbines);
         CREATE TABLE orders (turbine REFERENCES turbines)",
    )
    .await;
    let parts = vec![
        Statement::new("INSERT INTO orders VALUES (1); INSERT INTO turbines VALUES (1)"),
        Statement::with("INSERT INTO alarms VALUES (?1)", [9_i64]).unwrap(),
    ];
    let error = db.internal().write(parts, WriteForm::Parts.into()).await.unwrap_err();
    assert!(error.to_string().contains("FOREIGN KEY"), "{error}");
    assert_eq!(count(&cluster, 1, "alarms").await, 0);
}

#[test]
fn statements_do_what_they_do_in_sqlite() {
    virtual_time::run(async || {
        let mut cluster = Cluster::new(3).await;
        let db = cluster.db(3);
        done(
        &db,
        "CREATE TABLE task (id INTEGER PRIMARY KEY, name TEXT, updated_at TEXT DEFAULT CURRENT_TIMESTAMP, turns DEFAULT 0);
         CREATE TRIGGER task_updated AFTER UPDATE ON task BEGIN
           UPDATE task SET updated_at = CURRENT_TIMESTAMP, turns = turns + 1 WHERE id = NEW.id;
         END;
         INSERT INTO task (name) VALUES ('a');
         UPDATE task SET name = 'b' WHERE id = 1;",
    )
    .await;
        assert_eq!(told(&db, "SELECT turns FROM task").await, Value::Integer(1), "the trigger does not fire itself");
        done(&db, "CREATE TABLE core_post (id integer NOT NULL PRIMARY KEY, title DEFAULT (floor(sqrt(17))))").await;
        assert_eq!(told(&db, "INSERT INTO core_post DEFAULT VALUES RETURNING title").await, Value::Real(4.0));
        for reserved in ["core_cluster_other", "core_schema", "core_token_records", "microcluster_x"] {
            let error = run(&db, &format!("CREATE TABLE {reserved}(a)")).await.unwrap_err();
            assert_matches!(error, Error::Refused { .. }, "{reserved}: {error:?}");
        }
        let local = "CREATE TABLE l (id INTEGER PRIMARY KEY, at TEXT DEFAULT (datetime('now','localtime')))";
        let error = run(&db, local).await.unwrap_err();
        assert_matches!(&error, Error::Refused { message } if message.contains("time zones"));
        for (pragma, expected) in [
            ("PRAGMA journal_mode", Some("wal")),
            ("PRAGMA journal_mode=WAL", Some("wal")),
            ("PRAGMA busy_timeout=5000", Some("5000")),
            ("PRAGMA recursive_triggers", Some("0")),
            ("PRAGMA foreign_keys", Some("1")),
            ("PRAGMA foreign_keys=ON", None),
            ("PRAGMA synchronous=NORMAL", None),
            ("PRAGMA defer_foreign_keys=ON", None),
            ("PRAGMA user_version=3", None),
            ("PRAGMA user_version", Some("3")),
            ("PRAGMA optimize", None),
            ("BEGIN; SELECT 7; COMMIT", None),
            ("SELECT substr(sqlite_version(), 1, 2)", Some("3.")),
        ] {
            // Twice, because the second run uses cached statements.
            for _ in 0..2 {
                let text = match done(&db, pragma).await.pop() {
                    Some(QueryResult::Rows { rows, .. }) => rows.first().map(|row| match &row[0] {
                        Value::Text(text) => text.clone(),
                        Value::Integer(number) => number.to_string(),
                        other => panic!("{other:?}"),
                    }),
                    _ => None,
                };
                assert_eq!(text.as_deref(), expected, "{pragma}");
            }
        }
        for rejected in [
            "BEGIN",
            "COMMIT",
            "BEGIN; INSERT INTO task(name) VALUES ('x')",
            "INSERT INTO task(name) VALUES ('x'); COMMIT",
            "BEGIN; INSERT INTO task(name) VALUES ('x'); ROLLBACK",
            "PRAGMA journal_mode=DELETE",
            "PRAGMA case_sensitive_like=ON",
        ] {
            let error = run(&db, rejected).await.unwrap_err();
            assert_matches!(error, Error::Refused { .. }, "{rejected}: {error:?}");
        }
        cluster.restart(1).await;
        assert_eq!(told(&cluster.db(1), "PRAGMA user_version").await, Value::Integer(3));
        members_agree(&cluster).await;
    });
}

/// The node ids of members come from there, and must never be used twice.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_last_numbers_can_be_set_but_for_the_clusters() {
    let cluster = Cluster::new(2).await;
    let db = cluster.db(1);
    let core = "CREATE TABLE core_cluster_members(id INTEGER PRIMARY KEY AUTOINCREMENT); INSERT INTO core_cluster_members VALUES (9);
        DELETE FROM core_cluster_members; CREATE TABLE core_token_records(id INTEGER PRIMARY KEY AUTOINCREMENT)";
    db.internal().core().script(core.to_owned()).await.unwrap();
    done(&db, "CREATE TABLE t(id INTEGER PRIMARY KEY AUTOINCREMENT); INSERT INTO t VALUES (3)").await;
    for text in [
        "UPDATE sqlite_sequence SET seq = 40",
        "DELETE FROM sqlite_sequence WHERE name LIKE '%'; INSERT INTO sqlite_sequence VALUES ('t', 40)",
        "INSERT INTO sqlite_sequence VALUES ('core_token_records', 9223372036854775807); UPDATE sqlite_sequence SET seq = 40 WHERE name = 't'",
        "DELETE FROM sqlite_sequence; INSERT INTO t VALUES (40)",
    ] {
        done(&db, text).await;
        assert_eq!(
            told(&db, "SELECT group_concat(name || seq, ' ' ORDER BY name) FROM sqlite_sequence").await,
            Value::Text("core_cluster_members9 t40".into()),
            "{text}"
        );
    }
    for _ in 0..2 {
        // The same text again, because it is not cached.
        db.execute("UPDATE sqlite_sequence SET seq = 50", ()).await.unwrap();
    }
    assert_eq!(told(&db, "INSERT INTO t DEFAULT VALUES RETURNING id").await, Value::Integer(51));
    let ids = db.internal().core().execute("INSERT INTO core_cluster_members DEFAULT VALUES", ()).await;
    ids.unwrap();
    assert_eq!(told(&db, "SELECT id FROM core_cluster_members").await, Value::Integer(10));
    members_agree(&cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_error_names_statement_and_line() {
    let cluster = Cluster::new(1).await;
    let db = cluster.db(1);
    done(&db, "CREATE TABLE a(x UNIQUE)").await;
    for (text, expected) in [
        (
            "INSERT INTO a VALUES (1);\nINSERT INTO a VALUES (2)\nINSERT INTO a VALUES (3);",
            "statement 2, line 3: near \"INSERT\": syntax error",
        ),
        (
            "INSERT INTO a VALUES (1);\n\n-- again\nINSERT INTO a VALUES (1);",
            "statement 2, line 4: UNIQUE constraint failed: a.x",
        ),
        (
            "INSERT INTO a VALUES (1);\nINSERT INTO core_schema VALUES (1);",
            "statement 2, line 2: table core_schema belongs",
        ),
        ("SELECT 1;\nSELECT y FROM a", "statement 2, line 2: no such column: y"),
        ("INSERT INTO a VALUES (1, 2)", "table a has 1 columns but 2 values were supplied"),
        ("SELECT 1;\n\0SELECT 2", "line 2: the text contains a NUL"),
    ] {
        let error = run(&db, text).await.unwrap_err();
        assert!(error.to_string().starts_with(expected), "{text}: {error}");
    }
    assert!(matches!(
        run(&db, "SELECT 1; INSERT INTO a VALUES (1), (1)").await,
        Err(Error::Constraint { unique: true, .. })
    ));
    assert_eq!(count(&cluster, 1, "a").await, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn statements_with_parameters_of_their_own_are_one_transaction() {
    let cluster = Cluster::new(2).await;
    let db = cluster.db(2);
    done(&db, "CREATE TABLE t(id INTEGER, n INTEGER UNIQUE)").await;
    let values = vec![Value::Integer(1), Value::Integer(2)];
    let text = "INSERT INTO t VALUES (?1, 5); INSERT INTO t VALUES (?2, 6)";
    assert_eq!(db.sql(text, values.clone(), Consistency::Linearizable).await.unwrap().len(), 2);
    assert_eq!(told(&db, "SELECT group_concat(id || n) FROM t").await, Value::Text("15,26".into()));
    let parts = vec![
        Statement::new("INSERT INTO t VALUES (?1, ?2)").bind(3).bind(7),
        Statement::new("INSERT INTO t VALUES (4, 8); SELECT count(*) FROM t"),
        Statement::new("INSERT INTO t VALUES (?1, ?2)").bind(3).bind(7),
    ];
    let error = db.internal().write(parts.clone(), WriteForm::Parts.into()).await.unwrap_err();
    assert!(error.to_string().starts_with("statement 4: UNIQUE"), "{error}");
    assert_eq!(db.internal().write(parts[..2].to_vec(), WriteForm::Parts.into()).await.unwrap().len(), 3);
    assert_eq!(count(&cluster, 1, "t").await, 4);
    // Chunks of a longer text: a transaction begins in one and ends in another.
    done(&db, "CREATE TABLE p(id INTEGER PRIMARY KEY); CREATE TABLE c(p REFERENCES p(id))").await;
    for chunk in ["PRAGMA foreign_keys=OFF; BEGIN; INSERT INTO c VALUES (1)", "INSERT INTO p VALUES (1); COMMIT"] {
        db.internal().write(vec![Statement::new(chunk)], WriteForm::Chunk.into()).await.unwrap();
    }
    members_agree(&cluster).await;
}

/// For a text with several statements, rusqlite would call itself for each of them, overflow the stack and end the
/// process.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_text_of_thousands_of_statements_runs_or_is_rejected() {
    const ROWS: usize = 20_000;
    let cluster = Cluster::new(1).await;
    // The deadline is not the subject, and an unoptimised build on a busy machine would miss it.
    let db = cluster.db(1).with_timeout(Duration::from_mins(1));
    done(&db, "CREATE TABLE t (id INTEGER PRIMARY KEY, name TEXT)").await;
    let rows: String = (1..=ROWS).map(|row| format!("INSERT INTO t VALUES ({row}, 'name {row}');\n")).collect();
    let results = done(&db, &format!("-- exported rows\n{rows}")).await;
    assert_eq!((results.len(), count(&cluster, 1, "t").await), (ROWS, ROWS as i64));
    // A call that expects a single statement.
    let rows = rows.replace("INSERT", "REPLACE");
    let several = |error: Error| assert!(error.to_string().contains("Multiple statements"), "{error}");
    several(db.execute(&rows, ()).await.unwrap_err());
    several(db.query_row(Consistency::Local, &"SELECT 1;".repeat(ROWS), (), |_| Ok(())).await.unwrap_err());
    let text = rows.clone();
    several(db.local_transaction(move |tx| tx.execute(&text, ())).await.unwrap_err());
    // A schema update that shares a transaction with a function.
    let few: String = rows.lines().take(500).collect();
    db.local_transaction(move |tx| tx.execute_batch(&few)).await.unwrap();
    assert_eq!(count(&cluster, 1, "t").await, ROWS as i64);
}
