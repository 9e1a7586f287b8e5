//! What closures see of their connection, and of their member's own writes.

use std::assert_matches;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use crate::harness::{Cluster, number};
use crate::tests::virtual_time;
use crate::{Consistency, Error, Transaction, TransactionBehavior};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_closure_sees_of_the_connection_what_apply_sees() {
    let cluster = Cluster::new(1).await;
    let db = cluster.db(1);
    db.script("CREATE TABLE t(id INTEGER PRIMARY KEY); CREATE TABLE u(a, b)".to_owned()).await.unwrap();
    db.local_transaction(|tx| tx.execute("INSERT INTO t VALUES (70), (71)", ())).await.unwrap();
    let reported = db.local_transaction(|tx| {
        tx.execute("INSERT INTO u VALUES (last_insert_rowid(), changes())", ())?;
        tx.query_row("SELECT a, b FROM u", (), |row| Ok((row.get::<_, i64>(0)?, row.get::<_, i64>(1)?)))
    });
    let reported = reported.await.unwrap();
    assert_eq!(reported, (number(&db, "SELECT a FROM u").await, number(&db, "SELECT b FROM u").await));
    let rowid = db.local_transaction(|tx| {
        tx.execute("UPDATE t SET id = 72 WHERE id = 71", ())?;
        Ok(tx.last_insert_rowid())
    });
    assert_eq!(rowid.await.unwrap(), 0, "this transaction has inserted nothing");
}

/// What a statement gets for the last rowid and the number of changes.
const NOTE: &str = "INSERT INTO seen VALUES (?1, last_insert_rowid(), changes())";

type Seen = Vec<(String, i64, i64)>;

fn seen(row: &rusqlite::Row<'_>) -> rusqlite::Result<(String, i64, i64)> {
    Ok((row.get(0)?, row.get(1)?, row.get(2)?))
}

/// A failed statement is not recorded, and apply does not run it. So it must not affect the later ones.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_failed_statement_leaves_no_trace_on_the_connection() {
    let cluster = Cluster::new(2).await;
    let schema = "CREATE TABLE t(id INTEGER PRIMARY KEY, k TEXT UNIQUE);
        CREATE TABLE seen(what TEXT, rowid_seen INTEGER, changes_seen INTEGER);
        CREATE TRIGGER t_insert AFTER INSERT ON t BEGIN
            INSERT INTO seen VALUES ('trigger on ' || new.k, last_insert_rowid(), changes());
        END;
        CREATE TRIGGER t_delete BEFORE DELETE ON t WHEN old.k = 'stays' BEGIN
            INSERT INTO seen VALUES ('not to be kept', 0, 0);
            SELECT RAISE(FAIL, 'it stays');
        END;
        INSERT INTO t VALUES (10, 'taken'), (11, 'stays')";
    cluster.db(1).script(schema.to_owned()).await.unwrap();
    let leader = cluster.leader().await;
    for id in [leader, 3 - leader] {
        // The large rows take over 5 s on a busy machine.
        let db = cluster.db(id).with_timeout(Duration::from_mins(1));
        for failing in [
            "INSERT INTO t(k) VALUES ('new'), ('newer'), ('taken')",
            "INSERT OR FAIL INTO t(k) VALUES ('new'), ('newer'), ('taken')",
            "INSERT INTO t VALUES (9223372036854775807, 'the last rowid')",
            // The rows are too large together, so the statement stops before its last one.
            "INSERT INTO t(k) VALUES ('r1'), ('r2'), ('r3') RETURNING zeroblob(9000000)",
            "UPDATE t SET k = 'all the same'",
            "DELETE FROM t",
            "INSERT INTO nowhere VALUES (1)",
            "INSERT INTO core_schema VALUES (1, 1)",
        ] {
            let closure = move |tx: &Transaction<'_>| {
                // Also as the first statement.
                tx.execute(failing, ()).unwrap_err();
                tx.execute(NOTE, ["nothing yet"])?;
                tx.execute("DELETE FROM seen", ())?;
                tx.execute("INSERT INTO t VALUES (200, 'a'), (201, 'b'), (202, 'c')", ())?;
                tx.execute(failing, ()).unwrap_err();
                assert_eq!(tx.last_insert_rowid(), 202);
                tx.execute(NOTE, ["three inserted"])?;
                tx.execute("UPDATE t SET k = k || k WHERE id >= 200", ())?;
                tx.execute(failing, ()).unwrap_err();
                tx.execute(failing, ()).unwrap_err();
                assert_eq!(tx.query_row("SELECT changes()", (), |row| row.get::<_, i64>(0))?, 3);
                tx.execute(failing, ()).unwrap_err();
                // These statements count no changes.
                tx.execute("CREATE TABLE IF NOT EXISTS t(id INTEGER PRIMARY KEY)", ())?;
                tx.execute("SELECT 1", ())?;
                tx.execute("REINDEX t", ())?;
                tx.execute(NOTE, ["three updated"])?;
                tx.execute(failing, ()).unwrap_err();
                tx.execute("INSERT OR IGNORE INTO t(k) VALUES ('taken')", ())?;
                tx.execute(failing, ()).unwrap_err();
                tx.execute(NOTE, ["none inserted"])?;
                tx.execute(failing, ()).unwrap_err();
                tx.execute("DELETE FROM t WHERE id >= 200", ())?;
                assert_ne!(tx.last_insert_rowid(), 202, "a note was inserted since");
                tx.query("SELECT * FROM seen ORDER BY rowid", (), seen)
            };
            let in_closure: Seen = db.transaction_with_behavior(TransactionBehavior::Immediate, closure).await.unwrap();
            for (what, changes) in [("three inserted", 3), ("three updated", 3), ("none inserted", 0)] {
                let noted = in_closure.iter().find(|(noted, ..)| noted == what);
                assert_eq!(noted.map(|(.., changes)| *changes), Some(changes), "{failing}: {in_closure:?}");
            }
            for member in 1..=2 {
                let all = "SELECT * FROM seen ORDER BY rowid";
                let applied = cluster.db(member).query(Consistency::Linearizable, all, (), seen).await.unwrap();
                assert_eq!(applied, in_closure, "{failing}, run on member {id}, applied on member {member}");
            }
        }
    }
    cluster.wait_same().await;
}

/// Earlier transactions on the same connection do not show, also before the first write.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_read_of_a_closure_sees_nothing_of_the_transaction_before() {
    let cluster = Cluster::new(1).await;
    let db = cluster.db(1);
    db.execute("CREATE TABLE t(id INTEGER PRIMARY KEY)", ()).await.unwrap();
    db.local_transaction(|tx| tx.execute("INSERT INTO t VALUES (70), (71)", ())).await.unwrap();
    let rowid = db.local_transaction(|tx| tx.query_row("SELECT last_insert_rowid()", (), |row| row.get::<_, i64>(0)));
    assert_eq!(rowid.await.unwrap(), 0);
}

/// A full-text table buffers rows, and writes them when a savepoint begins. Closures have one between two statements,
/// and apply has none.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_buffered_rows_of_a_full_text_table_do_not_show() {
    let cluster = Cluster::new(1).await;
    let db = cluster.db(1);
    db.script("CREATE VIRTUAL TABLE f USING fts5(body); CREATE TABLE seen(what, rowid_seen, changes_seen)".to_owned())
        .await
        .unwrap();
    let in_closure = db.local_transaction(|tx| {
        tx.execute("INSERT INTO f VALUES ('ant'), ('bee'), ('cat')", ())?;
        tx.execute(NOTE, ["after three rows"])?;
        tx.execute("INSERT INTO f VALUES ('dog'), ('eel')", ())?;
        tx.query("SELECT rowid FROM f WHERE f MATCH 'dog'", (), |row| row.get::<_, i64>(0))?;
        tx.execute(NOTE, ["after a search"])?;
        tx.execute("INSERT INTO f VALUES ('fox')", ())?;
        let within =
            "INSERT INTO seen SELECT 'within a search', last_insert_rowid(), changes() FROM f WHERE f MATCH 'fox'";
        tx.execute(within, ())?;
        tx.execute(NOTE, ["after all"])?;
        tx.query("SELECT * FROM seen ORDER BY rowid", (), seen)
    });
    let in_closure: Seen = in_closure.await.unwrap();
    let applied = db.query(Consistency::Linearizable, "SELECT * FROM seen ORDER BY rowid", (), seen).await.unwrap();
    assert_eq!(applied, in_closure);
}

/// Also on a member that has only read the table's definition.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn defaults_and_checks_see_the_same_on_every_member() {
    let mut cluster = Cluster::new(3).await;
    let schema = "CREATE TABLE t(a, c DEFAULT (changes()), r DEFAULT (last_insert_rowid()), CHECK (changes() <> 5));
        CREATE TABLE u(id INTEGER PRIMARY KEY)";
    cluster.db(1).script(schema.to_owned()).await.unwrap();
    cluster.wait_same().await;
    let leader = cluster.leader().await;
    let restarted = leader % 3 + 1;
    cluster.restart(restarted).await;
    let db = cluster.db(leader);
    db.execute("INSERT INTO u VALUES (7), (8), (9)", ()).await.unwrap();
    db.execute("INSERT INTO t(a) VALUES ('alone')", ()).await.unwrap();
    // The closure expects the row 7 in its first run.
    cluster.wait_same().await;
    for id in [leader, restarted] {
        let number = id.cast_signed();
        let db = cluster.db(id);
        let seen = db.local_transaction(move |tx| {
            tx.execute("INSERT INTO u VALUES (?1), (?1 + 1)", [10 * number])?;
            tx.execute("INSERT INTO u VALUES (7)", ()).unwrap_err();
            tx.execute("INSERT INTO t(a) VALUES (?1)", [number])?;
            tx.query_row("SELECT c, r FROM t WHERE a = ?1", [number], |row| {
                Ok((row.get::<_, i64>(0)?, row.get::<_, i64>(1)?))
            })
        });
        assert_eq!(seen.await.unwrap(), (2, 10 * number + 1), "run on member {id}");
    }
    cluster.wait_same().await;
    for id in 1..=3 {
        let rows = "SELECT a || ' ' || c || ' ' || r FROM t ORDER BY rowid";
        let rows =
            cluster.db(id).query(Consistency::Linearizable, rows, (), |row| row.get::<_, String>(0)).await.unwrap();
        let run_on = |id: u64| format!("{id} 2 {}", 10 * id + 1);
        assert_eq!(rows, ["alone 1 0".to_owned(), run_on(leader), run_on(restarted)], "applied on member {id}");
    }
}

/// A follower applies its own writes a moment after it has acknowledged them.
#[test]
fn a_transaction_sees_what_was_acknowledged_on_its_member() {
    virtual_time::run(async || {
        let cluster = Cluster::with_schema(3, "CREATE TABLE t(a)").await;
        let id = cluster.leader().await % 3 + 1;
        let follower = cluster.db(id);
        // The transaction waits for a short delay, but not for a long one.
        for (delay, visible_rows) in [(Duration::from_millis(100), 1), (Duration::from_secs(20), 0)] {
            let before = number(&follower, "SELECT count(*) FROM t").await;
            virtual_time::set_latency(id, virtual_time::WRITER, delay..=delay);
            follower.execute("INSERT INTO t VALUES (1)", ()).await.unwrap();
            let runs = Arc::new(AtomicU32::new(0));
            let counted = Arc::clone(&runs);
            let count = follower.local_transaction(move |tx| {
                counted.fetch_add(1, Ordering::SeqCst);
                tx.query_row("SELECT count(*) FROM t", (), |row| row.get::<_, i64>(0))
            });
            assert_eq!((count.await.unwrap() - before, runs.load(Ordering::SeqCst)), (visible_rows, 1), "{delay:?}");
        }
    });
}

#[test]
fn a_member_that_is_cut_off_does_not_reject_by_its_old_rows() {
    virtual_time::run(async || {
        let cluster = Cluster::new(3).await;
        cluster.db(1).execute("CREATE TABLE t(a)", ()).await.unwrap();
        cluster.wait_same().await;
        let leader = cluster.leader().await;
        let follower = leader % 3 + 1;
        cluster.isolate(follower);
        cluster.db(leader).execute("INSERT INTO t VALUES (1)", ()).await.unwrap();
        let delete = async |id| {
            let db = cluster.db(id);
            db.local_transaction(|tx| match tx.execute("DELETE FROM t", ())? {
                0 => Err(Error::other(io::Error::other("there is no row"))),
                deleted => Ok(deleted),
            })
            .await
        };
        let unsure = delete(follower).await.unwrap_err();
        assert_matches!(unsure, Error::NoQuorum { .. });
        cluster.heal();
        cluster.wait_same().await;
        assert_eq!(delete(follower).await.unwrap(), 1);
        assert_eq!(delete(follower).await.unwrap_err().to_string(), "there is no row");
    });
}
