//! The queries on the previous release's table, and their cost in steps of SQLite's virtual machine.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::usage::{Excess, Relief};
use super::*;
use crate::membership::tables::schema::INTERNAL;

const PAGE: usize = 20;

/// Adds finished records, which expire after all earlier ones.
fn add(db: &Connection, owner: &str, count: u32) {
    let sql = "
        WITH RECURSIVE n(i) AS (SELECT ifnull(max(id), 0) + 1 FROM core_cluster_operations
                                UNION ALL SELECT i + 1 FROM n LIMIT ?2)
        INSERT INTO core_cluster_operations (id, owner, key, digest, caller, request, member, join_id, process, run,
                                             retention, started_at, ended_at, expires_at, size, status)
        SELECT i, ?1, 'key ' || i, x'', '', '', 'c1', 1, 0, 0, 60, 1, 1, i, 1, 200 FROM n";
    db.execute(sql, (owner, count)).unwrap();
}

#[test]
fn records_are_read_and_closed_before_the_table_has_progress() {
    let db = Connection::open_in_memory().unwrap();
    db.execute_batch("CREATE TABLE core_schema (kind, version)").unwrap();
    let previous = &INTERNAL[..db::Level::EXACT_GUARDS as usize - 1];
    previous.iter().for_each(|update| db.execute_batch(update).unwrap());
    add(&db, "members", 2);
    let open = "INSERT INTO core_cluster_members (id, name, address, certificate, role, schema_internal,
                    schema_external, extensions, last_heartbeat) VALUES (1, 'c1', '', '', 'voter', 0, 0, '', '');
                UPDATE core_cluster_operations SET run = id, expires_at = NULL, status = NULL;
                UPDATE core_cluster_operations SET ended_at = NULL WHERE id = 1;
                UPDATE core_cluster_operations SET cause = 'abandoned' WHERE id = 2";
    db.execute_batch(open).unwrap();
    let open = || open_on(&db, 1).unwrap().iter().map(|record| (record.run, record.should_stop)).collect::<Vec<_>>();
    assert_eq!(open(), [(1, false), (2, true)]);
    for Statement { sql, parameters } in close(1, &Ending::Interrupted("panicked"), None) {
        db.execute(&sql, rusqlite::params_from_iter(parameters)).unwrap();
    }
    assert_eq!(open(), [(2, true)]);
    let listed = list(&db, None, None, PAGE).unwrap().operations;
    assert!(listed.len() == 2 && listed.iter().all(|it| it.progress.is_none() && it.cancel_requested_at.is_none()));
}

#[test]
fn a_rejection_and_a_page_cost_the_same_however_many_records_there_are() {
    let [few, many] = [500, 100_000].map(|count| {
        let mut db = Connection::open_in_memory().unwrap();
        db.execute_batch("CREATE TABLE core_schema (kind, version)").unwrap();
        INTERNAL.iter().for_each(|update| db.execute_batch(update).unwrap());
        add(&db, "early", 100);
        add(&db, "large", count);
        add(&db, "full", 100);
        let steps = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&steps);
        let count_step = move || {
            counter.fetch_add(1, Ordering::Relaxed);
            false
        };
        db.progress_handler(1, Some(count_step)).unwrap();
        let mut costs = Vec::new();
        for (owner, first) in [("early", 1), ("large", 101), ("full", 101 + i64::from(count))] {
            assert_eq!(Excess { records: 1, bytes: 0 }.relief(&db, owner).unwrap(), Relief::At(first));
            costs.push(steps.swap(0, Ordering::Relaxed));
            let page = list(&db, Some(owner), None, PAGE).unwrap();
            assert!(page.is_truncated && page.operations.len() == PAGE);
            assert!(page.operations.is_sorted_by(|newer, older| newer.id == older.id + 1));
            costs.push(steps.swap(0, Ordering::Relaxed));
        }
        costs
    });
    assert_eq!(many, few);
}
