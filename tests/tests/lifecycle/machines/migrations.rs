//! Migrations find the members in `core_machines`, and cannot change the cluster's tables.

use std::io::Cursor;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use microcluster::testing::{Cluster, eventually};
use microcluster::{Builder, InitConfig, MACHINES_TABLE, SchemaUpdate};
use microcluster_db::internal::AsInternal;

use super::{STATES, backup, bootstrap_from, execute, texts};
use crate::lifecycle::journal::{microctl_at, remove, status_shows};

const DISKS: &str = "CREATE TABLE disks (member TEXT)";
const TRIGGER: &str =
    "CREATE TRIGGER forget AFTER DELETE ON core_cluster_members BEGIN DELETE FROM disks WHERE member = OLD.name; END";

#[tokio::test(flavor = "multi_thread")]
async fn a_new_migration_cannot_change_the_tables_of_the_cluster() {
    for sql in [
        TRIGGER,
        "UPDATE core_cluster_members SET failure_domain = 1",
        "ALTER TABLE core_cluster_members ADD COLUMN rack",
        "CREATE TRIGGER wipe AFTER INSERT ON disks BEGIN DELETE FROM core_cluster_members; END;
         INSERT INTO disks VALUES ('n1')",
    ] {
        for migration in [SchemaUpdate::sql(sql), SchemaUpdate::named_function("2", move |tx| tx.execute_batch(sql))] {
            let mut cluster = Cluster::start(0, move |builder| builder.schema([DISKS.into(), migration.clone()])).await;
            let first = cluster.add_uninitialised().await;
            let failed = first.app().bootstrap(first.name().clone(), first.address(), InitConfig::default()).await;
            let error = failed.unwrap_err().to_string();
            assert!(error.contains("migration 2") && error.contains("core_cluster_members belongs to the"), "{error}");
        }
    }
}

/// The first release has put a trigger on the member table, and the second one converts its rows.
#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_with_an_old_trigger_opens_restores_and_converts() {
    let conversion = "DROP TRIGGER IF EXISTS forget;
        ALTER TABLE disks ADD COLUMN machine INTEGER REFERENCES core_machines ON DELETE CASCADE;
        UPDATE disks SET machine = (SELECT id FROM core_machines WHERE name = member)";
    let (schema, is_upgraded) = ([DISKS, MACHINES_TABLE, conversion], Arc::new(AtomicBool::new(false)));
    let installed = is_upgraded.clone();
    let count = move || if installed.load(Ordering::Relaxed) { 3 } else { 1 };
    let mut cluster = Cluster::start(3, move |builder| builder.schema(schema[..count()].to_vec())).await;
    cluster.member(0).state().database().unwrap().internal().core().execute(TRIGGER, ()).await.unwrap();
    execute(cluster.member(0), "INSERT INTO disks VALUES ('n1'), ('n2'), ('n3')").await;
    let file = backup(cluster.member(0)).await;
    cluster.member(0).client().restore(Cursor::new(file.clone()), false).await.unwrap();
    remove(cluster.member(0), cluster.member(2), false).await;

    is_upgraded.store(true, Ordering::Relaxed);
    for index in [0, 1] {
        cluster.member_mut(index).stop().await;
        cluster.member_mut(index).start().await;
    }
    let owners = "SELECT member || '=' || ifnull(name, '') FROM disks LEFT JOIN core_machines ON id = machine";
    let first = cluster.member(0);
    eventually("the migrations have run", async || first.app().sql(owners).await).await;
    assert_eq!(texts(first, owners).await, "n1=n1 n2=n2");
    assert_eq!(texts(first, STATES).await, "n1=member n2=member");

    let mut new = Cluster::start(0, move |builder| builder.schema(schema)).await;
    bootstrap_from(new.add_uninitialised().await, &file).await;
    assert_eq!(texts(new.member(0), owners).await, "n1=n1 n2= n3=");
}

/// The application is unchanged, and its released second migration is one that no new cluster accepts.
#[tokio::test(flavor = "multi_thread")]
async fn a_restore_repeats_a_released_migration_that_changes_the_tables_of_the_cluster() {
    let old = Cluster::start(1, |builder| builder.schema([DISKS])).await;
    execute(old.member(0), "INSERT INTO disks VALUES ('n1'), ('n2')").await;
    let older = backup(old.member(0)).await;
    let released = format!("{TRIGGER}; UPDATE core_cluster_members SET labels = labels");
    let describe = move |builder: Builder| builder.schema([DISKS, released.as_str()]);
    let mut first = Cluster::start(0, describe.clone()).await;
    bootstrap_from(first.add_uninitialised().await, &older).await;
    let newer = backup(first.member(0)).await;

    let mut cluster = Cluster::start(0, describe).await;
    bootstrap_from(cluster.add_uninitialised().await, &newer).await;
    cluster.add().await;
    for (file, is_upgrading) in [(&older, true), (&newer, false), (&older, true)] {
        let report = cluster.member(1).client().restore(Cursor::new(file.clone()), false).await.unwrap();
        let has_failed = report.warnings.iter().any(|warning| warning.contains("migration"));
        assert!(report.is_upgrading == is_upgrading && !has_failed, "{report:?}");
    }
    remove(cluster.member(0), cluster.member(1), false).await;
    assert_eq!(texts(cluster.member(0), "SELECT member FROM disks").await, "n1", "the trigger has run");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_migration_that_is_new_after_a_restore_is_still_rejected() {
    let is_upgraded = Arc::new(AtomicBool::new(false));
    let installed = is_upgraded.clone();
    let schema = move || [DISKS].into_iter().chain(installed.load(Ordering::Relaxed).then_some(TRIGGER));
    let mut cluster = Cluster::start(1, move |builder| builder.schema(schema()).serves_schema_since(1)).await;
    let file = backup(cluster.member(0)).await;
    cluster.member(0).client().restore(Cursor::new(file), false).await.unwrap();
    is_upgraded.store(true, Ordering::Relaxed);
    cluster.member_mut(0).stop().await;
    cluster.member_mut(0).start().await;
    status_shows(cluster.member(0).dir(), "core_cluster_members").await;
    assert_eq!(texts(cluster.member(0), "SELECT name FROM sqlite_schema WHERE name = 'forget'").await, "");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_conversion_finds_the_kept_members_of_an_older_backup() {
    let old = Cluster::start(2, |builder| builder.schema([DISKS])).await;
    execute(old.member(0), "INSERT INTO disks VALUES ('n1'), ('n2')").await;
    let file = backup(old.member(0)).await;
    let conversion = "CREATE TABLE owners AS SELECT name FROM disks JOIN core_machines ON name = member";
    let mut new = Cluster::start(0, move |builder| builder.schema([DISKS, MACHINES_TABLE, conversion])).await;
    let first = new.add_uninitialised().await;
    let (path, address) = (first.dir().join("source"), first.address().to_string());
    std::fs::write(&path, file).unwrap();
    let init = ["init", "n1", &address, "--bootstrap", "--restore", path.to_str().unwrap()];
    microctl_at(first.dir(), &[&init[..], &["--keep", "members", "--beside"]].concat()).await.done();
    assert_eq!(texts(first, "SELECT name FROM owners ORDER BY name").await, "n1 n2");
    assert_eq!(texts(first, STATES).await, "n1=member n2=absent");
}
