//! With deferred foreign keys, a request has the same outcome however a member batches the entries.

use std::assert_matches;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::*;

/// Two children of the missing parent 7 are orphans from the start.
fn applier(dir: &Path, name: &str) -> Applier {
    let mut applier = Applier::open(&dir.join(name)).unwrap();
    let schema = "CREATE TABLE parent(id INTEGER PRIMARY KEY);
        CREATE TABLE child(parent REFERENCES parent DEFERRABLE INITIALLY DEFERRED)";
    applier.apply(&[present_level(), entry_of(2, Scope::User, Body::Script(schema.to_owned()))]).unwrap();
    let orphans = "PRAGMA foreign_keys = OFF; INSERT INTO child VALUES (7), (7); PRAGMA foreign_keys = ON";
    applier.connection().execute_batch(orphans).unwrap();
    applier
}

fn entries<'a>(texts: impl IntoIterator<Item = &'a str>) -> Vec<Entry> {
    (3..).zip(texts).map(|(index, text)| entry_of(index, Scope::User, Body::Script(text.to_owned()))).collect()
}

#[test]
fn requests_without_a_violation_share_a_transaction() {
    let dir = tempfile::tempdir().unwrap();
    let mut applier = applier(dir.path(), "state.db");
    let commits = count_commits(&mut applier);
    let responses =
        applier.apply(&entries(["INSERT INTO child VALUES (1); REPLACE INTO parent VALUES (1)"; 20])).unwrap();
    assert!(responses.iter().all(|(_, _, outcome)| outcome.is_applied()));
    assert_eq!(commits.load(Ordering::Relaxed), 1);
}

#[test]
fn a_negative_count_hides_no_violation_of_the_next_request() {
    let dir = tempfile::tempdir().unwrap();
    let texts = ["INSERT INTO child VALUES (1); INSERT INTO parent VALUES (7)", "INSERT INTO child VALUES (2)"];
    let responses = applier(dir.path(), "state.db").apply(&entries(texts)).unwrap();
    assert_matches!(responses[1].2, Outcome::Failed(Failure::Constraint { .. }), "{responses:?}");
}

#[test]
#[ignore = "slow"]
fn outcomes_and_rows_do_not_depend_on_batching() {
    const STATEMENTS: [&str; 6] = [
        "INSERT INTO child VALUES (#)",
        "INSERT OR IGNORE INTO parent VALUES (#)",
        "REPLACE INTO parent VALUES (#)",
        "DELETE FROM parent WHERE id = #",
        "DELETE FROM child WHERE rowid = (SELECT max(rowid) FROM child WHERE parent = #)",
        "UPDATE child SET parent = # WHERE parent = 6",
    ];
    for seed in 0..30 {
        let (dir, mut random) = (crate::harness::scratch_dir(), StdRng::seed_from_u64(seed));
        let mut statement =
            || STATEMENTS.choose(&mut random).unwrap().replace('#', &random.random_range(6..9).to_string());
        let texts: Vec<String> = (0..8).map(|_| [statement(), statement()].join("; ")).collect();
        let entries = entries(texts.iter().map(String::as_str));
        let [alone, pairs, together] = [1, 2, 8].map(|size| {
            let mut applier = applier(dir.path(), &format!("{size}.db"));
            let responses: Vec<_> = entries.chunks(size).flat_map(|batch| applier.apply(batch).unwrap()).collect();
            let rows = "SELECT (SELECT json_group_array(id) FROM parent) || json_group_array(parent) FROM child";
            (responses, applier.connection().query_one(rows, [], |row| row.get::<_, String>(0)).unwrap())
        });
        assert!(alone == pairs && alone == together, "{texts:#?}");
    }
}
