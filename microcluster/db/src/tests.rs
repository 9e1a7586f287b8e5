//! The database as an application uses it: SQL and closures. Tests of several members are in `members`.

mod authorization;
mod budgets;
mod closures;
mod crash_safety;
mod deadlines;
mod deep_sql;
mod determinism;
mod distance;
mod divergence;
mod documented_limits;
mod exact_commits;
mod fairness;
mod fault_injection;
mod file_removal;
mod frameworks;
mod grouped;
mod limits;
mod liveness;
mod long_steps;
mod long_transactions;
mod members;
mod openraft_behaviour;
mod openraft_suite;
mod overlap;
mod page_faults;
mod parked_callers;
pub(crate) mod power_loss;
mod random_sql;
mod reads;
mod rebuilds;
mod recovery;
mod restore;
mod rollback;
mod routine_sql;
mod schemas;
mod seeds;
mod series;
mod session;
mod shortage;
mod simulator;
mod slow_members;
mod sqlite_compatibility;
mod stale_members;
mod statistics;
mod storage_faults;
mod transaction_api;
mod transaction_leftovers;
mod vacuum;
mod version_floor;
pub(crate) mod virtual_time;
mod wal_limit;
mod write_lock;

use std::assert_matches;
use std::time::Duration;

use crate::harness::Cluster;
use crate::support::internal_handle::AsInternal;

use rusqlite::named_params;

use super::state::level;
use super::{
    Consistency, Database, Error, Level, ModuleSchemas, Named, QueryResult, SchemaUpdate, Statement, Upgrade, Value,
    Verdict,
};

async fn count(cluster: &Cluster, id: u64, table: &str) -> i64 {
    let sql = format!("SELECT count(*) FROM {table}");
    cluster.db(id).query_row(Consistency::Linearizable, &sql, (), |row| row.get(0)).await.unwrap().unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_node_writes_reads_and_comes_back() {
    let mut cluster = Cluster::new(1).await;
    let db = cluster.db(1);
    db.execute("CREATE TABLE t(a INTEGER PRIMARY KEY, b TEXT)", ()).await.unwrap();
    assert_eq!(db.execute("INSERT INTO t(b) VALUES (?1), (?2)", ("x", "y")).await.unwrap(), 2);
    let error = db.execute("INSERT INTO t(a) VALUES (1)", ()).await.unwrap_err();
    assert_matches!(error, Error::Constraint { unique: true, .. });
    let error = db.execute("INSERT INTO nope VALUES (1)", ()).await.unwrap_err();
    assert_matches!(&error, Error::Sql { message } if message.contains("nope"));
    cluster.restart(1).await;
    assert_eq!(count(&cluster, 1, "t").await, 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn parameters_have_names_everywhere() {
    let cluster = Cluster::new(1).await;
    let db = cluster.db(1);
    db.execute("CREATE TABLE t(a INTEGER, b TEXT)", ()).await.unwrap();
    let values = |a: i64, b: &str| Named::new().bind(":a", a).unwrap().bind(":b", b).unwrap();
    assert_eq!(db.execute("INSERT INTO t(b, a) VALUES (:b, :a)", values(1, "x")).await.unwrap(), 1);
    let second = Statement::with("INSERT INTO t VALUES (:a, :b)", values(2, "y")).unwrap();
    db.batch(vec![second]).await.unwrap();
    let added = db.local_transaction(|tx| {
        let b: String = tx.query_row("SELECT b FROM t WHERE a = :a", named_params! {":a": 2}, |row| row.get(0))?;
        tx.execute("INSERT INTO t VALUES (@a, $b)", named_params! {"$b": b, "@a": 3})
    });
    assert_eq!(added.await.unwrap(), 1);
    let sql = "SELECT a FROM t WHERE b = :b ORDER BY a";
    let named = Named::new().bind(":b", "y").unwrap();
    assert_eq!(db.query(Consistency::Local, sql, named, |row| row.get::<_, i64>(0)).await.unwrap(), [2, 3]);
    let error = db.execute("DELETE FROM t WHERE a = :c", values(1, "x")).await.unwrap_err();
    assert_matches!(&error, Error::Sql { message } if message.contains(":c"));
}

/// SQLite checks the rows of such a table with a pragma that callers may not use in a write.
#[test]
fn a_strict_table_can_have_more_columns() {
    virtual_time::run(async || {
        let cluster = Cluster::new(3).await;
        let db = cluster.db(2);
        db.execute("CREATE TABLE t(a INTEGER NOT NULL) STRICT", ()).await.unwrap();
        db.execute("INSERT INTO t VALUES (1)", ()).await.unwrap();
        db.execute("ALTER TABLE t ADD COLUMN b TEXT NOT NULL DEFAULT ''", ()).await.unwrap();
        let script =
            "ALTER TABLE t ADD COLUMN c INTEGER NOT NULL DEFAULT 3 CHECK (c > 2); INSERT INTO t VALUES (2, 'x', 4)";
        db.sql(script, vec![], Consistency::Linearizable).await.unwrap();
        db.local_transaction(|tx| tx.execute("ALTER TABLE t ADD COLUMN d REAL", ())).await.unwrap();
        let wrong = db.execute("ALTER TABLE t ADD COLUMN e INTEGER NOT NULL DEFAULT 'text'", ()).await.unwrap_err();
        assert_matches!(wrong, Error::Sql { .. } | Error::Constraint { .. });
        for rejected in ["PRAGMA quick_check(t)", "PRAGMA quick_check"] {
            let error = db.execute(rejected, ()).await.unwrap_err();
            assert_matches!(error, Error::Refused { .. }, "{rejected}: {error:?}");
        }
        for id in 1..=3 {
            let sql = "SELECT sum(c), count(*) FROM t WHERE d IS NULL";
            let row = |row: &rusqlite::Row<'_>| Ok((row.get::<_, i64>(0)?, row.get::<_, i64>(1)?));
            let sums = cluster.db(id).query_row(Consistency::Linearizable, sql, (), row).await.unwrap();
            assert_eq!(sums, Some((7, 2)));
        }
        let verification = db.verify().await.unwrap();
        assert!(verification.members.iter().all(|(_, _, verdict)| *verdict == Verdict::Same), "{verification:?}");
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_database_is_open_until_it_is_shut_down() {
    let cluster = Cluster::new(1).await;
    let db = cluster.db(1).clone();
    assert!(db.is_open());
    assert_eq!(db.schema_version().await.unwrap(), 0);
    let to = Level { internal: level_of(&db).await.internal, external: 2, ..Level::default() };
    let external = ["CREATE TABLE a (x)", "CREATE TABLE b (x)"].map(SchemaUpdate::from);
    let internal = ["CREATE TABLE core_example(a)"];
    let upgrade = Upgrade {
        from: level_of(&db).await,
        to,
        internal: &internal,
        external: &external,
        modules: &ModuleSchemas::new(),
        unless: "false",
        first: "",
        finally: "",
        is_repeated: false,
    };
    assert!(db.internal().upgrade(upgrade).await.unwrap());
    assert_eq!(db.schema_version().await.unwrap(), 2);
    db.internal().shutdown().await;
    assert!(!db.is_open());
}

async fn level_of(db: &Database) -> Level {
    db.read(Consistency::Local, level).await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn scripts_are_atomic_and_split_by_sqlite() {
    let cluster = Cluster::new(1).await;
    let db = cluster.db(1);
    let run = |sql: &'static str| {
        let db = db.clone();
        async move { db.sql(sql, vec![], Consistency::Linearizable).await }
    };
    let results =
        run("CREATE TABLE t(a TEXT); INSERT INTO t VALUES ('a;b'), ('--c'); SELECT a FROM t ORDER BY a").await.unwrap();
    assert_eq!(results[1], QueryResult::Changed { rows_affected: 2 });
    assert_matches!(&results[2], QueryResult::Rows { rows, .. } if rows[1] == [Value::Text("a;b".to_owned())]);
    run("INSERT INTO t VALUES ('x'); INSERT INTO nope VALUES (1)").await.unwrap_err();
    assert_eq!(count(&cluster, 1, "t").await, 2);
    assert_eq!(run(" ; ; -- nothing\n").await.unwrap(), []);
    for rejected in [
        "BEGIN; INSERT INTO t VALUES (1)",
        "ATTACH 'x' AS y",
        "VACUUM",
        "PRAGMA journal_mode = DELETE",
        "CREATE TEMP TABLE x(a)",
        "INSERT INTO microcluster_raft VALUES (1, 1, 1, 1, 1)",
        "DELETE FROM core_schema",
        "DROP TABLE microcluster_sessions",
        "SELECT load_extension('x')",
    ] {
        let error = run(rejected).await.unwrap_err();
        assert_matches!(error, Error::Refused { .. }, "{rejected}: {error:?}");
    }
    let results =
        run("INSERT INTO t VALUES ('r') RETURNING a; WITH x(n) AS (VALUES (1)) SELECT n FROM x; PRAGMA table_info(t)");
    assert!(
        results.await.unwrap().iter().all(|result| matches!(result, QueryResult::Rows { rows, .. } if rows.len() == 1))
    );
}

/// A cached statement that is compiled again after a change of the schema has the new columns.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kept_statements_follow_the_schema() {
    let cluster = Cluster::new(1).await;
    let db = cluster.db(1);
    let columns = async |sql: &str| {
        let mut results = db.sql(sql, vec![], Consistency::Local).await.unwrap();
        let Some(QueryResult::Rows { columns, rows }) = results.pop() else { panic!("{results:?}") };
        assert!(rows.iter().all(|row| row.len() == columns.len()), "{columns:?} {rows:?}");
        columns.join(" ")
    };
    db.execute("CREATE TABLE t(a, b)", ()).await.unwrap();
    for (change, expected) in [
        ("CREATE TABLE other(a)", "a b"),
        ("ALTER TABLE t ADD COLUMN c", "a b c"),
        ("ALTER TABLE t DROP COLUMN a", "b c"),
        ("ALTER TABLE t RENAME COLUMN b TO d", "d c"),
        ("ALTER TABLE t DROP COLUMN c", "d"),
    ] {
        db.execute(change, ()).await.unwrap();
        assert_eq!(columns("INSERT INTO t DEFAULT VALUES RETURNING *").await, expected);
        assert_eq!(columns("SELECT * FROM t").await, expected);
        assert_eq!(columns("SELECT * FROM t WHERE false").await, expected);
    }
}

/// On all members, for writes of triggers and cached statements, and after a snapshot.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watch_wakes_up_when_its_tables_are_written() {
    let cluster = Cluster::new(2).await;
    let (one, two) = (cluster.db(1), cluster.db(2));
    let schema = "CREATE TABLE t(a); CREATE TABLE log(a); CREATE TABLE other(a);
         CREATE TRIGGER tr AFTER INSERT ON t BEGIN INSERT INTO log VALUES (new.a); END";
    one.sql(schema, vec![], Consistency::Linearizable).await.unwrap();
    two.linearize().await.unwrap();
    let mut watch = two.watch_rows(["LOG"]);
    for turn in 0..5 {
        one.execute("INSERT INTO other VALUES (?1)", [turn]).await.unwrap();
        two.linearize().await.unwrap();
        assert!(futures_util::FutureExt::now_or_never(watch.changed()).is_none(), "that is another table");
        one.execute("INSERT INTO t VALUES (?1)", [turn]).await.unwrap();
        let index = tokio::time::timeout(Duration::from_mins(1), watch.changed()).await.unwrap().unwrap();
        let count = two.query_row(Consistency::Local, "SELECT count(*) FROM log", (), |row| row.get::<_, i64>(0));
        assert_eq!(count.await.unwrap(), Some(turn + 1), "what woke it up shows");
        assert!(index > 0);
    }
    one.execute("CREATE TABLE numbered(id INTEGER PRIMARY KEY AUTOINCREMENT)", ()).await.unwrap();
    two.linearize().await.unwrap();
    let mut numbers = two.watch_rows(["sqlite_sequence"]);
    one.execute("INSERT INTO numbered DEFAULT VALUES", ()).await.unwrap();
    tokio::time::timeout(Duration::from_mins(1), numbers.changed()).await.unwrap().unwrap();
    let mut closed = two.watch_rows(["t"]);
    two.internal().shutdown().await;
    assert_matches!(closed.changed().await, Err(Error::ShuttingDown));
}

/// FTS5 caches an index for each connection. Later writes of another connection are no damage.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_sound_full_text_index_is_called_sound() {
    let cluster = Cluster::new(1).await;
    let db = cluster.db(1);
    db.execute("CREATE VIRTUAL TABLE f USING fts5(body)", ()).await.unwrap();
    for turn in 0..20 {
        db.execute("INSERT INTO f VALUES ('ant bee ' || ?1)", [turn]).await.unwrap();
        if turn % 5 == 4 {
            db.execute("INSERT INTO f(f) VALUES ('optimize')", ()).await.unwrap();
        }
        for check in ["PRAGMA integrity_check", "SELECT * FROM pragma_Quick_Check"] {
            let results = db.sql(check, vec![], Consistency::Local).await.unwrap();
            let expected = vec![vec![Value::Text("ok".to_owned())]];
            assert_matches!(&results[0], QueryResult::Rows { rows, .. } if *rows == expected, "{results:?}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn transactions_of_one_member_wait_for_each_other() {
    let cluster = Cluster::new(1).await;
    cluster.db(1).execute("CREATE TABLE c(id INTEGER PRIMARY KEY, n INTEGER)", ()).await.unwrap();
    let mut tasks = Vec::new();
    for _ in 0..8 {
        let db = cluster.db(1);
        tasks.push(tokio::spawn(async move {
            for _ in 0..40 {
                // The closure reads before it writes. SQLite would then fail instead of waiting for the write lock.
                db.local_transaction(|tx| {
                    let n: i64 = tx.query_row("SELECT count(*) FROM c", (), |row| row.get(0))?;
                    tx.execute("INSERT INTO c(n) VALUES (?1)", [n])
                })
                .await
                .unwrap();
            }
        }));
    }
    for task in tasks {
        task.await.unwrap();
    }
    assert_eq!(count(&cluster, 1, "c").await, 320);
}

/// `RAISE(ROLLBACK)` ends the closure's transaction. Its later statements must have no effect.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_closure_whose_transaction_was_rolled_back_is_over() {
    let cluster = Cluster::new(3).await;
    let schema = "CREATE TABLE t(a); CREATE TABLE other(a);
        CREATE TRIGGER tr BEFORE INSERT ON t WHEN new.a = 7 BEGIN SELECT RAISE(ROLLBACK, 'all of it'); END";
    cluster.db(1).sql(schema, vec![], Consistency::Linearizable).await.unwrap();
    for id in 1..=3 {
        let db = cluster.db(id);
        let error = db.local_transaction(|tx| {
            tx.execute("INSERT INTO other VALUES (1)", ())?;
            tx.execute("INSERT INTO t VALUES (7)", ()).unwrap_err();
            // The closure ignores the error.
            let _ = tx.execute("INSERT INTO other VALUES (2)", ());
            let _ = tx.query_row("SELECT count(*) FROM other", (), |row| row.get::<_, i64>(0));
            Ok(())
        });
        let error = error.await.unwrap_err();
        assert_matches!(&error, Error::Sql { message } if message.contains("rolled"));
    }
    assert_eq!(count(&cluster, 1, "other").await, 0);
    let verification = cluster.db(1).verify().await.unwrap();
    assert!(verification.members.iter().all(|(_, _, verdict)| *verdict == Verdict::Same), "{verification:?}");
}

#[derive(Debug, thiserror::Error, PartialEq)]
#[error("there are enough")]
struct Enough;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_closure_that_fails_or_panics_changes_nothing() {
    let cluster = Cluster::new(1).await;
    let db = cluster.db(1);
    db.execute("CREATE TABLE t(a UNIQUE)", ()).await.unwrap();
    let error = db.local_transaction(|tx| {
        tx.execute("INSERT INTO t VALUES (1)", ())?;
        Err::<(), _>(Error::other(Enough))
    });
    assert_eq!(error.await.unwrap_err().downcast::<Enough>().unwrap(), Enough);
    let panicking = db.clone();
    let panicked = tokio::spawn(async move {
        panicking
            .local_transaction(|tx| {
                tx.execute("INSERT INTO t VALUES (2)", ())?;
                if true {
                    panic!("on purpose");
                }
                Ok(())
            })
            .await
    });
    assert!(panicked.await.unwrap_err().is_panic());
    // A failed statement changes nothing, and the closure may continue.
    db.local_transaction(|tx| {
        tx.execute("INSERT INTO t VALUES (3)", ())?;
        assert_matches!(tx.execute("INSERT INTO t VALUES (3)", ()), Err(Error::Constraint { unique: true, .. }));
        assert_matches!(tx.execute("DELETE FROM core_schema", ()), Err(Error::Refused { .. }));
        tx.execute("INSERT INTO t VALUES (4)", ())?;
        Ok(())
    })
    .await
    .unwrap();
    assert_eq!(count(&cluster, 1, "t").await, 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_that_rolls_back_does_not_affect_the_others() {
    let cluster = Cluster::new(1).await;
    let db = cluster.db(1);
    let setup = "CREATE TABLE p(id INTEGER PRIMARY KEY);
        CREATE TABLE t(a, p REFERENCES p(id) DEFERRABLE INITIALLY DEFERRED);
        CREATE TRIGGER tr BEFORE INSERT ON t WHEN new.a = 'rollback' BEGIN SELECT RAISE(ROLLBACK, 'all of it'); END";
    db.sql(setup, vec![], Consistency::Linearizable).await.unwrap();
    let mut tasks = Vec::new();
    for n in 0..60_i64 {
        let db = db.clone();
        tasks.push(tokio::spawn(async move {
            let (a, p) = match n % 3 {
                0 => (Value::from("fine"), Value::Null),
                1 => (Value::from("rollback"), Value::Null),
                _ => (Value::from("orphan"), Value::Integer(77)),
            };
            (n % 3, db.execute("INSERT INTO t VALUES (?1, ?2)", vec![a, p]).await)
        }));
    }
    for task in tasks {
        match task.await.unwrap() {
            (0, result) => assert_eq!(result.unwrap(), 1),
            (2, result) => assert_matches!(result, Err(Error::Constraint { unique: false, .. })),
            (_, result) => assert!(result.is_err()),
        }
    }
    assert_eq!(count(&cluster, 1, "t").await, 20);
}

/// Otherwise a few bytes of SQL could fill the memory of all members, and again at each start.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_value_that_is_too_large_is_rejected_wherever_it_is_made() {
    let cluster = Cluster::new(2).await;
    cluster.db(1).execute("CREATE TABLE t(a)", ()).await.unwrap();
    for id in [1, 2] {
        let db = cluster.db(id);
        for value in
            ["randomblob(100000000)", "zeroblob(33554433)", "printf('%.*c', 100000000, 'x')", "hex(zeroblob(30000000))"]
        {
            let is_reported = |error: Error| matches!(&error, Error::Sql { message } if message.contains("33554432"));
            assert!(
                is_reported(db.execute(&format!("INSERT INTO t VALUES ({value})"), ()).await.unwrap_err()),
                "{value}"
            );
            let select = format!("SELECT length({value})");
            let read = db.query_row(Consistency::Local, &select, (), |row| row.get::<_, i64>(0)).await;
            assert!(is_reported(read.unwrap_err()), "{value}");
            let closure = db.local_transaction(move |tx| tx.query_row(&select, (), |row| row.get::<_, i64>(0))).await;
            assert!(is_reported(closure.unwrap_err()), "{value}");
        }
        db.execute("INSERT INTO t VALUES (zeroblob(33000000))", ()).await.unwrap();
    }
    for id in [1, 2] {
        let db = cluster.db(id);
        let sum = db.query_row(Consistency::Linearizable, "SELECT sum(length(a)) FROM t", (), |row| row.get(0));
        assert_eq!(sum.await.unwrap(), Some(66_000_000_i64));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn sql_that_would_differ_or_break_is_rejected_and_stops_no_member() {
    let mut cluster = Cluster::new(3).await;
    let db = cluster.db(1);
    let run = |sql: &'static str| {
        let db = db.clone();
        async move { db.sql(sql, vec![], Consistency::Linearizable).await }
    };
    run("CREATE TABLE a(id INTEGER PRIMARY KEY AUTOINCREMENT, x); CREATE TABLE p(id INTEGER PRIMARY KEY);
         CREATE TABLE c(p REFERENCES p(id) DEFERRABLE INITIALLY DEFERRED); CREATE VIRTUAL TABLE f USING fts5(b, content='');
         DROP TABLE IF EXISTS absent")
        .await
        .unwrap();
    for sql in [
        "INSERT INTO a VALUES (9223372036854775807, 1)",
        "INSERT INTO sqlite_sequence VALUES ('a', 9223372036854775807); INSERT INTO a(x) VALUES (2)",
        "INSERT INTO f(f) VALUES ('integrity-check-nonsense')",
        "INSERT INTO a(x) SELECT applied_index FROM microcluster_raft",
        "INSERT INTO a(x) SELECT file FROM pragma_database_list",
        "INSERT INTO a(x) SELECT count(*) FROM dbstat",
        "INSERT INTO c VALUES (99)",
        "INSERT INTO a(x) SELECT data_version FROM pragma_data_version",
        "INSERT INTO a(x) VALUES (5); PRAGMA data_version",
        "CREATE VIRTUAL TABLE d USING dbstat; INSERT INTO a(x) SELECT pgoffset FROM d",
        "CREATE VIRTUAL TABLE r USING rtree(id, low, high)",
        "CREATE VIRTUAL TABLE r USING fts4(b)",
        "CREATE TABLE temp.a(x)",
        "CREATE TABLE evil(a REFERENCES microcluster_sessions(state))",
        "ALTER TABLE p ADD COLUMN g INTEGER AS (0) REFERENCES microcluster_reset(id) ON DELETE CASCADE",
        "CREATE TABLE host(member REFERENCES core_cluster_members(name))",
        "CREATE VIEW microcluster_recovery AS SELECT 1",
        "CREATE INDEX core_cluster_i ON a(x)",
        "ALTER TABLE p RENAME TO core_cluster_p",
        "CREATE TABLE other(x); ALTER TABLE other RENAME TO Microcluster_other",
        "INSERT INTO a(x) VALUES (sqlite_compileoption_get(0))",
        "CREATE VIRTUAL TABLE pragma_foreign_key_list USING fts5(\"table\")",
        "CREATE INDEX quoted ON a(x) WHERE \"y\" = 'z'",
        "CREATE VIEW temp.v AS SELECT 1",
        "CREATE INDEX temp.i ON a(x)",
        "CREATE TRIGGER temp.r AFTER INSERT ON main.a BEGIN INSERT INTO p VALUES (new.id); END",
        "CREATE VIRTUAL TABLE temp.w USING fts5vocab(main, f, row)",
        "INSERT INTO a(x) VALUES (replace(hex(zeroblob(24000)), '00', 'a') LIKE replace(hex(zeroblob(24000)), '00', '%a'))",
        "INSERT INTO a(x) VALUES (1); EXPLAIN INSERT INTO f VALUES ('x')",
        "INSERT INTO a(x) VALUES (1); EXPLAIN SELECT * FROM f",
        "INSERT INTO a(x) VALUES (total_changes())",
        "INSERT INTO a(x) VALUES (sqlite_version())",
        "INSERT INTO a(x) VALUES (sqlite_source_id())",
        "INSERT INTO a(x) VALUES (fts3_tokenizer('simple'))",
        "INSERT INTO a(x) VALUES (datetime('now', 'localtime'))",
        "INSERT INTO a(x) VALUES (strftime('%H', '2026-01-01', 'UTC'))",
    ] {
        run(sql).await.map(|_| ()).expect_err(sql);
    }
    // The database has compiled statements of its own already. Their texts must be rejected too.
    for sql in ["COMMIT", "RELEASE request", "UPDATE microcluster_raft SET applied_index = ?1, last_applied = ?2"] {
        let error = db.execute(sql, vec![Value::Integer(1); if sql.len() > 20 { 2 } else { 0 }]).await.unwrap_err();
        assert!(
            matches!(error, Error::Refused { .. }) || error.to_string().contains("no such savepoint"),
            "{sql}: {error}"
        );
    }
    run("ANALYZE; CREATE TABLE auto2(id INTEGER PRIMARY KEY AUTOINCREMENT); INSERT INTO auto2 VALUES (3); DROP TABLE auto2").await.unwrap();
    run("INSERT INTO c VALUES (1); INSERT INTO p VALUES (1)").await.unwrap();
    // SQLite says that the disk is full.
    run("CREATE TABLE last(id INTEGER PRIMARY KEY AUTOINCREMENT, u UNIQUE); INSERT INTO last(u) VALUES ('x');
         INSERT OR IGNORE INTO last(id, u) VALUES (9223372036854775807, 'x')")
    .await
    .unwrap();
    for id in 1..=3 {
        let error = cluster.db(id).execute("INSERT INTO last(u) VALUES ('y')", ()).await.unwrap_err();
        assert_matches!(&error, Error::Sql { message } if message.contains("AUTOINCREMENT"));
    }
    // SQLite calls this index corrupt once a row is to be deleted, and does not read the rows of such a table with `*`.
    run("CREATE TABLE j(b); CREATE INDEX json ON j(b) WHERE json_array(b) LIKE '%\"%'; INSERT INTO j VALUES (json('[1]'));
         CREATE TABLE g(a); INSERT INTO g VALUES (1); ALTER TABLE g ADD COLUMN b AS (b)")
        .await
        .unwrap();
    run("DELETE FROM j WHERE b IS NOT NULL").await.unwrap();
    let error = run("INSERT INTO j VALUES (json('[1]')); DELETE FROM j WHERE b IS NOT NULL").await.unwrap_err();
    assert_matches!(&error, Error::Sql { message } if message.contains("an index does not fit"));
    for sql in [
        "INSERT INTO a(id) VALUES (9223372036854775807), (NULL)",
        "CREATE TABLE late(id INTEGER PRIMARY KEY AUTOINCREMENT, u UNIQUE); INSERT INTO late(u) VALUES ('x');
         INSERT OR IGNORE INTO late(id, u) VALUES (9223372036854775807, 'x'); INSERT INTO late(u) VALUES ('y')",
    ] {
        let error = run(sql).await.unwrap_err();
        assert_matches!(&error, Error::Sql { message } if message.contains("AUTOINCREMENT"), "{sql}: {error:?}");
    }
    // More than SQLite ever allocates, so it reports that there is no memory.
    let separated = format!("INSERT INTO a(x) VALUES (length(concat_ws(zeroblob(33000000){})))", ", ''".repeat(70));
    let error = db.execute(&separated, ()).await.unwrap_err();
    assert_matches!(&error, Error::Sql { message } if message.contains("too big"));
    let statistics = "CREATE TRIGGER tr AFTER INSERT ON p BEGIN INSERT INTO sqlite_stat1 VALUES ('p', NULL, '1');
        UPDATE sqlite_sequence SET seq = 9223372036854775807; END; INSERT INTO p VALUES (2)";
    let error = run(statistics).await.unwrap_err();
    assert_matches!(error, Error::Refused { .. });
    // A plan is read on one member and not put into the log, because it depends on that member's files.
    let explained = db.sql("EXPLAIN INSERT INTO f VALUES ('x')", vec![], Consistency::Local).await.unwrap();
    assert_matches!(&explained[0], QueryResult::Rows { rows, .. } if rows.len() > 3, "{explained:?}");
    cluster.wait_same().await;
    for id in 1..=3 {
        cluster.restart(id).await;
    }
    cluster.leader().await;
    cluster.db(2).execute("INSERT INTO a(x) VALUES (7)", ()).await.unwrap();
    let verification = cluster.db(3).verify().await.unwrap();
    assert!(verification.members.iter().all(|(_, _, verdict)| *verdict == Verdict::Same), "{verification:?}");
}
