//! A statement passes its trial if, and as far as the rule knows only if, no predecessor has affected it.

use std::assert_matches;

use rand::random_range;
use rand::seq::IndexedRandom;
use rusqlite::Connection;

use super::grouped::queue;
use super::seeds::seeds;
use super::virtual_time;
use crate::harness::{Cluster, script};
use crate::support::fuzz::scaled;
use crate::{AsyncTransaction, Database, Error, Value};

const COLUMNS: &str = "id INTEGER PRIMARY KEY, u UNIQUE, g, v";
/// Only writes to `t` have no effects that the update hook misses, or that reach other rows.
const TABLES: [&str; 6] = ["t", "replacing", "keyed", "triggering", "tree", "parent"];

fn schema() -> String {
    format!(
        "CREATE TABLE t({COLUMNS}); CREATE TABLE triggering({COLUMNS}); CREATE TABLE keyed({COLUMNS}) WITHOUT ROWID;
         CREATE TABLE replacing(id INTEGER PRIMARY KEY, u UNIQUE ON CONFLICT REPLACE, g, v);
         CREATE TABLE tree(id INTEGER PRIMARY KEY, u UNIQUE, g REFERENCES tree ON DELETE CASCADE, v);
         CREATE TABLE parent({COLUMNS}); CREATE TABLE child(id INTEGER PRIMARY KEY REFERENCES parent ON DELETE CASCADE);
         CREATE TRIGGER copy AFTER UPDATE ON triggering BEGIN UPDATE t SET v = new.v WHERE id = new.id; END;
         CREATE VIEW joined AS SELECT 1 AS one FROM t JOIN keyed USING (v);"
    )
}

fn rows() -> String {
    let values: Vec<String> = (0..8).map(|id| format!("({id}, {id}, {}, {})", id / 2, id % 3)).collect();
    let fill = |table| format!("DELETE FROM {table}; INSERT INTO {table} VALUES {};", values.join(", "));
    TABLES.map(fill).concat() + "INSERT INTO child SELECT id FROM parent"
}

/// A random statement on `table`, or now and then on another one.
fn statement(table: &str, may_read: bool) -> String {
    let table = if rand::random_ratio(1, 6) { *TABLES.choose(&mut rand::rng()).unwrap() } else { table };
    let [id, other, small] = [12, 12, 4].map(|end| random_range(0..end));
    let pick = |texts: &[String]| texts.choose(&mut rand::rng()).unwrap().clone();
    let condition = pick(&[
        format!("id = {id}"),
        format!("\"{table}\".\"id\" IN ({id}, {other})"),
        format!("u = {id}"),
        format!("(g = {small} AND v > 0)"),
    ]);
    let change =
        pick(&["v = v + 1".to_owned(), format!("g = {small}"), format!("u = {other}"), format!("id = {other}")]);
    let row = format!("({id}, {other}, {small}, 1)");
    match random_range(0..if may_read { 24 } else { 14 }) {
        0 | 1 => format!("INSERT INTO {table} VALUES {row}"),
        2 => format!("INSERT INTO {table} VALUES {row}, ({}, NULL, 0, 2)", other + 8),
        3 => format!("REPLACE INTO {table} VALUES {row}"),
        4..7 => format!("DELETE FROM {table} WHERE {condition}"),
        7..10 => format!("UPDATE {table} SET {change} WHERE {condition}"),
        10 | 11 => format!("UPDATE {table} SET {change} WHERE {condition} RETURNING *"),
        12 => format!("UPDATE OR IGNORE {table} SET {change} WHERE {condition}"),
        13 => format!("UPDATE {table} SET v = (SELECT sum(v) FROM t) WHERE {condition}"),
        14 => format!("SELECT v AS a FROM {table} WHERE \"a\" = {small}"),
        15 => format!("SELECT count(*) FROM {}", table.to_uppercase()),
        16 => pick(&["SELECT count(*) FROM joined".to_owned(), "SELECT count(*) FROM child WHERE id > 0".to_owned()]),
        17 => format!("SELECT count(*), sum(v) FROM {table} WHERE {condition}"),
        _ => format!("SELECT * FROM {table} WHERE {condition}"),
    }
}

fn returns_rows(sql: &str) -> bool {
    sql.starts_with("SELECT") || sql.contains("RETURNING")
}

fn text(row: &rusqlite::Row<'_>) -> rusqlite::Result<String> {
    (0..row.as_ref().column_count()).map(|index| Ok(format!("{:?} ", Value::from(row.get_ref(index)?)))).collect()
}

/// The rows or the count of a statement. `None` if it violates a constraint.
async fn run(tx: &AsyncTransaction, sql: &str) -> Option<Vec<String>> {
    let result = match returns_rows(sql) {
        true => tx.query(sql, (), text).await,
        false => tx.execute(sql, ()).await.map(|count| vec![count.to_string()]),
    };
    result.map_err(|error| assert_matches!(error, Error::Constraint { .. }, "{sql}: {error}")).ok()
}

fn run_plain(db: &Connection, sql: &str) -> Option<Vec<String>> {
    match returns_rows(sql) {
        true => db.prepare(sql).unwrap().query_map([], text).unwrap().collect::<Result<_, _>>().ok(),
        false => db.execute(sql, []).ok().map(|count| vec![count.to_string()]),
    }
}

/// Runs `later` on top of the uncommitted `earlier`, and returns the results that it got before the first flush.
async fn on_top_of(db: &Database, earlier: &[String], later: &[String]) -> Vec<Option<Vec<String>>> {
    let first = db.begin().await.unwrap();
    for sql in earlier {
        run(&first, sql).await;
    }
    let (before, [second], commit) = (db.seen_index(), queue(db).await, tokio::spawn(first.commit()));
    let (second, mut results) = (second.await.unwrap().unwrap(), Vec::new());
    for sql in later {
        let result = run(&second, sql).await;
        if db.seen_index() != before {
            break;
        }
        results.push(result);
    }
    second.rollback().await.unwrap();
    commit.await.unwrap().unwrap();
    results
}

#[test]
fn the_statements_of_orms_need_no_flush() {
    virtual_time::run(async || {
        let cluster = Cluster::with_schema(1, &(schema() + &rows())).await;
        let earlier = ["UPDATE t SET v = v + 1 WHERE id = 1", "UPDATE keyed SET v = v + 1 WHERE id = 1"];
        let independent = [
            "UPDATE t SET v = v + 1 WHERE id = 2",
            "SELECT v FROM `main`.`t` WHERE (`main`.`t`.`id` = 2 AND 1=1) LIMIT 1",
            "UPDATE t SET v = 7 WHERE \"t\".\"id\" IN (3, 4) RETURNING *",
            "DELETE FROM t WHERE id = 99",
            "INSERT INTO t (u) VALUES (20), (21) RETURNING id",
            "SELECT * FROM t WHERE u = 21",
            "SELECT count(*) FROM Parent JOIN child USING (id)",
        ];
        let later: Vec<String> =
            independent.into_iter().chain(["SELECT v FROM t WHERE g = 0"]).map(Into::into).collect();
        let passed = on_top_of(&cluster.db(1), &earlier.map(Into::into), &later).await.len();
        assert_eq!(passed, independent.len(), "{:?}", later.get(passed));
    });
}

#[test]
#[ignore = "slow"]
fn what_passes_a_trial_is_what_sqlite_gives_without_the_predecessor() {
    virtual_time::run_seeded(seeds(1)[0], async || {
        let (cluster, plain) = (Cluster::with_schema(1, &schema()).await, Connection::open_in_memory().unwrap());
        plain.execute_batch(&format!("PRAGMA foreign_keys = ON; {}{}", schema(), rows())).unwrap();
        let (db, rounds, mut after_own_write) = (cluster.db(1), scaled(400), 0);
        for _ in 0..rounds {
            script(&db, &rows()).await.unwrap();
            let table = if rand::random() { "t" } else { *TABLES.choose(&mut rand::rng()).unwrap() };
            let earlier: Vec<String> = (0..random_range(1..4)).map(|_| statement(table, false)).collect();
            let later: Vec<String> = (0..6).map(|index| statement(table, index > 0)).collect();
            plain.execute_batch("BEGIN").unwrap();
            for (index, result) in on_top_of(&db, &earlier, &later).await.into_iter().enumerate() {
                let (sql, expected) = (&later[index], run_plain(&plain, &later[index]));
                // The exception: a client learns that its write has succeeded so far.
                let listed = if sql.ends_with("NULL, 0, 2)") { "2" } else { "1" };
                let has_succeeded = !returns_rows(sql) && result == Some(vec![listed.to_owned()]);
                if result != expected && (has_succeeded || expected.is_none()) {
                    break;
                }
                assert_eq!(result, expected, "{:#?} on top of {earlier:#?}", &later[..=index]);
                after_own_write += u32::from(index > 0 && !has_succeeded);
            }
            plain.execute_batch("ROLLBACK").unwrap();
        }
        assert!(after_own_write > rounds / 3, "only {after_own_write} results have passed after an own write");
    });
}

/// Statements on the rows `ids`, each with the count that would tell its client only that it has succeeded.
fn shapes(table: &str, ids: &[usize]) -> Vec<(String, Option<usize>)> {
    let list = |item: fn(&usize) -> String, separator| ids.iter().map(item).collect::<Vec<_>>().join(separator);
    let (values, keys, all) = (list(|id| format!("({id})"), ", "), list(usize::to_string, ", "), Some(ids.len()));
    let (into, rows) = (format!("INTO {table} (id)"), format!("{table} WHERE id IN ({keys})"));
    vec![
        (format!("INSERT {into} VALUES {values}"), all),
        (format!("REPLACE {into} VALUES {values}"), all),
        (format!("INSERT OR IGNORE {into} VALUES {values}"), all),
        (format!("INSERT OR IGNORE {into} VALUES {}", list(|id| format!("((SELECT {id}))"), ", ")), all),
        (format!("INSERT OR IGNORE {into} {}", list(|id| format!("VALUES ({id})"), " UNION ALL ")), all),
        (format!("INSERT {into} VALUES {values} ON CONFLICT DO NOTHING RETURNING id"), all),
        (format!("INSERT {into} VALUES {values} ON CONFLICT DO UPDATE SET v = 1 WHERE v > 9"), all),
        (format!("WITH n AS (VALUES {values}) INSERT OR IGNORE {into} SELECT * FROM n"), None),
        (format!("INSERT {into} SELECT id + 1000 FROM {rows}"), None),
        (format!("UPDATE {table} SET v = 5 WHERE id IN ({keys})"), Some(1)),
        (format!("DELETE FROM {rows}"), Some(1)),
        (format!("DELETE FROM {rows} RETURNING id"), None),
        (format!("SELECT count(*) FROM {rows}"), None),
    ]
}

#[test]
#[ignore = "slow"]
fn no_shape_or_size_of_statement_reveals_a_predecessor() {
    virtual_time::run(async || {
        let (cluster, plain) = (Cluster::with_schema(1, &schema()).await, Connection::open_in_memory().unwrap());
        plain.execute_batch(&schema()).unwrap();
        let (db, mut early) = (cluster.db(1), 0);
        // The larger sizes exceed the limits on searched and on listed rows.
        for (table, size) in [("t", 1), ("t", 2), ("t", 70), ("t", 300), ("keyed", 2), ("replacing", 3)] {
            let ids: Vec<usize> = (1..=size).collect();
            // The predecessor inserts one of the rows, all but one, or an unrelated one.
            for theirs in [&ids[..1], &ids[1..], &[999]].into_iter().filter(|ids| !ids.is_empty()) {
                let earlier = [shapes(table, theirs).remove(0).0];
                for ((shape, success), padding) in shapes(table, &ids).iter().flat_map(|it| [(it, 0), (it, 9000)]) {
                    script(&db, &format!("DELETE FROM {table}")).await.unwrap();
                    let later = [format!("{shape} /*{:padding$}*/", "")];
                    let Some(result) = on_top_of(&db, &earlier, &later).await.pop() else { continue };
                    assert_eq!(padding, 0, "a statement that is too long to be analysed has not flushed: {shape}");
                    plain.execute_batch(&format!("DELETE FROM {table}")).unwrap();
                    let has_succeeded = success.is_some_and(|count| result == Some(vec![count.to_string()]));
                    assert!(has_succeeded || result == run_plain(&plain, shape), "{shape} on {earlier:?}: {result:?}");
                    early += 1;
                }
            }
        }
        assert!(early > 50, "only {early} statements have run on top of their predecessor");
    });
}
