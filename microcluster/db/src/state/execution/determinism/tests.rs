//! Tests time, randomness and time zones in writes, under the current and the older rules.
#![allow(clippy::unwrap_used, clippy::expect_used)]

use rusqlite::OpenFlags;
use rusqlite::types::Value;

use super::*;
use crate::state::execution::executor::time_zones::names_time_zone;

const RULES: [Rules; 2] = [Rules::SqliteCompatibility, Rules::WorkLimits];

fn connection(rules: Rules, time_ms: i64, seed: u64) -> (Connection, Arc<Environment>) {
    let connection = clock::open(":memory:".as_ref(), OpenFlags::default()).unwrap();
    let environment = Arc::new(Environment::default());
    install(&connection, &environment, &Arc::default()).unwrap();
    set_rules(&connection, &environment, rules).unwrap();
    environment.begin_request(time_ms, Seed::Predictable(seed), &[]);
    (connection, environment)
}

fn text(connection: &Connection, sql: &str) -> Option<String> {
    connection.query_row(&format!("SELECT CAST(({sql}) AS TEXT)"), [], |row| row.get(0)).unwrap()
}

#[test]
fn every_spelling_of_now_is_the_request_time() {
    for (sql, expected) in [
        ("CURRENT_TIMESTAMP", "2023-11-14 22:13:20"),
        ("CURRENT_DATE", "2023-11-14"),
        ("CURRENT_TIME", "22:13:20"),
        ("datetime('now')", "2023-11-14 22:13:20"),
        ("datetime()", "2023-11-14 22:13:20"),
        ("datetime('NOW', '+1 day')", "2023-11-15 22:13:20"),
        ("date('now', 'start of month')", "2023-11-01"),
        ("unixepoch('now')", "1700000000"),
        ("unixepoch('now', 'subsec')", "1700000000.123"),
        ("unixepoch('subsec')", "1700000000.123"),
        ("julianday()", "2460263.4259273494"),
        ("datetime(julianday(), 'subsec')", "2023-11-14 22:13:20.123"),
        ("strftime('%Y')", "2023"),
        ("timediff('2023-11-14 22:13:21.123', 'subsec')", "+0000-00-00 00:00:01.000"),
        ("timediff('subsecond', 'now')", "+0000-00-00 00:00:00.000"),
        ("strftime('%f', 'now')", "20.123"),
        ("date('2001-02-03')", "2001-02-03"),
        ("timediff('now', '2023-11-14 22:13:19.123')", "+0000-00-00 00:00:01.000"),
        ("date(CAST('now' AS BLOB))", "2023-11-14"),
        ("date(CAST(x'6e6f7700ff' AS TEXT))", "2023-11-14"),
        ("date('now' || char(0))", "2023-11-14"),
    ] {
        for rules in RULES {
            let (connection, _) = connection(rules, 1_700_000_000_123, 1);
            assert_eq!(text(&connection, sql).as_deref(), Some(expected), "{rules:?}: {sql}");
        }
    }
}

/// Members of earlier versions ask SQLite for these.
#[test]
fn a_time_since_1970_is_that_of_sqlite() {
    let (mut generator, end) =
        (crate::state::execution::replay::split_mix::SplitMix::new(7, 0), 253_402_300_800_000_u64);
    let random = std::iter::repeat_with(|| (generator.next() % end).cast_signed()).take(1_000);
    let (connection, environment) = connection(Rules::SqliteCompatibility, 0, 1);
    for time_ms in [0, 1, 999, 1_000, end.cast_signed() - 1, end.cast_signed(), -1].into_iter().chain(random) {
        environment.begin_request(time_ms, Seed::Predictable(1), &[]);
        for (short, long) in
            [("unixepoch()", "unixepoch('now')"), ("unixepoch('subsec')", "unixepoch('now', 'subsec')")]
        {
            let read =
                |call| connection.query_row(&format!("SELECT {call}"), (), |row| row.get::<_, Value>(0)).unwrap();
            assert_eq!(read(short), read(long), "{short} at {time_ms}");
        }
    }
}

#[test]
fn column_defaults_use_the_request_time() {
    for rules in RULES {
        let (connection, _) = connection(rules, 1_700_000_000_000, 7);
        connection
            .execute_batch(
                "CREATE TABLE t(a, at TEXT DEFAULT CURRENT_TIMESTAMP, d TEXT DEFAULT (date('now')),
                     r DEFAULT (random()));
                 INSERT INTO t(a) VALUES (1)",
            )
            .unwrap();
        assert_eq!(text(&connection, "SELECT at || ' ' || d FROM t").unwrap(), "2023-11-14 22:13:20 2023-11-14");
        assert_ne!(text(&connection, "SELECT r FROM t").unwrap(), "0");
    }
}

#[test]
fn the_same_seed_gives_the_same_numbers() {
    let sql = "random() || hex(randomblob(20))";
    let numbers = |time_ms, seed| text(&connection(Rules::WorkLimits, time_ms, seed).0, sql);
    assert_eq!(numbers(0, 42), numbers(5, 42));
    assert_ne!(numbers(0, 42), numbers(0, 43));
}

/// Members of all versions must compute the same values from a logged seed.
#[test]
fn the_generators_give_their_known_values() {
    let (connection, environment) = connection(Rules::SecureRandom, 0, 0);
    let values = |seed, streams: &[u64], index| {
        environment.begin_request(0, seed, streams);
        environment.begin_statement(index);
        text(&connection, "hex(randomblob(3)) || ' ' || random() || ' ' || hex(randomblob(9))").unwrap()
    };
    let zeros = Seed::Secret(crate::entry::RandomKey([0; 32]));
    // ChaCha20 with the stream as its nonce. Each call starts at a multiple of four bytes.
    assert_eq!(values(zeros, &[], 0), "76B8E0 -1915616159613455968 5386BD28BDD219B8A0");
    assert_eq!(values(zeros, &[], 1), "EF3FDF -4812711971382618682 3DD33B8009631634D2");
    assert_eq!(values(zeros, &[1], 0), values(zeros, &[], 1));
    assert_eq!(values(Seed::Predictable(42), &[], 1), "3D74C4 -1343776830546783667 2304B70B706D9EEA98");
}

#[test]
fn an_index_can_use_the_date_of_a_column_but_not_the_present_one() {
    let (connection, _) = connection(Rules::WorkLimits, 1_700_000_000_000, 1);
    connection
        .execute_batch(
            "CREATE TABLE t(at, month AS (strftime('%Y-%m', at)) STORED); CREATE INDEX i ON t(date(at)) WHERE at > date(0);
             INSERT INTO t VALUES ('2026-01-02 03:04:05')",
        )
        .unwrap();
    assert_eq!(text(&connection, "SELECT month FROM t WHERE date(at) = '2026-01-02'").unwrap(), "2026-01");
    for present in ["'now'", "'subsec'", "CAST('now' AS BLOB)"] {
        let error = connection.execute(&format!("INSERT INTO t VALUES ({present})"), ()).unwrap_err();
        assert!(error.to_string().contains("non-deterministic use of"), "{present}: {error}");
    }
    for index in ["date()", "julianday()", "CURRENT_DATE"] {
        let created = connection.execute_batch(&format!("CREATE INDEX j ON t({index}); DROP INDEX j"));
        created.expect_err(index);
    }
}

#[test]
fn the_use_of_a_time_zone_is_noticed() {
    let (connection, environment) = connection(Rules::WorkLimits, 1_700_000_000_000, 1);
    for (sql, expected) in [
        ("datetime('now', 'localtime')", true),
        ("datetime('2024-01-01', CAST('LocalTime' AS BLOB))", true),
        ("strftime('%H', '2024-01-01', 'utc')", true),
        ("datetime('now', 'utc')", false),
        ("date('2024-01-01') || 'localtime'", false),
    ] {
        environment.begin_statement(0);
        text(&connection, sql);
        assert_eq!(environment.is_zone_read(), expected, "{sql}");
    }
}

/// With statistics, SQLite looks at the time to choose an index.
#[test]
fn a_plan_that_depends_on_the_time_is_noticed() {
    let (connection, environment) = connection(Rules::WorkLimits, 1_700_000_000_000, 1);
    let schema = "CREATE TABLE t(at, b); CREATE INDEX i ON t(at); CREATE INDEX j ON t(b);
        INSERT INTO t SELECT value, value % 9 FROM json_each('[1,2,3,4,5,6,7,8,9,10]'); ANALYZE";
    connection.execute_batch(schema).unwrap();
    for (sql, expected) in [
        ("SELECT * FROM t WHERE at > datetime('now') AND b = 5", true),
        ("SELECT * FROM t WHERE at > datetime('2024-01-01') AND b = 5", false),
        ("INSERT INTO t(at) VALUES (datetime('now'))", false),
    ] {
        environment.begin_statement(0);
        drop(connection.prepare(sql).unwrap());
        assert_eq!(environment.is_time_read(), expected, "{sql}");
    }
}

#[test]
fn finds_time_zones_in_definitions() {
    for (sql, expected) in [
        ("CREATE TABLE t(at DEFAULT (datetime('now','localtime')))", true),
        ("create table t(at default (strftime('%H', \"now\", 'LocalTime')))", true),
        ("ALTER TABLE t ADD COLUMN at DEFAULT (date('now', 'utc'))", true),
        ("CREATE TRIGGER r AFTER INSERT ON t BEGIN UPDATE t SET at = time('now', 'localtime'); END", true),
        (
            "CREATE TABLE t(at DEFAULT (datetime('now')), zone DEFAULT 'utc', \
             date TEXT CHECK (zone IN ('utc', 'localtime')))",
            false,
        ),
        ("CREATE VIEW v AS SELECT datetime(at, 'localtime') FROM t", false),
        ("INSERT INTO t VALUES ('date(''now'', ''localtime'')')", false),
    ] {
        assert_eq!(names_time_zone(sql), expected, "{sql}");
    }
}

#[test]
fn older_clusters_reject_time_zones_in_the_function() {
    let (connection, _) = connection(Rules::SqliteCompatibility, 0, 0);
    let error = connection.query_row("SELECT datetime('now', 'localtime')", [], |_| Ok(())).unwrap_err();
    assert!(error.to_string().contains("time zones"), "{error}");
}
