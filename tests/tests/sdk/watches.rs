//! Which writes wake a table watch.

mod dependencies;
mod search;

use futures_util::FutureExt;
use microcluster::db::{Consistency, Database, Watch};
use microcluster::testing::{Cluster, Member};
use microcluster_db::internal::AsInternal;
use tokio::time::timeout;

use super::member_jobs::DEADLINE;

const SCHEMA: &str = "
    CREATE TABLE marks (a);
    CREATE TABLE parents (id INTEGER PRIMARY KEY);
    CREATE TABLE t (id INTEGER PRIMARY KEY, parent REFERENCES parents ON DELETE CASCADE) WITHOUT ROWID;
    CREATE TABLE ignored (id);
    CREATE TRIGGER ignoring BEFORE INSERT ON ignored BEGIN
        INSERT INTO t (id) SELECT new.id WHERE new.id > 0; SELECT RAISE(IGNORE); END;
    CREATE VIEW v AS SELECT id FROM t;
    CREATE TRIGGER removing INSTEAD OF DELETE ON v BEGIN DELETE FROM t WHERE id = old.id; END;
    CREATE VIRTUAL TABLE texts USING fts5(body);
    INSERT INTO parents VALUES (1)";

#[tokio::test(flavor = "multi_thread")]
async fn only_a_changed_row_wakes_a_watch_of_rows() {
    let cluster = Cluster::start(2, |builder| builder.schema([SCHEMA]).feed("t", ["t"])).await;
    let database = cluster.member(0).state().database().unwrap();
    // Each statement returns no row and counts none if only its trigger writes.
    let writes = [
        ("UPDATE t SET parent = 1 WHERE id = 1 RETURNING id", false),
        ("INSERT INTO t VALUES (1, 1)", true),
        ("INSERT OR IGNORE INTO t VALUES (1, 1)", false),
        ("DELETE FROM parents WHERE id = 2", false),
        ("DELETE FROM parents WHERE id = 1", true),
        ("INSERT INTO parents VALUES (1)", false),
        ("INSERT INTO ignored VALUES (0)", false),
        ("INSERT INTO ignored VALUES (2)", true),
        ("DELETE FROM v WHERE id = 3", false),
        ("DELETE FROM v WHERE id = 2", true),
        ("REPLACE INTO t (id) VALUES (3)", true),
        ("DELETE FROM t", true),
        ("WITH none AS (SELECT 0) DELETE FROM t", false),
        ("INSERT INTO texts VALUES ('a')", true),
        ("DELETE FROM texts WHERE rowid > 0", true),
    ];
    // The second round of statements comes from SQLite's cache.
    for form in ["statement", "statement", "script", "closure"] {
        for (sql, changes_rows) in writes {
            let mut watches = Vec::new();
            for member in cluster.members() {
                let replica = settled(member).await;
                watches.push(replica.watch_rows(["T", "texts"]));
            }
            match form {
                "statement" => drop(database.execute(sql, ()).await.unwrap()),
                "script" => drop(database.sql(sql, vec![], Consistency::Linearizable).await.unwrap()),
                _ => drop(database.try_transaction(move |tx| tx.execute(sql, ())).await.unwrap()),
            }
            for (member, rows) in cluster.members().zip(&mut watches) {
                settled(member).await;
                assert_eq!(has_woken(rows), changes_rows, "{form} on {}: {sql}", member.name());
            }
        }
    }
    let mut watch = database.watch_rows(["t"]);
    database.execute("ALTER TABLE t ADD COLUMN note", ()).await.unwrap();
    timeout(DEADLINE, watch.changed()).await.expect("a schema change notifies").unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cached_statement_reports_its_tables_after_a_failed_run_and_a_new_trigger() {
    let schema = "
        CREATE TABLE marks (a); CREATE TABLE t (a CHECK (a > 0)); CREATE TABLE first (a); CREATE TABLE second (a);
        CREATE TABLE counted (id INTEGER PRIMARY KEY AUTOINCREMENT, a NOT NULL);
        CREATE VIRTUAL TABLE texts USING fts5(body);
        CREATE TRIGGER indexing AFTER INSERT ON t BEGIN INSERT INTO texts VALUES (new.a); END";
    let cluster = Cluster::start(1, move |builder| builder.schema([schema])).await;
    let member = cluster.member(0);
    let database = member.state().database().unwrap();
    let insert = "INSERT INTO t VALUES (?1)";
    let notifies = async |table: &str, sql: &str| {
        let mut watch = settled(member).await.watch_rows([table]);
        database.execute(sql, [100]).await.unwrap();
        timeout(DEADLINE, watch.changed()).await.unwrap_or_else(|_| panic!("{table} is not notified")).unwrap();
    };
    let copy_to = async |table: &str| {
        let trigger = format!("CREATE TRIGGER to_{table} AFTER INSERT ON t BEGIN INSERT INTO {table} VALUES (1); END");
        database.execute_batch(&format!("{trigger}; SELECT 1")).await.unwrap();
    };
    database.execute(insert, [0]).await.unwrap_err();
    notifies("t", insert).await;

    copy_to("first").await;
    database.execute(insert, [0]).await.unwrap_err();
    notifies("first", insert).await;

    // Both texts are the same statement in the cache.
    copy_to("second").await;
    notifies("second", &format!("{insert} ")).await;
    notifies("second", insert).await;

    // Another write would wake a watch too, so this compares indexes.
    let before = database.seen_index();
    database.execute("INSERT OR IGNORE INTO counted VALUES (100, NULL)", ()).await.unwrap();
    database.linearize().await.unwrap();
    assert!(database.internal().last_row_change(&["sqlite_sequence".to_owned()], before).await > before);
}

/// Returns once the member's watches know of all earlier writes.
async fn settled(member: &Member) -> Database {
    let database = member.state().database().unwrap();
    database.linearize().await.unwrap();
    let mut marks = database.watch_rows(["marks"]);
    database.execute("INSERT INTO marks VALUES (1)", ()).await.unwrap();
    database.linearize().await.unwrap();
    timeout(DEADLINE, marks.changed()).await.unwrap().unwrap();
    database
}

fn has_woken(watch: &mut Watch) -> bool {
    watch.changed().now_or_never().is_some()
}
