//! A session, compared with a connection of SQLite.

use std::assert_matches;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use microcluster_client::SqlPermissions;
use rusqlite::{Connection, ffi};

use crate::harness::{Cluster, number};
use crate::support::internal_handle::AsInternal;
use crate::{Error, Permissions, Session, SessionError, Statement, Value};

const SCHEMA: &str = "CREATE TABLE t (id INTEGER PRIMARY KEY, a TEXT NOT NULL UNIQUE CHECK (a <> 'bad'), at DATETIME);
    CREATE TABLE child (t REFERENCES t ON DELETE CASCADE);
    CREATE TABLE late (t REFERENCES t DEFERRABLE INITIALLY DEFERRED);
    CREATE TRIGGER guard BEFORE INSERT ON t WHEN new.a = 'no' BEGIN SELECT RAISE(ABORT, 'not that'); END;";

type Columns = Vec<(String, Option<String>)>;
/// The columns and rows of a statement, or its result code and message.
type Observed = Result<(Columns, Vec<Vec<Value>>), (Option<i32>, String)>;

fn on_sqlite(connection: &Connection, sql: &str) -> Observed {
    let run = || {
        let mut statement = connection.prepare(sql)?;
        let columns = statement.columns().map(|it| (it.name().to_owned(), it.decl_type().map(str::to_owned)));
        let columns: Columns = columns.collect();
        let rows = statement.query_map((), |row| (0..columns.len()).map(|at| Ok(row.get_ref(at)?.into())).collect())?;
        let rows = rows.collect::<rusqlite::Result<_>>()?;
        Ok((columns, rows))
    };
    run().map_err(|error: rusqlite::Error| {
        let code = error.sqlite_extended_error_code().unwrap_or(ffi::SQLITE_ERROR);
        (Some(code), Error::from(error).to_string())
    })
}

/// Runs each line on a session of a follower and on SQLite.
pub(super) async fn compare_with_sqlite(lines: &str) {
    let cluster = Cluster::with_schema(2, SCHEMA).await;
    let (mut session, connection) = (cluster.db(2).session(), Connection::open_in_memory().unwrap());
    connection.execute_batch(&format!("PRAGMA foreign_keys = ON; {SCHEMA}")).unwrap();
    for sql in lines.lines().map(str::trim) {
        let observed: Observed = match session.execute(sql, ()).await {
            Ok(it) => Ok((it.columns.into_iter().map(|it| (it.name, it.declared_type)).collect(), it.rows)),
            Err(error) => Err((error.code(), error.to_string())),
        };
        assert_eq!(observed, on_sqlite(&connection, sql), "{sql}");
        assert_eq!(session.is_autocommit(), connection.is_autocommit(), "{sql}");
        assert_eq!(session.last_insert_rowid(), connection.last_insert_rowid(), "{sql}");
    }
    cluster.wait_same().await;
}

async fn value(session: &mut Session, sql: &str) -> Value {
    session.execute(sql, ()).await.unwrap().rows.remove(0).remove(0)
}

async fn run(session: &mut Session, script: &str) -> Result<(), SessionError> {
    session.execute_script(script, Vec::new()).await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn statements_outside_a_transaction_behave_as_in_sqlite() {
    compare_with_sqlite(
        "INSERT INTO t (a) VALUES ('one'), ('two')
         SELECT last_insert_rowid(), changes() + 1, total_changes() ORDER BY changes()
         INSERT INTO child VALUES (last_insert_rowid())
         WITH new(a) AS (VALUES ('three')) INSERT INTO t (a) SELECT a FROM new RETURNING id, at, upper(a)
         INSERT OR IGNORE INTO t (a) VALUES ('one')
         SELECT *, 1 FROM t, child
         INSERT INTO t (a) VALUES ('one')
         INSERT INTO t (id, a) VALUES (1, 'other')
         INSERT INTO t (id, a) VALUES ('x', 'other')
         INSERT INTO t (a) VALUES (NULL)
         INSERT INTO t (a) VALUES ('bad')
         INSERT INTO t (a) VALUES ('no')
         INSERT INTO child VALUES (77)
         SELECT * FROM missing
         COMMIT
         ROLLBACK
         RELEASE s
         PRAGMA foreign_keys = OFF
         PRAGMA foreign_keys
         DELETE FROM t
         INSERT INTO t (a) VALUES (NULL)
         SELECT * FROM child
         PRAGMA user_version = 3
         PRAGMA user_version
         PRAGMA query_only = ON
         DELETE FROM child",
    )
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn transactions_behave_as_in_sqlite() {
    compare_with_sqlite(
        "BEGIN
         BEGIN IMMEDIATE
         SELECT count(*) FROM t
         SAVEPOINT a
         INSERT INTO t (a) VALUES ('undone') RETURNING id, at
         ROLLBACK TO A
         INSERT INTO t (a) VALUES ('kept')
         INSERT INTO t (a) VALUES ('kept')
         RELEASE b
         INSERT INTO late VALUES (2)
         COMMIT
         INSERT INTO t (a) VALUES ('parent')
         END
         SAVEPOINT outer_one
         SAVEPOINT inner_one
         UPDATE t SET at = changes()
         RELEASE outer_one
         BEGIN EXCLUSIVE
         CREATE TABLE u (a DECIMAL)
         SELECT * FROM u
         DELETE FROM late
         INSERT OR ROLLBACK INTO t (a) VALUES ('kept')
         SELECT * FROM t, late
         INSERT INTO child VALUES (1)
         PRAGMA foreign_keys = OFF
         BEGIN
         CREATE TABLE new_t (id INTEGER PRIMARY KEY)
         INSERT INTO new_t SELECT id FROM t
         DROP TABLE t
         ALTER TABLE new_t RENAME TO t
         COMMIT
         SELECT * FROM child",
    )
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deferred_transaction_reads_one_snapshot_without_the_lock() {
    let cluster = Cluster::with_schema(1, SCHEMA).await;
    let db = cluster.db(1);
    let (mut session, count) = (db.session(), "SELECT count(*) FROM t");
    run(&mut session, "BEGIN; SELECT random(); SELECT count(*) FROM t").await.unwrap();
    db.execute("INSERT INTO child VALUES (NULL)", ()).await.unwrap();
    assert_eq!(value(&mut session, "SELECT count(*) FROM t, child").await, 0.into());
    db.inner.shared.readers.unpin_all();
    run(&mut session, "SELECT 1; INSERT INTO t (a) VALUES ('one'); COMMIT").await.unwrap();

    for loses_snapshot in [false, true] {
        run(&mut session, "BEGIN").await.unwrap();
        let before = value(&mut session, count).await;
        db.execute("INSERT INTO t (a) VALUES (random())", ()).await.unwrap();
        let slow =
            "WITH n(x) AS (SELECT 1 UNION ALL SELECT x + 1 FROM n LIMIT 5000) SELECT max(hex(zeroblob(x))) FROM n";
        run(&mut session, slow).await.unwrap();
        assert_eq!(value(&mut session, count).await, before);
        if loses_snapshot {
            db.inner.shared.readers.unpin_all();
        }
        let error = run(&mut session, if loses_snapshot { count } else { "DELETE FROM t" }).await.unwrap_err();
        assert_eq!(error.code(), Some(ffi::SQLITE_BUSY_SNAPSHOT), "{error}");
        assert!(run(&mut session, "DELETE FROM t").await.is_err() && !session.is_autocommit());
        run(&mut session, "ROLLBACK").await.unwrap();
    }
    assert_eq!(number(&db, count).await, 3);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_transaction_never_continues_in_autocommit() {
    let cluster = Cluster::with_schema(1, SCHEMA).await;
    let db = cluster.db(1);
    let mut session = db.session();
    session.set_timeouts(session.timeouts().idle(Duration::from_millis(1)));
    run(&mut session, "BEGIN IMMEDIATE").await.unwrap();
    // This waits until the idle transaction has lost the lock.
    db.execute("INSERT INTO t (a) VALUES ('other')", ()).await.unwrap();
    for sql in ["DELETE FROM t", "SELECT 1", "SAVEPOINT s", "DELETE FROM t", "COMMIT"] {
        assert!(!session.is_autocommit());
        let error = run(&mut session, sql).await.unwrap_err();
        assert!(matches!(error.error(), Error::RolledBack { .. }) && error.to_string().contains("idle"), "{error}");
    }
    run(&mut session, "ROLLBACK").await.unwrap();

    let mut dropped = db.session();
    run(&mut dropped, "BEGIN; DELETE FROM t").await.unwrap();
    drop(dropped);
    assert_eq!(db.execute("UPDATE t SET at = 1", ()).await.unwrap(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_batch_is_atomic_and_names_the_failed_statement() {
    let cluster = Cluster::with_schema(1, SCHEMA).await;
    let mut session = cluster.db(1).session();
    let insert = |a: &str| Statement::new("INSERT INTO t (a) VALUES (?)").bind(a);
    for (begin, end) in [("", ""), ("BEGIN", "COMMIT")] {
        run(&mut session, &format!("DELETE FROM t; {begin}")).await.unwrap();
        for (batch, index) in [(vec![insert("bad")], 0), (vec![insert("a"), Statement::new(""), insert("bad")], 2)] {
            let error = session.batch(batch).await.unwrap_err();
            assert_eq!((error.statement(), error.code()), (Some(index), Some(ffi::SQLITE_CONSTRAINT_CHECK)), "{error}");
        }
        let results = session.batch(vec![insert("a"), insert("b"), Statement::new("SELECT a FROM t")]).await.unwrap();
        let counts: Vec<_> = results.iter().map(|it| (it.rows_affected, it.last_insert_rowid, it.rows.len())).collect();
        assert_eq!(counts, [(1, 1, 0), (1, 2, 0), (0, 2, 2)]);
        assert_eq!(results[2].columns[0].declared_type.as_deref(), Some("TEXT"));
        assert!(session.batch(vec![Statement::new("COMMIT")]).await.is_err());
        assert!(session.batch(vec![Statement::new("DELETE FROM t; DELETE FROM t")]).await.is_err());

        let description = session.describe("UPDATE t SET a = :a WHERE id = ? RETURNING at").await.unwrap();
        assert_eq!(description.parameters, [Some(":a".to_owned()), None]);
        assert!(!description.is_read_only && description.columns[0].name == "at");
        session.set_row_limit(NonZeroUsize::new(1));
        assert_eq!(
            value(&mut session, "WITH n(x) AS (SELECT 1 UNION ALL SELECT x FROM n) SELECT x FROM n").await,
            1.into()
        );
        session.set_row_limit(None);
        session.set_result_limit(1_000);
        assert_eq!(run(&mut session, "SELECT zeroblob(2000)").await.unwrap_err().code(), Some(ffi::SQLITE_TOOBIG));
        run(&mut session, end).await.unwrap();
    }
    let error = session.batch(vec![Statement::new("INSERT INTO late VALUES (9)")]).await.unwrap_err();
    assert_eq!((error.statement(), error.code()), (None, Some(ffi::SQLITE_CONSTRAINT_FOREIGNKEY)), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_session_keeps_the_permissions_of_its_handle() {
    let cluster = Cluster::with_schema(1, SCHEMA).await;
    let permissions = SqlPermissions::default().read(["t".parse().unwrap()]);
    let mut session = cluster.db(1).internal().restricted(Permissions::new(&permissions, Vec::new())).session();
    for (begin, end) in [("", ""), ("BEGIN", "COMMIT"), ("BEGIN TRANSACTION READONLY", "COMMIT")] {
        run(&mut session, &format!("{begin}; SELECT * FROM t")).await.unwrap();
        session.batch(vec![Statement::new("SELECT * FROM t")]).await.unwrap();
        let error = run(&mut session, "SELECT * FROM child").await.unwrap_err();
        assert_matches!(error.error(), Error::Forbidden { .. }, "{error}");
        assert!(run(&mut session, "DELETE FROM t").await.is_err());
        run(&mut session, end).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn schema_changes_are_checked_when_they_commit() {
    let cluster = Cluster::with_schema(1, SCHEMA).await;
    let db = cluster.db(1);
    db.internal()
        .set_schema_check(Arc::new(|connection| connection.prepare("SELECT * FROM late").err().map(|_| "lost".into())));
    let mut session = db.session();
    for sql in ["DROP TABLE late", "BEGIN; DROP TABLE late; COMMIT"] {
        assert_eq!(run(&mut session, sql).await.unwrap_err().to_string(), "lost");
    }
    assert!(session.batch(vec![Statement::new("DROP TABLE late")]).await.is_err());
    // Drivers run sessions on other tasks.
    let rebuild = async move { run(&mut session, "BEGIN; DROP TABLE late; CREATE TABLE late (b); COMMIT").await };
    tokio::spawn(rebuild).await.unwrap().unwrap();
    db.session().describe("SELECT b FROM late").await.unwrap();
}
