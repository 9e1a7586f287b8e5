//! The same statements through each interface of an embedded member, and on plain SQLite, at two sizes.
//!
//! The member is alone, so that the times show the cost of an interface and not that of replication.

use std::time::Instant;

use microcluster::db::{Consistency, Database, params, rusqlite};
use microcluster::testing::{Cluster, Member};
use microcluster_client::UserRequest;
use microcluster_sqlx::{self as sqlx, AssertSqlSafe, Connection as _};

use crate::median;

const TABLE: &str = "(id INTEGER PRIMARY KEY, sensor TEXT NOT NULL, value REAL, at TEXT DEFAULT CURRENT_TIMESTAMP)";
const INSERT: &str = "INSERT INTO readings (id, sensor, value) VALUES (?1, 'boiler-' || (?1 % 97), ?1 / 7.0)";
const UPDATE: &str = "UPDATE readings SET value = value + 1 WHERE id = ?1";
const SELECT: &str = "SELECT sensor FROM readings WHERE id = ?1";
const SIZES: [i64; 2] = [3_000, 30_000];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Job {
    /// These four are one transaction each.
    Inserts,
    Updates,
    Savepoints,
    Script,
    /// Point reads outside a transaction.
    Reads,
}

#[derive(Clone, Copy, Debug)]
enum Interface {
    Sqlite,
    Closure,
    Begin,
    Sqlx,
    /// On a thread without a runtime.
    Rusqlite,
    /// From `spawn_blocking`.
    RusqliteBlocking,
}

/// Runs a job with rusqlite's API, which the adapter has without a common trait.
macro_rules! run_blocking {
    ($connection:expr, $job:expr, $size:expr) => {{
        let mut connection = $connection;
        if $job == Job::Reads {
            let mut select = connection.prepare(SELECT).unwrap();
            (0..$size).for_each(|id| drop(select.query_row([id], |row| row.get::<_, String>(0)).unwrap()));
        } else {
            let mut tx = connection.transaction().unwrap();
            match $job {
                // In parts, because rusqlite copies the rest of a script for each statement.
                Job::Script => {
                    (0..$size / 100).for_each(|part| tx.execute_batch(&script(part * 100..(part + 1) * 100)).unwrap())
                }
                Job::Savepoints => (0..$size).for_each(|id| {
                    let savepoint = tx.savepoint().unwrap();
                    savepoint.prepare_cached(INSERT).unwrap().execute([id]).unwrap();
                    savepoint.commit().unwrap();
                }),
                job => (0..$size).for_each(|id| _ = tx.prepare_cached(job.sql()).unwrap().execute([id]).unwrap()),
            }
            tx.commit().unwrap();
        }
    }};
}

pub fn compare(rounds: u32) {
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let schema = [format!("CREATE TABLE readings {TABLE}; CREATE TABLE alarms {TABLE}")];
        let cluster = Cluster::start(1, move |it| it.schema(schema.clone()).feed("alarms", ["alarms"])).await;
        let (member, dir) = (cluster.member(0), tempfile::tempdir().unwrap());
        let file = dir.path().join("plain.db");
        let setup = format!("PRAGMA journal_mode = WAL; CREATE TABLE readings {TABLE}");
        rusqlite::Connection::open(&file).unwrap().execute_batch(&setup).unwrap();
        microcluster_rusqlite::cluster::attach("readings.db", member.state());
        println!("job         interface         µs each, of {SIZES:?}  growth  times SQLite's");
        for job in [Job::Inserts, Job::Updates, Job::Savepoints, Job::Script, Job::Reads] {
            use Interface::{Begin, Closure, Rusqlite, RusqliteBlocking, Sqlite, Sqlx};
            let interfaces = [Sqlite, Closure, Begin, Sqlx, Rusqlite, RusqliteBlocking];
            let mut times = interfaces.map(|_| [Vec::new(), Vec::new()]);
            for _ in 0..rounds {
                for (interface, times) in interfaces.into_iter().zip(&mut times) {
                    for (size, times) in SIZES.into_iter().zip(times) {
                        let run = time(member.state().database().unwrap(), file.clone(), interface, job, size);
                        times.push(tokio::spawn(run).await.unwrap());
                    }
                }
            }
            for (interface, [small, large]) in interfaces.iter().zip(&times) {
                let ratio = median(large.iter().zip(&times[0][1]).map(|(own, sqlite)| own / sqlite));
                let seconds = [small, large].map(|times| median(times.iter().copied()));
                print_row(&format!("{job:?}"), &format!("{interface:?}"), SIZES, seconds);
                println!("{ratio:>16.1}");
            }
        }
        for (name, sizes) in [("Feed", SIZES), ("Users", [800, 8_000])] {
            let mut seconds = [0.0; 2];
            for (size, seconds) in sizes.into_iter().zip(&mut seconds) {
                *seconds = if name == "Feed" { follow_feed(member, size, rounds).await } else { add_users(size).await };
            }
            print_row(name, "", sizes, seconds);
            println!();
        }
    });
}

fn print_row(job: &str, interface: &str, sizes: [i64; 2], seconds: [f64; 2]) {
    let [small, large] = [0, 1].map(|at| seconds[at] * 1e6 / sizes[at] as f64);
    print!("{job:<11} {interface:<17} {small:>12.1} {large:>12.1} {:>7.1}", seconds[1] / seconds[0]);
}

/// The seconds of one job, on a table that has only the rows which the job needs.
async fn time(database: Database, file: std::path::PathBuf, interface: Interface, job: Job, size: i64) -> f64 {
    let rows = if matches!(job, Job::Updates | Job::Reads) { size } else { 0 };
    let (reset, plain) =
        (format!("DELETE FROM readings; {}", fill("readings", rows)), rusqlite::Connection::open(file));
    let plain = plain.unwrap();
    plain.execute_batch(&reset).unwrap();
    database.execute_batch(&reset).await.unwrap();
    let adapter = move || run_blocking!(microcluster_rusqlite::Connection::open("readings.db").unwrap(), job, size);
    let started = Instant::now();
    match interface {
        Interface::Sqlite => tokio::task::spawn_blocking(move || run_blocking!(plain, job, size)).await.unwrap(),
        Interface::Closure => in_closure(&database, job, size).await,
        Interface::Begin => statement_by_statement(&database, job, size).await,
        Interface::Sqlx => through_sqlx(database, job, size).await,
        Interface::Rusqlite => {
            tokio::task::spawn_blocking(move || std::thread::spawn(adapter).join().unwrap()).await.unwrap();
        }
        Interface::RusqliteBlocking => tokio::task::spawn_blocking(adapter).await.unwrap(),
    }
    started.elapsed().as_secs_f64()
}

async fn in_closure(database: &Database, job: Job, size: i64) {
    let script = if job == Job::Script { script(0..size) } else { String::new() };
    let done = database.try_transaction(move |tx| match job {
        Job::Inserts | Job::Updates => (0..size).try_for_each(|id| tx.execute(job.sql(), [id]).map(drop)),
        Job::Savepoints => (0..size).try_for_each(|id| {
            let savepoint = tx.savepoint()?;
            savepoint.execute(INSERT, [id])?;
            savepoint.commit()
        }),
        Job::Script => tx.execute_batch(&script),
        Job::Reads => (0..size).try_for_each(|id| tx.query_row(SELECT, [id], |row| row.get::<_, String>(0)).map(drop)),
    });
    done.await.unwrap();
}

async fn statement_by_statement(database: &Database, job: Job, size: i64) {
    if job == Job::Reads {
        for id in 0..size {
            let read =
                database.query_row(Consistency::Linearizable, SELECT, params![id], |row| row.get::<_, String>(0));
            read.await.unwrap().unwrap();
        }
        return;
    }
    let tx = database.begin().await.unwrap();
    match job {
        Job::Script => tx.execute_batch(&script(0..size)).await.unwrap(),
        Job::Savepoints => {
            for id in 0..size {
                let savepoint = tx.savepoint().await.unwrap();
                savepoint.execute(INSERT, [id]).await.unwrap();
                savepoint.commit().await.unwrap();
            }
        }
        _ => {
            for id in 0..size {
                tx.execute(job.sql(), [id]).await.unwrap();
            }
        }
    }
    tx.commit().await.unwrap();
}

async fn through_sqlx(database: Database, job: Job, size: i64) {
    let mut connection = sqlx::cluster::pool(database).acquire().await.unwrap();
    if job == Job::Reads {
        for id in 0..size {
            sqlx::query_scalar::<_, String>(SELECT).bind(id).fetch_one(&mut *connection).await.unwrap();
        }
        return;
    }
    let mut tx = connection.begin().await.unwrap();
    match job {
        Job::Script => _ = sqlx::raw_sql(AssertSqlSafe(script(0..size))).execute(&mut *tx).await.unwrap(),
        Job::Savepoints => {
            for id in 0..size {
                let mut savepoint = tx.begin().await.unwrap();
                sqlx::query(INSERT).bind(id).execute(&mut *savepoint).await.unwrap();
                savepoint.commit().await.unwrap();
            }
        }
        _ => {
            for id in 0..size {
                sqlx::query(job.sql()).bind(id).execute(&mut *tx).await.unwrap();
            }
        }
    }
    tx.commit().await.unwrap();
}

/// The median seconds from one write of `size` rows until a subscriber has them all.
async fn follow_feed(member: &Member, size: i64, rounds: u32) -> f64 {
    let (database, mut times) = (member.state().database().unwrap(), Vec::new());
    let mut changes = member.state().feed("alarms").await.unwrap();
    for _ in 0..rounds {
        for (sql, is_timed) in [(fill("alarms", size), true), ("DELETE FROM alarms".to_owned(), false)] {
            let started = Instant::now();
            database.execute(&sql, ()).await.unwrap();
            for _ in 0..size {
                changes.next().await.unwrap();
            }
            times.extend(is_timed.then(|| started.elapsed().as_secs_f64()));
        }
    }
    median(times)
}

/// The seconds for adding users to a new cluster, one after the other.
async fn add_users(count: i64) -> f64 {
    let cluster = Cluster::start(1, |it| it).await;
    let (client, started) = (cluster.member(0).client(), Instant::now());
    for number in 0..count {
        client.add_user(&UserRequest::token(format!("meter-{number}").parse().unwrap())).await.unwrap();
    }
    started.elapsed().as_secs_f64()
}

impl Job {
    fn sql(self) -> &'static str {
        if self == Job::Updates { UPDATE } else { INSERT }
    }
}

/// As in a dump, each statement has its own text.
fn script(ids: std::ops::Range<i64>) -> String {
    ids.map(|id| format!("INSERT INTO readings (id, sensor, value) VALUES ({id}, 'pump-{id}', {id}.5);\n")).collect()
}

fn fill(table: &str, rows: i64) -> String {
    format!(
        "WITH RECURSIVE n(i) AS (SELECT 0 UNION ALL SELECT i + 1 FROM n LIMIT {rows}) \
         INSERT INTO {table} (id, sensor, value) SELECT i, 'valve-' || i, i FROM n"
    )
}
