//! Tests that a repetition renews its idempotency key, from [`Level::RENEWED_KEYS`] on.

use super::*;
use crate::entry::{IdempotencyKey, Write};

const MINUTE_MS: i64 = 60_000;
const REPEATED: u8 = 1;
const UNUSED: u8 = 2;

struct Member {
    applier: Applier,
    index: u64,
    /// Whether each request gets a transaction of its own.
    is_alone: bool,
    _dir: tempfile::TempDir,
}

impl Member {
    /// Has the keys `REPEATED` and `UNUSED` from minute 0, and behaves as if 10,000 newer ones had followed.
    fn new(level: u64, is_alone: bool) -> Member {
        let dir = tempfile::tempdir().unwrap();
        let mut applier = Applier::open(&dir.path().join("state.db")).unwrap();
        let schema = format!(
            "CREATE TABLE core_schema AS SELECT 'internal' AS kind, {level} AS version; {KEY_PROBE_TABLE};
             CREATE TABLE core_cluster_idempotency_keys
                 (id INTEGER PRIMARY KEY, name UNIQUE, number, statements, at, outcome)"
        );
        applier.apply(&[entry_of(1, Scope::Core, Body::Script(schema)), entry(2, "CREATE TABLE t(key)")]).unwrap();
        let mut member = Member { applier, index: 2, is_alone, _dir: dir };
        member.write(REPEATED, 0, 0);
        member.write(UNUSED, 0, 0);
        member.skip_keys();
        member
    }

    fn skip_keys(&mut self) {
        let sql = "INSERT INTO core_cluster_idempotency_keys (id, at)
            SELECT max(id) + 10000, -1e9 FROM core_cluster_idempotency_keys";
        self.index += 1;
        self.applier.apply(&[entry_of(self.index, Scope::Core, Body::Script(sql.to_owned()))]).unwrap();
    }

    fn write(&mut self, name: u8, statements: i64, minute: i64) -> Outcome {
        self.index += 1;
        self.apply(name, statements, minute)
    }

    /// Applies the entry at the current index, which may have been applied before.
    fn apply(&mut self, name: u8, statements: i64, minute: i64) -> Outcome {
        let key = Some(IdempotencyKey { name: [name; 16], number: None, statements, shared_id: None });
        let body = Body::Script(format!("INSERT INTO t VALUES ({name})"));
        let request = Request {
            id: RequestId { origin: 1, sequence: self.index },
            completed_below: 1,
            time_ms: minute * MINUTE_MS,
            seed: 0,
            only_in_term: None,
            scope: Scope::User,
            write: Write { key: key.map(Box::new), ..body.into() },
        };
        let log_id = LogId::new(LeaderId { term: 1, node_id: 1 }, self.index);
        if self.is_alone {
            let place = RequestPosition { log_id, execution: None, follows_failure: false };
            return self.applier.apply_alone(&request, place).unwrap();
        }
        let payload = EntryPayload::Normal(Batch { requests: vec![request] }.encode().unwrap());
        self.applier.apply(&[Entry { log_id, payload }]).unwrap().remove(0).2
    }

    fn number(&self, sql: &str) -> i64 {
        self.applier.connection().query_one(sql, [], |row| row.get(0)).unwrap()
    }

    fn runs(&self, name: u8) -> i64 {
        self.number(&format!("SELECT count(*) FROM t WHERE key = {name}"))
    }
}

#[test]
fn a_repeated_key_stays_while_an_unused_one_expires() {
    for (level, is_alone, runs) in
        [(Level::RENEWED_KEYS, false, 1), (Level::RENEWED_KEYS, true, 1), (Level::RENEWED_KEYS - 1, false, 2)]
    {
        let mut member = Member::new(level, is_alone);
        assert!(member.write(REPEATED, 0, 9).is_applied());
        member.skip_keys();
        member.write(3, 0, 18);
        member.write(4, 0, 18);
        member.write(REPEATED, 0, 18);
        member.write(UNUSED, 0, 18);
        assert_eq!((member.runs(REPEATED), member.runs(UNUSED)), (runs, 2), "level {level}, alone: {is_alone}");
    }
}

#[test]
fn other_statements_do_not_renew_a_key() {
    let mut member = Member::new(Level::RENEWED_KEYS, false);
    assert_eq!(member.write(REPEATED, 1, 9), Outcome::Failed(Failure::KeyReused));
    assert!(member.write(REPEATED, 0, 9).is_applied());
    assert_eq!(member.write(UNUSED, 1, 9), Outcome::Failed(Failure::KeyReused));
    member.write(3, 0, 18);
    member.write(UNUSED, 0, 18);
    assert_eq!((member.runs(REPEATED), member.runs(UNUSED)), (1, 2));
}

#[test]
fn a_repetition_that_is_applied_again_after_a_crash_leaves_the_same_rows() {
    let mut member = Member::new(Level::RENEWED_KEYS, true);
    member.write(REPEATED, 0, 1);
    let ids = "SELECT sum(id) FROM core_cluster_idempotency_keys";
    let before = member.number(ids);
    member.applier.reset_connection().unwrap();
    assert!(member.apply(REPEATED, 0, 1).is_applied());
    assert_eq!(member.number(ids), before);
}
