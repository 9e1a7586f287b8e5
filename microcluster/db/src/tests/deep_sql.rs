//! Deeply nested SQL gets an error wherever it is compiled, and an old entry with such SQL is still applied.

use std::assert_matches;
use std::time::Duration;

use super::version_floor::{LEVEL_OF_0_1_2, log_unexecuted};
use crate::harness::{Cluster, number, script, until};
use crate::{Consistency, Error};

/// A table whose generated columns each add `terms` to the next.
fn generated_columns(columns: usize, terms: usize) -> String {
    let column = |n| format!("c{n} AS (c{}{})", n + 1, "+1".repeat(terms));
    format!("CREATE TABLE deep ({}, c{columns})", (0..columns).map(column).collect::<Vec<_>>().join(", "))
}

/// A query of `steps` subqueries that SQLite substitutes into each other.
fn subqueries(steps: usize, expression: &str) -> String {
    let step = |n: usize| format!(", s{} AS (SELECT {expression} AS x FROM s{n})", n + 1);
    format!("WITH s0 AS (SELECT a AS x FROM t){} SELECT x FROM s{steps}", (0..steps).map(step).collect::<String>())
}

fn assert_too_deep<T: std::fmt::Debug>(what: &str, result: Result<T, Error>) {
    assert_matches!(&result, Err(Error::Refused { message }) if message.contains("too deeply"), "{what}: {result:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn deep_sql_is_rejected_in_reads_writes_and_transactions() {
    let cluster = Cluster::with_schema(2, "CREATE TABLE t(a); INSERT INTO t VALUES (0)").await;
    let db = cluster.db(2).with_timeout(Duration::from_mins(2));
    let sum = |terms| format!("x{}", "+1".repeat(terms));
    let calls = format!("{}x{}", "abs(".repeat(400), ")".repeat(400));
    let cases = format!("{}x{}", "CASE WHEN 1 THEN ".repeat(300), " END".repeat(300));
    for (what, query) in
        [("sums", subqueries(150, &sum(900))), ("calls", subqueries(300, &calls)), ("cases", subqueries(300, &cases))]
    {
        assert_too_deep(what, db.sql(&query, vec![], Consistency::Local).await);
        let text = query.clone();
        assert_too_deep(what, db.read(Consistency::Local, move |connection| connection.prepare(&text).map(drop)).await);
        assert_too_deep(what, db.script(format!("CREATE TABLE copy AS {query}")).await);
        let text = query.clone();
        assert_too_deep(what, db.local_transaction(move |tx| tx.query(&text, (), |_| Ok(()))).await);
        assert_too_deep(what, db.begin().await.unwrap().execute(&format!("INSERT INTO t {query}"), ()).await);
    }
    assert_too_deep("columns", db.script(generated_columns(100, 900)).await);
    assert_eq!(number(&db, &subqueries(3, &sum(900))).await, 2_700, "ordinary depths work");
    script(&db, &format!("{}; INSERT INTO deep VALUES (0)", generated_columns(3, 900))).await.unwrap();
    cluster.assert_verified().await;
}

/// Each step doubles the expression, so it would not fit into any memory.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_statement_that_expands_exponentially_is_stopped() {
    let cluster = Cluster::with_schema(1, "CREATE TABLE t(a)").await;
    let insert = format!("INSERT INTO t {}", subqueries(40, "x + x"));
    let error = cluster.db(1).with_timeout(Duration::from_millis(100)).execute(&insert, ()).await.unwrap_err();
    assert_matches!(error, Error::TooLong { .. });
    let error = cluster.db(1).with_timeout(Duration::from_mins(2)).execute(&insert, ()).await.unwrap_err();
    assert_matches!(&error, Error::NoRoom { message } if message.contains("--memory-budget"));
}

/// Version 0.1.2 logged such entries, and then crashed at each start.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_deep_entry_that_is_already_in_the_log_is_applied() {
    let mut cluster = Cluster::at_level(2, LEVEL_OF_0_1_2).await;
    let deep = format!("{}; INSERT INTO deep VALUES (0)", generated_columns(20, 900));
    assert!(log_unexecuted(&cluster.db(cluster.leader().await), deep).await.is_applied());
    cluster.restart(2).await;
    for db in [cluster.db(1), cluster.db(2)] {
        until("the entry is applied", async || script(&db, "SELECT c20 FROM deep").await.is_ok()).await;
    }
    assert_eq!(number(&cluster.db(2), "SELECT c19 FROM deep").await, 900);
    cluster.assert_verified().await;
    script(&cluster.db(2), "DROP TABLE deep").await.unwrap();
}
