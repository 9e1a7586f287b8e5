//! A transaction commits what its client saw, its random values are secret and new, and errors tell what was committed.

use std::assert_matches;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicUsize, Ordering};

use rusqlite::ffi;
use rusqlite::functions::FunctionFlags;

use super::virtual_time;
use crate::harness::{Cluster, number, script};
use crate::support::internal_handle::AsInternal;
use crate::{Consistency, Database, Error, Level, ModuleSchemas, Session, SessionError, Upgrade, Value};

/// Runs a script, and returns the first value of each statement that has one.
async fn run(session: &mut Session, sql: &str) -> Result<Vec<Value>, SessionError> {
    let results = session.execute_script(sql, Vec::new()).await?;
    Ok(results.into_iter().filter_map(|result| result.rows.into_iter().flatten().next()).collect())
}

/// Whether `next` follows `first` in a sequence of `SplitMix64`.
fn is_predictable(first: i64, next: i64) -> bool {
    const FACTORS: [u64; 2] = [0xBF58_476D_1CE4_E5B9, 0x94D0_49BB_1331_11EB];
    let unshift = |mixed: u64, by: u32| (0..3).fold(mixed, |value, _| mixed ^ (value >> by));
    let inverse = |odd: u64| (0..6).fold(odd, |it, _| it.wrapping_mul(2_u64.wrapping_sub(odd.wrapping_mul(it))));
    let state = |value: i64| {
        let value = unshift(value.cast_unsigned(), 31).wrapping_mul(inverse(FACTORS[1]));
        unshift(unshift(value, 27).wrapping_mul(inverse(FACTORS[0])), 30)
    };
    state(next).wrapping_sub(state(first)) == 0x9E37_79B9_7F4A_7C15
}

#[test]
fn random_values_become_secret_with_the_level_and_old_entries_replay() {
    virtual_time::run(async || {
        let mut cluster = Cluster::at_level(2, Level::SECURE_RANDOM - 1).await;
        let (db, insert) = (cluster.db(1), "INSERT INTO keys VALUES (random(), random()) RETURNING id, token");
        script(&db, "CREATE TABLE keys(id, token)").await.unwrap();
        // The second member is behind from here on, and applies entries of both kinds together.
        db.internal().set_voters([1].into()).await.unwrap();
        cluster.kill(2).await;
        let predictable = async || {
            let plain: (i64, i64) = db.execute_row_as(insert, ()).await.unwrap().unwrap();
            let closure = db.try_transaction(move |tx| tx.query_row(insert, (), crate::from_row)).await.unwrap();
            [plain, closure].map(|(id, token)| is_predictable(id, token))
        };
        assert_eq!(predictable().await, [true; 2]);
        let from = db.read(Consistency::Local, crate::state::level).await.unwrap();
        let (to, mut internal) = (Level { internal: Level::SECURE_RANDOM, ..from.clone() }, vec![""; 18]);
        internal.push("CREATE TABLE core_cluster_later(a)");
        let (internal, modules) = (&internal, &ModuleSchemas::new());
        let upgrade = Upgrade { internal, ..Upgrade::new(from, to, modules) };
        db.internal().upgrade(upgrade).await.unwrap();
        assert_eq!(predictable().await, [false; 2]);
        cluster.start(2).await;
        cluster.wait_same().await;
    });
}

#[test]
fn a_client_sees_no_random_value_twice_and_commits_those_that_it_saw() {
    virtual_time::run(async || {
        let cluster = Cluster::with_schema(2, "CREATE TABLE t(v); CREATE TABLE codes(c UNIQUE)").await;
        let (db, store) = (cluster.db(2), "INSERT INTO t VALUES (random()) RETURNING v");
        let mut session = db.session();
        // The pragma makes the group replay the transaction.
        let steps = format!(
            "BEGIN IMMEDIATE; SELECT random(); SAVEPOINT s; {store}; ROLLBACK TO s; {store}; SELECT random();
             PRAGMA user_version = 1; SELECT random(); {store}; INSERT INTO codes VALUES (0), (1), (2)"
        );
        let seen = run(&mut session, &steps).await.unwrap();
        assert_eq!(seen.iter().map(|value| format!("{value:?}")).collect::<BTreeSet<_>>().len(), 6);
        let mut collisions = 0;
        while run(&mut session, "INSERT INTO codes VALUES (random() & 3)").await.is_err() {
            collisions += 1;
            assert!(collisions < 200, "a retry gets the same value");
        }
        run(&mut session, "COMMIT").await.unwrap();
        let stored = session.execute("SELECT v FROM t ORDER BY rowid", ()).await.unwrap().rows.concat();
        assert_eq!(stored, [seen[2].clone(), seen[5].clone()]);
        cluster.assert_verified().await;
    });
}

#[test]
fn an_undone_analyze_changes_no_plan() {
    virtual_time::run(async || {
        let schema = "CREATE TABLE jobs(id INTEGER PRIMARY KEY, a, b, owner);
            CREATE INDEX by_a ON jobs(a, id DESC); CREATE INDEX by_b ON jobs(b);
            WITH n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT 400)
            INSERT INTO jobs SELECT i, i % 2, i % 100, NULL FROM n; ANALYZE";
        let cluster = Cluster::with_schema(1, schema).await;
        let steps = "BEGIN IMMEDIATE; SAVEPOINT outer; CREATE TABLE undone(a);
            SAVEPOINT s; UPDATE jobs SET a = id, b = 1; ANALYZE; ROLLBACK TO s;
            SELECT id FROM jobs WHERE a = 1 AND b = 1 LIMIT 1; ROLLBACK TO outer; CREATE TABLE undone(b);
            UPDATE jobs SET owner = 1 WHERE id = (SELECT id FROM jobs WHERE a = 1 AND b = 1 LIMIT 1) RETURNING id;
            COMMIT; SELECT id FROM jobs WHERE owner";
        assert_eq!(run(&mut cluster.db(1).session(), steps).await.unwrap(), [1, 1, 1].map(Value::Integer));
    });
}

#[test]
fn a_commit_that_differs_is_reported_as_committed_and_not_repeated() {
    // Declared against its promise: each call gives the next number.
    static CALLS: AtomicI64 = AtomicI64::new(1);
    let next = |_: &mut rusqlite::functions::Context<'_>| Ok(CALLS.fetch_add(1, Ordering::Relaxed));
    crate::register_functions(move |db| db.create_scalar_function("next_call", 0, FunctionFlags::SQLITE_UTF8, next))
        .unwrap();
    crate::declare_deterministic("next_call");
    virtual_time::run(async || {
        let cluster = Cluster::with_schema(2, "CREATE TABLE t(v); CREATE TABLE done(a)").await;
        for (id, sql) in [
            (1, "INSERT INTO t VALUES (next_call()) RETURNING v"),
            (2, "INSERT INTO t(rowid) VALUES (100 + next_call())"),
            (2, "INSERT INTO t WITH n(i) AS (SELECT 1 UNION ALL SELECT i FROM n LIMIT next_call()) SELECT i FROM n"),
        ] {
            let body = move |tx: &crate::Transaction<'_>| {
                tx.execute("INSERT INTO done VALUES (1)", ()).and(tx.execute(sql, ()))
            };
            let error = cluster.db(id).try_transaction(body).await.unwrap_err();
            assert_matches!(error, Error::ResultMismatch { write: 2 }, "{sql}: {error}");
            assert!(error.to_string().contains("was committed"));
        }
        let steps = "BEGIN; INSERT INTO done VALUES (next_call()) RETURNING a; COMMIT";
        let error = run(&mut cluster.db(1).session(), steps).await.unwrap_err();
        assert_matches!((error.error(), error.code()), (Error::ResultMismatch { write: 1 }, None), "{error}");
        assert_eq!(number(&cluster.db(1), "SELECT count(*) FROM done").await, 4);
        assert_eq!([1, 2].map(|id| cluster.db(id).internal().stats().result_mismatches), [2, 2]);
    });
}

#[test]
fn deleting_the_counters_resets_them_from_the_new_level_on() {
    virtual_time::run(async || {
        for (level, expected) in [(Level::SECURE_RANDOM - 1, [4, 5]), (Level::SECURE_RANDOM, [1, 1])] {
            let cluster = Cluster::at_level(1, level).await;
            let mut session = cluster.db(1).session();
            let steps = "CREATE TABLE t(id INTEGER PRIMARY KEY AUTOINCREMENT); INSERT INTO t VALUES (3);
                DELETE FROM t; DELETE FROM sqlite_sequence; INSERT INTO t DEFAULT VALUES RETURNING id;
                BEGIN; DELETE FROM t; DELETE FROM sqlite_sequence; COMMIT; INSERT INTO t DEFAULT VALUES RETURNING id";
            assert_eq!(run(&mut session, steps).await.unwrap(), expected.map(Value::Integer));
        }
    });
}

#[test]
fn a_rebuild_with_deferred_keys_commits_unless_it_leaves_a_violation() {
    virtual_time::run(async || {
        let schema = "CREATE TABLE authors(id INTEGER PRIMARY KEY); CREATE TABLE books(author REFERENCES authors);
            INSERT INTO authors VALUES (1), (2); INSERT INTO books VALUES (1), (2)";
        let cluster = Cluster::with_schema(2, schema).await;
        let db = cluster.db(2);
        run(&mut db.session(), "PRAGMA foreign_keys = OFF; INSERT INTO books VALUES (77)").await.unwrap();
        let rebuild = |condition: &str| {
            format!(
                "BEGIN; PRAGMA defer_foreign_keys = ON; CREATE TABLE new(id INTEGER PRIMARY KEY);
                 INSERT INTO new SELECT id FROM authors WHERE {condition}; DROP TABLE authors;
                 ALTER TABLE new RENAME TO authors; PRAGMA defer_foreign_keys = OFF; COMMIT"
            )
        };
        let orphan = "BEGIN; PRAGMA defer_foreign_keys = ON; INSERT INTO books VALUES (9);
            PRAGMA defer_foreign_keys = OFF; COMMIT";
        for (steps, is_valid) in [(rebuild("true"), true), (rebuild("id = 1"), false), (orphan.to_owned(), false)] {
            let in_session = run(&mut db.session(), &steps).await.map(drop).map_err(|error| error.to_string());
            for ended in [in_session, script(&db, &steps).await] {
                assert_eq!(
                    ended.clone().map_err(|error| error.contains("FOREIGN KEY")),
                    is_valid.then_some(()).ok_or(true)
                );
            }
        }
        let late = "BEGIN IMMEDIATE; PRAGMA defer_foreign_keys = ON; PRAGMA defer_foreign_keys = OFF;
            INSERT INTO books VALUES (9)";
        assert_eq!(run(&mut db.session(), late).await.unwrap_err().statement(), Some(3));
        assert_eq!(number(&db, "SELECT (SELECT count(*) FROM authors) * 10 + count(*) FROM books").await, 23);
        cluster.assert_verified().await;
    });
}

/// Whether a transaction that has run `read` after a plain `BEGIN` can write after `change` was committed.
async fn survives(db: &Database, read: impl AsyncFnOnce(&mut Session), change: &str) -> bool {
    let mut session = db.session();
    run(&mut session, "BEGIN").await.unwrap();
    read(&mut session).await;
    db.internal().core().script(change.to_owned()).await.unwrap();
    let ended = run(&mut session, "INSERT INTO log VALUES (1); COMMIT").await;
    ended.inspect_err(|error| assert_eq!(error.code(), Some(ffi::SQLITE_BUSY_SNAPSHOT), "{error}")).is_ok()
}

#[test]
fn a_first_write_confirms_errors_and_ignores_the_clusters_own_writes() {
    virtual_time::run(async || {
        let schema = "CREATE TABLE log(a); CREATE TABLE docs(body); INSERT INTO docs VALUES ('{');
            CREATE VIEW inner_view AS SELECT * FROM core_cluster_example; CREATE VIEW beats AS SELECT * FROM inner_view";
        let cluster = Cluster::with_schema(1, schema).await;
        let (db, heartbeat) = (cluster.db(1), "INSERT INTO core_cluster_example VALUES (1)");
        for (sql, change, expected) in [
            ("SELECT * FROM marker", "INSERT INTO log VALUES (0)", true),
            ("SELECT * FROM marker", "CREATE TABLE marker(a)", false),
            ("SELECT json(body) FROM docs", "INSERT INTO log VALUES (0)", true),
            ("SELECT json(body) FROM docs", "UPDATE docs SET body = '1'", false),
            ("SELECT random() FROM docs", heartbeat, true),
            ("SELECT random() FROM docs", "UPDATE docs SET body = '2'", false),
            ("SELECT count(*) FROM [core_cluster_example]", heartbeat, false),
            ("SELECT count(*) FROM Beats", heartbeat, false),
        ] {
            let read = async |session: &mut Session| drop(session.execute(sql, ()).await);
            assert_eq!(survives(&db, read, change).await, expected, "{sql}, and then {change}");
        }
        for (change, expected) in [("INSERT INTO log VALUES (0)", true), ("CREATE TABLE later(a)", false)] {
            let prepare =
                async |session: &mut Session| drop(session.describe("SELECT * FROM later").await.unwrap_err());
            assert_eq!(survives(&db, prepare, change).await, expected, "{change}");
        }
    });
}

#[test]
fn execute_as_says_whether_it_has_committed() {
    virtual_time::run(async || {
        let cluster = Cluster::with_schema(1, "CREATE TABLE t(v)").await;
        let db = cluster.db(1);
        let without_rows = db.execute_as::<i64>("INSERT INTO t VALUES (10)", ()).await;
        assert_matches!(without_rows, Err(Error::Sql { .. }));
        let mistyped = db.execute_as::<i64>("INSERT INTO t VALUES (1) RETURNING 'text'", ()).await;
        assert_matches!(mistyped, Err(Error::ResultLost));
        assert_eq!(number(&db, "SELECT sum(v) FROM t").await, 1);
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_function_of_a_query_sees_each_row_once() {
    let cluster = Cluster::new(1).await;
    let sql = "WITH n(x) AS (SELECT 1 UNION ALL SELECT x + 1 FROM n LIMIT ?1) SELECT x FROM n WHERE x % ?2 = 0";
    for (steps, every) in [(3, 1), (20_000, 1), (100_000, 1_000)] {
        let calls = Arc::new(AtomicUsize::new(0));
        let counted = Arc::clone(&calls);
        let count = move |_: &rusqlite::Row<'_>| Ok(counted.fetch_add(1, Ordering::Relaxed));
        let rows = cluster.db(1).query(Consistency::Local, sql, (steps, every), count).await.unwrap();
        assert_eq!([rows.len(), calls.load(Ordering::Relaxed)], [(steps / every) as usize; 2]);
    }
}
