//! Requests that exceed a budget or the disk are rejected, and those whose caller has left are stopped.

use std::assert_matches;
use std::time::Duration;

use crate::harness::{Cluster, DEADLINE, number, script, until};
use crate::support::client_key::ClientKey;
use crate::support::internal_handle::AsInternal;
use crate::support::memory_budget::MemoryBudget;
use crate::write::Requester;
use crate::{Budgets, Consistency, Database, Error, SentKey, Statement, WriteForm, WriteOptions};

const MIB: usize = 1 << 20;
const ENDLESS: &str = "WITH RECURSIVE n(x) AS (SELECT 1 UNION ALL SELECT x + 1 FROM n) SELECT count(*) FROM n";

/// A query with `count` different values of 1 MB.
fn megabytes(count: usize) -> String {
    format!(
        "WITH RECURSIVE n(x) AS (SELECT 1 UNION ALL SELECT x + 1 FROM n LIMIT {count}) SELECT zeroblob(1e6) || x FROM n"
    )
}

/// One member, at which a client's share is 14 MiB of memory and 14 MiB of temporary files.
async fn small_member() -> (Cluster, Database) {
    let budgets = || Budgets { memory: MemoryBudget::new(32 * MIB), temp_file_bytes: 32 << 20, ..Budgets::default() };
    let cluster = Cluster::with_budgets(1, budgets).await;
    let db = cluster.db(1).with_timeout(DEADLINE);
    script(&db, "CREATE TABLE t (a)").await.unwrap();
    (cluster, db)
}

fn as_client<F: Future>(work: F) -> impl Future<Output = F::Output> {
    Requester::with_key(Some(ClientKey::of("client"))).scope(work)
}

#[track_caller]
fn assert_no_room<T>(result: Result<T, Error>, cause: &str) {
    let error = result.err();
    assert_matches!(&error, Some(Error::NoRoom { message }) if message.contains(cause));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn memory_and_temporary_files_are_limited_in_every_kind_of_request() {
    let (_cluster, db) = small_member().await;
    let values: Vec<String> = (0..20).map(|n| format!("zeroblob(1e6) || {n}")).collect();
    let in_memory = format!("SELECT length(max({}))", values.join(", "));
    let in_files = format!("SELECT count(*) FROM (SELECT DISTINCT * FROM ({}))", megabytes(20));
    as_client(async {
        for (query, setting) in [(in_memory, "--memory-budget"), (in_files, "--temp-file-limit")] {
            let write = format!("INSERT INTO t {query}");
            assert_no_room(db.sql(&query, Vec::new(), Consistency::Local).await, setting);
            assert_no_room(db.execute(&write, ()).await, setting);
            assert_no_room(db.begin().await.unwrap().execute(&write, ()).await, setting);
            assert_no_room(db.try_transaction(move |tx| tx.query_row(&query, (), |_| Ok(()))).await, setting);
        }
        let rows = db.query(Consistency::Local, &megabytes(20), (), |row| row.get::<_, String>(0)).await;
        assert_no_room(rows, "--memory-budget");
    })
    .await;
    assert_eq!(number(&db, "SELECT count(*) FROM t").await, 0);
    until("all memory is returned", async || db.inner.shared.quotas.memory.used() == 0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transaction_spills_its_changes_and_a_rollback_returns_their_disk_space() {
    let (cluster, db) = small_member().await;
    let tx = as_client(db.begin()).await.unwrap();
    tx.execute(&format!("INSERT INTO t {}", megabytes(40)), ()).await.unwrap();
    assert!(cluster.state_bytes(1, ".db-wal") > 35_000_000);
    tx.rollback().await.unwrap();
    until("the log is truncated", async || cluster.state_bytes(1, ".db-wal") < 2_000_000).await;
    // A committed write keeps its frames.
    db.execute(&format!("INSERT INTO t {}", megabytes(5)), ()).await.unwrap();
    assert_eq!(number(&db, "SELECT sum(length(CAST(a AS BLOB))) FROM t").await, 5_000_005);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_write_that_does_not_fit_on_the_disk_is_rejected_and_may_be_retried_with_its_key() {
    let (cluster, db) = small_member().await;
    let keys = "CREATE TABLE core_cluster_idempotency_keys
        (id INTEGER PRIMARY KEY, name UNIQUE, number, statements, at, outcome)";
    script(&db.internal().core(), keys).await.unwrap();
    let set_free = |mib: usize| std::fs::write(cluster.dir(1).join("free-bytes"), (mib * MIB).to_string()).unwrap();
    let insert = format!("INSERT INTO t {}", megabytes(110));
    let write = || {
        let key = SentKey { owner: "", name: "key", number: None };
        db.internal().write(vec![Statement::new(&insert)], WriteOptions { key: Some(key), ..WriteForm::Parts.into() })
    };
    // First the write-ahead log would reach the headroom, then only the state file would not fit.
    for mib in [113, 118] {
        set_free(mib);
        assert_no_room(write().await, "does not fit on the disk");
        let insert = insert.clone();
        assert_no_room(db.try_transaction(move |tx| tx.execute(&insert, ())).await, "does not fit on the disk");
    }
    set_free(200);
    for _ in 0..2 {
        write().await.unwrap();
        assert_eq!(number(&db, "SELECT count(*) FROM t").await, 110);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_requests_leave_disk_space_for_small_writes() {
    let (cluster, db) = small_member().await;
    std::fs::write(cluster.dir(1).join("free-bytes"), (100 * MIB).to_string()).unwrap();
    assert_no_room(db.execute(&format!("INSERT INTO t {}", megabytes(8)), ()).await, "does not fit on the disk");
    let _backup = db.internal().copy(|_| Ok(())).await.unwrap();
    assert_eq!(cluster.state_files(1, crate::harness::is_copy).len(), 0, "a backup makes no copy");
    db.execute("INSERT INTO t DEFAULT VALUES", ()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_exhausted_budget_rejects_large_requests_only_and_never_a_committed_entry() {
    let cluster = Cluster::with_schema(2, "CREATE TABLE t (a)").await;
    let (leader, follower) = (cluster.db(1).with_timeout(DEADLINE), cluster.db(2));
    let memory = &follower.inner.shared.quotas.memory;
    let mut others = memory.charge(None);
    others.force(memory.limit());
    leader.execute("INSERT INTO t VALUES (zeroblob(8e6) || 1)", ()).await.unwrap();
    assert_eq!(as_client(number(&follower, "SELECT count(*) FROM t")).await, 1);
    let large = || as_client(follower.sql("SELECT a FROM t", Vec::new(), Consistency::Local));
    let error = large().await.unwrap_err();
    assert_matches!(error, Error::Busy { detail } if detail.contains("--memory-budget"));
    drop(others);
    large().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn an_open_read_transaction_is_charged_and_a_large_statement_is_not_cached() {
    let (_cluster, db) = small_member().await;
    let mut session = db.session();
    session.execute("BEGIN", ()).await.unwrap();
    let list: Vec<String> = (0..60_000).map(|n| n.to_string()).collect();
    for column in 0..4 {
        let sql = format!("SELECT {column} IN ({}) -- {}", list.join(","), "x".repeat(MIB));
        session.execute(&sql, ()).await.unwrap();
        let used = db.inner.shared.quotas.memory.used();
        assert!((1..5 * MIB).contains(&used), "{used} bytes");
    }
    drop(session);
    assert_eq!(db.inner.shared.quotas.memory.used(), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transaction_fails_at_the_statement_that_makes_it_too_large() {
    let cluster = Cluster::with_schema(1, "CREATE TABLE t (a)").await;
    let tx = cluster.db(1).with_timeout(DEADLINE).begin().await.unwrap();
    let insert = async || tx.execute("INSERT INTO t VALUES (length(?1))", [vec![0_u8; 9 * MIB]]).await;
    let savepoint = tx.savepoint().await.unwrap();
    insert().await.unwrap();
    savepoint.rollback().await.unwrap();
    insert().await.unwrap();
    let error = insert().await.unwrap_err();
    assert_matches!(error, Error::TooLarge { what: "the transaction", .. });
    assert_matches!(tx.commit().await, Err(Error::TooLarge { .. }));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_statement_stops_when_its_caller_is_dropped() {
    let cluster = Cluster::with_schema(1, "CREATE TABLE t (a)").await;
    let db = cluster.db(1).with_timeout(Duration::MAX);
    let activity = &db.inner.shared.activity;
    let runs = || activity.list().iter().any(|running| running.statement.contains("RECURSIVE"));
    let abandon = async |work: futures_util::future::BoxFuture<'_, ()>| {
        tokio::select! {
            () = work => panic!("the statement has ended"),
            () = until("the statement runs", async || runs()) => {}
        }
        // Within the 30 s of a read.
        let stopped = until("the statement stops", async || !runs());
        tokio::time::timeout(Duration::from_secs(25), stopped).await.unwrap();
    };
    let write = format!("INSERT INTO t {ENDLESS}");
    abandon(Box::pin(async { drop(db.sql(ENDLESS, Vec::new(), Consistency::Local).await) })).await;
    abandon(Box::pin(async { drop(db.begin().await.unwrap().execute(&write, ()).await) })).await;
    abandon(Box::pin(async { drop(db.try_transaction(move |tx| tx.execute(&write, ())).await) })).await;
    db.execute("INSERT INTO t VALUES (1)", ()).await.unwrap();
    assert_eq!(number(&db, "SELECT count(*) FROM t").await, 1);
}

/// The first attempt, on the calling thread, is stopped in the middle of the script.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_long_script_of_reads_runs_to_its_end() {
    let cluster = Cluster::with_schema(1, "CREATE TABLE t (a)").await;
    let (db, script) = (cluster.db(1).with_timeout(DEADLINE), "SELECT 1;".repeat(40_000) + "INSERT INTO t VALUES (1)");
    assert_eq!(db.sql(&script, Vec::new(), Consistency::Local).await.unwrap().len(), 40_001);
    assert_eq!(number(&db, "SELECT count(*) FROM t").await, 1);
}
