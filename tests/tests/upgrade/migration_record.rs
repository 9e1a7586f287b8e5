//! The record of the migrations that have run, through upgrades, restores and squashes.

use cluster_tests::evolving::{Release, change_ids};
use cluster_tests::{Daemon, TestCluster, eventually, microctl, microctl_with, status_says};
use serde_json::json;

use super::assert_has;

const PRICES: &str = "CREATE TABLE prices (amount INTEGER); INSERT INTO prices VALUES (5)";
const CENTS: &str = "UPDATE prices SET amount = amount * 100";
/// Has the result of [`PRICES`] and [`CENTS`].
const MERGED: &str = "CREATE TABLE prices (amount INTEGER); INSERT INTO prices VALUES (500)";
const TAGS: &str = "CREATE TABLE tags (name TEXT)";
const NOTES: &str = "CREATE TABLE notes (text TEXT)";
const WARNING: &str = "migration 2 was edited or replaced";

#[tokio::test]
async fn an_edit_is_rejected_until_it_is_accepted_unless_it_changes_only_comments() {
    let mut daemon = bootstrap(&Release::of(&["CREATE TABLE items (name TEXT /* Teh name. */)"])).await;
    let edited = Release::of(&["CREATE TABLE items (name TEXT UNIQUE)", TAGS]);
    let error = install(&mut daemon, &edited).await.fail_to_start().await;
    assert_has(&error, &["another text as migration 1", "accept_change"]);
    for text in ["CREATE TABLE items (name TEXT /* The name. */)", "CREATE TABLE items (name TEXT)"] {
        install(&mut daemon, &Release::of(&[text])).await.start_again().await;
        assert_eq!(daemon.sql("SELECT count(*) FROM sqlite_schema WHERE name = 'tags'").await, [[json!(0)]]);
    }
    record_edits(&mut daemon, &edited).await;
    assert_eq!(daemon.sql("SELECT count(*) FROM tags").await, [[json!(0)]]);
}

#[tokio::test]
async fn a_migration_waits_while_the_members_have_different_texts() {
    let (mut first, mut second) = (bootstrap(&Release::of(&[PRICES])).await, Daemon::new("c2"));
    install(&mut second, &Release::of(&[PRICES])).await.start_again().await;
    let (token, address) = (microctl(&first, &["tokens", "add", "c2"]).await.done(), second.address().to_string());
    microctl(&second, &["init", "c2", &address, "--token", token.trim()]).await.done();
    install(&mut first, &Release::of(&[PRICES, CENTS])).await.spawn();
    install(&mut second, &Release::of(&[PRICES, TAGS])).await.spawn();
    status_says(&first, "different texts as migration 2").await;
    install(&mut first, &Release::of(&[PRICES, TAGS])).await.start_again().await;
    assert_eq!(first.sql("SELECT amount FROM prices").await, [[json!(5)]]);
}

#[tokio::test]
async fn a_recorded_edit_stays_a_warning_until_it_is_accepted() {
    let mut daemon = bootstrap(&Release::of(&[PRICES, CENTS])).await;
    let mut release = Release::of(&[PRICES, TAGS, NOTES]);
    record_edits(&mut daemon, &release).await;
    install(&mut daemon, &release).await.start_again().await;
    microctl(&daemon, &["restore", &backup(&daemon).await]).await.done();
    let error = install(&mut daemon, &Release::of(&[PRICES, TAGS, NOTES, CENTS])).await.fail_to_start().await;
    assert_has(&error, &["migration 2 is now number 4"]);

    install(&mut daemon, &release).await.start_again().await;
    release.migrations[1].accepted_changes = change_ids(&status_says(&daemon, WARNING).await);
    install(&mut daemon, &release).await.start_again().await;
    assert!(!status_says(&daemon, "healthy").await.contains(WARNING));

    // The migration that has never run can still be appended.
    install(&mut daemon, &Release::of(&[PRICES, CENTS, NOTES, TAGS])).await.start_again().await;
    has_cents_and_tags(&daemon).await;
}

#[tokio::test]
async fn the_move_of_an_edited_migration_is_recognised_without_an_upgrade_between() {
    let (mut daemon, edited) = (bootstrap(&Release::of(&[PRICES, CENTS])).await, format!("{CENTS} + 0"));
    record_edits(&mut daemon, &Release::of(&[PRICES, &edited])).await;
    let error = install(&mut daemon, &Release::of(&[PRICES, TAGS, &edited])).await.fail_to_start().await;
    assert_has(&error, &["migration 2 is now number 3"]);
}

#[tokio::test]
async fn the_check_fails_on_a_rejected_member() {
    let (first, mut second) = (bootstrap(&Release::of(&[PRICES, CENTS])).await, Daemon::new("c2"));
    install(&mut second, &Release::of(&[PRICES, CENTS])).await.start_again().await;
    let (token, address) = (microctl(&first, &["tokens", "add", "c2"]).await.done(), second.address().to_string());
    microctl(&second, &["init", "c2", &address, "--token", token.trim()]).await.done();
    install(&mut second, &Release::of(&[PRICES, TAGS])).await.spawn();
    status_says(&second, "another text as migration 2").await;
    let check = microctl(&second, &["cluster", "upgrade", "--check"]).await;
    assert!(check.code == Some(1) && check.stderr.contains("the upgrade is failing"), "{check:?}");
    assert!(check.stdout.contains("| waits "), "{check:?}");
}

#[tokio::test]
async fn a_backup_brings_its_record_or_is_rejected_with_a_way_out() {
    let source = bootstrap(&Release::of(&[PRICES, CENTS])).await;
    let (file, mut daemon) = (backup(&source).await, bootstrap(&Release::of(&[PRICES, TAGS])).await);
    assert_has(&microctl(&daemon, &["restore", &file]).await.stderr, &[WARNING]);
    status_says(&daemon, WARNING).await;
    microctl(&daemon, &["restore", "--undo"]).await.done();

    install(&mut daemon, &Release::of(&[PRICES, TAGS, CENTS])).await.start_again().await;
    daemon.sql("UPDATE prices SET amount = 7").await;
    let error = microctl(&daemon, &["restore", &file]).await.failed();
    assert_has(&error, &["migration 2 is now number 3", "sql .dump", "--schema-version"]);
    assert_eq!(daemon.sql("SELECT amount FROM prices").await, [[json!(7)]]);

    source.sql(TAGS).await;
    let dump = microctl(&source, &["sql", ".dump"]).await.done();
    microctl_with(&daemon, &["restore", "-", "--schema-version", "3"], &dump).await.done();
    has_cents_and_tags(&daemon).await;
}

#[tokio::test]
async fn a_new_cluster_restores_the_backups_that_the_running_one_does() {
    let mut running = bootstrap(&Release::of(&[PRICES, CENTS])).await;
    let file = backup(&running).await;
    install(&mut running, &Release::of(&[PRICES, CENTS, TAGS])).await.start_again().await;
    for (before, after, needs_flag) in [("-- SPDX-License-Identifier: MIT\n", "", false), ("", " -- Why.\n;", true)] {
        let edited = [PRICES, CENTS].map(|text| format!("{before}{text}{after}"));
        let release = Release::of(&[&edited[0], &edited[1], TAGS]);
        if needs_flag {
            record_edits(&mut running, &release).await;
        }
        install(&mut running, &release).await.start_again().await;
        status_says(&running, WARNING).await;
        eventually("the edits are recorded", async || {
            let rows = running.sql("SELECT count(*) FROM core_cluster_migrations WHERE NOT has_run").await;
            (rows == [[json!(2 + 2 * u8::from(needs_flag))]]).then_some(()).ok_or(format!("{rows:?}"))
        })
        .await;
        microctl(&running, &["restore", &file]).await.done();
        has_cents_and_tags(&running).await;

        let mut new = Daemon::new("c1");
        install(&mut new, &release).await.start_again().await;
        let address = new.address().to_string();
        let init = ["init", "c1", &address, "--bootstrap", "--restore", &file];
        let mut flag = String::new();
        if needs_flag {
            let error = microctl(&new, &[&init[..], &["--accept-change", "0123abcd"]].concat()).await.failed();
            flag = error.split('`').find(|part| part.starts_with("--accept-change")).expect(&error).to_owned();
        }
        let restored = microctl(&new, &init.into_iter().chain(flag.split_whitespace()).collect::<Vec<_>>()).await;
        assert!(restored.code == Some(0) && restored.stderr.contains(WARNING), "{restored:?}");
        install(&mut new, &release).await.start_again().await;
        has_cents_and_tags(&new).await;
    }
}

#[tokio::test]
async fn squashed_migrations_keep_their_numbers_and_none_is_skipped() {
    let mut daemon = bootstrap(&Release::of(&[PRICES])).await;
    let fresh = bootstrap(&squashed()).await;
    has_cents_and_tags(&fresh).await;
    let partial = ["squashes migrations 1 to 2", "the separate migrations up to 2"];
    assert_has(&microctl(&fresh, &["restore", &backup(&daemon).await]).await.failed(), &partial);
    assert_has(&install(&mut daemon, &squashed()).await.fail_to_start().await, &partial);

    install(&mut daemon, &Release::of(&[PRICES, CENTS])).await.start_again().await;
    microctl(&fresh, &["restore", &backup(&daemon).await]).await.done();
    for shortened in [&[MERGED][..], &[MERGED, TAGS], &[MERGED, TAGS, NOTES]] {
        let error = install(&mut daemon, &Release::of(shortened)).await.fail_to_start().await;
        assert_has(&error, &["SchemaUpdate::squashes"]);
    }
    install(&mut daemon, &squashed()).await.start_again().await;
    for daemon in [&daemon, &fresh] {
        has_cents_and_tags(daemon).await;
        assert!(!daemon.log().contains("was edited"));
    }
}

/// Its replica has only some of the squashed migrations, but its cluster has all.
#[tokio::test]
async fn a_member_that_was_down_catches_up_across_a_squash() {
    let mut daemons = Vec::from(["c1", "c2", "c3"].map(Daemon::new));
    daemons.iter_mut().for_each(|daemon| Release::of(&[PRICES]).install(daemon));
    let mut cluster = TestCluster::of(daemons).await;
    let (late, others) = cluster.members.split_last_mut().unwrap();
    install(late, &squashed()).await.spawn();
    status_says(late, "squashes migrations 1 to 2").await;
    late.stop().await;
    for release in [Release::of(&[PRICES, CENTS]), squashed()] {
        for member in &mut *others {
            install(member, &release).await.spawn();
        }
        eventually("the upgrade completes without c3", async || {
            let report = others[0].client().upgrade_without(&[late.name().clone()]).await.map_err(|e| e.to_string())?;
            report.is_complete.then_some(()).ok_or(format!("{report:?}"))
        })
        .await;
    }
    late.start_again().await;
    has_cents_and_tags(late).await;
}

/// Runs a release with the acceptances that its rejection names, until the cluster has recorded its edits.
async fn record_edits(daemon: &mut Daemon, release: &Release) {
    let edits =
        async |daemon: &Daemon| daemon.sql("SELECT * FROM core_cluster_migrations WHERE NOT has_run").await.len();
    let before = edits(daemon).await;
    let ids = change_ids(&install(daemon, release).await.fail_to_start().await);
    let mut accepting = release.clone();
    accepting.migrations.iter_mut().for_each(|migration| migration.accepted_changes.clone_from(&ids));
    install(daemon, &accepting).await.start_again().await;
    eventually("the edits are recorded", async || (edits(daemon).await > before).then_some(()).ok_or("not yet")).await;
}

fn squashed() -> Release {
    let mut release = Release::of(&[MERGED, TAGS]);
    release.migrations[0].span = 2;
    release
}

async fn bootstrap(release: &Release) -> Daemon {
    let mut daemon = Daemon::new("c1");
    release.install(&mut daemon);
    daemon.start_again().await;
    daemon.bootstrap().await;
    daemon
}

async fn install<'a>(daemon: &'a mut Daemon, release: &Release) -> &'a mut Daemon {
    release.install(daemon);
    if daemon.is_running() {
        daemon.stop().await;
    }
    daemon
}

/// Returns the path of a new backup.
async fn backup(daemon: &Daemon) -> String {
    let file = daemon.dir().with_file_name(format!("{}.tar.gz", daemon.process_id())).display().to_string();
    microctl(daemon, &["backup", &file]).await.done();
    file
}

async fn has_cents_and_tags(daemon: &Daemon) {
    let rows = eventually("tags exists", async || daemon.try_sql("SELECT amount FROM prices LEFT JOIN tags").await);
    assert_eq!(rows.await, [[json!(500)]]);
}
