//! Requests give the same state with and without savepoints.

use rand::SeedableRng;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;

use super::*;
use crate::harness::{Cluster, number};
use crate::tests::virtual_time;

/// Applies the statements in one call, as entries that a leader has executed, and compares that with entries that
/// always have savepoints. Returns which statements have succeeded, and the result of `query`.
fn apply(schema: &str, statements: &[&str], query: &str) -> (Vec<bool>, String) {
    let [plain, optimised] = [false, true].map(|is_executed| {
        let dir = tempfile::tempdir().unwrap();
        let mut applier = Applier::open(&dir.path().join("state.db")).unwrap();
        let created = applier.apply(&[present_level(), entry_of(2, Scope::User, Body::Script(schema.to_owned()))]);
        assert!(created.unwrap()[1].2.is_applied());
        let mut entries: Vec<Entry> = (3..).zip(statements).map(|(index, sql)| entry(index, sql)).collect();
        for entry in entries.iter_mut().filter(|_| is_executed) {
            let batch = Batch { requests: Decoded::of(entry).unwrap().requests };
            entry.payload = EntryPayload::Normal(batch.encode_executed(Execution::default()).unwrap());
        }
        let commits = count_commits(&mut applier);
        let outcomes = applier.apply(&entries).unwrap();
        let result: String = applier.connection().query_one(query, [], |row| row.get(0)).unwrap();
        (outcomes, result, commits.load(Ordering::Relaxed))
    });
    assert_eq!(optimised, plain, "{statements:#?}");
    (plain.0.iter().map(|(_, _, outcome)| outcome.is_applied()).collect(), plain.1)
}

#[test]
fn a_request_that_fails_without_a_savepoint_leaves_no_rows() {
    let statements = ["INSERT INTO t VALUES (1)", "INSERT OR FAIL INTO t VALUES (2), (1)", "INSERT INTO t VALUES (3)"];
    let applied = apply("CREATE TABLE t(a UNIQUE)", &statements, "SELECT group_concat(a) FROM t");
    assert_eq!(applied, (vec![true, false, true], "1,3".to_owned()));
}

#[test]
fn a_new_full_text_table_is_flushed_after_each_request() {
    let (plain, text) = ("INSERT INTO t VALUES (1)", "INSERT INTO docs VALUES ('word')");
    let statements = [plain, plain, "CREATE VIRTUAL TABLE docs USING fts5(body)", text, text, text];
    let (_, segments) = apply("CREATE TABLE t(a)", &statements, "SELECT group_concat(segid) FROM docs_idx");
    assert_eq!(segments, "1,2,3");
}

#[test]
fn random_batches_have_the_same_outcomes_and_rows() {
    const SCHEMA: &str = "CREATE TABLE t(id INTEGER PRIMARY KEY AUTOINCREMENT, a UNIQUE); CREATE TABLE log(a);
        CREATE TABLE child(a REFERENCES t(a) ON DELETE CASCADE DEFERRABLE INITIALLY DEFERRED);
        CREATE TRIGGER r BEFORE UPDATE ON t BEGIN
            INSERT INTO log VALUES (old.a); SELECT RAISE(FAIL, 'no') WHERE old.a = 3;
        END";
    const STATEMENTS: [&str; 10] = [
        "INSERT INTO t(a) VALUES (random()) RETURNING id",
        "INSERT INTO t(a) VALUES (random()), (1)",
        "INSERT OR FAIL INTO t(a) VALUES (random()), (2)",
        "INSERT OR ROLLBACK INTO t(a) VALUES (4)",
        "REPLACE INTO t(a) VALUES (3)",
        "UPDATE t SET a = a + 1 WHERE a BETWEEN 1 AND 3",
        "DELETE FROM t WHERE a BETWEEN 1 AND 4",
        "INSERT INTO child SELECT a FROM t",
        "INSERT INTO log VALUES (date('now', 'localtime'))",
        "CREATE INDEX IF NOT EXISTS i ON log(a)",
    ];
    const ROWS: &str =
        "SELECT json_group_array(id || ':' || a) FROM (SELECT * FROM t UNION ALL SELECT rowid, a FROM log
        UNION ALL SELECT rowid, a FROM child UNION ALL SELECT * FROM sqlite_sequence)";
    let mut random = StdRng::seed_from_u64(0);
    for _ in 0..60 {
        apply(SCHEMA, &[(); 8].map(|()| *STATEMENTS.choose(&mut random).unwrap()), ROWS);
    }
}

#[test]
fn a_failure_in_the_batch_of_a_leader_affects_no_other_write() {
    virtual_time::run(async || {
        let cluster = Cluster::with_schema(2, "CREATE TABLE t(a UNIQUE)").await;
        let texts =
            ["(1)", "(2)", "(4)", "(8), (1)", "(16)"].map(|rows| format!("INSERT OR FAIL INTO t VALUES {rows}"));
        let leader = cluster.db(1);
        let results = futures_util::future::join_all(texts.iter().map(|sql| leader.execute(sql, ()))).await;
        assert_eq!(results.iter().map(Result::is_ok).collect::<Vec<_>>(), [true, true, true, false, true]);
        for id in [1, 2] {
            assert_eq!(number(&cluster.db(id), "SELECT sum(a) FROM t").await, 23);
        }
    });
}
