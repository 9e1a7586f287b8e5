//! What the differential tests do not cover: rusqlite's methods, finding the daemon, threads, and errors of the
//! cluster.
#![allow(clippy::unwrap_used)]

use std::sync::Barrier;
use std::time::Duration;

use microcluster::db::{ChildRows, WriteTimeouts};
use microcluster::testing::{Cluster, address_free};
use microcluster::{Builder, Daemon, SchemaUpdate};
use microcluster_rusqlite::{Connection, ErrorCode, OpenFlags, cluster, ffi};

fn patient(daemon: Builder) -> Builder {
    let limit = Duration::from_mins(1);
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
        note(&db.execute_batch("VACUUM"));
        for change in ["", "ALTER TABLE t DROP COLUMN b"] {
            db.execute_batch(change).unwrap();
            db.prepare_cached("SELECT * FROM t").unwrap().exists([]).unwrap();
            note(&db.prepare_cached("SELECT * FROM t").unwrap().column_names().collect::<Vec<_>>());
        }
        db.pragma_update(None, "query_only", true).unwrap();
        note(&db.transaction().and_then(|reader| reader.query_row("SELECT count(*) FROM t", [], first)));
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
    let by_uri = Connection::open(format!("file://{}/%73ervice.db?mode=ro", dir.path().display())).unwrap();
    assert_eq!(count(&by_uri), 1);
    by_uri.execute("DELETE FROM t", ()).unwrap_err();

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

const FAMILY: &str = "CREATE TABLE p (id INTEGER PRIMARY KEY, price); INSERT INTO p VALUES (1, 1);
    CREATE TABLE t (p REFERENCES p ON DELETE CASCADE); INSERT INTO t VALUES (1)";
const REBUILD: &str = "PRAGMA foreign_keys = ON; CREATE TABLE new (id INTEGER PRIMARY KEY, price NOT NULL);
    INSERT INTO new SELECT * FROM p; DROP TABLE p; ALTER TABLE new RENAME TO p";

/// Reads the version before its transaction, as migration libraries do.
fn to_latest(connection: &mut Connection, scripts: &[&str]) -> rusqlite::Result<()> {
    let version: u8 = connection.pragma_query_one(None, "user_version")?;
    // Without the lock, the other members would read the same version meanwhile.
    std::thread::sleep(Duration::from_millis(100));
    let transaction = connection.transaction()?;
    scripts[version.into()..].iter().try_for_each(|script| transaction.execute_batch(script))?;
    transaction.pragma_update(None, "user_version", u8::try_from(scripts.len()).unwrap())?;
    transaction.commit()
}

#[tokio::test(flavor = "multi_thread")]
async fn members_that_start_together_migrate_once() {
    let (members, together) = (Cluster::start(3, |daemon| daemon.schema([FAMILY])).await, &Barrier::new(3));
    std::thread::scope(|scope| {
        for (index, member) in members.members().enumerate() {
            let path = format!("together-{index}.db");
            cluster::attach(&path, member.state());
            let mut connection = Connection::open(path).unwrap();
            connection.pragma_update(None, "foreign_keys", false).unwrap();
            scope.spawn(move || {
                together.wait();
                let scripts = ["UPDATE p SET price = price * 100", REBUILD];
                cluster::migrate(&mut connection, |connection| to_latest(connection, &scripts)).unwrap();
                assert_eq!(connection.query_row("SELECT price FROM p", (), |row| row.get(0)), Ok(100));
                assert_eq!((count(&connection), connection.pragma_query_one(None, "foreign_keys")), (1, Ok(false)));
            });
        }
    });
}

#[test]
fn a_migration_has_its_own_transactions_and_commits_as_a_whole() {
    let mut connection = Connection::open_in_memory().unwrap();
    connection.execute_batch(FAMILY).unwrap();
    for (script, is_ok) in [
        (&*format!("PRAGMA foreign_keys = OFF; BEGIN; {REBUILD}; COMMIT; PRAGMA foreign_keys = ON"), true),
        ("BEGIN; DELETE FROM t; SAVEPOINT s; ROLLBACK", true),
        ("SAVEPOINT s; DELETE FROM t; ROLLBACK TO s; RELEASE s; VACUUM", true),
        ("BEGIN; PRAGMA foreign_keys = OFF; COMMIT; INSERT INTO t VALUES (9)", false),
        ("BEGIN; DELETE FROM t; COMMIT; DELETE FROM missing", false),
        ("BEGIN; DELETE FROM t", false),
        ("DELETE FROM t; COMMIT", false),
    ] {
        let result = cluster::migrate(&mut connection, |connection| connection.execute_batch(script));
        assert_eq!(
            (result.is_ok(), count(&connection), connection.is_autocommit()),
            (is_ok, 1, true),
            "{script}: {result:?}"
        );
    }
    let unlocked = cluster::migrate(&mut connection, |connection| {
        connection.execute("INSERT OR ROLLBACK INTO p VALUES (1, 1)", ()).unwrap_err();
        connection.execute("DELETE FROM t", ())
    });
    assert_eq!((unlocked.unwrap_err().sqlite_error_code(), count(&connection)), (Some(ErrorCode::OperationAborted), 1));
}

#[test]
fn an_existing_file_loses_no_rows() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("old.db");
    Connection::open_with_flags(&path, OpenFlags::SQLITE_OPEN_READ_WRITE).unwrap_err();
    rusqlite::Connection::open(&path).unwrap().execute_batch(FAMILY).unwrap();
    assert!(Connection::open(&path).unwrap_err().to_string().contains("Builder::import"));

    let start = |rows| {
        let schema = [FAMILY.into(), SchemaUpdate::sql(REBUILD).child_rows(rows)];
        let daemon = Daemon::builder(dir.path().join("state")).schema(schema).import(&path, 1);
        cluster::start(&path, daemon.auto_init(address_free().to_string()))
    };
    let error = format!("{:?}", start(ChildRows::default()).unwrap_err());
    assert!(error.contains("DROP TABLE p would delete or change rows of t"), "{error}");
    let daemon = start(ChildRows::Keep).unwrap();
    assert_eq!(count(&Connection::open(&path).unwrap()), 1);
    cluster::block_on(async move {
        daemon.shutdown().await;
        daemon.wait().await.unwrap();
    });
}

#[test]
fn execute_accepts_ignored_pragmas() {
    let db = Connection::open_in_memory().unwrap();
    for pragma in ["mmap_size = 4096", "busy_timeout = 10", "wal_checkpoint(TRUNCATE)"] {
        assert_eq!(db.execute(&format!("PRAGMA {pragma}"), []), Ok(0), "{pragma}");
    }
    for sql in ["PRAGMA user_version", "SELECT optimize FROM (SELECT 1 AS optimize)"] {
        assert_eq!(db.execute(sql, []), Err(microcluster_rusqlite::Error::ExecuteReturnedResults), "{sql}");
    }
}
