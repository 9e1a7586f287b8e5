//! The methods of both kinds of transaction.

use std::assert_matches;

use rusqlite::params_from_iter;

use crate::harness::{Cluster, number};
use crate::{Consistency, Database, Error, OptionalExtension, params};

const SCHEMA: &str = "CREATE TABLE t(id INTEGER PRIMARY KEY, name TEXT UNIQUE, r DEFAULT (random()))";

fn first<T: rusqlite::types::FromSql>(row: &rusqlite::Row<'_>) -> rusqlite::Result<T> {
    row.get(0)
}

async fn rows(db: &Database) -> Vec<(i64, String, i64)> {
    let row = |row: &rusqlite::Row<'_>| row.try_into();
    db.query(Consistency::Linearizable, "SELECT * FROM t ORDER BY id", (), row).await.unwrap()
}

#[derive(Debug, thiserror::Error)]
enum AppError {
    #[error("sold out")]
    SoldOut,
    #[error(transparent)]
    Database(#[from] Error),
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_closure_has_the_methods_of_rusqlite() {
    let cluster = Cluster::with_schema(2, SCHEMA).await;
    let db = cluster.db(2);
    let seen = db.try_transaction(|tx| -> Result<_, AppError> {
        assert_eq!(tx.query_optional("SELECT id FROM t", (), first::<i64>)?, None);
        assert_eq!(tx.query_row("SELECT id FROM t", (), first::<i64>).optional()?, None);
        assert!(tx.query_row("SELECT missing FROM t", (), first::<i64>).optional().is_err());
        assert_eq!(tx.query_row("INSERT INTO t(name) VALUES ('a'), ('b') RETURNING id", (), first::<i64>)?, 1);
        let mut insert = tx.prepare("INSERT INTO t(name) VALUES (?1)")?;
        assert_eq!((insert.insert(["c"])?, insert.insert(rusqlite::params!["d"])?), (3, 4));
        assert!(tx.prepare("SELEC").is_err() && !tx.prepare_cached("SELECT 1 FROM t WHERE id = 9")?.exists(())?);
        let deleted =
            tx.query("DELETE FROM t WHERE id IN (?, ?) RETURNING name", params_from_iter([2, 3]), first::<String>)?;
        assert_eq!(deleted, ["b", "c"]);
        assert!(tx.execute("DELETE FROM t WHERE id = ?", params_from_iter([1, 2])).is_err());
        tx.execute_batch("BEGIN; CREATE INDEX by_r ON t(r); UPDATE t SET name = upper(name); COMMIT")?;
        let rows = tx.prepare("SELECT * FROM t ORDER BY id")?.query_map((), |row| row.try_into())?;
        Ok(rows.collect::<Result<Vec<(i64, String, i64)>, _>>()?)
    });
    let seen = seen.await.unwrap();
    assert_eq!(seen.iter().map(|(_, name, _)| &**name).collect::<Vec<_>>(), ["A", "D"]);
    assert_eq!(rows(&cluster.db(1)).await, seen);

    let own = db.try_transaction(|tx| {
        tx.execute("DELETE FROM t", ()).map_err(AppError::from).and(Err::<(), _>(AppError::SoldOut))
    });
    assert_matches!(own.await, Err(AppError::SoldOut));
    assert_eq!(rows(&db).await, seen);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_store_what_a_closure_saw_after_its_savepoints() {
    let cluster = Cluster::with_schema(2, SCHEMA).await;
    let db = cluster.db(2);
    let seen = db.local_transaction(|tx| {
        let add =
            |name: &str| tx.execute("INSERT INTO t(name) VALUES (?1 || last_insert_rowid() || changes())", [name]);
        let dropped = tx.savepoint()?;
        add("dropped")?;
        drop(dropped);
        add("a")?;
        let outer = tx.savepoint()?;
        add("b")?;
        let inner = outer.savepoint()?;
        inner.execute_batch("INSERT INTO t(name) VALUES ('x'), ('y'); ALTER TABLE t ADD COLUMN extra")?;
        inner.rollback()?;
        assert_eq!(tx.last_insert_rowid(), 2);
        outer.commit()?;
        add("c")?;
        tx.execute_batch("SAVEPOINT s; DELETE FROM t; SAVEPOINT u; ROLLBACK TO S; RELEASE s; SAVEPOINT open")?;
        assert!(tx.execute("RELEASE u", ()).is_err() && tx.execute("ROLLBACK", ()).is_err());
        add("d")?;
        tx.query("SELECT * FROM t ORDER BY id", (), |row| row.try_into())
    });
    let seen: Vec<(i64, String, i64)> = seen.await.unwrap();
    assert_eq!(seen.iter().map(|(_, name, _)| &**name).collect::<Vec<_>>(), ["a01", "b11", "c21", "d31"]);
    assert_eq!(rows(&cluster.db(1)).await, seen);
    cluster.assert_verified().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_open_transaction_has_the_same_methods_and_is_send() {
    let cluster = Cluster::with_schema(2, SCHEMA).await;
    let db = cluster.db(2);
    let seen = tokio::spawn(async move {
        let (tx, name) = (db.begin().await?, "a".to_owned());
        assert_eq!(tx.query_optional("SELECT id FROM t", (), first::<i64>).await?, None);
        let id: i64 = tx.query_row("INSERT INTO t(name) VALUES (?1) RETURNING id", params![name], first).await?;
        assert_eq!((id, tx.last_insert_rowid()), (1, 1));
        assert_matches!(tx.execute("INSERT INTO t(name) VALUES ('a')", ()).await, Err(Error::Constraint { .. }));
        let mut insert = tx.prepare("INSERT INTO t(name) VALUES (?1)").await?;
        let kept = tx.savepoint().await?;
        assert_eq!(insert.insert(params_from_iter(["b"])).await?, 2);
        kept.commit().await?;
        let dropped = tx.savepoint().await?;
        dropped.execute_batch("DELETE FROM t; INSERT INTO t(name) VALUES ('x')").await?;
        drop(dropped);
        let rows = tx.query("SELECT * FROM t ORDER BY id", (), |row| row.try_into()).await?;
        tx.commit().await.map(|()| rows)
    });
    let seen: Vec<(i64, String, i64)> = seen.await.unwrap().unwrap();
    assert_eq!(seen.len(), 2);
    assert_eq!(rows(&cluster.db(1)).await, seen);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rolling_back_or_dropping_an_open_transaction_releases_the_lock() {
    let cluster = Cluster::with_schema(2, SCHEMA).await;
    for id in 1..=2 {
        let db = cluster.db(id).with_timeout(std::time::Duration::from_mins(10));
        let [rolled_back, dropped] = [true, false].map(async |is_explicit| {
            let tx = db.begin().await.unwrap();
            tx.execute("INSERT INTO t(name) VALUES ('x')", ()).await.unwrap();
            if is_explicit {
                tx.rollback().await.unwrap();
            }
        });
        tokio::join!(rolled_back, dropped);
        db.execute("INSERT INTO t DEFAULT VALUES", ()).await.unwrap();
    }
    assert_eq!(number(&cluster.db(1), "SELECT count(*) FROM t WHERE name IS NULL").await, 2);
    assert_eq!(number(&cluster.db(1), "SELECT count(*) FROM t").await, 2);
}

#[tokio::test]
async fn each_run_of_a_closure_has_the_callers_span_and_a_truthful_error() {
    use tracing::instrument::{Instrument, WithSubscriber};

    let cluster = Cluster::with_schema(1, SCHEMA).await;
    let dispatch = tracing::Dispatch::new(tracing_subscriber::registry());
    let span = tracing::dispatcher::with_default(&dispatch, || tracing::error_span!("request"));
    let (id, subscriber) = (span.id().unwrap(), dispatch.clone());
    let is_in_span = move || subscriber.current_span().id() == Some(&id);
    let (sender, runs) = std::sync::mpsc::channel();
    let calls = async {
        let (db, check) = (cluster.db(1), is_in_span.clone());
        assert!(db.read(Consistency::Local, move |_| Ok(check())).await.unwrap());
        let write = db.try_transaction(move |tx| {
            let result = tx.execute("INSERT INTO t (name) VALUES ('a')", ());
            sender.send((is_in_span(), result.as_ref().err().map(Error::to_string))).unwrap();
            result
        });
        write.await.unwrap();
    };
    calls.instrument(span).with_subscriber(dispatch).await;
    let runs: Vec<_> = runs.try_iter().collect();
    assert!(runs[0].0 && runs[0].1.as_ref().unwrap().contains("first run has no write lock"), "{runs:?}");
    assert_eq!(runs.last(), Some(&(true, None)));
}
