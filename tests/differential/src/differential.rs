//! Checks that SQL gives the same results as on plain SQLite, except as the table in `doc/sql.md` says.
//!
//! `PROGRAMS` sets the number of random programs, and `TEST_SEED` the first seed, which may be `random`.
//!
//! sqlx's own driver cannot be linked with the workspace's SQLite, so CI replays a recording. To compare both drivers
//! directly, and with `RECORD=1` to record again:
//!
//! ```console
//! $ cargo build --manifest-path tests/differential/sqlx-reference/Cargo.toml
//! $ cargo test --workspace --test differential -- --ignored
//! ```
#![allow(clippy::unwrap_used)]

extern crate microcluster_sqlx as sqlx;

mod client;
mod comparison;
mod exceptions;
mod own_driver;
mod plain_sqlite;
mod pragmas;
mod programs;
mod through_hrana;
mod through_rusqlite;
mod through_session;
mod through_sqlx;

use std::time::Duration;

use microcluster::db::{Database, Verdict, WriteTimeouts};
use microcluster::testing::Cluster;
use microcluster_hrana::Hrana;
use serde_json::{Value, json};
use sqlx::ConnectOptions;
use sqlx::sqlite::{SqliteConnectOptions, SqliteConnection};

use client::Client;
use comparison::{OBJECTS, compare};
use programs::programs;

/// A call and its observation on each line, and an empty line after each program.
const RECORDING: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/sqlx-reference/recording.jsonl");

/// Long enough for an overloaded machine.
const TIMEOUT: Duration = Duration::from_mins(10);

#[tokio::test]
async fn a_session_on_a_follower_equals_sqlite() {
    let (_cluster, database) = start(2).await;
    for (name, program) in programs(0..4) {
        compare(&name, &program, database.session(), plain_sqlite::open()).await;
        let replicas = database.verify().await.unwrap();
        assert!(replicas.members.iter().all(|(_, _, verdict)| *verdict == Verdict::Same), "{name}: {replicas:?}");
        clear(&database).await;
    }
}

#[tokio::test]
async fn hrana_equals_sqlite() {
    let (cluster, database) = start(1).await;
    for (name, program) in programs(100..103) {
        let stream = through_hrana::Stream::new(cluster.member(0).client());
        compare(&name, &program, stream, plain_sqlite::open()).await;
        clear(&database).await;
    }
}

#[tokio::test]
async fn the_adapter_equals_rusqlite() {
    let (cluster, database) = start(1).await;
    for (name, program) in programs(300..303) {
        compare(&name, &program, through_rusqlite::open(&name, cluster.member(0).state()), plain_sqlite::open()).await;
        clear(&database).await;
    }
}

#[tokio::test]
#[ignore = "needs sqlx-reference"]
async fn sqlx_equals_its_own_driver() {
    let ((_cluster, database), mut recording) = (start(1).await, String::new());
    for (name, program) in programs(200..203) {
        let agreed = compare(&name, &program, connect(&database).await, own_driver::OwnDriver::start()).await;
        recording.extend(agreed.iter().map(|call| format!("{}\n", json!(call))).chain(["\n".to_owned()]));
        clear(&database).await;
    }
    if std::env::var_os("RECORD").is_some() {
        std::fs::write(RECORDING, recording).unwrap();
    }
}

#[tokio::test]
async fn sqlx_equals_the_recording() {
    let (_cluster, database) = start(1).await;
    for program in std::fs::read_to_string(RECORDING).unwrap().split_terminator("\n\n") {
        let mut connection = connect(&database).await;
        for line in program.lines() {
            let (call, expected): (String, Value) = serde_json::from_str(line).unwrap();
            assert_eq!(connection.call(&call).await, expected, "{call}");
        }
        clear(&database).await;
    }
}

#[tokio::test]
async fn each_pragma_has_its_listed_effect() {
    let (cluster, database) = start(1).await;
    pragmas::check(database.session()).await;
    pragmas::check(through_rusqlite::open("pragmas", cluster.member(0).state())).await;
    pragmas::check(through_hrana::Stream::new(cluster.member(0).client())).await;
}

#[tokio::test]
async fn each_listed_exception_exists() {
    let (_cluster, database) = start(1).await;
    assert!(exceptions::rows().map(|(topic, _)| topic).eq(exceptions::EXAMPLES.iter().map(|(topic, _)| *topic)));
    for ((topic, error), (_, program)) in exceptions::rows().zip(exceptions::EXAMPLES) {
        let (mut session, mut sqlite, mut last) = (database.session(), plain_sqlite::open(), Default::default());
        for line in exceptions::EXAMPLE_SCHEMA.iter().chain(*program) {
            last = (session.call(line).await, sqlite.call(line).await);
        }
        let (ours, theirs): (Value, Value) = last;
        assert_ne!(ours, theirs, "{topic}");
        assert!(error.is_none_or(|error| ours["error"].to_string().contains(error)), "{topic}: {ours}");
        drop(session);
        clear(&database).await;
    }
}

/// The comparison accepts this error anywhere, so this test checks that ordinary violations keep their codes.
#[tokio::test]
async fn fail_is_rejected_only_where_sqlite_keeps_changes() {
    let (_cluster, database) = start(1).await;
    let mut session = database.session();
    let schema = "CREATE TABLE t (a UNIQUE, b UNIQUE ON CONFLICT FAIL); CREATE TABLE log (a);
        CREATE TRIGGER guard BEFORE INSERT ON t BEGIN
            SELECT RAISE(FAIL, 'early') WHERE new.a = 'early';
            INSERT INTO log VALUES (1);
            SELECT RAISE(FAIL, 'late') WHERE new.a = 'late';
            SELECT RAISE(ABORT, 'abort') WHERE new.a = 'abort';
        END;
        INSERT INTO t VALUES (1, 1)";
    session.execute_script(schema, Vec::new()).await.unwrap();
    for begin in ["", "BEGIN"] {
        session.call(begin).await;
        for rows in [
            "('early', 2)",
            "('late', 2)",
            "('abort', 2)",
            "(1, 2)",
            "(2, 1)",
            "(2, 2), (1, 3)",
            "(2, 2), ('early', 3)",
        ] {
            let (mut sqlite, insert, log) =
                (plain_sqlite::open(), format!("INSERT INTO t VALUES {rows}"), "SELECT * FROM log");
            sqlite.execute_batch(&format!("{schema}; {begin}")).unwrap();
            let is_same = session.call(&insert).await == sqlite.call(&insert).await;
            assert_eq!(is_same, session.call(log).await == sqlite.call(log).await, "{begin} {rows}");
        }
    }
}

/// Starts a cluster, and returns the database of its last member.
async fn start(members: usize) -> (Cluster, Database) {
    let timeouts = WriteTimeouts::default().execution(TIMEOUT).idle(TIMEOUT).queue(TIMEOUT);
    let hrana = Hrana::new().stream_timeout(TIMEOUT);
    let cluster = Cluster::start(members, move |builder| builder.write_timeouts(timeouts).module(hrana.clone())).await;
    let database = cluster.member(members - 1).state().database().unwrap();
    (cluster, database)
}

async fn connect(database: &Database) -> SqliteConnection {
    SqliteConnectOptions::from(database.clone()).connect().await.unwrap()
}

async fn clear(database: &Database) {
    let mut session = database.session();
    let mut batch = "batch PRAGMA foreign_keys = OFF ;; PRAGMA user_version = 0".to_owned();
    for object in session.call(OBJECTS).await["rows"].as_array().unwrap() {
        batch += &format!(" ;; DROP {} IF EXISTS {}", object[0].as_str().unwrap(), object[1]);
    }
    assert_eq!(session.call(&batch).await["error"], Value::Null);
}
