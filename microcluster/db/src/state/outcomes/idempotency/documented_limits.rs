//! Tests the lifetime of idempotency keys that `doc/guarantees.md` states.

use super::*;

const TEN_MINUTES_MS: i64 = 10 * 60 * 1000;

#[test]
fn a_key_expires_only_after_ten_minutes_and_ten_thousand_newer_keys() {
    assert!(is_remembered(TEN_MINUTES_MS, 1_000_000));
    for clock_step_ms in [TEN_MINUTES_MS + 1, -TEN_MINUTES_MS - 1] {
        assert!(is_remembered(clock_step_ms, 9_999));
        assert!(!is_remembered(clock_step_ms, 10_000));
    }
}

fn is_remembered(age_ms: i64, newer_keys: i64) -> bool {
    let executor = Executor::open(":memory:".as_ref()).unwrap();
    let table = "CREATE TABLE core_cluster_idempotency_keys
        (id INTEGER PRIMARY KEY, name UNIQUE, number, statements, at, outcome); BEGIN";
    executor.engine().execute_batch(table).unwrap();
    let key = |name| IdempotencyKey { name: [name; 16], number: None, statements: 0, shared_id: None };
    remember(&executor, &key(1), 0, &Outcome::Done(Vec::new())).unwrap();
    // The ID of this row stands for all newer keys but the last.
    executor.engine_execute("INSERT INTO core_cluster_idempotency_keys (id) VALUES (?1)", [newer_keys]).unwrap();
    remember(&executor, &key(2), age_ms, &Outcome::Done(Vec::new())).unwrap();
    earlier_outcome(&executor, &key(1)).unwrap().is_some()
}
