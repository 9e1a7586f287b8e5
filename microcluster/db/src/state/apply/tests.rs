//! Tests the outcomes of entries that are applied in a batch or individually.
#![allow(clippy::unwrap_used)]

mod bounded;
mod deferred_keys;
mod extensions;
mod key_renewal;
mod read_names;
mod savepoints;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use super::*;
use crate::entry::{Body, LeaderId, QueryResult, RequestId, Scope, Statement};
use crate::state::Level;

fn entry(index: u64, sql: &str) -> Entry {
    let statement = Statement { sql: sql.to_owned(), parameters: Vec::new() };
    entry_of(index, Scope::User, Body::Statements([statement].into()))
}

fn entry_of(index: u64, scope: Scope, body: Body) -> Entry {
    let request = Request {
        id: RequestId { origin: 1, sequence: index },
        completed_below: 1,
        time_ms: 0,
        seed: index,
        only_in_term: None,
        scope,
        write: body.into(),
    };
    let command = Batch { requests: vec![request] }.encode().unwrap();
    Entry { log_id: LogId::new(LeaderId { term: 1, node_id: 1 }, index), payload: EntryPayload::Normal(command) }
}

fn count_commits(applier: &mut Applier) -> Arc<AtomicU64> {
    let commits = Arc::new(AtomicU64::new(0));
    let counted = Arc::clone(&commits);
    let count = move || {
        counted.fetch_add(1, Ordering::Relaxed);
        false
    };
    applier.connection_mut().commit_hook(Some(count)).unwrap();
    commits
}

/// The first entry of a cluster at the present level.
fn present_level() -> Entry {
    let level = Level::EXACT_GUARDS;
    let sql = format!("CREATE TABLE core_schema AS SELECT 'internal' AS kind, {level} AS version; {KEY_PROBE_TABLE}");
    entry_of(1, Scope::Core, Body::Script(sql))
}

#[test]
fn a_definition_without_a_lasting_effect_reloads_no_schema() {
    let dir = tempfile::tempdir().unwrap();
    let mut applier = Applier::open(&dir.path().join("state.db")).unwrap();
    applier.apply(&[present_level(), entry(2, "CREATE TABLE t(a)")]).unwrap();
    let texts = [
        ("CREATE TABLE IF NOT EXISTS t(a); DROP TABLE IF EXISTS u", false),
        ("CREATE TEMP TABLE u AS SELECT 1; INSERT INTO t SELECT * FROM u", false),
        ("CREATE TABLE IF NOT EXISTS u(a)", true),
        ("SAVEPOINT s; DROP TABLE u; ROLLBACK TO s; RELEASE s", true),
        ("ANALYZE", true),
    ];
    for (index, (text, reloads)) in (3..).zip(texts) {
        let version = |applier: &Applier| applier.connection().query_one("PRAGMA schema_version", [], |row| row.get(0));
        let (before, _): (i64, _) = (version(&applier).unwrap(), applier.take_written());
        assert!(
            applier.apply(&[entry_of(index, Scope::User, Body::Script(text.to_owned()))]).unwrap()[0].2.is_applied()
        );
        assert_eq!((version(&applier).unwrap() != before, applier.take_written().schema), (reloads, reloads), "{text}");
    }
}

/// A reload raises the schema version once more than the statements do.
#[test]
fn only_additions_without_statistics_skip_the_reload() {
    let dir = tempfile::tempdir().unwrap();
    let mut applier = Applier::open(&dir.path().join("state.db")).unwrap();
    applier.apply(&[present_level()]).unwrap();
    let plain = Connection::open_in_memory().unwrap();
    let texts = [
        ("CREATE TABLE t(a UNIQUE, b); INSERT INTO t VALUES (1, 2)", false),
        ("BEGIN; CREATE INDEX i ON t(b); CREATE VIEW v AS SELECT * FROM t; COMMIT", false),
        ("CREATE TRIGGER r AFTER DELETE ON t BEGIN SELECT 1; END", false),
        ("CREATE TABLE first(a INTEGER PRIMARY KEY AUTOINCREMENT)", true),
        ("CREATE TABLE second(a INTEGER PRIMARY KEY AUTOINCREMENT)", false),
        ("CREATE TABLE a(a); ALTER TABLE a ADD b", true),
        ("CREATE TABLE b(a); DROP TABLE b", true),
        ("CREATE TABLE fts5(a)", true),
        ("CREATE TABLE c(a); ANALYZE t", true),
        ("CREATE TABLE d(a PRIMARY KEY)", false),
        ("CREATE INDEX j ON t(a, b)", true),
        ("CREATE TABLE e(a); INSERT INTO sqlite_stat1 VALUES ('Later', NULL, '9'), ('t', 'k', '9 1')", true),
        ("CREATE TABLE later(a UNIQUE, b UNIQUE); CREATE TABLE f(a)", true),
        ("CREATE INDEX k ON f(a)", true),
    ];
    for (index, (text, reloads)) in (2..).zip(texts) {
        let version = |db: &Connection| db.query_one("PRAGMA schema_version", [], |row| row.get::<_, i64>(0)).unwrap();
        let lead = version(applier.connection()) - version(&plain);
        let completed = applier.apply(&[entry_of(index, Scope::User, Body::Script(text.to_owned()))]).unwrap();
        assert!(completed[0].2.is_applied(), "{text}: {completed:?}");
        plain.execute_batch(text).unwrap();
        assert_eq!(version(applier.connection()) - version(&plain) - lead, i64::from(reloads), "{text}");
    }
}

#[test]
fn waiting_entries_share_a_transaction_even_if_some_fail() {
    let dir = tempfile::tempdir().unwrap();
    let mut applier = Applier::open(&dir.path().join("state.db")).unwrap();
    applier.apply(&[entry(1, "CREATE TABLE t(a UNIQUE)")]).unwrap();
    let commits = count_commits(&mut applier);
    // Every second value exists already.
    let entries: Vec<Entry> =
        (2..=101).map(|index| entry(index, &format!("INSERT INTO t VALUES ({})", index / 2))).collect();
    let responses = applier.apply(&entries).unwrap();
    let failed = responses.iter().filter(|(_, _, outcome)| matches!(outcome, Outcome::Failed(_))).count();
    assert_eq!((responses.len(), failed, commits.load(Ordering::Relaxed)), (100, 50, 1));
}

/// Entries from before the change keep their outcomes, including the exact messages, because outcomes are part of
/// the state.
#[test]
fn the_rules_change_with_an_entry_of_the_log() {
    const SCHEMA: &str = "CREATE TABLE t(a); CREATE TABLE log(a);
        CREATE TRIGGER r AFTER UPDATE ON t WHEN new.a < 5 BEGIN UPDATE t SET a = a + 1; END";
    const TEXTS: [&str; 9] = [
        "BEGIN; INSERT INTO t VALUES (1); COMMIT",
        "PRAGMA foreign_keys = OFF; INSERT INTO t VALUES (1)",
        "CREATE TABLE core_post(a)",
        "INSERT INTO t VALUES (1);\nINSERT INTO t VALUES (sqrt(4))",
        "DELETE FROM t; INSERT INTO t VALUES (0); UPDATE t SET a = 1; SELECT a FROM t",
        "INSERT INTO t VALUES (1);\n\0 INSERT INTO t VALUES (2); DELETE FROM t",
        "CREATE TABLE IF NOT EXISTS l(a DEFAULT (date('now', 'localtime')))",
        "PRAGMA user_version = 3",
        "DELETE FROM sqlite_sequence",
    ];
    let texts = |begin: u64| {
        (begin..).zip(TEXTS).map(|(index, text)| entry_of(index, Scope::User, Body::Script(text.to_owned())))
    };
    let core = |index, text: String| entry_of(index, Scope::Core, Body::Script(text));
    let version = |version| {
        format!(
            "CREATE TABLE IF NOT EXISTS core_schema(kind PRIMARY KEY, version);
             REPLACE INTO core_schema VALUES ('internal', {version})"
        )
    };
    let mut entries =
        vec![core(1, version(3)), core(2, format!("{SCHEMA}; CREATE TABLE n(id INTEGER PRIMARY KEY AUTOINCREMENT)"))];
    entries.extend(texts(3));
    entries.push(core(12, version(Level::SQLITE_COMPATIBILITY)));
    entries.extend(texts(13));
    let dir = tempfile::tempdir().unwrap();
    let mut together = Applier::open(&dir.path().join("together.db")).unwrap();
    let outcomes = together.apply(&entries).unwrap();
    // As on a member that restarts after each entry.
    for (entry, expected) in entries.iter().zip(&outcomes) {
        let mut alone = Applier::open(&dir.path().join("alone.db")).unwrap();
        assert_eq!(&alone.apply(std::slice::from_ref(entry)).unwrap()[0], expected);
    }
    let texts: Vec<String> = outcomes
        .into_iter()
        .map(|(_, _, outcome)| match outcome {
            Outcome::Done(results) => match results.get(3) {
                Some(QueryResult::Rows { rows, .. }) => format!("{:?}", rows[0][0]),
                _ => "done".to_owned(),
            },
            Outcome::Failed(Failure::Sql { message } | Failure::Refused { message }) => message,
            other => panic!("{other:?}"),
        })
        .collect();
    assert_eq!(
        texts[2..11],
        [
            "BEGIN, COMMIT, ROLLBACK and SAVEPOINT are not allowed: the statements of one request \
             are one transaction already",
            "PRAGMA foreign_keys is not allowed here: it would change, or tell of, this member alone",
            "table core_post belongs to the cluster: it changes through joins, removals and tokens alone",
            "no such function: sqrt",
            "Integer(5)",
            "done",
            "done",
            "PRAGMA user_version is not allowed here: it would change, or tell of, this member alone",
            "table sqlite_sequence is kept by SQLite and cannot be changed directly",
        ]
    );
    assert_eq!(texts[12..18], ["done", "done", "done", "done", "Integer(2)", "done"]);
    assert!(texts[18].contains("time zones"), "{}", texts[18]);
    assert_eq!(texts[19..], ["done", "done"]);
}

/// The outcome must fit into a row of the sessions, or no member could apply further entries.
#[test]
#[ignore = "slow"]
fn cuts_long_names_in_messages() {
    let dir = tempfile::tempdir().unwrap();
    let mut applier = Applier::open(&dir.path().join("state.db")).unwrap();
    let sql = format!("CREATE TABLE core_{}(a)", "é".repeat(6 << 20));
    let responses = applier.apply(&[entry(1, &sql), entry(2, &sql), entry(3, &sql)]).unwrap();
    for (_, _, outcome) in responses {
        let Outcome::Failed(Failure::Refused { message }) = outcome else { panic!("it is not refused") };
        assert!(message.contains("core_é") && message.len() <= 2_048, "{} bytes", message.len());
    }
    applier.apply(&[entry(4, "CREATE TABLE t(a)")]).unwrap();
}

/// Earlier releases stopped over such entries, and again after each start. A cluster that they left like this opens.
#[test]
fn entries_that_stopped_earlier_releases_have_failed() {
    const TEXTS: [(&str, &str); 4] = [
        ("CREATE TABLE tag(id INTEGER PRIMARY KEY); INSERT INTO tag VALUES (1)", "done"),
        (
            "CREATE VIRTUAL TABLE docs USING fts5(body); INSERT INTO docs VALUES ('x'); INSERT INTO tag VALUES (1)",
            "UNIQUE constraint failed: tag.id",
        ),
        ("CREATE TABLE IF NOT EXISTS if (name TEXT)", "malformed database schema (if) - near \"(\": syntax error"),
        ("INSERT INTO tag VALUES (2)", "done"),
    ];
    for level in [1, Level::SQLITE_COMPATIBILITY, Level::WORK_LIMITS] {
        let version =
            format!("CREATE TABLE core_schema(kind, version); INSERT INTO core_schema VALUES ('internal', {level})");
        let mut entries = vec![entry_of(1, Scope::Core, Body::Script(version))];
        entries.extend(
            (2..).zip(TEXTS).map(|(index, (text, _))| entry_of(index, Scope::User, Body::Script(text.to_owned()))),
        );
        let dir = tempfile::tempdir().unwrap();
        let together = Applier::open(&dir.path().join("together.db")).unwrap().apply(&entries).unwrap();
        for (entry, expected) in entries.iter().zip(&together) {
            let mut alone = Applier::open(&dir.path().join("alone.db")).unwrap();
            assert_eq!(&alone.apply(std::slice::from_ref(entry)).unwrap()[0], expected);
        }
        for ((_, _, outcome), (text, expected)) in together.iter().skip(1).zip(TEXTS) {
            let message = match outcome {
                Outcome::Done(_) => "done",
                Outcome::Failed(Failure::Sql { message } | Failure::Constraint { message, .. }) => message,
                other => panic!("level {level}, {text}: {other:?}"),
            };
            assert!(message.ends_with(expected), "level {level}, {text}: {message}");
        }
    }
}
