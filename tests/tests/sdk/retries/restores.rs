//! Records stay in step with the data that a restore brings.

use std::io::Cursor;

use microcluster_client::OperationState;
use serde_json::json;

use super::*;
use crate::lifecycle::journal::microctl_at;

async fn add(client: &Client, name: &str) -> Result<Value, client::Error> {
    post(client, "items", name, &insert(&format!("'{name}'"))).await
}

#[tokio::test]
async fn a_restore_in_place_neither_repeats_nor_confirms_an_undone_write() {
    let (cluster, workshop) = start(2, |builder| builder).await;
    let (member, admin) = (cluster.member(0), cluster.member(0).client());
    let shop = user(cluster.member(1), "shop").await;
    add(&shop, "early").await.unwrap();
    let first_backup = backup(&admin).await;
    add(&shop, "late").await.unwrap();
    post(&shop, "tracked", "tracked", "x").await.unwrap();
    assert_fails(post(&shop, "items", "rejected", &insert("'late'")).await, 409, "UNIQUE");

    admin.restore(first_backup, false).await.unwrap();
    assert_eq!(add(&shop, "early").await.unwrap(), json!(["early"]));
    assert_outcome(add(&shop, "late").await, 409, Outcome::Undone, "undone by a restore");
    assert_eq!(admin.operations(Some("late"), 1).await.unwrap().operations[0].state, OperationState::Undone);
    assert_fails(post(&shop, "items", "rejected", &insert("'late'")).await, 409, "UNIQUE");
    assert_eq!((post(&shop, "tracked", "tracked", "x").await.unwrap(), workshop.starts()), (json!(1), 1));
    assert_eq!(add(&shop, "between").await.unwrap(), json!(["early", "between"]));
    let second_backup = backup(&admin).await;

    admin.restore_replaced().await.unwrap();
    assert_eq!(add(&shop, "late").await.unwrap(), json!(["early", "late"]));
    assert_outcome(add(&shop, "between").await, 409, Outcome::Undone, "");

    let script =
        "CREATE TABLE items (id INTEGER PRIMARY KEY, name TEXT UNIQUE); INSERT INTO items VALUES (1, 'early');";
    admin.restore(Cursor::new(script), false).await.unwrap();
    assert_outcome(add(&shop, "early").await, 500, Outcome::PossiblyUndone, "possibly undone");

    // This backup is newer than the write `late`, but lacks it.
    admin.restore(second_backup, true).await.unwrap();
    assert_outcome(add(&shop, "late").await, 409, Outcome::Undone, "");
    assert_eq!(add(&shop, "between").await.unwrap(), json!(["early", "between"]));
    assert_eq!(count(member, "items").await, 2);
    assert_eq!(count(member, "sqlite_schema WHERE name GLOB 'restored_*'").await, 0);
}

#[tokio::test]
async fn keyed_sql_neither_repeats_nor_confirms_an_undone_write() {
    let (cluster, _) = start(2, |builder| builder).await;
    let (admin, other) = (cluster.member(0).client(), cluster.member(1).client());
    let sql = async |key: &str, name: &str| {
        let body = json!({"query": format!("INSERT INTO items (name) VALUES ({name}) RETURNING name")});
        with_header(&other, "idempotency-key", key).query::<Value>(Method::POST, "/core/internal/sql", body).await
    };
    let large = "hex(zeroblob(5000))";
    let early = sql("early", "'early'").await.unwrap();
    sql("client:1", "'first'").await.unwrap();
    let file = backup(&admin).await;
    let late = sql("late", "'late'").await.unwrap();
    sql("client:2", "'second'").await.unwrap();
    sql("large", large).await.unwrap();
    assert_fails(sql("rejected", "'late'").await, 409, "UNIQUE");

    admin.restore(file, false).await.unwrap();
    assert_eq!(sql("early", "'early'").await.unwrap(), early);
    for (key, name) in [("late", "'late'"), ("late", "'late'"), ("client:2", "'second'"), ("large", large)] {
        assert_outcome(sql(key, name).await, 409, Outcome::Undone, "");
    }
    assert_fails(sql("rejected", "'late'").await, 409, "UNIQUE");
    assert_eq!(count(cluster.member(1), "items").await, 2);

    admin.restore_replaced().await.unwrap();
    assert_eq!(sql("late", "'late'").await.unwrap(), late);
    let script = "CREATE TABLE items (id INTEGER PRIMARY KEY, name TEXT UNIQUE)";
    admin.restore(Cursor::new(script), false).await.unwrap();
    assert_outcome(sql("early", "'early'").await, 500, Outcome::PossiblyUndone, "");
}

/// Gives the job's row a name, which shows how often this has run.
const RENAME: &str = "UPDATE items SET name = coalesce(name, '') || 'order'";

fn with_billing(builder: Builder) -> Builder {
    builder.persistent_job("billing", Duration::from_hours(30 * 24), async |state: State| {
        Ok(state.database()?.execute(INSERT, [None::<i64>]).await.map(drop)?)
    })
}

/// Waits until the job has a stored success that is not due yet.
async fn billed(member: &Member) {
    eventually("the job waits", async || {
        let report = member.client().daemon_status().await.unwrap();
        report.jobs.get("billing").and_then(|job| job.due_at).ok_or("it is not scheduled")
    })
    .await;
}

#[tokio::test]
async fn a_new_cluster_keeps_the_records_and_the_successes_of_jobs() {
    let (old, workshop) = start(1, with_billing).await;
    let (member, admin) = (old.member(0), old.member(0).client());
    billed(member).await;
    // The IDs would be in another order if the new cluster assigned them.
    user(member, "zoe").await;
    let secret = token(member, UserRequest::token("shop".parse().unwrap())).await;
    let shop = anonymous(member).bearer(secret.clone());
    post(&shop, "items", "order", RENAME).await.unwrap();
    post(&admin, "tracked", "finished", "x").await.unwrap();
    workshop.hold(true);
    let _running = spawn(admin.clone(), ["exclusive", "running", "x"]);
    workshop.started(2).await;
    let file = member.dir().join("backup.tar.gz");
    std::fs::write(&file, backup(&admin).await.into_inner()).unwrap();
    workshop.hold(false);

    for keep in [&["--keep", "users", "--beside"][..], &[]] {
        let (mut new, workshop) = start(0, with_billing).await;
        let member = &*new.add_uninitialised().await;
        let address = member.address().to_string();
        let init = ["init", "n1", &address, "--bootstrap", "--restore", file.to_str().unwrap()];
        microctl_at(member.dir(), &[&init[..], keep].concat()).await.done();
        billed(member).await;
        let admin = member.client();
        assert_eq!(post(&admin, "tracked", "finished", "x").await.unwrap(), 1);
        assert_outcome(post(&admin, "exclusive", "running", "x").await, 500, Outcome::Interrupted, "was running");
        assert_eq!(workshop.starts(), 0);
        post(&admin, "exclusive", "next", "x").await.expect("locks stay behind");
        if keep.is_empty() {
            user(member, "zoe").await;
            assert!(user(member, "shop").await.operations(None, 9).await.unwrap().operations.is_empty());
        } else {
            let shop = anonymous(member).bearer(secret.clone());
            assert_eq!(post(&shop, "items", "order", RENAME).await.unwrap(), json!(["order"]));
        }
        assert_eq!(count(member, "items").await, 1, "the job has not run again");
        assert_eq!(count(member, "items WHERE name = 'order'").await, 1, "nor has the write");
        let size = "(SELECT sum(size) FROM core_cluster_operations WHERE owner = 'members')";
        let usage = format!("core_cluster_operation_usage WHERE records = 3 AND bytes = {size} AND bytes < 9999");
        assert_eq!(count(member, &usage).await, 1);
    }
}

#[tokio::test]
async fn more_records_than_fit_into_a_log_entry_travel() {
    let (old, _) = start(1, |builder| builder).await;
    let (admin, directory, records) = (old.member(0).client(), tempfile::tempdir().unwrap(), 300);
    post(&admin, "tracked", "first", "x").await.unwrap();
    // Copies of the record in the unpacked backup are much quicker than requests.
    std::fs::write(directory.path().join("backup.tar.gz"), backup(&admin).await.into_inner()).unwrap();
    let mut tar = tokio::process::Command::new("tar");
    cluster_tests::finished(tar.args(["-xf", "backup.tar.gz"]).current_dir(directory.path())).await.done();
    let file = directory.path().join("state.db");
    let copy = "WITH RECURSIVE numbers (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM numbers WHERE n < ?1)
        INSERT INTO core_cluster_operations (owner, key, digest, caller, request, member, join_id, process, run,
            retention, started_at, ended_at, expires_at, size, status, head, body)
        SELECT owner, n, digest, caller, request, member, join_id, process, run, retention, started_at, ended_at,
            expires_at, size, status, head, zeroblob(64000) FROM numbers, core_cluster_operations";
    rusqlite::Connection::open(&file).unwrap().execute(copy, [records]).unwrap();
    let (mut new, _) = start(0, |builder| builder).await;
    let member = &*new.add_uninitialised().await;
    let address = member.address().to_string();
    microctl_at(member.dir(), &["init", "n1", &address, "--bootstrap", "--restore", file.to_str().unwrap()])
        .await
        .done();
    assert_eq!(count(member, "core_cluster_operations WHERE length(body) > 60000").await, records);
}
