//! No SQL crashes a member or keeps it from starting: known cases, and random requests compared with plain SQLite.

mod grammar;

use std::assert_matches;

use rand::SeedableRng;
use rand::rngs::StdRng;
use rusqlite::Connection;
use rusqlite::config::DbConfig;

use super::seeds::seeds;
use crate::harness::Cluster;
use crate::sql::Script;
use crate::state::execution::determinism::{math, with_clock_in_checks};
use crate::state::open_read_only;
use crate::tests::virtual_time;
use crate::{Consistency, Database, Error, QueryResult, Statement, Value, Verdict};

const ROUNDS: usize = 4;
/// The requests of a round.
const REQUESTS: usize = 250;
/// The number of requests between two comparisons of the rows and checks of the file.
const REQUESTS_PER_CHECK: usize = 25;

async fn run(db: &Database, sql: &str) -> Result<Vec<QueryResult>, Error> {
    db.sql(sql, vec![], Consistency::Linearizable).await
}

/// These scripts could crash all members through an error at COMMIT, a corrupt schema or a panic.
#[test]
fn a_request_that_fails_on_every_member_changes_nothing() {
    virtual_time::run(async || {
        const INDEX: &str = "CREATE VIRTUAL TABLE docs USING fts5(body); INSERT INTO docs VALUES ('hello')";
        let mut cluster = Cluster::new(3).await;
        run(&cluster.db(1), "CREATE TABLE tag(id INTEGER PRIMARY KEY, name TEXT); INSERT INTO tag VALUES (1, 'one')")
            .await
            .unwrap();
        let failures = [
            (format!("{INDEX}; INSERT INTO tag VALUES (1, 'again')"), "UNIQUE constraint failed: tag.id"),
            (format!("{INDEX}; SELEC 1"), "near \"SELEC\": syntax error"),
            (format!("{INDEX}; INSERT INTO docs VALUES (1, 2)"), "docs has 1 columns but 2 values were supplied"),
            ("CREATE TABLE IF NOT EXISTS if (name TEXT)".to_owned(), "malformed database schema (if)"),
            ("CREATE VIEW IF NOT EXISTS if AS SELECT 1".to_owned(), "malformed database schema (if)"),
            ("CREATE INDEX IF NOT EXISTS if ON tag (name)".to_owned(), "malformed database schema (if)"),
        ];
        for (text, expected) in &failures {
            let error = run(&cluster.db(2), text).await.unwrap_err();
            assert!(error.to_string().contains(expected), "{text}: {error}");
        }
        for text in ["", " ", ";", "-- c", "/* c */", "\u{feff}"] {
            let error = cluster.db(2).batch(vec![Statement::new(text).bind(1)]).await.unwrap_err();
            assert!(error.to_string().contains("parameter"), "{text:?}: {error}");
        }
        // The first request of a connection that uses these functions runs again after a reset.
        let reported = run(&cluster.db(2), &format!("{INDEX}; SELECT last_insert_rowid(), changes()")).await.unwrap();
        let expected = vec![vec![Value::Integer(1), Value::Integer(1)]];
        assert_matches!(reported.last(), Some(QueryResult::Rows { rows, .. }) if *rows == expected, "{reported:?}");
        for member in 1..=3 {
            cluster.restart(member).await;
        }
        run(&cluster.db(3), "INSERT INTO tag VALUES (2, 'two')").await.unwrap();
        cluster.wait_same().await;
        let verification = cluster.db(1).verify().await.unwrap();
        assert!(verification.members.iter().all(|(_, _, verdict)| *verdict == Verdict::Same), "{verification:?}");
    });
}

/// By hand, for a million statements: `REQUESTS=350000 TEST_SEED=1 cargo test --workspace --lib random_requests`.
#[tokio::test]
#[ignore = "slow"]
async fn random_requests_have_the_outcome_that_sqlite_gives() {
    let requests = std::env::var("REQUESTS").map_or(REQUESTS, |count| count.parse().unwrap());
    for seed in seeds(ROUNDS) {
        println!("random trouble: run again with TEST_SEED={seed}");
        let mut rng = StdRng::seed_from_u64(seed);
        let (mut statements, mut done, mut left) = (0, 0, requests);
        while left > 0 {
            // Later statements meet too many objects to be of interest.
            let count = left.min(REQUESTS);
            let (sent, succeeded) = round(&mut rng, count, seed).await;
            statements += sent;
            done += succeeded;
            left -= count;
        }
        println!("{statements} statements in {requests} requests, {done} of them done");
        assert!(done * 20 > requests, "TEST_SEED={seed}: only {done} of {requests} requests were done");
    }
}

/// Sends requests to a single member. Returns the number of their statements, and how many requests have succeeded.
async fn round(rng: &mut StdRng, requests: usize, seed: u64) -> (usize, usize) {
    let mut cluster = Cluster::new(1).await;
    run(&cluster.db(1), "CREATE TABLE alive(id INTEGER PRIMARY KEY, n INTEGER); INSERT INTO alive VALUES (1, 0)")
        .await
        .unwrap();
    let mut alone = copy(&cluster);
    let (mut sent, mut done) = (0, 0);
    for number in 1..=requests {
        let statements = grammar::request(rng);
        sent += statements.len();
        let text = statements.join("; ");
        let what = format!("TEST_SEED={seed}, request {number}: {text}");
        let db = cluster.db(1);
        // They often share an entry of the log, where a request must not harm its neighbour.
        let (outcome, neighbour) = tokio::join!(run(&db, &text), run(&db, "UPDATE alive SET n = n + 1"));
        neighbour.unwrap_or_else(|error| panic!("{what}\nbeside it: {error}"));
        alone.execute("UPDATE alive SET n = n + 1", ()).unwrap();
        done += usize::from(outcome.is_ok());
        match outcome {
            // These change nothing: SQLite alone would carry them out.
            Err(Error::Refused { .. } | Error::TooManySteps { .. } | Error::TooLarge { .. }) => {}
            Ok(_) if grammar::is_own(&text) => alone = copy(&cluster),
            Err(Error::Sql { .. } | Error::Constraint { .. }) if grammar::is_own(&text) => {}
            Ok(results) => match run_alone(&alone, &text) {
                Ok(expected) => assert_eq!(rows(results), expected, "{what}"),
                Err(error) if is_allowed_here(&error) => alone = copy(&cluster),
                Err(error) => panic!("{what}\nSQLite alone: {error}"),
            },
            Err(error @ (Error::Sql { .. } | Error::Constraint { .. })) => {
                let expected = run_alone(&alone, &text);
                assert!(expected.is_err(), "{what}\nonly on the member: {error}");
            }
            Err(error) => panic!("{what}\n{error:?}"),
        }
        if number % REQUESTS_PER_CHECK == 0 {
            let integrity = run(&cluster.db(1), "PRAGMA integrity_check").await.unwrap();
            assert_eq!(rows(integrity), [[["Text(\"ok\")"]]], "{what}");
            assert_eq!(contents(&copy(&cluster)), contents(&alone), "{what}");
        }
    }
    cluster.restart(1).await;
    run(&cluster.db(1), "UPDATE alive SET n = n + 1").await.unwrap();
    // A running member keeps its files and threads, and a long search has thousands of rounds.
    cluster.kill(1).await;
    (sent, done)
}

/// The present state in memory, for a connection without rules of ours.
fn copy(cluster: &Cluster) -> Connection {
    let state = crate::state::state_file::current(&cluster.dir(1).join("state")).unwrap();
    let mut alone = Connection::open_in_memory().unwrap();
    rusqlite::backup::Backup::new(&open_read_only(&state).unwrap(), &mut alone).unwrap().step(-1).unwrap();
    alone.execute_batch("PRAGMA foreign_keys = ON").unwrap();
    alone.set_db_config(DbConfig::SQLITE_DBCONFIG_DQS_DDL, false).unwrap();
    alone.set_db_config(DbConfig::SQLITE_DBCONFIG_DEFENSIVE, true).unwrap();
    math::install(&alone).unwrap();
    alone
}

/// Runs all statements in one transaction, and returns the rows of those that have some.
fn run_alone(alone: &Connection, text: &str) -> rusqlite::Result<Vec<Vec<Vec<String>>>> {
    let run = || {
        let (mut script, mut results) = (Script::new(text), Vec::new());
        while let Some(mut statement) = script.next(alone)? {
            let count = statement.column_count();
            let mut cursor = statement.query(())?;
            let mut rows = Vec::new();
            while let Some(row) = cursor.next()? {
                let value = |index| Ok(format!("{:?}", Value::from(row.get_ref(index)?)));
                rows.push((0..count).map(value).collect::<rusqlite::Result<Vec<_>>>()?);
            }
            if count > 0 {
                results.push(rows);
            }
        }
        Ok(results)
    };
    alone.execute_batch("BEGIN")?;
    let ran = run().and_then(|results| alone.execute_batch("COMMIT").map(|()| results));
    if !alone.is_autocommit() {
        alone.execute_batch("ROLLBACK")?;
    }
    ran
}

fn rows(results: Vec<QueryResult>) -> Vec<Vec<Vec<String>>> {
    let text = |row: Vec<Value>| row.iter().map(|value| format!("{value:?}")).collect();
    let rows = results.into_iter().filter_map(|result| match result {
        QueryResult::Rows { rows, .. } => Some(rows.into_iter().map(text).collect()),
        QueryResult::Changed { .. } => None,
    });
    rows.collect()
}

/// Whether members take by design what SQLite rejects: rows that refer to rows that the text adds later and tables that
/// SQLite has made by itself, both as in dumps, and checks that compare with the present time.
fn is_allowed_here(error: &rusqlite::Error) -> bool {
    let message = error.to_string();
    [
        "FOREIGN KEY",
        "foreign key mismatch",
        "no such table: main.",
        "reserved for internal use",
        "in a CHECK constraint",
    ]
    .iter()
    .any(|part| message.contains(part))
}

/// The definitions and rows of all tables but those of the replication, and the planner's statistics of them.
fn contents(connection: &Connection) -> Vec<String> {
    let sql = "SELECT name, sql FROM sqlite_schema
               WHERE name NOT LIKE 'microcluster%' AND name NOT LIKE 'core%' AND name NOT LIKE 'sqlite_stat%'
               ORDER BY type, name";
    let mut objects = connection.prepare(sql).unwrap();
    let objects = objects.query_map((), |row| Ok((row.get(0)?, row.get(1)?))).unwrap();
    let mut contents = Vec::new();
    for object in objects {
        let (name, sql): (String, Option<String>) = object.unwrap();
        let Some(sql) = sql else { continue };
        if sql.to_uppercase().starts_with("CREATE TABLE") {
            let rows = run_alone(connection, &format!("SELECT * FROM \"{}\"", name.replace('"', "\"\""))).unwrap();
            contents.push(format!("{rows:?}"));
        }
        contents.push(with_clock_in_checks(&sql).into_owned());
    }
    contents
}
