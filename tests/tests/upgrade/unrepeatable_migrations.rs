//! Function migrations that the applier could not repeat.

use cluster_tests::evolving::Release;
use cluster_tests::{Daemon, eventually, microctl};

use super::assert_has;

const FIRST: &str = "CREATE TABLE racks (label); CREATE VIEW pages AS SELECT for_reads() AS path;
    CREATE VIEW site_map AS SELECT * FROM pages";

/// A sole member that has been restarted with a second migration.
async fn upgraded(second: &str) -> Daemon {
    let mut member = Daemon::new("c1");
    member.expect_faults();
    member.environment("FUNCTION_MIGRATIONS", "true");
    Release::of(&[FIRST]).install(&mut member);
    member.start_again().await;
    member.bootstrap().await;
    assert!(member.stop().await.success());
    Release::of(&[FIRST, second]).install(&mut member);
    member.spawn();
    member
}

#[tokio::test]
async fn a_migration_that_needs_a_name_for_reads_fails_in_its_first_run() {
    let member = upgraded("ALTER TABLE racks RENAME COLUMN label TO title").await;
    let waited = microctl(&member, &["cluster", "upgrade", "--wait", "30s"]).await;
    assert_eq!(waited.code, Some(1));
    assert_has(&(waited.stdout + &waited.stderr), &["migration 2", "for_reads", "only for reads", "roll back"]);
    assert!(!member.log().contains("has diverged"));
}

#[tokio::test]
async fn a_migration_that_fails_only_when_it_is_applied_has_failed() {
    let member = upgraded("INSERT INTO racks VALUES (only_once())").await;
    let is_postponed = |line: &str| line.contains("cannot be applied") && line.contains("the leader has diverged");
    let logged = async || member.log().lines().find(|line| is_postponed(line)).map(str::to_owned).ok_or(member.log());
    assert_has(&eventually("the migration is postponed", logged).await, &["again_in"]);
    let waited = microctl(&member, &["cluster", "upgrade", "--wait", "30s"]).await;
    assert_has(&(waited.stdout + &waited.stderr), &["not a second time", "roll back"]);
}
