//! The caller of a long interactive transaction runs its brief statements itself, and no rule changes for that.

use std::assert_matches;
use std::time::Duration;

use futures_util::FutureExt;
use tokio::time::sleep;

use super::virtual_time;
use crate::harness::{Cluster, number};
use crate::{AsyncTransaction, Database, Error, WriteTimeouts};

const SCHEMA: &str = "CREATE TABLE t(id INTEGER PRIMARY KEY, n)";
const INSERT: &str = "INSERT INTO t(n) VALUES (?1)";
const UPDATE: &str = "UPDATE t SET n = n + 1 WHERE id = ?1";
const IDLE: Duration = Duration::from_secs(1);

/// A transaction that is past its trial, and has inserted 100 rows.
async fn long(db: &Database) -> AsyncTransaction {
    let tx = db.begin().await.unwrap();
    for _ in 0..100 {
        tx.execute(INSERT, [0]).await.unwrap();
    }
    tx
}

/// Whether a statement finishes without waiting for the group. Otherwise its call is dropped, but it still runs.
async fn runs_here(tx: &AsyncTransaction, sql: &str) -> bool {
    sleep(Duration::from_millis(1)).await;
    tx.execute(sql, ()).now_or_never().map(Result::unwrap).is_some()
}

#[test]
fn only_a_statement_that_is_known_to_be_brief_runs_on_the_callers_thread() {
    virtual_time::run(async || {
        let cluster = Cluster::with_schema(2, SCHEMA).await;
        let tx = long(&cluster.db(2)).await;
        let (point, scan) = ("UPDATE t SET n = n + 1 WHERE id = 1", "UPDATE t SET n = n + 1 WHERE id < 3");
        let trigger = "CREATE TRIGGER slow AFTER UPDATE ON t BEGIN SELECT sum(n) FROM t; END";
        for (sql, is_here) in [
            ("INSERT INTO t(n) VALUES (1000)", true),
            (point, false),
            (point, true),
            (scan, false),
            (scan, false),
            (trigger, false),
            (point, false),
            (point, false),
        ] {
            assert_eq!(runs_here(&tx, sql).await, is_here, "{sql}");
        }
        tx.commit().await.unwrap();
        assert_eq!(number(&cluster.db(1), "SELECT sum(n) FROM t").await, 1008);
    });
}

#[test]
fn a_brief_statement_overtakes_nothing() {
    virtual_time::run(async || {
        let cluster = Cluster::with_schema(1, SCHEMA).await;
        let tx = long(&cluster.db(1)).await;
        tx.execute(UPDATE, [1]).await.unwrap();
        assert!(!runs_here(&tx, "UPDATE t SET n = n * 10").await);
        tx.execute(UPDATE, [1]).await.unwrap();
        for keeps in [true, false] {
            let savepoint = tx.savepoint().await.unwrap();
            savepoint.execute(INSERT, [100]).await.unwrap();
            if keeps {
                savepoint.commit().await.unwrap();
            }
        }
        tx.execute(INSERT, [1000]).await.unwrap();
        assert_eq!(tx.last_insert_rowid(), 102);
        tx.commit().await.unwrap();
        assert_eq!(number(&cluster.db(1), "SELECT sum(n) FROM t").await, 1111);
    });
}

#[test]
fn brief_statements_count_as_activity_until_the_transaction_is_rolled_back() {
    virtual_time::run(async || {
        let cluster = Cluster::with_schema(1, SCHEMA).await;
        let tx = long(&cluster.db(1).with_timeouts(WriteTimeouts::default().idle(IDLE))).await;
        for _ in 0..4 {
            sleep(IDLE * 3 / 4).await;
            assert!(runs_here(&tx, "INSERT INTO t(n) VALUES (1)").await);
        }
        sleep(IDLE * 5 / 4).await;
        for error in [tx.execute(INSERT, [1]).await.unwrap_err(), tx.commit().await.unwrap_err()] {
            assert_matches!(&error, Error::RolledBack { reason } if reason.contains("idle"));
        }
        assert_eq!(number(&cluster.db(1), "SELECT count(*) FROM t").await, 0);
    });
}
