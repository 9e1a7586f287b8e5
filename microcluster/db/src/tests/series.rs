//! Consecutive writes of a transaction share a savepoint and their texts, and no result changes for that.

use super::virtual_time;
use crate::harness::{Cluster, number, script};
use crate::{Error, Level, Transaction};

const SCHEMA: &str = "CREATE TABLE t (id INTEGER PRIMARY KEY, n UNIQUE, r); CREATE VIRTUAL TABLE words USING fts5 (a)";

/// Mixes writes that succeed with all kinds of failure. Returns what it has seen of the rows.
fn write_and_fail(tx: &Transaction<'_>) -> Result<i64, Error> {
    let mut sum = 0;
    for n in 1..=60_i64 {
        let insert = "INSERT INTO t (n, r) VALUES (?1, random() % 1000) RETURNING r";
        sum += tx.query_row(insert, [n], |row| row.get::<_, i64>(0))?;
        tx.execute("INSERT INTO words (rowid, a) VALUES (?1, 'kept')", [n])?;
        let failing = match n % 12 {
            2 => "INSERT OR FAIL INTO t (n) VALUES (-1), (1)",
            5 => "INSERT INTO words (rowid, a) VALUES (1000, 'lost'), (1, 'lost')",
            8 => "INSERT INTO t (id) VALUES (9223372036854775807)",
            9 => {
                let undone = tx.savepoint()?;
                undone.execute("INSERT INTO words VALUES ('lost')", ())?;
                undone.execute("INSERT INTO t (n) VALUES (1)", ()).unwrap_err();
                continue;
            }
            _ => continue,
        };
        tx.execute(failing, ()).unwrap_err();
        assert_eq!(tx.last_insert_rowid(), n);
    }
    tx.execute("INSERT INTO t (n, r) VALUES (-last_insert_rowid(), changes() - 1)", ())?;
    let seen = "SELECT sum(r), count(*), (SELECT count(*) FROM words ('kept OR lost')) FROM t";
    assert_eq!(tx.query_row(seen, (), |row| <(i64, i64, i64)>::try_from(row))?, (sum, 61, 60));
    Ok(sum)
}

#[test]
fn a_failed_write_undoes_only_itself_at_either_level() {
    for level in [Level::FLOOR, Level::EXACT_GUARDS] {
        virtual_time::run(async || {
            let cluster = Cluster::at_level(2, level).await;
            let db = cluster.db(2);
            script(&db, SCHEMA).await.unwrap();
            let sum = db.try_transaction(write_and_fail).await.unwrap();
            assert_eq!(number(&db, "SELECT sum(r) FROM t").await, sum);
            assert_eq!(number(&db, "SELECT min(n) FROM t").await, -60);
            assert_eq!(number(&db, "SELECT count(*) FROM words ('kept OR lost')").await, 60);
            cluster.assert_verified().await;
        });
    }
}

#[test]
fn inserts_into_a_full_text_table_do_not_write_a_segment_each() {
    virtual_time::run(async || {
        let cluster = Cluster::with_schema(1, SCHEMA).await;
        let db = cluster.db(1);
        let segments = db.try_transaction(|tx| {
            (0..3).try_for_each(|_| tx.execute("INSERT INTO words VALUES ('a word')", ()).map(drop))?;
            tx.savepoint()?.commit()?;
            tx.query_row("SELECT count(DISTINCT segid) FROM words_idx", (), |row| row.get::<_, i64>(0))
        });
        assert_eq!(segments.await.unwrap(), 1);
    });
}

#[test]
fn a_text_counts_once_in_the_size_limit_from_the_new_level_on() {
    for (level, fits) in [(Level::FLOOR, false), (Level::EXACT_GUARDS, true)] {
        virtual_time::run(async || {
            let cluster = Cluster::at_level(2, level).await;
            let db = cluster.db(2);
            script(&db, SCHEMA).await.unwrap();
            let insert = format!("INSERT INTO t (n) VALUES (?1) -- {}", "-".repeat(100_000));
            let write = move |tx: &Transaction<'_>| (0..170).try_for_each(|n| tx.execute(&insert, [n]).map(drop));
            let written = db.try_transaction(write).await;
            assert!(if fits { written.is_ok() } else { matches!(written, Err(Error::TooLarge { .. })) }, "{written:?}");
            assert_eq!(number(&db, "SELECT count(*) FROM t").await, if fits { 170 } else { 0 });
        });
    }
}
