//! What the differential tests do not cover: rusqlite's methods, finding the daemon, threads, and errors of the cluster.
#![allow(clippy::unwrap_used)]

use std::time::Duration;

use microcluster::db::WriteTimeouts;
use microcluster::testing::{Cluster, address_free};
use microcluster::{Builder, Daemon};
use microcluster_rusqlite::{Connection, ErrorCode, OpenFlags, cluster, ffi};

fn patient(daemon: Builder) -> Builder {
    let limit = Duration::from_secs(60);
    daemon.write_timeouts(WriteTimeouts::default().execution(limit).idle(limit).queue(limit))
}

fn count(connection: &Connection) -> i64 {
    connection.query_row("SELECT count(*) FROM t", (), |row| row.get(0)).unwrap()
}

/// Runs the same code with either crate, and returns what it has observed.
macro_rules! observations {
    ($rusqlite:ident) => {{
        use $rusqlite::{Connection, DropBehavior, OptionalExtension, Row, named_params, params, params_from_iter};
        let (mut db, mut seen) = (Connection::open_in_memory().unwrap(), Vec::new());
        let mut note = |it: &dyn std::fmt::Debug| seen.push(format!("{it:?}"));
        let first = |row: &Row<'_>| row.get::<_, i64>(0);
        note(&db.execute_batch("CREATE TABLE t (id INTEGER PRIMARY KEY, a UNIQUE, b); INSERT INTO t (a) VALUES (0)"));
        note(&db.execute("INSERT INTO t (a, b) VALUES (?, ?)", params!["one", vec![1_u8, 0]]));
        note(&db.execute("INSERT INTO t (a, b) VALUES (:a, :b)", named_params! {":b": 1.5, ":a": 2}));
        note(&db.execute("INSERT INTO t (a) VALUES (?2)", (0, 2)));
        note(&db.execute("INSERT INTO t (a) VALUES (:a)", named_params! {":b": 1}));
        note(&db.execute("INSERT INTO t (a) VALUES (?)", [1, 2]));
        note(&db.execute("INSERT INTO t (a) VALUES (3) RETURNING id", []));
        note(&db.execute("-- nothing", []));
        note(&(db.changes(), db.total_changes(), db.last_insert_rowid()));
        note(&db.query_row("SELECT a FROM t WHERE id = 2", [], first));
        note(&db.query_row("SELECT a FROM t WHERE id = 9", [], first).optional());
        note(
            &db.query_row("SELECT 300 AS \"i\"\"\", 1 AS i", [], |row| {
                Ok((row.get::<_, u8>(0), row.get::<_, u8>("I")))
            }),
        );
        note(&db.query_one("SELECT id FROM t", [], first));
        let many = format!("SELECT count(*) FROM t WHERE id IN (?{})", ", ?".repeat(2_499));
        note(&db.query_row(&many, params_from_iter(0..2_500), first));
        {
            let (mut outer, mut inner) =
                (db.prepare("SELECT * FROM t").unwrap(), db.prepare("SELECT * FROM t").unwrap());
            note(&(outer.column_names().collect::<Vec<_>>(), outer.column_index("B"), outer.column_name(3)));
            let mut rows = outer.query([]).unwrap();
            while let Some(row) = rows.next().unwrap() {
                note(&(row.get_ref("b"), inner.query_map([], first).unwrap().collect::<Vec<_>>()));
            }
            let mut insert = db.prepare_cached("INSERT OR IGNORE INTO t (a, b) VALUES (:a, :b)").unwrap();
            note(&insert.insert(named_params! {":a": 4, ":b": 7}));
            note(&insert.insert(named_params! {":a": 4}));
            note(&insert.raw_bind_parameter(":a", 5).and_then(|()| insert.raw_execute()));
        }
        let mut transaction = db.transaction().unwrap();
        for (value, behavior) in [(6, DropBehavior::Rollback), (7, DropBehavior::Commit)] {
            let mut savepoint = transaction.savepoint().unwrap();
            savepoint.set_drop_behavior(behavior);
            note(&savepoint.execute("INSERT INTO t (a) VALUES (?)", [value]));
            note(&savepoint.savepoint().and_then(|inner| inner.execute("DELETE FROM t", [])));
        }
        note(&transaction.pragma_update(None, "user_version", 3));
        note(&transaction.unchecked_transaction().map(drop));
        note(&transaction.commit());
        note(&db.transaction().and_then(|dropped| dropped.execute("DELETE FROM t", [])));
        note(&db.query_row("SELECT group_concat(a || ':' || quote(b)) FROM t", [], |row| row.get::<_, String>(0)));
        note(&db.pragma_query_value(Some("main"), "user_version", first));
        note(
            &db.pragma_update(None, "foreign_keys", false)
                .and_then(|()| db.pragma_query_value(None, "foreign_keys", first)),
        );
        let mut columns = Vec::new();
        db.pragma(None, "table_info", "t", |row| row.get::<_, String>("name").map(|name| columns.push(name))).unwrap();
        note(&(columns, db.table_exists(None, "T"), db.table_exists(None, "u"), db.is_autocommit()));
        seen
    }};
}

#[test]
fn the_methods_return_what_rusqlites_do() {
    let (ours, theirs) = (observations!(microcluster_rusqlite), observations!(rusqlite));
    ours.iter().zip(&theirs).for_each(|(ours, theirs)| assert_eq!(ours, theirs));
    assert_eq!(ours.len(), theirs.len());
}

#[test]
fn a_path_names_its_daemon_in_a_service_without_a_runtime() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("service.db");
    let daemon = Daemon::builder(dir.path().join("state")).schema(["CREATE TABLE t (a)"]);
    let daemon = cluster::start(&path, patient(daemon).auto_init(address_free().to_string())).unwrap();
    Connection::open(&path).unwrap().execute("INSERT INTO t VALUES (1)", ()).unwrap();

    let mut reader = Connection::open_with_flags(&path, OpenFlags::SQLITE_OPEN_READ_ONLY).unwrap();
    assert_eq!(count(&reader.transaction().unwrap()), 1);
    assert_eq!(reader.execute("DELETE FROM t", ()).unwrap_err().sqlite_error_code(), Some(ErrorCode::ReadOnly));
    assert!(!Connection::open(dir.path().join("other.db")).unwrap().table_exists(None, "t").unwrap());
    assert!(!path.exists());

    cluster::block_on(async move {
        daemon.shutdown().await;
        daemon.wait().await.unwrap();
    });
    let stopped = reader.query_row("SELECT 1", (), |_| Ok(())).unwrap_err();
    assert_eq!(stopped.sqlite_error_code(), Some(ErrorCode::CannotOpen), "{stopped}");
}

#[tokio::test]
async fn calls_complete_on_the_only_thread_of_the_daemons_runtime() {
    let dir = tempfile::tempdir().unwrap();
    let daemon = patient(Daemon::builder(dir.path())).schema(["CREATE TABLE t (a)"]);
    cluster::attach(dir.path(), daemon.lazy_database());
    let daemon = daemon.auto_init(address_free().to_string()).start_ready().await.unwrap();
    let mut connection = Connection::open(dir.path()).unwrap();
    let transaction = connection.transaction().unwrap();
    transaction.execute("INSERT INTO t VALUES (1)", ()).unwrap();
    transaction.commit().unwrap();
    connection.execute("INSERT INTO t VALUES (2)", ()).unwrap();
    // More calls than a task's budget allows without yielding.
    (0..200).for_each(|_| assert_eq!(count(&connection), 2));
    daemon.shutdown().await;
    daemon.wait().await.unwrap();
}

#[tokio::test]
async fn a_commit_with_an_unknown_outcome_is_not_busy() {
    let mut members = Cluster::start(3, |daemon| patient(daemon).schema(["CREATE TABLE t (a)"])).await;
    let leader = members.leader().await;
    cluster::attach("unknown.db", members.member(leader).state());
    let mut connection = Connection::open("unknown.db").unwrap();
    let transaction = connection.transaction().unwrap();
    transaction.execute("INSERT INTO t VALUES (1)", ()).unwrap();
    members.partition(&[leader]);
    let error = transaction.commit().unwrap_err();
    // A slow machine may notice the partition before it sends the commit.
    let expected = match error.to_string() {
        message if message.contains("not known") => ffi::SQLITE_IOERR_FSYNC,
        message if message.contains("no quorum") => ffi::SQLITE_CANTOPEN,
        _ => ffi::SQLITE_ABORT_ROLLBACK,
    };
    assert_eq!(error.sqlite_extended_error_code(), Some(expected), "{error}");
    assert!(connection.is_autocommit());
}
