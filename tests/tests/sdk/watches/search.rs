//! A property: on every member, watches and feeds report each difference between the tables before and after a write.
//!
//! Each round has a random schema and a few statements with parameters, so that most runs come from SQLite's cache.
//! Many of them violate a constraint.

use std::collections::BTreeMap;

use cluster_tests::Seed;
use futures_util::FutureExt;
use microcluster::changes::{FeedChange, Follower};
use microcluster::db::{Consistency, Database, Error, Statement};
use microcluster::testing::{Cluster, Member};
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use tokio::time::timeout;

use super::DEADLINE;

const ROUNDS: usize = 3;
const STEPS: usize = 150;
/// All have the columns `a` and `b`. Triggers and foreign keys only write to later tables, so they form no cycle.
const TABLES: [&str; 6] = ["t0", "t1", "t2", "t3", "texts", "indexed"];
/// The tables before this position are ordinary, and the others virtual.
const ORDINARY: usize = 4;
/// Statements and triggers prefer the first tables, so that they meet.
const SOURCES: [usize; 8] = [0, 0, 0, 0, 1, 1, 2, 3];
const IN_FEED: [&str; 2] = ["t1", "t3"];

/// The rows of each table, as sorted JSON objects.
type Contents = BTreeMap<&'static str, Vec<String>>;

#[tokio::test(flavor = "multi_thread")]
async fn watches_and_feeds_report_every_change_of_random_sql() {
    let mut random = Seed::new().random;
    let mut counts = Counts::default();
    for _ in 0..ROUNDS {
        round(&mut random, &mut counts).await;
    }
    let Counts { failures, changes, silences } = counts;
    let is_meaningful = failures > STEPS / 2 && changes > STEPS && silences > changes;
    assert!(is_meaningful, "{failures} failed writes, {changes} changed tables, {silences} watches that stayed silent");
}

#[derive(Default)]
struct Counts {
    failures: usize,
    changes: usize,
    silences: usize,
}

async fn round(random: &mut StdRng, counts: &mut Counts) {
    let mut history = vec![schema(random)];
    let schema = history[0].clone();
    let cluster = Cluster::start(2, move |builder| builder.schema([schema.clone()]).feed("some", IN_FEED)).await;
    let mut statements: Vec<String> = (0..5).map(|_| statement(random)).collect();
    let mut replicas = Vec::new();
    for member in cluster.members() {
        replicas.push(Replica::of(member).await);
    }
    let mut before = contents(&replicas[0].database).await;
    for _ in 0..STEPS {
        let watches = replicas.iter().map(|replica| TABLES.map(|table| replica.database.watch_rows([table])));
        let watches: Vec<_> = watches.collect();
        // The first statement is the next to run. It often repeats, for example after it has failed.
        if random.random_bool(0.4) {
            statements.shuffle(random);
        }
        let writer = &replicas.choose(random).unwrap().database;
        match write(writer, &statements, random, &mut history).await {
            Ok(()) => {}
            Err(Error::Constraint { .. } | Error::Sql { .. } | Error::Refused { .. }) => counts.failures += 1,
            Err(error) => panic!("{error} after {history:#?}"),
        }
        let after = contents(writer).await;
        for (index, (replica, watches)) in replicas.iter_mut().zip(watches).enumerate() {
            replica.follow_feed(&history).await;
            assert_eq!(replica.rows_of_feed(), IN_FEED.map(|table| after[table].clone()), "{history:#?}");
            for (table, mut watch) in TABLES.into_iter().zip(watches) {
                if before[table] == after[table] {
                    counts.silences += usize::from(watch.changed().now_or_never().is_none());
                    continue;
                }
                let notified = timeout(DEADLINE, watch.changed()).await;
                notified.unwrap_or_else(|_| panic!("member {index} misses a change of {table}: {history:#?}")).unwrap();
                counts.changes += 1;
            }
        }
        before = after;
    }
}

/// Sends a random write in a random form, and adds it to the history.
async fn write(
    database: &Database,
    statements: &[String],
    random: &mut StdRng,
    history: &mut Vec<String>,
) -> Result<(), Error> {
    let form = random.random_range(0..20);
    let mut call = |sql: &str| {
        // The statement cache ignores white space at the ends.
        let sql = format!("{sql}{}", ["", "", "", " "].choose(random).unwrap());
        (sql, [random.random_range(0..20_i64), random.random_range(0..12)])
    };
    let calls = [call(&statements[0]), call(&statements[1])];
    let [(sql, values), _] = calls.clone();
    history.push(format!("form {form} of {calls:?}"));
    match form {
        0..11 => database.execute(&sql, values).await.map(drop),
        11 => database.batch(calls.map(|(sql, [a, b])| Statement::new(sql).bind(a).bind(b)).into()).await.map(drop),
        // The transaction commits, even if a statement has failed.
        12 | 13 => {
            let count = move |tx: &microcluster::db::Transaction<'_>| {
                Ok(calls.iter().filter(|(sql, values)| tx.execute(sql, *values).is_ok()).count())
            };
            database.try_transaction(count).await.map(drop)
        }
        14 | 15 => {
            let [first, second] =
                calls.map(|(sql, [a, b])| sql.replace("?1", &a.to_string()).replace("?2", &b.to_string()));
            let undo = if form == 14 { "ROLLBACK TO s;" } else { "" };
            database.execute_batch(&format!("{first}; SAVEPOINT s; {second}; {undo} RELEASE s")).await
        }
        _ => {
            let definition = definition(random);
            *history.last_mut().unwrap() = definition.clone();
            match form {
                16 | 17 if !definition.contains("; CREATE") => database.execute(&definition, ()).await.map(drop),
                _ => database.execute_batch(&format!("{definition}; SELECT 1")).await,
            }
        }
    }
}

fn schema(random: &mut StdRng) -> String {
    let mut parts = Vec::new();
    for number in 0..ORDINARY {
        let key = match random.random_range(0..ORDINARY) {
            parent if parent < number => {
                let action = ["CASCADE", "SET NULL"].choose(random).unwrap();
                format!("REFERENCES t{parent} ON DELETE {action} ON UPDATE {action}")
            }
            _ => ["", "UNIQUE", "UNIQUE ON CONFLICT REPLACE"].choose(random).unwrap().to_string(),
        };
        let kinds = [("AUTOINCREMENT", ""), ("", "STRICT"), ("", "WITHOUT ROWID"), ("", "")];
        let (counter, options) = kinds.choose(random).unwrap();
        let columns = format!("a INTEGER PRIMARY KEY {counter}, b INTEGER CHECK (b < 8) {key}");
        parts.push(format!("CREATE TABLE t{number} ({columns}) {options}"));
    }
    parts.push("CREATE VIRTUAL TABLE texts USING fts5(a, b)".to_owned());
    parts.push("CREATE VIRTUAL TABLE indexed USING fts5(a, b, columnsize = 0)".to_owned());
    parts.push("CREATE VIEW front AS SELECT a, b FROM t0".to_owned());
    let target = TABLES.choose(random).unwrap();
    let redirect = format!("INSERT INTO {target} (a, b) VALUES (new.a, new.b)");
    parts.push(format!("CREATE TRIGGER redirect INSTEAD OF INSERT ON front BEGIN {redirect}; END"));
    parts.extend((0..2).map(|name| trigger(name, random)));
    parts.join(";\n")
}

fn trigger(name: usize, random: &mut StdRng) -> String {
    let source = *SOURCES.choose(random).unwrap();
    let target = TABLES[source + 1..].choose(random).unwrap();
    let events = [("INSERT", "new"), ("INSERT", "new"), ("INSERT", "new"), ("UPDATE", "new"), ("DELETE", "old")];
    let (event, row) = events.choose(random).unwrap();
    let body = match random.random_range(0..5) {
        0 => format!("DELETE FROM {target} WHERE a = {row}.a"),
        1 => format!("UPDATE {target} SET b = {row}.b WHERE a <> {row}.a; SELECT RAISE(IGNORE) WHERE {row}.b = 1"),
        _ => format!("REPLACE INTO {target} (a, b) VALUES ({row}.a, {row}.b)"),
    };
    // An AFTER trigger that ignores its row would also skip the feed's trigger.
    let time = if body.contains("RAISE") || random.random_bool(0.3) { "BEFORE" } else { "AFTER" };
    format!("CREATE TRIGGER g{name} {time} {event} ON t{source} BEGIN {body}; END")
}

fn definition(random: &mut StdRng) -> String {
    let number = random.random_range(0..3);
    match random.random_range(0..10) {
        0 => format!("DROP TRIGGER IF EXISTS g{number}"),
        1 => "CREATE UNIQUE INDEX i ON t2 (b)".to_owned(),
        2 => format!("ALTER TABLE t{} ADD COLUMN c{number}", 2 * (number % 2)),
        3 => "DROP TABLE texts; CREATE VIRTUAL TABLE texts USING fts5(a, b)".to_owned(),
        4 => trigger(number, random),
        _ => format!("DROP TRIGGER IF EXISTS g{number}; {}", trigger(number, random)),
    }
}

fn statement(random: &mut StdRng) -> String {
    let table = match random.random_bool(0.85) {
        true => TABLES[*SOURCES.choose(random).unwrap()],
        false => TABLES[random.random_range(ORDINARY..TABLES.len())],
    };
    let or = ["", "OR REPLACE", "OR REPLACE", "OR REPLACE", "OR IGNORE", "OR FAIL"].choose(random).unwrap();
    match random.random_range(0..9) {
        0..4 => format!("INSERT {or} INTO {table} (a, b) VALUES (?1, ?2)"),
        4 => format!("INSERT {or} INTO front VALUES (?1, ?2), (?2, ?1)"),
        5 => format!("INSERT INTO {table} (a, b) VALUES (?1, ?2) ON CONFLICT DO UPDATE SET b = excluded.b"),
        6 => format!("UPDATE {or} {table} SET {} = ?1 WHERE b <> ?2", ["a", "b"].choose(random).unwrap()),
        _ => format!("DELETE FROM {table} WHERE a BETWEEN ?1 AND ?2"),
    }
}

async fn contents(database: &Database) -> Contents {
    let selects = TABLES.map(|table| format!("SELECT '{table}', json_object('a', a, 'b', b) FROM {table}"));
    let sql = format!("{} ORDER BY 2", selects.join(" UNION ALL "));
    let rows: Vec<(String, String)> = database.query_as(Consistency::Linearizable, &sql, ()).await.unwrap();
    let of = |table| rows.iter().filter(|(name, _)| name == table).map(|(_, row)| row.clone()).collect();
    TABLES.into_iter().map(|table| (table, of(table))).collect()
}

/// One member, and the rows that a subscriber of its feed knows, by table and key.
struct Replica {
    database: Database,
    feed: Follower<FeedChange>,
    rows: BTreeMap<(String, String), String>,
}

impl Replica {
    async fn of(member: &Member) -> Replica {
        let database = member.state().database().unwrap();
        database.linearize().await.unwrap();
        Replica { database, feed: member.state().feed("some").await.unwrap(), rows: BTreeMap::new() }
    }

    async fn follow_feed(&mut self, history: &[String]) {
        let sql = "SELECT max(number) FROM feed_some";
        let last: Option<i64> = self.database.query_row_as(Consistency::Linearizable, sql, ()).await.unwrap();
        while Some(self.feed.number()) < last {
            let change = timeout(DEADLINE, self.feed.next()).await;
            let change = change.unwrap_or_else(|_| panic!("a feed misses a change: {history:#?}")).unwrap();
            let key = (change.table.clone(), change.key.get().to_owned());
            match &change.row {
                Some(row) => self.rows.insert(key, row.get().to_owned()),
                None => self.rows.remove(&key),
            };
        }
    }

    fn rows_of_feed(&self) -> [Vec<String>; 2] {
        IN_FEED.map(|table| {
            let rows = self.rows.iter().filter(|((name, _), _)| name == table);
            let mut rows: Vec<String> = rows.map(|(_, row)| row.clone()).collect();
            rows.sort();
            rows
        })
    }
}
