//! Watches, caches and member jobs follow the tables behind the names that they list and read.

use std::assert_matches;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use microcluster::State;
use microcluster::db::Consistency::{Linearizable, Local};
use microcluster::db::rusqlite::Connection;
use microcluster::db::{Error, Statement, TransactionBehavior};
use microcluster::testing::{Cluster, eventually};
use microcluster_db::internal::{AsInternal, TablesRead};
use tokio::time::timeout;

use super::{DEADLINE, has_woken, settled};

const SCHEMA: &str = "
    CREATE TABLE marks (a); CREATE TABLE keys (name); CREATE TABLE suspended (name); CREATE TABLE known (name);
    CREATE VIEW unsuspended AS SELECT name FROM keys WHERE name NOT IN main.suspended;
    CREATE VIEW active AS SELECT name FROM unsuspended JOIN known USING (name);
    CREATE VIRTUAL TABLE search USING fts5 (body);
    INSERT INTO keys VALUES ('k'); INSERT INTO known VALUES ('k')";

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_follows_the_tables_behind_a_name_and_rejects_an_unknown_one() {
    let cluster = Cluster::start(2, |builder| builder.schema([SCHEMA])).await;
    let member = cluster.member(1);
    for (name, sql, wakes) in [
        ("Active", "INSERT INTO suspended VALUES ('a')", true),
        ("active", "INSERT INTO known VALUES ('a')", true),
        ("active", "INSERT INTO search VALUES ('a')", false),
        ("search_data", "INSERT INTO search VALUES ('a')", true),
        ("search_data", "INSERT INTO search VALUES ('a')", true),
    ] {
        let database = settled(member).await;
        let mut watch = database.watch_rows([name]);
        database.execute(sql, ()).await.unwrap();
        settled(member).await;
        assert_eq!(has_woken(&mut watch), wakes, "{name}: {sql}");
    }

    let (database, other) = (settled(member).await, cluster.member(0).state().database().unwrap());
    let error = timeout(DEADLINE, database.watch_rows(["keys", "kyes"]).changed()).await.unwrap().unwrap_err();
    assert_matches!(&error, Error::Sql { message } if message.contains("\"kyes\""), "{error}");

    // The replica may not have the new table yet.
    let mut watch = database.watch_rows(["active", "later"]);
    let change = "CREATE TABLE later (a); DROP VIEW active; CREATE VIEW active AS SELECT body FROM search";
    other.execute_batch(change).await.unwrap();
    timeout(DEADLINE, watch.changed()).await.unwrap().unwrap();
    database.execute("INSERT INTO search VALUES ('b')", ()).await.unwrap();
    timeout(DEADLINE, watch.changed()).await.unwrap().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cache_and_its_readers_follow_an_unlisted_table() {
    struct Active(Vec<String>);
    struct Count(usize);
    let cluster = Cluster::start(1, |builder| {
        builder
            .schema([SCHEMA])
            .cache("active", ["keys"], async |state: State| {
                Ok(Active(state.database()?.query_as(Local, "SELECT name FROM active", ()).await?))
            })
            .cache("count", [""; 0], async |state: State| Ok(Count(state.cached::<Active>(Local).await?.0.len())))
    })
    .await;
    let state = cluster.member(0).state();
    for (sql, count) in [("SELECT 1", 1), ("INSERT INTO suspended VALUES ('k')", 0), ("DELETE FROM suspended", 1)] {
        state.database().unwrap().execute_batch(sql).await.unwrap();
        assert_eq!(state.cached::<Active>(Linearizable).await.unwrap().0.len(), count, "{sql}");
        assert_eq!(state.cached::<Count>(Linearizable).await.unwrap().0, count, "{sql}");
    }
    state.database().unwrap().execute("DELETE FROM known", ()).await.unwrap();
    let is_reloaded = async || state.cached::<Active>(Local).await.unwrap().0.is_empty().then_some(()).ok_or("stale");
    eventually("the cache reloads without a request", is_reloaded).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_job_follows_an_unlisted_table() {
    let seen = Arc::new(AtomicI64::new(-1));
    let shared = Arc::clone(&seen);
    let cluster = Cluster::start(1, move |builder| {
        let seen = Arc::clone(&shared);
        builder.schema([SCHEMA]).member_job("count", ["unsuspended"], Duration::from_hours(1), move |state: State| {
            let seen = Arc::clone(&seen);
            async move {
                let count = state.database()?.query_row_as(Local, "SELECT count(*) FROM search", ()).await?;
                seen.store(count.unwrap_or_default(), Ordering::SeqCst);
                Ok(())
            }
        })
    })
    .await;
    // The first runs can have other causes, such as the member's new role.
    for count in 0..4 {
        eventually("the job has run", async || (seen.load(Ordering::SeqCst) == count).then_some(()).ok_or(count)).await;
        cluster.member(0).state().database().unwrap().execute("INSERT INTO search VALUES ('a')", ()).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_way_to_read_is_recorded() {
    let ways = ["batch", "batched", "begin", "closure", "locked", "query", "raw", "script", "session", "spawned"];
    let schema: String = ways.iter().chain(&["own"]).map(|way| format!("CREATE TABLE t_{way} (a);")).collect();
    let cluster = Cluster::start(1, move |builder| builder.schema([schema.clone()])).await;
    let (db, tables) = (cluster.member(0).state().database().unwrap(), Arc::new(TablesRead::default()));
    let raw = |connection: &Connection| connection.prepare_cached("SELECT a FROM t_raw")?.exists([]);
    db.read(Local, raw).await.unwrap();
    let reads = async {
        db.query_as::<i64>(Local, "SELECT a FROM t_query, t_own USING (a)", ()).await.unwrap();
        db.local_transaction(|tx| tx.query_as::<i64>("SELECT a FROM t_closure", ())).await.unwrap();
        let behavior = TransactionBehavior::Immediate;
        db.transaction_with_behavior(behavior, |tx| tx.execute_batch("UPDATE OR IGNORE t_own SET a = 1 IN t_locked"))
            .await
            .unwrap();
        let transaction = db.begin().await.unwrap();
        transaction.query_as::<i64>("SELECT a FROM t_begin", ()).await.unwrap();
        transaction.commit().await.unwrap();
        db.sql("SELECT 1; SELECT a FROM t_script", Vec::new(), Local).await.unwrap();
        db.batch(vec![Statement::new("SELECT a FROM t_batch")]).await.unwrap();
        db.read(Local, raw).await.unwrap();
        db.session().execute("SELECT a FROM t_session", ()).await.unwrap();
        db.session().batch(vec![Statement::new("SELECT a FROM t_batched")]).await.unwrap();
    };
    TablesRead::scope(Some(Arc::clone(&tables)), reads).await;
    let recording = db.internal().recording(Arc::clone(&tables));
    recording.query_as::<i64>(Local, "SELECT a FROM t_spawned", ()).await.unwrap();
    assert_eq!(tables.unwritten_names(), ways.map(|way| format!("t_{way}")));
    assert!(tables.names().contains(&"t_own".to_owned()));
}
