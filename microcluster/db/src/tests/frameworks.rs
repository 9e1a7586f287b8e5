//! The SQL that frameworks and their migrations send.

use super::session::compare_with_sqlite;
use crate::harness::{Cluster, number, script};
use crate::support::internal_handle::AsInternal;
use crate::{Consistency, Database, Level, Permissions, QueryResult, Statement, Value};

const FAMILY: &str = "CREATE TABLE p (id INTEGER PRIMARY KEY, n CHECK (n > 0)); INSERT INTO p VALUES (1, 1);
    CREATE TABLE c (p REFERENCES p ON DELETE CASCADE); INSERT INTO c VALUES (1);";

/// The first value of the last result.
async fn last(db: &Database, sql: &str) -> Value {
    match db.sql(sql, vec![], Consistency::Linearizable).await.unwrap().pop() {
        Some(QueryResult::Rows { mut rows, .. }) => rows.remove(0).remove(0),
        other => panic!("{sql}: {other:?}"),
    }
}

async fn assert_fails(db: &Database, sql: &str, part: &str) {
    let error = script(db, sql).await.expect_err(sql);
    assert!(error.contains(part), "{sql}: {error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_has_savepoints() {
    let cluster = Cluster::with_schema(2, "CREATE TABLE t (a); CREATE VIRTUAL TABLE f USING fts5(a)").await;
    let db = cluster.db(2);
    let text = "BEGIN; SAVEPOINT request; INSERT INTO t VALUES (1); SAVEPOINT b; INSERT INTO f VALUES ('undone');
        CREATE TABLE undone (a); ROLLBACK TO b; INSERT INTO t VALUES (2); RELEASE REQUEST; SAVEPOINT open; COMMIT;
        SAVEPOINT c; DELETE FROM t; ROLLBACK TO c; RELEASE c; SELECT sum(a) + (SELECT count(*) FROM f) FROM t";
    assert_eq!(last(&db, text).await, 3.into());
    db.batch(["SAVEPOINT s", "DELETE FROM t", "ROLLBACK TO s", "RELEASE s"].map(Statement::new).to_vec())
        .await
        .unwrap();
    assert_fails(&db, "SAVEPOINT s; DELETE FROM t", "RELEASE").await;
    assert_fails(&db, "DELETE FROM t; RELEASE request", "no such savepoint").await;
    assert_fails(&db, "SAVEPOINT s; DELETE FROM t; RELEASE s; SELECT * FROM undone", "no such table").await;
    assert_eq!(number(&db, "SELECT count(*) FROM t").await, 2);
    cluster.wait_same().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn temporary_objects_end_with_their_request() {
    let mut cluster = Cluster::with_schema(2, FAMILY).await;
    let db = cluster.db(1);
    let batch = [
        "CREATE TEMP TABLE a (id INTEGER PRIMARY KEY, u UNIQUE)",
        "CREATE TABLE temp.b (a REFERENCES a)",
        "CREATE TEMP VIEW v AS SELECT max(id) + 1 AS id FROM p",
        "CREATE TEMP TRIGGER r AFTER INSERT ON p
         BEGIN INSERT INTO a VALUES (new.id, 1); INSERT INTO b VALUES (new.id); END",
        "INSERT INTO p SELECT id, 1 FROM v",
        "INSERT INTO c SELECT a FROM b",
    ];
    for _ in 0..2 {
        db.batch(batch.map(Statement::new).to_vec()).await.unwrap();
        db.local_transaction(move |tx| tx.execute_batch(&batch.join(";"))).await.unwrap();
        assert_fails(&db, &format!("{}; DELETE FROM missing", batch.join(";")), "missing").await;
        assert_fails(&db, "INSERT INTO a VALUES (9, 9)", "no such table").await;
        cluster.restart(2).await;
    }
    assert_eq!(number(&db, "SELECT count(*) FROM c").await, 5);
    db.execute("INSERT INTO c VALUES (9)", ()).await.unwrap_err();
    for (sql, part) in [
        ("CREATE TEMP TABLE p (a)", "permanent"),
        ("CREATE TEMP TABLE x (a); CREATE TABLE x (a)", "permanent"),
        ("CREATE TEMP TABLE x (a); ALTER TABLE x RENAME TO microcluster_x", "cluster"),
        ("CREATE TEMP TABLE x (id INTEGER PRIMARY KEY AUTOINCREMENT)", "AUTOINCREMENT"),
        ("CREATE VIRTUAL TABLE temp.x USING fts5(a)", "virtual"),
        ("CREATE TEMP TRIGGER r AFTER INSERT ON core_cluster_example BEGIN SELECT 1; END", "cluster"),
        ("CREATE TEMP TABLE x AS SELECT * FROM p, p a, p b, p c, p d, p e", "at random"),
    ] {
        assert_fails(&db, &format!("{sql}; DELETE FROM c"), part).await;
    }
    assert_fails(&db, "CREATE TEMP TABLE x (a)", "same one").await;

    let permissions = microcluster_client::SqlPermissions::default().schema(["my_*".parse().unwrap()]);
    let user = db.internal().restricted(Permissions::new(&permissions, Vec::new()));
    let text =
        "CREATE TEMP TABLE my_t (a); CREATE INDEX my_i ON my_t (a); INSERT INTO my_t VALUES (4); SELECT a FROM my_t";
    assert_eq!(last(&user, text).await, 4.into());
    assert_fails(&user, "CREATE TEMP TABLE my_t AS SELECT * FROM p; SELECT 1", "permission denied").await;
    assert_fails(&user, "CREATE VIEW temp.my_v AS SELECT 1; SELECT 1", "only temporary tables").await;
    assert_fails(&user, "PRAGMA ignore_check_constraints = ON; CREATE TABLE my_t (a)", "admins").await;
    cluster.wait_same().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn settings_have_an_effect_or_are_rejected() {
    let cluster = Cluster::with_schema(2, FAMILY).await;
    let db = cluster.db(2);
    assert_fails(&db, "PRAGMA foreign_keys=OFF", "no effect").await;
    db.execute("PRAGMA foreign_keys=OFF", ()).await.unwrap_err();
    script(&db, "PRAGMA ignore_check_constraints=ON; UPDATE p SET n = -1").await.unwrap();
    assert_fails(&db, "UPDATE p SET n = -2", "CHECK").await;
    for (sql, expected) in [
        ("PRAGMA read_uncommitted", 0.into()),
        ("PRAGMA query_only", 0.into()),
        ("PRAGMA trusted_schema=OFF; UPDATE p SET n = 1; PRAGMA read_uncommitted", 0.into()),
        ("PRAGMA foreign_keys=OFF; BEGIN; COMMIT; PRAGMA foreign_keys", 0.into()),
        ("UPDATE p SET n = 1; SELECT * FROM sqlite_master WHERE name = 'p'", "table".into()),
        ("UPDATE p SET n = 1; SELECT max(rootpage) FROM sqlite_master", Value::Null),
    ] {
        assert_eq!(last(&db, sql).await, expected, "{sql}");
    }
    script(&db, "").await.unwrap();
    assert_eq!(db.execute("-- nothing", ()).await.unwrap(), 0);
    assert_eq!(db.local_transaction(|tx| tx.execute("-- nothing", ())).await.unwrap(), 0);
    cluster.wait_same().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_new_orphans_fail_a_request() {
    let cluster = Cluster::with_schema(2, FAMILY).await;
    let db = cluster.db(2);
    let old = "INSERT INTO c VALUES (7); CREATE TABLE mismatch (n REFERENCES p (n))";
    script(&db, &format!("PRAGMA foreign_keys = unchecked; {old}")).await.unwrap();
    let rebuild = "CREATE TABLE new (x, parent TEXT REFERENCES p); INSERT INTO new SELECT 0, p FROM c ORDER BY p DESC;
        DROP TABLE c; ALTER TABLE new RENAME TO child";
    script(&db, &format!("PRAGMA foreign_keys = OFF; {rebuild}")).await.unwrap();
    for (sql, part) in [
        ("INSERT INTO child VALUES (0, 7)", "FOREIGN KEY"),
        ("UPDATE child SET parent = 8 WHERE parent = '7'", "FOREIGN KEY"),
        ("DELETE FROM child WHERE parent = '7'; DELETE FROM p", "FOREIGN KEY"),
        ("CREATE TABLE other (n REFERENCES p (n))", "mismatch"),
    ] {
        assert_fails(&db, &format!("PRAGMA foreign_keys = OFF; {sql}"), part).await;
    }
    script(&db, "INSERT INTO child VALUES (0, 2); INSERT INTO p VALUES (2, 2)").await.unwrap();
    cluster.wait_same().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_state_from_before_0_1_5_keeps_its_rules() {
    let cluster = Cluster::at_level(1, Level::SAVEPOINTS - 1).await;
    let db = cluster.db(1);
    script(&db, FAMILY).await.unwrap();
    for (sql, part) in [
        (
            "SAVEPOINT s; RELEASE s",
            "BEGIN, COMMIT, ROLLBACK and SAVEPOINT are not allowed: the statements of one request",
        ),
        ("CREATE TEMP TABLE x (a)", "temporary tables, triggers and views are not allowed"),
        ("SELECT * FROM sqlite_master", "rootpage cannot be read"),
        ("PRAGMA read_uncommitted", "not allowed"),
        ("PRAGMA ignore_check_constraints = ON", "not allowed"),
        ("PRAGMA foreign_keys = unchecked; INSERT INTO c VALUES (7)", "row 2 of table c refers with p"),
    ] {
        assert_fails(&db, &format!("UPDATE p SET n = 1; {sql}; UPDATE p SET n = 1"), part).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_session_runs_what_frameworks_send() {
    compare_with_sqlite(
        "PRAGMA read_uncommitted
         PRAGMA ignore_check_constraints = ON
         INSERT INTO t (a) VALUES ('bad')
         INSERT INTO child VALUES (1)
         PRAGMA foreign_keys = OFF
         BEGIN
         CREATE TEMP TABLE ids AS SELECT id FROM t
         DELETE FROM t WHERE id IN ids
         SELECT sqlite_version(), id FROM ids
         SELECT name, rootpage > 0 FROM sqlite_master WHERE name = 't'
         SELECT ncol FROM pragma_table_list WHERE name = 't'
         PRAGMA integrity_check
         EXPLAIN QUERY PLAN DELETE FROM late WHERE t = 1
         COMMIT
         PRAGMA foreign_key_check",
    )
    .await;
}

#[tokio::test]
async fn a_transaction_leaves_no_temporary_objects_on_its_connection() {
    let cluster = Cluster::with_schema(1, "CREATE TABLE t(a)").await;
    let db = cluster.db(1);
    for (columns, count) in [("a", 1), ("a, b", 2)] {
        let tx = db.begin().await.unwrap();
        assert!(tx.query("SELECT * FROM x", (), |_| Ok(())).await.is_err());
        let script = format!(
            "CREATE TEMP TABLE x({columns}); CREATE TEMP TRIGGER r AFTER INSERT ON t BEGIN INSERT INTO x(a) VALUES (1); END;
             INSERT INTO t VALUES (1)"
        );
        tx.execute_batch(&script).await.unwrap();
        assert_eq!(tx.query("SELECT * FROM x", (), |row| Ok(row.as_ref().column_count())).await.unwrap(), [count]);
        tx.commit().await.unwrap();
        assert_eq!(db.try_transaction(|tx| tx.execute("INSERT INTO t VALUES (1)", ())).await.unwrap(), 1);
    }
}
