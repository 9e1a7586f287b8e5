//! Tests what a feed's triggers record, on a plain SQLite database.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use proptest::prelude::*;
use rusqlite::{Connection, StatementStatus};

use super::schema_index::SchemaIndex;
use super::table::TableError;
use super::trigger_plan::{self, check_tables, end_others};
use super::triggers::Form;
use super::{Feed, Feeds};
use crate::db::Level;
use crate::fuzz::cases;

/// Tables of every kind, each with the columns `a`, `b` and `c`, which random statements write.
const TABLES: [&str; 13] = [
    "CREATE TABLE t (a INTEGER PRIMARY KEY, b, c)",
    "CREATE TABLE t (a TEXT PRIMARY KEY, b TEXT UNIQUE, c INTEGER) STRICT",
    "CREATE TABLE t (a, b UNIQUE, c, UNIQUE (b, c))",
    "CREATE TABLE t (a TEXT COLLATE NOCASE PRIMARY KEY, b, c UNIQUE) WITHOUT ROWID",
    "CREATE TABLE t (a NOT NULL, b NOT NULL, c, PRIMARY KEY (b, a))",
    "CREATE TABLE t (a ANY PRIMARY KEY, b REAL, c BLOB) STRICT, WITHOUT ROWID",
    "CREATE TABLE t (a INTEGER PRIMARY KEY, b, c, d AS (lower(b)) UNIQUE, e TEXT DEFAULT 'it''s' )",
    "CREATE TABLE t (a INTEGER PRIMARY KEY, b, c); CREATE UNIQUE INDEX i ON t (b, c COLLATE NOCASE) WHERE (c > 1 OR b = 'WHERE')",
    "CREATE TABLE t (a INTEGER PRIMARY KEY, b UNIQUE, c REFERENCES t (a) ON DELETE CASCADE ON UPDATE SET NULL)",
    "CREATE TABLE t (a INTEGER PRIMARY KEY, b, c, d AS (b || c) UNIQUE)",
    "CREATE TABLE t (a TEXT PRIMARY KEY NOT NULL, b, c); CREATE UNIQUE INDEX i ON t (b) WHERE \"C\" > 1",
    "CREATE TABLE t (a INTEGER PRIMARY KEY, b UNIQUE, c);
     CREATE TRIGGER before BEFORE UPDATE OF c ON t BEGIN UPDATE OR REPLACE t SET b = NEW.c WHERE a = NEW.a; END",
    // The application's own triggers write to the table while a statement does.
    "CREATE TABLE t (a TEXT PRIMARY KEY NOT NULL, b UNIQUE, c);
     CREATE TRIGGER before BEFORE INSERT ON t WHEN NEW.c = 1 BEGIN REPLACE INTO t (a, b) VALUES (NEW.b, 'x'); END;
     CREATE TRIGGER after AFTER INSERT ON t WHEN NEW.c = 2 BEGIN REPLACE INTO t (a, b) VALUES (NEW.b, 'y'); END",
];

fn plan(db: &Connection, feed: &str, tables: &[String], schema: u64) -> Result<Option<String>, String> {
    trigger_plan::plan(&SchemaIndex::read(db).unwrap(), feed, tables, schema, Form::Split)
}

fn followed(schema: &str) -> Connection {
    let db = Connection::open_in_memory().unwrap();
    db.execute_batch("PRAGMA foreign_keys = ON; PRAGMA recursive_triggers = OFF").unwrap();
    db.execute_batch(schema).unwrap();
    install(&db, 1);
    db
}

fn install(db: &Connection, schema: u64) -> bool {
    let text = plan(db, "f", &["t".into()], schema).unwrap();
    if let Some(text) = &text {
        db.execute_batch(&format!("BEGIN; {text}; COMMIT")).unwrap();
        assert_eq!(plan(db, "f", &["t".into()], schema).unwrap(), None, "once");
    }
    text.is_some()
}

/// The changes after a number, as `kind key row`.
fn changes(db: &Connection, after: i64) -> Vec<String> {
    let sql =
        "SELECT kind || ' ' || key || ifnull(' ' || row, '') FROM feed_f WHERE number > ?1 AND at > 0 ORDER BY number";
    db.prepare(sql).unwrap().query_map([after], |row| row.get(0)).unwrap().map(Result::unwrap).collect()
}

/// The rows of the table, as its changes would tell of them.
fn rows(db: &Connection) -> BTreeMap<String, String> {
    let copy = followed(&schema_of(db));
    copy.execute_batch("PRAGMA foreign_keys = OFF").unwrap();
    let mut all = db.prepare("SELECT rowid, * FROM t").or_else(|_| db.prepare("SELECT NULL, * FROM t")).unwrap();
    let mut rows = all.query([]).unwrap();
    while let Some(row) = rows.next().unwrap() {
        let values: Vec<rusqlite::types::Value> = (0..4).map(|at| row.get(at).unwrap()).collect();
        if values[0] == rusqlite::types::Value::Null {
            copy.execute("INSERT INTO t (a, b, c) VALUES (?1, ?2, ?3)", rusqlite::params_from_iter(&values[1..]))
                .unwrap();
        } else {
            copy.execute("INSERT INTO t (rowid, a, b, c) VALUES (?1, ?2, ?3, ?4)", rusqlite::params_from_iter(&values))
                .unwrap();
        }
    }
    replayed(&copy)
}

fn schema_of(db: &Connection) -> String {
    let sql = "SELECT group_concat(sql, ';') FROM sqlite_schema WHERE tbl_name = 't' AND type IN ('table', 'index')";
    db.query_row(sql, [], |row| row.get(0)).unwrap()
}

/// The rows as a follower knows them who has seen every change.
fn replayed(db: &Connection) -> BTreeMap<String, String> {
    let mut rows = BTreeMap::new();
    let sql = "SELECT kind, key, row FROM feed_f WHERE at > 0 ORDER BY number";
    let mut all = db.prepare(sql).unwrap();
    let all = all.query_map([], |row| Ok((row.get(0)?, row.get(1)?, row.get(2)?))).unwrap();
    for (kind, key, row) in all.map(Result::<(String, String, Option<String>), _>::unwrap) {
        match kind.as_str() {
            "put" => drop(rows.insert(key, row.unwrap())),
            _ => assert!(rows.remove(&key).is_some(), "{key} was not there"),
        }
    }
    rows
}

fn value() -> impl Strategy<Value = &'static str> {
    proptest::sample::select(vec![
        "1",
        "2",
        "3",
        "2.0",
        "'x'",
        "'X'",
        "'y'",
        "NULL",
        "x'00'",
        "'WHERE'",
        "9e999",
        "0.1 + 0.2",
    ])
}

fn statement() -> impl Strategy<Value = String> {
    let insert = proptest::sample::select(vec!["INSERT", "REPLACE", "REPLACE", "INSERT OR IGNORE", "INSERT OR FAIL"]);
    let update = proptest::sample::select(vec!["UPDATE", "UPDATE OR REPLACE", "UPDATE OR REPLACE", "UPDATE OR IGNORE"]);
    let column = || proptest::sample::select(vec!["a", "b", "c"]);
    prop_oneof![
        4 => (insert, value(), value(), value(), value(), value(), value())
            .prop_map(|(verb, a, b, c, d, e, f)| format!("{verb} INTO t (a, b, c) VALUES ({a}, {b}, {c}), ({d}, {e}, {f})")),
        1 => (1..4, value(), value())
            .prop_map(|(rowid, a, b)| format!("REPLACE INTO t (rowid, a, b) VALUES ({rowid}, {a}, {b})")),
        2 => (update, column(), value(), column(), value())
            .prop_map(|(verb, set, to, by, is)| format!("{verb} t SET {set} = {to} WHERE {by} IS {is}")),
        1 => (value(), value(), column(), value())
            .prop_map(|(a, b, set, to)| format!("INSERT INTO t (a, b) VALUES ({a}, {b}) ON CONFLICT DO UPDATE SET {set} = {to}")),
        1 => (column(), value()).prop_map(|(by, is)| format!("DELETE FROM t WHERE {by} = {is}")),
    ]
}

proptest! {
    #![proptest_config(cases(150))]

    /// Nothing lost, nothing that did not happen: whatever the statements do, the changes lead to the rows.
    #[test]
    fn the_changes_lead_to_the_rows(
        table in 0..TABLES.len(), statements in proptest::collection::vec(statement(), 1..20),
    ) {
        let db = followed(TABLES[table]);
        for statement in &statements {
            // Many of them break a constraint, and change nothing then or a part.
            let _ = db.execute(statement, []);
        }
        prop_assert_eq!(replayed(&db), rows(&db), "{} {:#?} {:#?}", TABLES[table], statements, changes(&db, 0));
    }
}

#[test]
fn values_are_those_of_the_api() {
    let db = followed("CREATE TABLE t (a INTEGER PRIMARY KEY, \"b'\"\"\", c REAL, d TEXT)");
    db.execute_batch(
        "INSERT INTO t VALUES (9223372036854775807, x'00ff', 0.1 + 0.2, '{\"x\": 1}'), (2, -9e999, 2, 'é' || char(0) || '\"')",
    )
    .unwrap();
    let expected = [
        r#"put 9223372036854775807 {"a":9223372036854775807,"b'\"":"x'00ff'","c":0.30000000000000004,"d":"{\"x\": 1}"}"#,
        r#"put 2 {"a":2,"b'\"":"-Inf","c":2.0,"d":"é\u0000\""}"#,
    ];
    assert_eq!(changes(&db, 0), expected);
}

#[test]
fn a_row_with_long_values_is_left_out_of_its_change() {
    let db = followed("CREATE TABLE t (a INTEGER PRIMARY KEY, b BLOB, c TEXT)");
    db.execute_batch("INSERT INTO t VALUES (1, zeroblob(1 << 20), NULL), (2, zeroblob(1 << 20), 'x')").unwrap();
    let [short, long] = &changes(&db, 0)[..] else { panic!("two changes") };
    assert!(short.starts_with(r#"put 1 {"a":1,"b":"x'0000"#) && short.len() > 2 << 20);
    assert_eq!(long, "put 2");
}

#[test]
fn a_changed_key_is_a_deletion_and_a_put() {
    let db = followed("CREATE TABLE t (a TEXT PRIMARY KEY COLLATE NOCASE, b)");
    db.execute_batch("INSERT INTO t VALUES ('h', 1); UPDATE t SET a = 'H'; REPLACE INTO t VALUES ('h', 2)").unwrap();
    let expected = [
        r#"put "h" {"a":"h","b":1}"#,
        r#"delete "h""#,
        r#"put "H" {"a":"H","b":1}"#,
        r#"delete "H""#,
        r#"put "h" {"a":"h","b":2}"#,
    ];
    assert_eq!(changes(&db, 0), expected);
}

#[test]
fn an_update_reports_the_rows_that_it_replaces() {
    for (schema, assignment, expected) in [
        ("(a TEXT PRIMARY KEY, b, c)", "oid = 1", r#""1""#),
        ("(a INTEGER PRIMARY KEY, b, c UNIQUE)", "C = 1", "1"),
        ("(a INTEGER PRIMARY KEY, b, c, d AS (b || c) UNIQUE)", "c = 1", "1"),
        ("(a INTEGER PRIMARY KEY, b, c); CREATE UNIQUE INDEX i ON t (b) WHERE [C] = 1", "c = 1", "1"),
    ] {
        let db = followed(&format!("CREATE TABLE t {schema}"));
        db.execute_batch("INSERT INTO t (a, b, c) VALUES (1, 'x', 1), (2, 'x', 2)").unwrap();
        db.execute_batch(&format!("UPDATE OR REPLACE t SET {assignment} WHERE c = 2")).unwrap();
        let [deletion, put] = &changes(&db, 2)[..] else { panic!("{schema}: {:?}", changes(&db, 2)) };
        assert!(*deletion == format!("delete {expected}") && put.starts_with("put "), "{schema}: {deletion}, {put}");
    }
}

#[test]
fn unique_keys_cost_little_unless_rows_can_be_replaced() {
    // The additional steps of an insert and an update, compared with a table without a feed.
    let steps = |schema: &str| {
        let (schema, plain) = (format!("CREATE TABLE t {schema}"), Connection::open_in_memory().unwrap());
        plain.execute_batch(&schema).unwrap();
        let fed = followed(&schema);
        let fill = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT 100)
                    INSERT INTO t SELECT i, i, i FROM n";
        [fill, "UPDATE t SET c = 0"].map(|sql| {
            let [fed, plain] = [&fed, &plain].map(|db| {
                let mut statement = db.prepare(sql).unwrap();
                assert_eq!(statement.execute([]).unwrap(), 100);
                statement.get_status(StatementStatus::VmStep)
            });
            fed - plain
        })
    };
    let [plain_insert, plain_update] = steps("(a INTEGER PRIMARY KEY, b TEXT, c)");
    for schema in [
        "(a TEXT PRIMARY KEY, b TEXT UNIQUE, c)",
        "(a TEXT PRIMARY KEY, b TEXT, c); CREATE UNIQUE INDEX i ON t (b) WHERE a > ''",
    ] {
        let [insert, update] = steps(schema);
        assert!(insert < plain_insert * 5 / 2, "{schema}: {insert} instead of {plain_insert} steps");
        assert!(update < plain_update * 3 / 2, "{schema}: {update} instead of {plain_update} steps");
    }
}

#[test]
fn an_upsert_leaves_no_note() {
    let db = followed("CREATE TABLE t (a INTEGER PRIMARY KEY, b UNIQUE, c)");
    db.execute_batch("INSERT INTO t (b) VALUES (1), (1) ON CONFLICT DO UPDATE SET c = 2").unwrap();
    assert_eq!(db.query_one("SELECT count(*) FROM \"feed_f:replaced\"", [], |row| row.get(0)), Ok(0));
}

#[test]
fn the_triggers_change_their_form_with_the_level_of_the_cluster() {
    let db = Connection::open_in_memory().unwrap();
    db.execute_batch("CREATE TABLE t (a TEXT PRIMARY KEY)").unwrap();
    let feeds = Feeds([("f".to_owned(), Feed::of(["t"]))].into());
    let plans = |internal| feeds.plans(&Level { internal, ..Level::default() })(&db).unwrap().unwrap().concat();
    let earlier = plans(Level::FLOOR);
    assert!(earlier.contains("form 1 */") && !earlier.contains("UPDATE OF") && !earlier.contains(":rekey"));
    db.execute_batch(&format!("{earlier}; INSERT INTO t VALUES ('a')")).unwrap();
    db.execute_batch(&format!("{}; UPDATE t SET a = 'b'", plans(Level::EXACT_GUARDS))).unwrap();
    assert_eq!(plans(Level::FLOOR) + &plans(Level::EXACT_GUARDS), "");
    assert_eq!(changes(&db, 0), [r#"put "a" {"a":"a"}"#, r#"delete "a""#, r#"put "b" {"a":"b"}"#]);
    let gaps = db.query_one("SELECT count(*) FROM feed_f WHERE number > 0 AND at IS NULL", [], |row| row.get(0));
    assert_eq!(gaps, Ok(0), "the history continues");
}

#[test]
fn triggers_are_made_again_for_other_columns() {
    let db = followed("CREATE TABLE t (a INTEGER PRIMARY KEY)");
    assert!(!install(&db, 1));
    db.execute_batch("ALTER TABLE t ADD COLUMN b DEFAULT 7").unwrap();
    assert!(install(&db, 2));
    db.execute_batch("INSERT INTO t (a) VALUES (1)").unwrap();
    assert_eq!(changes(&db, 0), [r#"put 1 {"a":1,"b":7}"#], "the history goes on");
    let older = plan(&db, "f", &["t".into()], 1).unwrap();
    assert_eq!(older, None, "a member of the release before leaves them alone");
}

#[test]
fn a_replaced_table_begins_a_new_history() {
    let db = followed("CREATE TABLE t (a INTEGER PRIMARY KEY); CREATE TABLE u (a)");
    db.execute_batch("INSERT INTO t VALUES (1); DROP TABLE t; CREATE TABLE t (a INTEGER PRIMARY KEY, b)").unwrap();
    assert!(install(&db, 2));
    db.execute_batch("INSERT INTO t VALUES (1, 2)").unwrap();
    let numbers = "SELECT group_concat(number || iif(at, '', ' without a time'), ', ') FROM feed_f";
    let numbers: String = db.query_row(numbers, [], |row| row.get(0)).unwrap();
    assert_eq!(numbers, "0 without a time, 1, 2 without a time, 3");
}

#[test]
fn a_table_leaves_a_feed_with_a_schema_update() {
    let db = followed("CREATE TABLE t (a); CREATE TABLE u (a)");
    let feed = ["t".into(), "u".into()];
    db.execute_batch(&plan(&db, "f", &feed, 1).unwrap().unwrap()).unwrap();
    assert_eq!(plan(&db, "f", &feed[..1], 1).unwrap(), None, "a member of the other release may still run");
    assert!(install(&db, 2));
    db.execute_batch("INSERT INTO u VALUES (1)").unwrap();
    assert_eq!(changes(&db, 0), [""; 0]);
}

#[test]
fn a_feed_ends_with_a_schema_update() {
    let db = followed("CREATE TABLE t (a)");
    db.execute_batch("CREATE TRIGGER \"feed_old:t:own\" AFTER INSERT ON t BEGIN SELECT 1; END").unwrap();
    assert_eq!(end_others(&db, &[], 1).unwrap(), None, "a member of the other release may still run");
    assert_eq!(end_others(&db, &["f"], 2).unwrap(), None, "the product still has it");
    db.execute_batch("INSERT INTO t VALUES (1)").unwrap();
    db.execute_batch(&end_others(&db, &["other"], 2).unwrap().unwrap()).unwrap();
    assert_eq!(end_others(&db, &["other"], 2).unwrap(), None, "once, and not the product's own trigger");
    db.execute_batch("INSERT INTO t VALUES (2)").unwrap();
    assert_eq!(changes(&db, 0).len(), 1, "its changes stay, and there are no new ones");
}

#[test]
fn a_plan_fails_after_a_change_of_the_schema() {
    let db = Connection::open_in_memory().unwrap();
    db.execute_batch("CREATE TABLE t (a)").unwrap();
    let text = plan(&db, "f", &["t".into()], 1).unwrap().unwrap();
    db.execute_batch("ALTER TABLE t ADD COLUMN b").unwrap();
    let error = db.execute_batch(&text).unwrap_err();
    assert!(error.to_string().contains("NOT NULL constraint failed: feed_f:replaced.table_name"), "{error}");
}

#[test]
fn what_a_feed_cannot_follow_is_rejected_by_name() {
    let db = Connection::open_in_memory().unwrap();
    let wide: Vec<String> = (0..501).map(|number| format!("c{number}")).collect();
    db.execute_batch(&format!(
        "CREATE VIEW v AS SELECT 1; CREATE VIRTUAL TABLE f USING fts5(a); CREATE TABLE wide ({});
         CREATE TABLE e (a); CREATE UNIQUE INDEX lower_a ON e (lower(a)); CREATE TABLE r (rowid, oid, _rowid_)",
        wide.join(", ")
    ))
    .unwrap();
    for (table, expected) in [
        ("none", TableError::Missing),
        ("v", TableError::NoTable { kind: "view".into() }),
        ("f", TableError::NoTable { kind: "virtual table".into() }),
        ("wide", TableError::Columns { count: 501 }),
        ("e", TableError::Expression { index: "lower_a".into() }),
        ("r", TableError::Rowid),
    ] {
        let error = plan(&db, "f", &[table.into()], 1).unwrap_err();
        assert_eq!(error, format!("the feed f cannot follow the table {table}: {expected}"));
    }
}

#[test]
fn checking_a_schema_is_linear_in_the_number_of_feeds() {
    let [few, many] = [10, 100].map(|count| {
        let mut db = Connection::open_in_memory().unwrap();
        let tables: Vec<_> = (0..count).map(|number| (format!("f{number}"), vec![format!("t{number}")])).collect();
        (0..count).for_each(|number| db.execute_batch(&format!("CREATE TABLE t{number} (a UNIQUE)")).unwrap());
        let feeds = Feeds(tables.iter().map(|(name, tables)| (name.clone(), Feed::of(tables))).collect());
        let level = Level { internal: Level::EXACT_GUARDS, ..Level::default() };
        db.execute_batch(&feeds.plans(&level)(&db).unwrap().unwrap().join(";")).unwrap();
        let steps = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&steps);
        let count_step = move || {
            counter.fetch_add(1, Ordering::Relaxed);
            false
        };
        db.progress_handler(1, Some(count_step)).unwrap();
        check_tables(&db, &tables).unwrap();
        assert_eq!(feeds.plans(&level)(&db).unwrap(), Ok(Vec::new()));
        steps.load(Ordering::Relaxed)
    });
    assert!(many < 11 * few, "{few} and {many} steps of SQLite's virtual machine");
}
