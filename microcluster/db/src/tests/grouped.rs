//! Interactive transactions share a commit, and no client can tell.

use std::assert_matches;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use super::virtual_time;
use crate::harness::{Cluster, number, script, until};
use crate::support::internal_handle::AsInternal;
use crate::{AsyncTransaction, Database, Error, Fence};

const SCHEMA: &str = "CREATE TABLE account(id INTEGER PRIMARY KEY, balance); CREATE TABLE history(delta);
    CREATE TABLE card(account REFERENCES account DEFERRABLE INITIALLY DEFERRED);
    WITH RECURSIVE n(x) AS (VALUES (1) UNION ALL SELECT x + 1 FROM n LIMIT 20) INSERT INTO account SELECT x, 0 FROM n";

/// Queues transactions behind the open one.
pub(super) async fn queue<const N: usize>(db: &Database) -> [JoinHandle<Result<AsyncTransaction, Error>>; N] {
    let begun = [(); N].map(|()| db.clone()).map(|db| tokio::spawn(async move { db.begin().await }));
    until("the transactions wait", async || db.inner.transactions.waiting() == N || begun[0].is_finished()).await;
    begun
}

/// A transaction that runs on top of one that has executed `sql`, and the commit of that one.
async fn successor(first: &Database, db: &Database, sql: &str) -> (AsyncTransaction, JoinHandle<Result<(), Error>>) {
    let first = first.begin().await.unwrap();
    for statement in sql.split(';') {
        first.execute(statement, ()).await.unwrap();
    }
    let ([second], commit) = (queue(db).await, tokio::spawn(first.commit()));
    (second.await.unwrap().unwrap(), commit)
}

async fn value(tx: &AsyncTransaction, sql: &str) -> Result<Option<i64>, Error> {
    tx.query_optional(sql, (), |row| row.get(0)).await
}

#[test]
#[ignore = "slow"]
fn transactions_share_an_entry_unless_they_read_each_others_writes() {
    virtual_time::run(async || {
        for (begin, rows, is_shared) in
            [("BEGIN IMMEDIATE", 20, true), ("BEGIN", 20, true), ("BEGIN IMMEDIATE", 1, false), ("BEGIN", 1, false)]
        {
            let cluster = Cluster::new(2).await;
            let db = cluster.db(2);
            script(&db, SCHEMA).await.unwrap();
            let deposit = async |id: i64| {
                let mut session = db.session();
                session.execute(begin, ()).await?;
                let read = session.execute("SELECT balance FROM account WHERE id = ?1", [id]).await?;
                session.execute("UPDATE account SET balance = ?2 + 1 WHERE id = ?1", (id, &read.rows[0][0])).await?;
                session.execute("INSERT INTO history VALUES (1) RETURNING rowid", ()).await?;
                session.execute("COMMIT", ()).await
            };
            let before = db.seen_index();
            let committed = join_all((0..20).map(|client| deposit(client % rows + 1))).await.iter().flatten().count();
            assert!(committed == 20 || (begin, rows) == ("BEGIN", 1));
            assert_eq!(number(&db, "SELECT sum(balance) FROM account").await, committed as i64, "no update is lost");
            let entries = (db.seen_index() - before) as usize;
            assert!(if is_shared { entries < 5 } else { entries == committed }, "{begin}, {rows} rows: {entries}");
        }
    });
}

#[test]
fn nothing_is_returned_that_rests_on_a_predecessor_which_never_commits() {
    virtual_time::run(async || {
        let cluster = Cluster::with_schema(3, SCHEMA).await;
        let db = cluster.db(2);
        for sql in [
            "SELECT balance FROM account WHERE id = 99",
            "SELECT balance FROM account WHERE id = 1",
            "INSERT INTO account VALUES (99, 0)",
            "INSERT OR IGNORE INTO account VALUES (99, 0)",
            "INSERT OR ROLLBACK INTO account VALUES (99, 0)",
            "INSERT INTO account VALUES (99, 0) ON CONFLICT DO UPDATE SET id = id RETURNING balance",
            "INSERT INTO history SELECT max(id) FROM account RETURNING delta",
            "UPDATE account SET balance = 1 WHERE id = 1",
            "DELETE FROM account WHERE id = 99 RETURNING balance",
        ] {
            let (tx, first) = successor(&db, &db, "UPDATE account SET id = 99 WHERE id = 1").await;
            cluster.isolate(2);
            assert_eq!(value(&tx, "SELECT balance FROM account WHERE id = 2").await.unwrap(), Some(0));
            let (result, ()) = tokio::join!(value(&tx, sql), async {
                sleep(Duration::from_millis(100)).await;
                cluster.heal();
            });
            assert_matches!(result, Err(Error::RolledBack { .. }), "{sql}: {result:?}");
            first.await.unwrap().unwrap_err();
        }
    });
}

#[test]
fn a_replay_keeps_rowids_savepoints_the_time_and_the_random_numbers() {
    virtual_time::run(async || {
        let cluster = Cluster::with_schema(2, SCHEMA).await;
        let db = cluster.db(2);
        let (tx, first) = successor(&db, &db, "INSERT INTO history VALUES (0)").await;
        let insert =
            "INSERT INTO history VALUES (random() / 2 + CAST(unixepoch('subsec') * 1000 AS INT)) RETURNING delta";
        let stored = value(&tx, insert).await.unwrap();
        let savepoint = tx.savepoint().await.unwrap();
        savepoint.execute("INSERT INTO history VALUES (7)", ()).await.unwrap();
        let (before, started) = (db.seen_index(), Instant::now());
        first.await.unwrap().unwrap();
        assert!(db.seen_index() > before && started.elapsed() < Duration::from_millis(20), "an idle client is flushed");
        let drawn = value(&tx, "SELECT random()").await.unwrap();
        // Not an ordinary statement, so the transaction is replayed once more.
        assert_eq!(value(&tx, "SELECT last_insert_rowid()").await.unwrap(), Some(3));
        assert_ne!(value(&tx, "SELECT random()").await.unwrap(), drawn);
        savepoint.rollback().await.unwrap();
        tx.commit().await.unwrap();
        assert_eq!(Some(number(&db, "SELECT sum(delta) FROM history WHERE rowid >= 2").await), stored);
        cluster.assert_verified().await;
    });
}

#[test]
fn a_failure_affects_no_neighbour() {
    virtual_time::run(async || {
        let cluster = Cluster::with_schema(2, SCHEMA).await;
        let (db, insert) = (cluster.db(2), "INSERT INTO history VALUES (1)");
        let fenced = db.internal().fenced(Fence::new("false", vec![], "closed"));
        // Adopting the old orphan as well leaves SQLite's count of violations negative.
        script(&db, "PRAGMA foreign_keys = unchecked; INSERT INTO card VALUES (77)").await.unwrap();
        let adoption = "INSERT INTO card VALUES (77); INSERT OR IGNORE INTO account VALUES (77, 0)";
        let (tx, first) = successor(&db, &db, adoption).await;
        tx.execute("UPDATE account SET balance = 0 WHERE id = 2", ()).await.unwrap();
        tx.commit().await.unwrap();
        first.await.unwrap().unwrap_err();
        for (doomed, sql) in [(&db, "INSERT INTO card VALUES (99)"), (&fenced, insert)] {
            let (tx, first) = successor(doomed, &db, sql).await;
            tx.execute(insert, ()).await.unwrap();
            tx.commit().await.unwrap();
            first.await.unwrap().unwrap_err();
        }
        for sql in [insert, "INSERT OR ROLLBACK INTO account VALUES (1, 0)", "DROP TABLE history"] {
            let (tx, first) = successor(&db, &db, insert).await;
            assert_eq!(tx.execute(sql, ()).await.is_err(), sql.contains("ROLLBACK"));
            drop(tx);
            first.await.unwrap().unwrap();
        }
        assert_eq!(number(&db, "SELECT count(*) FROM history").await, 5);
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_endless_statement_delays_no_predecessor() {
    let cluster = Cluster::with_schema(1, SCHEMA).await;
    let db = cluster.db(1);
    let (tx, first) = successor(&db, &db, "INSERT INTO history VALUES (1)").await;
    let endless =
        "INSERT INTO history WITH RECURSIVE n(x) AS (VALUES (1) UNION ALL SELECT x FROM n) SELECT max(x) FROM n";
    tokio::select! {
        biased;
        ended = tx.execute(endless, ()) => panic!("{ended:?}"),
        committed = first => committed.unwrap().unwrap(),
    }
}

#[test]
fn a_limit_fails_the_statement_that_crosses_it() {
    virtual_time::run(async || {
        let cluster = Cluster::with_schema(1, SCHEMA).await;
        let (db, large) = (cluster.db(1), "INSERT INTO history VALUES (1) RETURNING zeroblob(6000000)");
        let tx = db.begin().await.unwrap();
        for sql in [large, "SAVEPOINT s", large, "ROLLBACK TO s", large] {
            tx.execute(sql, ()).await.unwrap();
        }
        assert_matches!(tx.execute(large, ()).await, Err(Error::TooLarge { .. }));
        tx.commit().await.unwrap();
        assert_eq!(number(&db, "SELECT count(*) FROM history").await, 2);

        // Only for 0.2.0: it would fit without the statement of the fence.
        let cluster = Cluster::at_level(1, crate::Level::FLOOR).await;
        let db = cluster.db(1);
        script(&db, SCHEMA).await.unwrap();
        let tx = db.internal().fenced(Fence::new(&format!("true{:2000}", ""), vec![], "closed")).begin().await.unwrap();
        let inserted = tx.execute("INSERT INTO history VALUES (length(?1))", (vec![0_u8; (16 << 20) - 1000],)).await;
        assert_matches!(inserted, Err(Error::TooLarge { .. }));
    });
}
