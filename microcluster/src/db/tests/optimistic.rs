//! Transactions in a cluster whose members do not all know the write lock, and during its upgrade.

use futures_util::future::join_all;

use super::harness::{Cluster, number, script, until};
use crate::db::entry::Execution;
use crate::db::{Consistency, Error, Level, ModuleSchemas, Upgrade, level};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn transactions_lose_no_update_before_during_and_after_the_upgrade() {
    let cluster = Cluster::at_level(3, Level::WRITE_LOCK - 1).await;
    let db = cluster.db(1);
    script(&db, "CREATE TABLE c(n INTEGER); INSERT INTO c VALUES (0)").await.unwrap();
    assert!(matches!(db.begin().await, Err(Error::Busy { .. })));
    let tasks: Vec<_> = (0..6)
        .map(|task| {
            let db = cluster.db(task % 3 + 1);
            tokio::spawn(async move {
                for _ in 0..30 {
                    let increment = db.transaction(|tx| {
                        let n: i64 = tx.query_row("SELECT n FROM c", (), |row| row.get(0))?;
                        tx.execute("UPDATE c SET n = ?1", [n + 1])
                    });
                    increment.await.unwrap();
                }
            })
        })
        .collect();
    until("some transactions have committed", || async { number(&db, "SELECT n FROM c").await >= 40 }).await;
    let entries = db.inner.log.entries(1..db.status().last_log_index + 1).await.unwrap();
    let is_new =
        |payload: &_| matches!(payload, openraft::EntryPayload::Normal(command) if Execution::of(command).is_some());
    assert!(!entries.iter().any(|entry| is_new(&entry.payload)), "an older member could not apply it");

    let from = db.read(Consistency::Local, level).await.unwrap();
    let (to, modules) = (Level { internal: Level::WRITE_LOCK, ..from.clone() }, &ModuleSchemas::new());
    let upgrade = Upgrade { from, to, internal: &[], external: &[], modules, unless: "false", first: "", finally: "" };
    assert!(db.upgrade(upgrade).await.unwrap());
    join_all(tasks).await.into_iter().for_each(Result::unwrap);
    db.begin().await.unwrap().commit().await.unwrap();
    assert_eq!(number(&db, "SELECT n FROM c").await, 180);
    cluster.assert_verified().await;
}
