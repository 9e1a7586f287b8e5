//! A property: after any history that the cluster accepts, restoring a backup, loading a dump and replaying the log all
//! give the same schema and rows. The history includes restarts, and steps of the clock in both directions.
//!
//! `TEST_SCHEMAS=10000` runs more histories than the default.

mod schemas;

use std::path::Path;

use openraft::EntryPayload;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rusqlite::Connection;
use rusqlite::types::ValueRef;

use crate::entry::{Batch, Body, Entry, LeaderId, LogId, Outcome, Request, RequestId, Scope, chunk};
use crate::point_in_time_replay::Replay;
use crate::state::dump::dump;
use crate::state::{Applier, open_read_only, restore};
use crate::tests::random_sql::generator;
use crate::tests::seeds::seeds;
use crate::{Contents, Level, RestoreParameters, keep_application_tables, load_sql, tokens};

const SCHEMAS: usize = 40;
const STATEMENTS: usize = 30;
/// September 2001.
const HISTORY_TIME_MS: i64 = 1_000_000_000_000;
/// FTS5's hidden column and locale header, and repeated column names, for which SQLite draws random suffixes.
const CONNECTION_DEPENDENT: [&str; 3] = [", f FROM f", "fts5_locale", "(SELECT 1 AS id)"];
const CLOCK_ERROR_MAX_MS: i64 = 400 * 86_400_000;

#[test]
#[ignore = "slow"]
fn backups_and_dumps_restore_any_accepted_history() {
    let count = std::env::var("TEST_SCHEMAS").map_or(SCHEMAS, |count| count.parse().unwrap());
    let seeds = seeds(count);
    let accepted: usize = seeds.iter().map(|seed| round_trip(*seed)).sum();
    println!("{} schemas, {accepted} accepted statements", seeds.len());
    assert!(seeds.len() == 1 || accepted > seeds.len() * STATEMENTS / 5, "the histories are nearly empty");
}

/// Returns the number of accepted statements.
fn round_trip(seed: u64) -> usize {
    let mut rng = StdRng::seed_from_u64(seed);
    let dir = tempfile::tempdir().unwrap();
    let mut member = Member::new(dir.path());
    let has_standard_schema = rng.random_bool(0.25);
    let first = if has_standard_schema { generator::SCHEMA } else { "CREATE TABLE p(id INTEGER PRIMARY KEY)" };
    assert!(member.run(Scope::User, first));
    let names = schemas::names(&mut rng);
    let mut history = Vec::new();
    let mut faults = StdRng::seed_from_u64(seed);
    for _ in 0..STATEMENTS {
        if faults.random_bool(0.1) {
            member.time_ms = HISTORY_TIME_MS + faults.random_range(-CLOCK_ERROR_MAX_MS..CLOCK_ERROR_MAX_MS);
        }
        if faults.random_bool(0.1) {
            member = member.restart(dir.path());
        }
        let sql = match has_standard_schema && rng.random_bool(0.7) {
            true => generator::statement(&mut rng),
            false => schemas::statement(&mut rng, &names),
        };
        // A leader rejects or isolates writes whose results depend on the connection, but this log has no leader.
        if !CONNECTION_DEPENDENT.iter().any(|part| sql.contains(part)) && member.run(Scope::User, &sql) {
            history.push(sql);
        }
    }
    let context = format!("TEST_SEED={seed}, history {history:#?}");
    let state = open_read_only(&dir.path().join(Member::STATE)).unwrap();
    let expected = contents(&state);

    let replayed = dir.path().join("replayed.db");
    let mut replay = Replay::open(&replayed, u64::MAX, false, &[]).unwrap();
    for segment in member.log.chunks(7) {
        assert!(!replay.apply(chunk::encode(segment).into(), None).unwrap(), "{context}");
    }
    assert!(replay.finish(|db| Ok(contents(db))).unwrap() == expected, "log: {context}");

    let backup = restore::file_path(dir.path(), 1);
    state.backup("main", &backup, None::<fn(_)>).unwrap();
    let script = dump(&state, Contents { application_only: true, ..Contents::default() }).unwrap();
    let loaded = restore::file_path(dir.path(), 2);
    load_sql(script.as_bytes(), &loaded).unwrap_or_else(|error| panic!("dump: {error:?}; {context}"));
    for (file, source) in [(1, "backup"), (2, "dump")] {
        let path = restore::file_path(dir.path(), file);
        keep_application_tables(&path, &[], &[]).unwrap_or_else(|error| panic!("{source}: {error:?}; {context}"));
        let restore_parameters = RestoreParameters { file, schema: Vec::new(), counters: Vec::new(), then: Vec::new() };
        let entry = member.next_entry(Scope::Core, Body::Restore(restore_parameters));
        let (outcome, is_restored) =
            restore::apply(&mut member.applier, &dir.path().join(Member::STATE), &path, &entry).unwrap();
        assert!(is_restored, "{source}: {outcome:?}; {context}");
        let restored = contents(&open_read_only(&path).unwrap());
        let difference = restored.iter().zip(&expected).find(|(found, expected)| found != expected);
        assert!(restored == expected, "{source}: found and expected: {difference:?}; {context}");
    }
    history.len()
}

/// The state machine of one member, without Raft.
struct Member {
    applier: Applier,
    index: u64,
    time_ms: i64,
    log: Vec<Entry>,
}

impl Member {
    const STATE: &str = "state-1.db";

    fn new(dir: &Path) -> Member {
        let applier = Applier::open(&dir.join(Self::STATE)).unwrap();
        let mut member = Member { applier, index: 0, time_ms: HISTORY_TIME_MS, log: Vec::new() };
        let level = format!(
            "CREATE TABLE core_schema(kind TEXT PRIMARY KEY, version INTEGER);
             INSERT INTO core_schema VALUES ('internal', {});
             CREATE TABLE core_cluster_members(id INTEGER PRIMARY KEY AUTOINCREMENT);
             INSERT INTO core_cluster_members DEFAULT VALUES",
            Level::WORK_LIMITS
        );
        assert!(member.run(Scope::Core, &level));
        member
    }

    fn restart(self, dir: &Path) -> Member {
        drop(self.applier);
        Member { applier: Applier::open(&dir.join(Self::STATE)).unwrap(), ..self }
    }

    /// Returns whether the script was accepted.
    fn run(&mut self, scope: Scope, script: &str) -> bool {
        let entry = self.next_entry(scope, Body::Script(script.to_owned()));
        self.log.push(entry.clone());
        matches!(self.applier.apply(&[entry]).unwrap()[..], [(_, _, Outcome::Done(_))])
    }

    fn next_entry(&mut self, scope: Scope, body: Body) -> Entry {
        self.index += 1;
        let (index, time_ms) = (self.index, self.time_ms);
        let id = RequestId { origin: 1, sequence: index };
        let request =
            Request { id, completed_below: index, time_ms, seed: index, only_in_term: None, scope, write: body.into() };
        let command = Batch { requests: vec![request] }.encode().unwrap();
        Entry { log_id: LogId::new(LeaderId { term: 1, node_id: 1 }, index), payload: EntryPayload::Normal(command) }
    }
}

/// The application's definitions and rows as lines. This does not use the dump, which is under test.
fn contents(db: &Connection) -> Vec<String> {
    let objects = "SELECT name, type = 'table' AND rootpage > 0, sql FROM sqlite_schema
        WHERE sql NOT NULL AND name NOT GLOB 'sqlite_*' AND name NOT GLOB 'microcluster_*'
        AND name NOT IN ('core_schema', 'core_cluster_members') ORDER BY name, type";
    let mut objects = db.prepare(objects).unwrap();
    let mut lines = rows(db, "PRAGMA user_version");
    for object in objects.query_map([], |row| row.try_into()).unwrap() {
        let (name, has_rows, sql): (String, bool, String) = object.unwrap();
        // A dump has to close a trailing comment, so the definitions are compared up to their last token.
        let end = tokens(&sql).last().map_or(0, |(at, token)| at + token.len());
        lines.push(sql[..end].to_owned());
        if has_rows {
            let table = format!("\"{}\" NOT INDEXED", name.replace('"', "\"\""));
            let rowid = if db.prepare(&format!("SELECT _rowid_ FROM {table}")).is_ok() { "_rowid_," } else { "" };
            lines.extend(rows(db, &format!("SELECT {rowid} * FROM {table}")));
        }
        if has_rows && sql.contains("AUTOINCREMENT") {
            let name = name.replace('\'', "''");
            lines.extend(rows(db, &format!("SELECT max(seq) FROM sqlite_sequence WHERE name = '{name}'")));
        }
    }
    lines
}

/// The rows of a query, sorted.
fn rows(db: &Connection, sql: &str) -> Vec<String> {
    let mut statement = db.prepare(sql).unwrap();
    let width = statement.column_count();
    let line = |row: &rusqlite::Row<'_>| {
        let values: Vec<ValueRef<'_>> = (0..width).map(|column| row.get_ref_unwrap(column)).collect();
        Ok(format!("{sql}: {values:?}"))
    };
    let mut rows: Vec<String> = statement.query_map([], line).unwrap().map(Result::unwrap).collect();
    rows.sort();
    rows
}
