//! The application does not use restored tables before their migrations have run.

use std::assert_matches;
use std::io::Cursor;
use std::sync::atomic::{AtomicI64, Ordering};

use microcluster::db::{Consistency, Database, Error};
use microcluster::testing::{Cluster, eventually};
use microcluster_client::{RestoreOptions, SqlRequest};

use super::{execute, number, taken};

const LEASES: &str = "CREATE TABLE leases (name TEXT, until INTEGER)";
/// The second release has milliseconds instead of seconds, and unique names.
const MILLISECONDS: &str = "UPDATE leases SET until = 1000 * until; CREATE UNIQUE INDEX names ON leases (name)";
const WRONG_UNITS: &str = "SELECT count(*) FROM leases WHERE until <> 5000";

async fn backup_of_first_release(rows: &str) -> Vec<u8> {
    let old = Cluster::start(1, |builder| builder.schema([LEASES])).await;
    execute(old.member(0), &format!("INSERT INTO leases VALUES {rows}")).await;
    taken(&old.member(0).client()).await
}

fn first_version() -> RestoreOptions {
    let mut options = RestoreOptions::default();
    options.schema_version = Some(1);
    options
}

/// Reads and writes in every way through a handle that it has kept, and counts its acknowledged writes.
async fn work(database: Database, names: &AtomicI64, written: &AtomicI64) -> ! {
    let insert = "INSERT INTO leases VALUES (?1, 5000)";
    let check = |result: Result<Option<i64>, Error>| match result {
        Ok(wrong) => assert_eq!(wrong, Some(0), "a read has seen rows in the wrong unit"),
        Err(error) => assert_matches!(error, Error::Busy { .. }, "{error}"),
    };
    loop {
        let name = names.fetch_add(1, Ordering::Relaxed);
        if name % 2 == 0 {
            database.execute(insert, (name,)).await.unwrap();
        } else {
            database.try_transaction(move |tx| tx.execute(insert, (name,))).await.unwrap();
        }
        written.fetch_add(1, Ordering::Relaxed);
        check(database.query_row_as(Consistency::Local, WRONG_UNITS, ()).await);
        check(database.read(Consistency::Local, |db| db.query_row(WRONG_UNITS, (), |row| row.get(0))).await);
    }
}

/// Runs `operator` while each member works, and returns the number of acknowledged writes.
async fn while_working(cluster: &Cluster, operator: impl Future<Output = ()>) -> i64 {
    let (names, written) = (AtomicI64::new(0), AtomicI64::new(0));
    let on = |member| work(cluster.member(member).state().database().unwrap(), &names, &written);
    tokio::select! {
        _ = on(0) => {}
        _ = on(1) => {}
        () = operator => {}
    }
    written.into_inner()
}

#[tokio::test]
async fn kept_handles_wait_for_the_migrations_of_a_backup() {
    let backup = backup_of_first_release("('old', 5)").await;
    let cluster = Cluster::start(2, |builder| builder.schema([LEASES, MILLISECONDS])).await;
    while_working(&cluster, async {
        for member in cluster.members() {
            let report = member.client().restore(Cursor::new(backup.clone()), false).await.unwrap();
            let is_about_members = report.warnings.iter().all(|warning| warning.contains("the members differ"));
            assert!(report.is_upgrading && is_about_members, "{report:?}");
            assert_eq!(number(member, WRONG_UNITS).await, 0, "a new row was migrated");
        }
    })
    .await;
}

#[tokio::test]
async fn a_restore_that_is_undone_loses_no_write_of_an_application_that_serves_its_schema() {
    let cluster = Cluster::start(2, |builder| builder.schema([LEASES, MILLISECONDS]).serves_schema_since(1)).await;
    let script = format!("{LEASES}; INSERT INTO leases VALUES ('twice', 5), ('twice', 5)");
    let written = while_working(&cluster, async {
        let error = cluster.member(0).client().restore_with(Cursor::new(script), &first_version()).await.unwrap_err();
        assert!(error.to_string().contains("missing migrations fail"), "{error}");
    });
    let written = written.await;
    let kept = number(cluster.member(0), "SELECT count(*) FROM leases").await;
    assert!(kept >= written, "{kept} of {written} acknowledged rows");
}

#[tokio::test]
async fn a_backup_whose_migration_fails_warns_and_can_be_corrected() {
    let backup = backup_of_first_release("('twice', 5), ('twice', 5)").await;
    let cluster = Cluster::start(2, |builder| builder.schema([LEASES, MILLISECONDS])).await;
    let member = cluster.member(1);
    let database = member.state().database().unwrap();
    let report = member.client().restore(Cursor::new(backup), false).await.unwrap();
    assert!(report.warnings.iter().any(|it| it.contains("UNIQUE") && it.contains("restore --undo")), "{report:?}");
    let advice = member.state().database().err().unwrap().to_string();
    assert!(advice.contains("restore --undo") && !advice.contains("roll back"), "{advice}");
    assert!(member.client().upgrade_report().await.unwrap().members.iter().all(|member| !member.serves));

    let until = async {
        eventually("the application reads", async || {
            database.query_row_as::<i64>(Consistency::Local, "SELECT until FROM leases", ()).await
        })
        .await
    };
    let correction = SqlRequest::new("DELETE FROM leases WHERE rowid = 1");
    let client = member.client();
    let (until, corrected) = tokio::join!(biased; until, client.sql(&correction));
    corrected.unwrap();
    assert_eq!(until, Some(5000));
}

#[tokio::test]
async fn a_new_cluster_from_a_backup_whose_migration_fails_names_the_way_out() {
    let backup = backup_of_first_release("('twice', 5), ('twice', 5)").await;
    let mut cluster = Cluster::start(0, |builder| builder.schema([LEASES, MILLISECONDS])).await;
    let member = cluster.add_uninitialised().await;
    let (path, address) = (member.dir().join("source"), member.address().to_string());
    std::fs::write(&path, backup).unwrap();
    let init = ["init", "n1", &address, "--bootstrap", "--restore", path.to_str().unwrap()];
    let error = crate::lifecycle::journal::microctl_at(member.dir(), &init).await.failed();
    assert!(error.contains("the release that made it"), "{error}");
}

#[tokio::test]
async fn a_failed_restore_leaves_the_undo_of_the_one_before_it() {
    let cluster = Cluster::start(2, |builder| builder.schema([LEASES, MILLISECONDS])).await;
    let member = cluster.member(0);
    let backup = taken(&member.client()).await;
    execute(member, "INSERT INTO leases VALUES ('only in the cluster', 5000)").await;
    member.client().restore(Cursor::new(backup), false).await.unwrap();
    let script = format!("{LEASES}; INSERT INTO leases VALUES ('twice', 5), ('twice', 5)");
    for failing in [0, 0, 1].map(|index| cluster.member(index)) {
        failing.state().lazy_database().wait().await.unwrap();
        let error = failing.client().restore_with(Cursor::new(script.clone()), &first_version()).await.unwrap_err();
        assert!(error.to_string().contains("missing migrations fail"), "{error}");
        assert_eq!(number(failing, "SELECT count(*) FROM leases").await, 0);
    }
    assert_eq!(cluster.member(1).client().restore_replaced().await.unwrap_err().code(), Some(404));
    member.client().restore_replaced().await.unwrap();
    member.state().lazy_database().wait().await.unwrap();
    assert_eq!(number(member, "SELECT sum(until) FROM leases").await, 5000);
    let mut files = std::fs::read_dir(member.dir().join("database/state")).unwrap();
    assert!(!files.any(|file| file.unwrap().file_name().to_string_lossy().starts_with("earlier-")));
}

#[tokio::test]
async fn a_failing_file_after_a_failing_backup_leaves_the_undo() {
    let backup = backup_of_first_release("('twice', 5), ('twice', 5)").await;
    let cluster = Cluster::start(1, |builder| builder.schema([LEASES, MILLISECONDS])).await;
    let member = cluster.member(0);
    execute(member, "INSERT INTO leases VALUES ('only in the cluster', 5000)").await;
    member.client().restore(Cursor::new(backup), false).await.unwrap();
    let script = format!("{LEASES}; INSERT INTO leases VALUES ('twice', 5), ('twice', 5)");
    member.client().restore_with(Cursor::new(script), &first_version()).await.unwrap_err();
    member.client().restore_replaced().await.unwrap();
    member.state().lazy_database().wait().await.unwrap();
    assert_eq!(number(member, "SELECT sum(until) FROM leases").await, 5000);
}
