//! Replays the [steps](super::steps) of all transactions on plain SQLite, in the order of the journal.
//!
//! A committed transaction must give the same rows, counts, rowids and errors at its place. Any other must fit one
//! state between its start and its end. And no result may rest on a predecessor that was not committed at that moment,
//! even if it is committed later.

use std::collections::{BTreeMap, BTreeSet};

use rusqlite::Connection;
use rusqlite::functions::FunctionFlags;

use super::history::{Call, Effect};
use super::steps::{COMMIT, DRAW_RANDOM, Observed, STORE_RANDOM, Step, TABLES, returns_rows, values};
use crate::Error;

/// The query for each of the [`TABLES`].
pub(super) fn table_queries() -> impl Iterator<Item = String> {
    TABLES.into_iter().map(|table| format!("SELECT * FROM {table} ORDER BY 1"))
}

/// Returns what the [`table_queries`] give after the replay.
pub(super) fn check(schema: &str, calls: &[Call], journal: &[i64]) -> Result<Vec<Observed>, String> {
    check_random_values(calls)?;
    let db = Connection::open_in_memory().unwrap();
    // The replay takes no virtual time.
    db.create_scalar_function("spend", 1, FunctionFlags::SQLITE_UTF8, |_| Ok(0)).unwrap();
    db.execute_batch(&format!("PRAGMA foreign_keys = ON; {schema}")).unwrap();
    let order: Vec<&Call> = journal.iter().map(|id| &calls[*id as usize]).collect();
    let (mut starting, mut waiting) = (uncommitted(calls, journal, &order), Vec::new());
    for state in 0..=order.len() {
        waiting.extend(starting.remove(&state).unwrap_or_default());
        waiting.retain(|(_, _, steps)| {
            let fits = difference(&db, steps).is_none_or(|(step, expected)| is_excused(step, &expected));
            db.execute_batch("ROLLBACK").unwrap();
            !fits
        });
        if let Some((_, call, steps)) = waiting.iter().find(|(last, ..)| *last <= state) {
            return Err(format!("the transaction fits no state of its time after {} steps: {call:?}", steps.len()));
        }
        let Some(call) = order.get(state).filter(|call| !call.steps.is_empty()) else { continue };
        if let Some((Step { sql, .. }, expected)) = difference(&db, &call.steps) {
            return Err(format!("a transaction saw something else than {expected:?} for {sql} in {call:?}"));
        }
        db.execute_batch("COMMIT").map_err(|error| format!("a transaction cannot commit: {error} in {call:?}"))?;
    }
    Ok(table_queries().map(|sql| run(&db, &sql)).collect())
}

fn check_random_values(calls: &[Call]) -> Result<(), String> {
    let mut drawn = BTreeSet::new();
    for call in calls {
        if call.steps.iter().filter_map(random_value).any(|value| !drawn.insert(value)) {
            return Err(format!("a client saw a random value again: {call:?}"));
        }
    }
    Ok(())
}

fn random_value(step: &Step) -> Option<&str> {
    let Observed::Rows(rows) = &step.seen else { return None };
    [STORE_RANDOM, DRAW_RANDOM].contains(&&*step.sql).then(|| &*rows[0][0])
}

/// The last state that steps may have seen, their transaction, and the steps.
type Unfinished<'a> = (usize, &'a Call, &'a [Step]);

/// The transactions that are not in the journal and the beginnings of all, by the first state that each may have seen.
fn uncommitted<'a>(calls: &'a [Call], journal: &[i64], order: &[&Call]) -> BTreeMap<usize, Vec<Unfinished<'a>>> {
    let places: BTreeMap<i64, usize> = journal.iter().copied().zip(0..).collect();
    let mut found = BTreeMap::<_, Vec<_>>::new();
    for (id, call) in (0..).zip(calls).filter(|(_, call)| !call.steps.is_empty() && !call.are_steps_held_back) {
        let is_before = |other: &&Call| other.effect == Effect::Committed && other.ended < Some(call.began);
        let has_begun = |other: &&Call| call.ended.is_none_or(|ended| other.began < ended);
        let after = |position: Option<usize>| position.map_or(0, |position| position + 1);
        let (first, place) = (after(order.iter().rposition(is_before)), places.get(&id).copied());
        let found = found.entry(first).or_default();
        if place.is_none() {
            found.push((after(order.iter().rposition(has_begun)), call, &call.steps[..]));
        }
        for (index, Step { committed, .. }) in call.steps.iter().enumerate() {
            let is_last = call.steps.get(index + 1).is_none_or(|next| next.committed != *committed);
            if let Some(last) = committed.filter(|_| is_last && *committed != place) {
                found.push((last.max(first), call, &call.steps[..=index]));
            }
        }
    }
    found
}

/// A client may learn from a predecessor that never commits that its write has succeeded so far, and the rowid. Its
/// later steps then follow from that write.
fn is_excused(step: &Step, expected: &Observed) -> bool {
    let listed = step.sql.matches("), (").count() as u64 + 1;
    matches!(step.seen, Observed::Changed(count, _) if count == listed)
        || *expected == Observed::Violation && step.sql != COMMIT
}

/// Runs the steps in a transaction, which stays open. Returns the first that gives something else, and what it gives.
fn difference<'a>(db: &Connection, steps: &'a [Step]) -> Option<(&'a Step, Observed)> {
    db.execute_batch("BEGIN").unwrap();
    steps.iter().find_map(|step| {
        let expected = match (random_value(step), &*step.sql) {
            (Some(value), STORE_RANDOM) => run(db, &format!("INSERT INTO noise VALUES ('{value}') RETURNING value")),
            (Some(_), _) => return None,
            (None, COMMIT) if run(db, "SELECT 1 FROM pragma_foreign_key_check") == Observed::Rows(Vec::new()) => {
                Observed::Done
            }
            (None, COMMIT) => Observed::Violation,
            (None, sql) => run(db, sql),
        };
        (expected != step.seen).then_some((step, expected))
    })
}

fn run(db: &Connection, sql: &str) -> Observed {
    let ran = db.prepare_cached(sql).and_then(|mut statement| match returns_rows(sql) {
        true => Ok(Observed::of_rows(&statement.query_map([], values)?.collect::<Result<Vec<_>, _>>()?)),
        false => statement.execute([]).map(|count| Observed::of_write(sql, count as u64, db.last_insert_rowid())),
    });
    ran.or_else(|error| Observed::of_error(Error::from(error))).unwrap()
}

#[test]
fn each_kind_of_difference_is_found() {
    use super::clients::Kind;
    use super::history::History;
    let check = |effect, steps: &[(&str, Observed)]| {
        let history = History::default();
        let create = [("CREATE TABLE extra(v)", Observed::Done)];
        for (effect, steps) in [(Effect::Committed, &create[..]), (effect, steps)] {
            let id = history.begin(1, Kind::Mixed);
            for (sql, seen) in steps.iter().cloned() {
                history.add_step(id, Step { sql: sql.to_owned(), seen, committed: None });
            }
            history.end(id, None, effect);
        }
        let journal = if effect == Effect::Committed { &[0, 1][..] } else { &[0] };
        check(&super::steps::schema(true), &history.calls(), journal).err().unwrap_or_default()
    };
    let (insert, drawn) = ("INSERT INTO extra VALUES (7)", Observed::Rows(vec![vec!["AB".to_owned()]]));
    assert_eq!(check(Effect::Committed, &[(insert, Observed::Changed(1, 1)), (STORE_RANDOM, drawn.clone())]), "");
    assert!(check(Effect::Committed, &[(insert, Observed::Changed(1, 2))]).contains("something else"));
    assert!(check(Effect::Committed, &[("SELECT * FROM extra", Observed::Invalid)]).contains("something else"));
    assert!(check(Effect::None, &[("SELECT * FROM extra", Observed::Invalid)]).contains("fits no state"));
    assert!(check(Effect::None, &[(COMMIT, Observed::Violation)]).contains("fits no state"));
    assert!(check(Effect::None, &[(DRAW_RANDOM, drawn.clone()), (STORE_RANDOM, drawn)]).contains("again"));
    let orphan = ("INSERT INTO late(name) VALUES (9)", Observed::Changed(1, 1));
    assert!(check(Effect::Committed, &[orphan]).contains("cannot commit"));
}

#[test]
fn a_result_from_a_predecessor_is_found_although_that_commits() {
    let check = |committed| {
        let history = super::history::History::default();
        let stock = Observed::Rows(vec![vec!["Integer(1)".to_owned()]]);
        let steps = [
            ("UPDATE item SET stock = 1 WHERE id = 0", Observed::Changed(1, 0)),
            ("SELECT stock FROM item WHERE id = 0", stock),
        ];
        let ids = [(); 2].map(|()| history.begin(1, super::clients::Kind::Mixed));
        for (id, (sql, seen)) in ids.into_iter().zip(steps) {
            history.add_step(id, Step { sql: sql.to_owned(), seen, committed: Some(committed * id as usize) });
            history.end(id, None, Effect::Committed);
        }
        check(&super::steps::schema(false), &history.calls(), &ids).err().unwrap_or_default()
    };
    assert_eq!(check(1), "");
    assert!(check(0).contains("fits no state"));
}
