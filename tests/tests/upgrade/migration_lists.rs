//! Releases whose migrations were moved, or panic.

use cluster_tests::{Daemon, eventually, status_says};
use serde_json::json;

const CREATE: &str = "--migration=CREATE TABLE prices (amount INTEGER); INSERT INTO prices VALUES (5)";
const CENTS: &str = "--migration=UPDATE prices SET amount = amount * 100";
const TAGS: &str = "--migration=CREATE TABLE tags (name TEXT)";

async fn bootstrap(release: &[&str]) -> Daemon {
    let mut daemon = Daemon::new("c1");
    daemon.run_program(env!("CARGO_BIN_EXE_mistaken-daemon"));
    install(&mut daemon, release).await.start_again().await;
    daemon.bootstrap().await;
    daemon
}

async fn install<'a>(daemon: &'a mut Daemon, release: &[&str]) -> &'a mut Daemon {
    if daemon.is_running() {
        daemon.stop().await;
    }
    daemon.arguments(release.iter().copied());
    daemon
}

#[tokio::test]
async fn a_moved_migration_is_rejected_before_anything_runs() {
    let [one, two] = ["--module-migration=CREATE TABLE shop_a (a)", "--module-migration=CREATE TABLE shop_b (b)"];
    let mut daemon = bootstrap(&[CREATE, one]).await;
    install(&mut daemon, &[CREATE, CENTS, one]).await.start_again().await;
    let error = install(&mut daemon, &[CREATE, TAGS, CENTS, one]).await.fail_to_start().await;
    assert!(error.contains("migration 2 is now number 3") && error.contains("append new migrations"), "{error}");
    let error = install(&mut daemon, &[CREATE, CENTS, two, one]).await.fail_to_start().await;
    assert!(error.contains("the module shop") && error.contains("migration 1 is now number 2"), "{error}");

    install(&mut daemon, &[CREATE, CENTS, TAGS, one]).await.start_again().await;
    assert_eq!(daemon.sql("SELECT amount FROM prices LEFT JOIN tags").await, [[json!(500)]]);
    let mut joiner = Daemon::new("c2");
    joiner.run_program(env!("CARGO_BIN_EXE_mistaken-daemon"));
    install(&mut joiner, &[CREATE, TAGS, CENTS, one]).await.start_again().await;
    let error = joiner.join(&daemon.token(joiner.name()).await).await.unwrap_err();
    assert!(error.to_string().contains("migration 2 is now number 3"), "{error}");
}

#[tokio::test]
async fn a_migration_that_panics_is_reported_and_retried() {
    let mut daemon = bootstrap(&[CREATE]).await;
    install(&mut daemon, &[CREATE, "--migration=panics"]).await.spawn();
    status_says(&daemon, "migration check prices: the function panicked").await;
    daemon.sql("UPDATE prices SET amount = 7").await;
    eventually("the upgrade completes", async || match daemon.try_sql("SELECT amount FROM prices").await {
        Ok(rows) if rows == [[json!(8)]] => Ok(()),
        other => Err(format!("{other:?}")),
    })
    .await;
}
