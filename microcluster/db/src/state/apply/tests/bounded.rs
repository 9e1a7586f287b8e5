//! Tests which behaviour changes at [`Level::WORK_LIMITS`], and which does not.

use std::assert_matches;

use super::*;

/// Applies the texts to one file, from the log index 1 on.
fn apply_all(applier: &mut Applier, texts: &[&str]) -> Vec<String> {
    let entries = (1..).zip(texts).map(|(index, text)| entry_of(index, Scope::Core, Body::Script((*text).to_owned())));
    let responses = applier.apply(&entries.collect::<Vec<_>>()).unwrap();
    let reported = responses.into_iter().map(|(_, _, outcome)| match outcome {
        Outcome::Done(results) => match results.last() {
            Some(QueryResult::Rows { rows, .. }) => format!("{:?}", rows[0][0]),
            _ => "done".to_owned(),
        },
        Outcome::Failed(Failure::Sql { message } | Failure::Refused { message }) => message,
        Outcome::Failed(failure) => format!("{failure:?}"),
        Outcome::Committed(_) | Outcome::Unchanged(_) => unreachable!("the entry is no group, and has no first run"),
    });
    reported.collect()
}

fn version(version: u64) -> String {
    format!(
        "CREATE TABLE IF NOT EXISTS core_schema(kind PRIMARY KEY, version);
         REPLACE INTO core_schema VALUES ('internal', {version})"
    )
}

#[test]
fn date_functions_in_a_schema_need_the_level() {
    const INDEX: &str = "CREATE INDEX day ON t(date(at))";
    let dir = tempfile::tempdir().unwrap();
    let mut applier = Applier::open(&dir.path().join("state.db")).unwrap();
    let table = "CREATE TABLE t(at, CHECK (at <= datetime('now', '+1 day')))";
    let row = "INSERT INTO t VALUES ('1970-01-02'); SELECT count(*) FROM t WHERE date(at) = '1970-01-02'";
    let texts =
        [&version(Level::WORK_LIMITS - 1), table, row, INDEX, &version(Level::WORK_LIMITS), row, INDEX, row, table];
    let reported = apply_all(&mut applier, &texts);
    assert_eq!(reported[..3], ["done", "done", "Integer(1)"]);
    assert!(reported[3].contains("non-deterministic functions prohibited in index expressions"), "{}", reported[3]);
    assert_eq!(reported[4..8], ["done", "Integer(2)", "done", "Integer(3)"], "the check still knows the time");
    assert!(reported[8].contains("already exists"), "{}", reported[8]);
    let late = "INSERT INTO t VALUES ('1970-01-03')";
    let (_, _, outcome) = applier.apply(&[entry(10, late)]).unwrap().remove(0);
    assert_matches!(outcome, Outcome::Failed(Failure::Constraint { .. }));
}

/// After a restore, a cluster of an earlier version could have such a schema, and then no member could read it.
#[test]
fn a_schema_that_earlier_versions_cannot_read_is_read() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("state.db");
    let restored = "CREATE TABLE visit(at, day AS (date(at))); CREATE INDEX visit_day ON visit(date(at));
        INSERT INTO visit VALUES ('2026-01-02 03:04:05')";
    Connection::open(&path).unwrap().execute_batch(restored).unwrap();
    let day =
        "CREATE TABLE IF NOT EXISTS other(a); INSERT INTO visit VALUES ('2026-01-02'); SELECT max(day) FROM visit";
    let mut applier = Applier::open(&path).unwrap();
    let texts = [&version(Level::WORK_LIMITS - 1), day, &version(Level::WORK_LIMITS), day];
    assert_eq!(apply_all(&mut applier, &texts), ["done", "Text(\"2026-01-02\")", "done", "Text(\"2026-01-02\")"]);
    Applier::open(&path).unwrap();
}

/// Runs a text of a user, and returns whether it was done within its limit of steps.
fn is_done(applier: &mut Applier, index: u64, text: &str) -> bool {
    match applier.apply(&[entry_of(index, Scope::User, Body::Script(text.to_owned()))]).unwrap().remove(0).2 {
        Outcome::Done(_) => true,
        Outcome::Failed(Failure::TooManySteps { .. }) => false,
        outcome => panic!("{text}: {outcome:?}"),
    }
}

/// With triggers and indexes, a change takes much longer than the steps that SQLite counts for it.
#[test]
fn changed_rows_count_as_more_work_than_read_ones() {
    const ROWS: &str = "WITH RECURSIVE n(x) AS (SELECT 1 UNION ALL SELECT x + 1 FROM n LIMIT 120000) SELECT x FROM n";
    let dir = tempfile::tempdir().unwrap();
    let mut applier = Applier::open(&dir.path().join("state.db")).unwrap();
    apply_all(&mut applier, &[&version(Level::WORK_LIMITS - 1), "CREATE TABLE t(x)"]);
    let (read, change) = (format!("SELECT count(*) FROM ({ROWS})"), format!("INSERT INTO t {ROWS}"));
    assert!(is_done(&mut applier, 3, &read) && is_done(&mut applier, 4, &change), "earlier versions count steps alone");
    let level = version(Level::WORK_LIMITS);
    applier.apply(&[entry_of(5, Scope::Core, Body::Script(level))]).unwrap();
    assert!(is_done(&mut applier, 6, &read) && !is_done(&mut applier, 7, &change));
}

/// Each round of these takes few steps, and ever more time.
#[test]
#[ignore = "slow"]
fn a_recursion_through_large_values_ends() {
    const PATHS: &str = "WITH RECURSIVE walk(path) AS (SELECT '' UNION ALL SELECT path || '/a' FROM walk)";
    const NUMBERS: &str = "WITH RECURSIVE n(x) AS (SELECT 1 UNION ALL SELECT x + 1 FROM n)";
    let dir = tempfile::tempdir().unwrap();
    let mut applier = Applier::open(&dir.path().join("state.db")).unwrap();
    let schema = format!("CREATE TABLE t(x); CREATE VIEW paths AS {PATHS} SELECT path FROM walk");
    apply_all(&mut applier, &[&version(Level::WORK_LIMITS), &schema]);
    let mut index = 2;
    let mut run = |sql: &str| {
        index += 1;
        let body = Body::Statements([Statement::new(sql)].into());
        applier.apply(&[entry_of(index, Scope::User, body)]).unwrap().remove(0).2
    };
    for runaway in [
        &format!("INSERT INTO t {PATHS} SELECT max(length(path)) FROM walk"),
        &format!("INSERT INTO t {NUMBERS} SELECT max(length(hex(zeroblob(1000000 + x)))) FROM n"),
        // Twice, because SQLite does not tell of the recursion in a cached statement.
        "INSERT INTO t SELECT max(length(path)) FROM paths",
        "INSERT INTO t SELECT max(length(path)) FROM paths",
    ] {
        let outcome = run(runaway);
        let is_explained =
            matches!(&outcome, Outcome::Failed(Failure::Refused { message }) if message.contains("recursive"));
        assert!(is_explained, "{runaway}: {outcome:?}");
    }
    for allowed in [
        "INSERT INTO t VALUES (zeroblob(20000000) || '')",
        &format!("INSERT INTO t {NUMBERS} SELECT randomblob(8000) FROM n LIMIT 5000"),
        &format!("INSERT INTO t {NUMBERS} SELECT x FROM n LIMIT 50000"),
        "SELECT max(length(x || '')) FROM (SELECT x FROM t ORDER BY rowid DESC)",
    ] {
        let outcome = run(allowed);
        assert_matches!(outcome, Outcome::Done(_), "{allowed}: {outcome:?}");
    }
}
