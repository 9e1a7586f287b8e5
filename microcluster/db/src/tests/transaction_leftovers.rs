//! After any transaction, the next one compiles statements as a new connection would.

use super::virtual_time;
use crate::harness::Cluster;
use crate::{Database, Error};

const SCHEMA: &str = "CREATE TABLE p (id INTEGER PRIMARY KEY, a CHECK (a > 0), b); CREATE INDEX by_a ON p (a);
    CREATE TABLE c (p REFERENCES p ON DELETE CASCADE); INSERT INTO p (a) VALUES (1), (1), (1), (1), (1), (1)";
/// Each changes how one of the probes compiles, or how a rollback treats the schema.
const STEPS: [&str; 11] = [
    "CREATE TEMP TRIGGER r AFTER INSERT ON main.p BEGIN DELETE FROM c; END",
    "CREATE TEMP TABLE scratch (a)",
    "CREATE TEMP VIEW scratch AS SELECT 1",
    "CREATE TABLE IF NOT EXISTS p (a)",
    "PRAGMA foreign_keys = OFF",
    "PRAGMA defer_foreign_keys = ON",
    "PRAGMA ignore_check_constraints = ON",
    "INSERT OR ROLLBACK INTO p (a) VALUES (0)",
    "ANALYZE",
    "CREATE INDEX by_b ON p (b)",
    "ALTER TABLE p ADD d",
];
/// The number of leading steps that leave the stored schema as it is, and so can be committed.
const TRANSIENT: usize = 8;
const PROBES: [&str; 5] = [
    "INSERT INTO p (a) VALUES (?1 IS NULL)",
    "INSERT INTO c VALUES (?1)",
    "DELETE FROM p WHERE b = ?1",
    "SELECT * FROM p WHERE a = ?1",
    "SELECT ?1 FROM scratch",
];

/// The instructions or the error of each probe. The comment keeps it out of the statement cache.
async fn programs(db: &Database, comment: &str) -> Vec<Result<Vec<String>, String>> {
    let (tx, mut programs) = (db.begin().await.unwrap(), Vec::new());
    for probe in PROBES {
        let program = tx.query(&format!("EXPLAIN {probe} /* {comment} */"), [1], |row| row.get("opcode")).await;
        programs.push(program.map_err(|error| error.to_string()));
    }
    tx.rollback().await.unwrap();
    programs
}

#[test]
#[ignore = "slow"]
fn no_transaction_changes_how_the_next_one_compiles() {
    virtual_time::run(async || {
        let cluster = Cluster::with_schema(1, SCHEMA).await;
        let db = cluster.db(1);
        let expected = programs(&db, "").await;
        assert_eq!(expected.iter().flatten().count(), PROBES.len() - 1, "{expected:?}");
        for (first, second) in (0..STEPS.len()).flat_map(|first| (0..STEPS.len()).map(move |second| (first, second))) {
            for (end, is_closure) in [("ROLLBACK TO s", false), ("ROLLBACK TO s", true), ("RELEASE s", false)] {
                let script = [STEPS[first], "SAVEPOINT s", STEPS[second], end, "UPDATE p SET b = 1 WHERE id = 1"];
                let commits = first.max(second) < TRANSIENT && (first + second + usize::from(is_closure)) % 2 == 0;
                // Failed statements and commits must leave nothing behind either.
                if is_closure {
                    let ran = db.local_transaction(move |tx| {
                        script.iter().for_each(|sql| drop(tx.execute(sql, ())));
                        if commits { Ok(()) } else { Err(Error::Refused { message: "undo".to_owned() }) }
                    });
                    drop(ran.await);
                } else {
                    let tx = db.begin().await.unwrap();
                    for sql in script {
                        drop(tx.execute(sql, ()).await);
                    }
                    drop(if commits { tx.commit().await } else { tx.rollback().await });
                }
                let case = format!("{script:?}, closure: {is_closure}, commits: {commits}");
                assert_eq!(programs(&db, &case).await, expected, "{case}");
            }
        }
    });
}
