//! A write fares alike in every kind of first run, although the queries of a transaction have more names.

use std::cell::Cell;

use rusqlite::Connection;
use rusqlite::functions::FunctionFlags;

use super::extensions::{module, tokenizer};
use crate::harness::{Cluster, number};
use crate::state::state_file;
use crate::support::internal_handle::AsInternal;
use crate::tests::virtual_time;
use crate::{Database, Error};

thread_local! {
    /// A registration is for the whole process, so this one acts only on the thread of its test.
    static IS_ACTIVE: Cell<bool> = const { Cell::new(false) };
    static DEFINITIONS: Cell<u32> = const { Cell::new(0) };
}

/// As after a restore, because no write could create most of this.
const SCHEMA: &str = "
    CREATE TABLE hosts(name, shout); INSERT INTO hosts(name) VALUES ('bb'), ('a'); CREATE TABLE report(name, sorted);
    CREATE VIEW sorted AS SELECT name FROM hosts ORDER BY name COLLATE shortest;
    CREATE VIEW loud AS SELECT shout(name) AS name FROM hosts; CREATE VIEW \"very \"\"loud\" AS SELECT * FROM loud;
    CREATE TRIGGER instead INSTEAD OF INSERT ON \"very \"\"loud\" BEGIN INSERT INTO report(name) VALUES (1); END;
    CREATE VIEW void AS SELECT a FROM no_rows; CREATE VIEW lazily AS SELECT max(name COLLATE on_demand) FROM hosts;
    CREATE TABLE watched(a);
    CREATE TRIGGER watch AFTER INSERT ON watched BEGIN INSERT INTO report(name) SELECT name FROM main.sorted; END;
    CREATE TABLE keyed(a COLLATE shortest UNIQUE); CREATE TABLE computed(a, b AS (shout(a)));
    CREATE TABLE parent(id INTEGER PRIMARY KEY); INSERT INTO parent VALUES (1);
    CREATE TABLE child(id REFERENCES parent ON DELETE CASCADE); CREATE INDEX by_shout ON child(shout(id));
    CREATE TABLE indexed(a, b); CREATE INDEX by_length ON indexed(a COLLATE shortest);
    INSERT INTO indexed(a) VALUES ('bb'), ('a');
    CREATE VIRTUAL TABLE words USING fts5(a); CREATE VIRTUAL TABLE tokens USING fts5(a, tokenize = for_reads)";
/// Also makes SQLite cache the columns of the views.
const QUERY: &str = "SELECT count(*) FROM sorted, \"very \"\"loud\", lazily WHERE NOT EXISTS (SELECT * FROM void)";

fn define(connection: &Connection) -> rusqlite::Result<()> {
    if !IS_ACTIVE.get() {
        return Ok(());
    }
    DEFINITIONS.set(DEFINITIONS.get() + 1);
    module(connection, c"no_rows");
    tokenizer(connection, c"for_reads", c"ascii");
    connection.collation_needed(|connection, name| connection.create_collation(name, str::cmp))?;
    connection.create_collation("shortest", |left, right| left.len().cmp(&right.len()))?;
    let flags = FunctionFlags::SQLITE_UTF8 | FunctionFlags::SQLITE_DETERMINISTIC;
    connection.create_scalar_function("shout", 1, flags, |call| Ok(call.get::<String>(0)?.to_uppercase()))
}

async fn cluster() -> Cluster {
    IS_ACTIVE.set(true);
    crate::register_functions(define).unwrap();
    let mut cluster = Cluster::new(1).await;
    cluster.kill(1).await;
    let file = Connection::open(state_file::current(&cluster.dir(1).join("state")).unwrap()).unwrap();
    define(&file).and_then(|()| file.execute_batch(SCHEMA)).unwrap();
    drop(file);
    cluster.forget_checksums(1);
    cluster.start(1).await;
    cluster.leader().await;
    cluster
}

/// Runs `sql` between queries and other writes. The transaction commits also if `sql` fails.
async fn in_closure(db: &Database, sql: &'static str) -> Result<u64, Error> {
    let ran = db.local_transaction(move |tx| {
        tx.execute("INSERT INTO words VALUES ('before')", ())?;
        tx.query_row(QUERY, (), |row| row.get::<_, i64>(0))?;
        let result = tx.execute(sql, ());
        tx.query_row(QUERY, (), |row| row.get::<_, i64>(0))?;
        tx.execute("INSERT INTO words VALUES ('after')", ()).map(|_| result)
    });
    ran.await.unwrap()
}

async fn interactively(db: &Database, sql: &'static str) -> Result<u64, Error> {
    let tx = db.begin().await.unwrap();
    let result = tx.execute(sql, ()).await;
    tx.commit().await.unwrap();
    result
}

#[test]
fn the_writes_of_transactions_have_the_names_of_the_applier() {
    virtual_time::run(async || {
        let cluster = cluster().await;
        let db = cluster.db(1);
        let failing = [
            ("INSERT INTO report(name) VALUES (shout('a'))", "shout"),
            ("INSERT INTO report(name) SELECT name FROM sorted", "shortest"),
            ("UPDATE OR IGNORE main.hosts SET name = 1 WHERE name IN loud", "shout"),
            ("INSERT INTO \"very \"\"loud\" VALUES (1)", "shout"),
            ("INSERT INTO report(name) SELECT a FROM void", "no_rows"),
            ("INSERT INTO report(name) SELECT * FROM lazily", "on_demand"),
            ("INSERT INTO watched VALUES (1)", "shortest"),
            ("INSERT INTO keyed VALUES ('a')", "shortest"),
            ("INSERT INTO computed VALUES ('a')", "shout"),
            ("DELETE FROM parent", "shout"),
            ("INSERT INTO tokens VALUES ('a')", "for_reads"),
            ("CREATE TABLE copy AS SELECT * FROM sorted", "shortest"),
            ("ALTER TABLE report RENAME COLUMN sorted TO other", "view"),
            ("REINDEX keyed", "shortest"),
        ];
        for (sql, cause) in failing {
            for result in [db.execute(sql, ()).await, in_closure(&db, sql).await, interactively(&db, sql).await] {
                let is_explained = result.as_ref().is_err_and(|error| error.to_string().contains(cause));
                assert!(is_explained, "{sql}: {result:?}");
            }
        }
        for sql in [
            "ALTER TABLE hosts ADD COLUMN zone",
            "CREATE VIEW quiet AS SELECT shout('a')",
            "INSERT INTO report(name) SELECT a FROM indexed",
            "DROP TABLE tokens",
        ] {
            in_closure(&db, sql).await.unwrap();
        }
        assert_eq!(number(&db, "SELECT count(*) FROM words WHERE words MATCH 'before OR after'").await, 2 * 18);

        // The index would give the client another order than the applier gets.
        let copy = "INSERT INTO report(name) SELECT a FROM indexed RETURNING name";
        let copied = db.local_transaction(move |tx| tx.query(copy, (), |row| row.get::<_, String>(0)));
        assert_eq!(copied.await.unwrap(), ["bb", "a"]);

        let through_new_objects = db.local_transaction(|tx| {
            tx.execute_batch("INSERT INTO hosts(name) VALUES ('c'); CREATE TEMP VIEW new AS SELECT name FROM sorted")?;
            tx.execute("INSERT INTO hosts(name) SELECT name FROM new", ())
        });
        let error = through_new_objects.await.unwrap_err().to_string();
        assert!(error.contains("declare_deterministic(\"shortest\")"), "{error}");
        assert!(!db.internal().divergence().is_known());

        // Columns that are named like a function or a view do not make a write slow.
        let unrelated = || {
            db.local_transaction(|tx| {
                tx.query_row(QUERY, (), |row| row.get::<_, i64>(0))?;
                tx.execute("INSERT INTO report(name, sorted) SELECT name, shout FROM hosts", ())
            })
        };
        unrelated().await.unwrap();
        let definitions = DEFINITIONS.get();
        unrelated().await.unwrap();
        assert_eq!(DEFINITIONS.get(), definitions);
    });
}
