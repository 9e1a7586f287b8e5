//! Numbers do not repeat after a repeated recovery, or while a restored file lacks their tables.

/// The handbook's pattern.
mod outbox {
    include!("../patterns/outbox.rs");
}

use std::io::Cursor;
use std::sync::{Arc, Mutex};

use microcluster::Builder;
use microcluster::db::{Counter, SchemaUpdate};
use microcluster::testing::{Cluster, Member, eventually};
use microcluster_client::RestoreOptions;

use super::application::{ITEMS, REVISIONS, backup, bootstrap_from, revisions, with_definitions};
use super::{execute, number};

const NEXT: &str = "SELECT number FROM next_revision";

async fn restore_first_version(member: &Member) {
    let mut options = RestoreOptions::default();
    options.schema_version = Some(1);
    member.client().restore_with(Cursor::new(ITEMS), &options).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn each_attempt_at_a_recovery_issues_higher_numbers() {
    let describe = |builder| with_definitions(builder, []).schema([ITEMS]).feed("items", ["items"]);
    let mut file = backup(Cluster::start(1, describe).await.member(0)).await.into_inner();
    let mut issued = [0, 0];
    for attempt in 1..=4 {
        let mut cluster = Cluster::start(0, describe).await;
        let member = &*cluster.add_uninitialised().await;
        bootstrap_from(member, &file, &["--keep", "users", "--beside"]).await;
        let jumps = [
            number(member, "SELECT max(number) FROM feed_items").await,
            number(member, "SELECT version FROM apiserver_changes_lost WHERE resource = ''").await,
        ];
        assert!(jumps[0] > issued[0] && jumps[1] > issued[1], "attempt {attempt}: {jumps:?} after {issued:?}");
        // The last two attempts start from numbers that have jumped already.
        if attempt == 2 {
            file = backup(member).await.into_inner();
        }
        issued = jumps.map(|jump| jump + 1000);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_successor_repeats_no_number_of_the_lost_cluster() {
    let describe = |builder: Builder| builder.schema([ITEMS, REVISIONS]).counter(revisions()).feed("items", ["items"]);
    let lost = Cluster::start(1, describe).await;
    let file = backup(lost.member(0)).await;
    execute(lost.member(0), "INSERT INTO items VALUES ('lost'), ('lost too')").await;
    let position = number(lost.member(0), "SELECT max(number) FROM feed_items").await;

    let (mut bootstrapped, running) = (Cluster::start(0, describe).await, Cluster::start(1, describe).await);
    bootstrap_from(bootstrapped.add_uninitialised().await, file.get_ref(), &[]).await;
    running.member(0).client().restore(file, false).await.unwrap();
    for member in [bootstrapped.member(0), running.member(0)] {
        execute(member, "INSERT INTO items VALUES ('a'), ('b'), ('c')").await;
        let resumed = async { Ok(member.state().feed_after("items", position).await?.next().await?) };
        let resumed: microcluster::Result<_> = resumed.await;
        assert_eq!(resumed.unwrap_err().status(), 410);
        assert_eq!(number(member, NEXT).await, 1_000_000_000);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_migration_that_creates_a_table_also_runs_its_jump() {
    // The trigger shows the schema version at the time of the jump, which the upgrade's entry raises last.
    let witness = "CREATE TABLE witness (version); CREATE TRIGGER jumped AFTER UPDATE ON next_revision BEGIN
        INSERT INTO witness SELECT version FROM core_schema WHERE kind = 'external'; END";
    let function = SchemaUpdate::named_function("revisions", |tx| tx.execute_batch(REVISIONS));
    for migration in [SchemaUpdate::sql(REVISIONS), function] {
        let schema = [ITEMS.into(), migration, witness.into()];
        let cluster = Cluster::start(2, move |builder| builder.schema(schema.clone()).counter(revisions())).await;
        let member = cluster.member(1);
        execute(member, "UPDATE next_revision SET number = 41").await;
        restore_first_version(member).await;
        assert_eq!(number(member, NEXT).await, 41);
        assert_eq!(number(member, "SELECT max(version) FROM witness").await, 1);
        assert_eq!(number(member, "SELECT count(*) FROM core_cluster_pending_jumps").await, 0);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_jump_that_fails_does_not_block_the_migration() {
    let counter = || Counter::new("SELECT number - 1 FROM next_revision", ["UPDATE next_revision SET typo = ?1"]);
    let cluster = Cluster::start(1, move |builder| builder.schema([ITEMS, REVISIONS]).counter(counter())).await;
    restore_first_version(cluster.member(0)).await;
    assert_eq!(number(cluster.member(0), NEXT).await, 1);
    assert_eq!(number(cluster.member(0), "SELECT count(*) FROM core_cluster_pending_jumps").await, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_jump_waits_for_a_table_outside_the_migrations_also_in_a_backup() {
    let describe = |builder: Builder| builder.schema([ITEMS]).counter(revisions());
    let old = Cluster::start(1, describe).await;
    old.member(0).app().sql(&format!("{REVISIONS}; UPDATE next_revision SET number = 41")).await.unwrap();
    restore_first_version(old.member(0)).await;
    let mut new = Cluster::start(0, describe).await;
    bootstrap_from(new.add_uninitialised().await, backup(old.member(0)).await.get_ref(), &[]).await;
    for (member, expected) in [(old.member(0), 41), (new.member(0), 1_000_000_040)] {
        member.app().sql(REVISIONS).await.unwrap();
        eventually("the counter jumps", async || match number(member, NEXT).await {
            next if next == expected => Ok(()),
            next => Err(next),
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_ids_of_the_outbox_rise_through_repeated_disaster_recoveries() {
    let highest = Arc::new(Mutex::new((0, String::new())));
    let receiver = highest.clone();
    let post = move |event: outbox::Event| {
        let mut highest = receiver.lock().unwrap();
        if event.id > highest.0 {
            *highest = (event.id, format!("{} to {}", event.body, event.url));
        }
        async { Ok(()) }
    };
    let application = move |builder| outbox::application(builder, post.clone());
    let file = backup(Cluster::start(1, application.clone()).await.member(0)).await.into_inner();
    for item in ["first attempt", "second attempt"] {
        let mut cluster = Cluster::start(0, application.clone()).await;
        let member = &*cluster.add_uninitialised().await;
        bootstrap_from(member, &file, &[]).await;
        outbox::order_add(&member.state().database().unwrap(), item.to_owned(), "shop".to_owned()).await.unwrap();
        eventually("the event is sent", async || match number(member, "SELECT count(*) FROM outbox").await {
            0 => Ok(()),
            waiting => Err(waiting),
        })
        .await;
        assert_eq!(highest.lock().unwrap().1, format!("{item} to shop"));
    }
}

#[tokio::test]
async fn a_counter_that_a_migration_renames_skips_ahead_in_a_recovered_cluster() {
    let old = Cluster::start(1, |builder| builder.schema([REVISIONS]).counter(revisions())).await;
    execute(old.member(0), "UPDATE next_revision SET number = 3000000001").await;
    let file = backup(old.member(0)).await;
    let renamed = Counter::new("SELECT next - 1 FROM next_revision", ["UPDATE next_revision SET next = ?1"]);
    let schema = [REVISIONS, "ALTER TABLE next_revision RENAME number TO next"];
    let new = Cluster::start(1, move |builder| builder.schema(schema).counter(renamed.clone())).await;
    new.member(0).client().restore(file, true).await.unwrap();
    assert_eq!(number(new.member(0), "SELECT next FROM next_revision").await, 4_000_000_000);
}

const INVOICES: &str = "CREATE TABLE counters (name TEXT PRIMARY KEY, value INTEGER)";
const FIRST_INVOICE: &str = "INSERT INTO counters VALUES ('invoice', 1)";

/// Its query always has a row, and its jump needs one.
fn invoices() -> Counter {
    Counter::new("SELECT max(value) FROM counters", ["UPDATE counters SET value = ?1 - 1"])
}

#[tokio::test(flavor = "multi_thread")]
async fn a_jump_that_changes_no_row_fails_the_restore() {
    let describe = |builder: Builder| builder.schema([INVOICES]).counter(invoices());
    let cluster = Cluster::start(1, describe).await;
    let (member, file) = (cluster.member(0), backup(cluster.member(0)).await);
    crate::lifecycle::journal::status_shows(member.dir(), "has no row for its jump").await;
    // No client knows a number yet.
    member.client().restore(file.clone(), false).await.unwrap();
    execute(member, FIRST_INVOICE).await;
    let error = member.client().restore(file.clone(), false).await.unwrap_err().to_string();
    assert!(error.contains("--accept-repeated-numbers") && error.contains("no number below 2"), "{error}");
    assert_eq!(number(member, "SELECT value FROM counters").await, 1);
    let mut options = RestoreOptions::default();
    options.accepts_repeated_numbers = true;
    let warnings = member.client().restore_with(file.clone(), &options).await.unwrap().warnings;
    assert!(warnings[0].contains("changes no row"), "{warnings:?}");

    let mut new = Cluster::start(0, describe).await;
    let flags = ["--keep", "users", "--beside", "--accept-repeated-numbers"];
    bootstrap_from(new.add_uninitialised().await, file.get_ref(), &flags).await;
    let corrected = |builder: Builder| builder.schema([INVOICES, FIRST_INVOICE]).counter(invoices());
    let mut new = Cluster::start(0, corrected).await;
    bootstrap_from(new.add_uninitialised().await, file.get_ref(), &[]).await;
    assert!(number(new.member(0), "SELECT value FROM counters").await >= 999_999_999);
}

#[tokio::test(flavor = "multi_thread")]
async fn autoincrement_skips_ahead_whenever_another_cluster_may_have_issued_more() {
    const TABLES: &str = "CREATE TABLE disks (id INTEGER PRIMARY KEY AUTOINCREMENT);
        CREATE TABLE core_order (id INTEGER PRIMARY KEY AUTOINCREMENT)";
    const LATER: &str = "CREATE TABLE pools (id INTEGER PRIMARY KEY AUTOINCREMENT);
        CREATE TABLE new (id INTEGER PRIMARY KEY AUTOINCREMENT, size); INSERT INTO new (id) SELECT id FROM disks;
        DROP TABLE disks; ALTER TABLE new RENAME TO disks";
    let next = async |member: &Member, table: &str| -> i64 {
        let sql = format!("INSERT INTO {table} DEFAULT VALUES RETURNING id");
        member.state().lazy_database().wait().await.unwrap().execute_row_as(&sql, ()).await.unwrap().unwrap()
    };
    let lost = Cluster::start(1, |builder| builder.schema([TABLES])).await;
    assert_eq!(next(lost.member(0), "disks").await, 1);
    let (file, dump) = (backup(lost.member(0)).await, lost.member(0).client().sql_dump(false).await.unwrap().text);
    lost.member(0).client().restore(Cursor::new(dump.clone()), false).await.unwrap();
    assert_eq!(next(lost.member(0), "disks").await, 2);

    let other = Cluster::start(1, |builder| builder.schema([TABLES])).await;
    other.member(0).client().restore(Cursor::new(dump), false).await.unwrap();
    let mut upgraded = Cluster::start(0, |builder| builder.schema([TABLES, LATER])).await;
    bootstrap_from(upgraded.add_uninitialised().await, file.get_ref(), &[]).await;
    for member in [other.member(0), upgraded.member(0)] {
        assert_eq!([next(member, "disks").await, next(member, "core_order").await], [1_000_002, 1_000_001]);
    }
    assert_eq!(next(upgraded.member(0), "pools").await, 1_000_001);
}
