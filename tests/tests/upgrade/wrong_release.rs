//! A release with a wrong SQL function, together with a second incident: a power loss, or a recovery.

use std::fs;
use std::path::Path;
use std::process::Command;

use cluster_tests::{Daemon, microctl, microctl_with, status_says};

use super::assert_has;
use super::functions::{INSERT, NAMES, VERIFY, cluster, install, stop_with_unapplied_write, sum};

/// The state file in the folder of a database.
fn state_file(database: &Path) -> String {
    let name = fs::read_to_string(database.join("state/current")).unwrap();
    database.join("state").join(name.split_whitespace().next().unwrap()).display().to_string()
}

#[tokio::test]
async fn members_wait_after_a_power_loss_until_one_has_the_right_release() {
    let mut cluster = cluster(&[Some(0); 3]).await;
    stop_with_unapplied_write(&mut cluster).await;
    cluster.members[..2].iter_mut().for_each(Daemon::spawn);
    status_says(&cluster.members[0], "the release that wrote the entry on: c1, c2.").await;
    // That survey may have started before the election.
    let status = status_says(&cluster.members[0], "accepts no others").await;
    assert_has(&status, &["no such function: f", "able to apply it: c3.", "edit --skip-entry"]);
    assert_eq!(status.lines().filter(|line| line.starts_with("- ")).count(), 1, "{status}");
    assert_eq!(cluster.members[0].try_sql("SELECT * FROM t").await.unwrap_err().code(), Some(503));

    cluster.members[2].spawn();
    status_says(&cluster.members[0], "Install the release that wrote the entry on: c1, c2, c3.").await;
    let repair = microctl(&cluster.members[0], &["cluster", "repair", "--yes", "--from", "c1"]).await.failed();
    assert_has(&repair, &["c1 waits before log entry", "Nothing was changed"]);
    install(&mut cluster.members[1], Some(0)).await;
    for member in &cluster.members {
        assert_eq!(sum(member).await, 1);
    }
}

#[tokio::test]
async fn a_recovery_on_a_diverged_member_warns_marks_all_and_keeps_the_correct_rows() {
    let mut cluster = cluster(&[Some(0), Some(0), Some(10)]).await;
    for expected in ["c3 was rebuilt because", "it differs again after a rebuild"] {
        cluster.settled(&NAMES).await;
        cluster.members[0].sql(INSERT).await;
        assert_eq!(microctl(&cluster.members[0], &VERIFY).await.code, Some(1));
        status_says(&cluster.members[0], expected).await;
    }
    cluster.members.iter_mut().for_each(Daemon::kill);
    let list = ["cluster", "list", "--local", "-f", "json"];
    assert!(!microctl(&cluster.members[0], &list).await.stderr.contains("diverged"));
    let wrong = &cluster.members[2];
    let listed = microctl(wrong, &list).await;
    let warning = ["Warning: the data of c3 has diverged", "db_backup.TIME.tar.gz"];
    assert_has(&listed.stderr, &warning);
    let rejected = microctl_with(wrong, &["cluster", "edit"], "").await;
    assert_eq!(rejected.code, Some(1));
    assert_has(&rejected.stderr, &warning);
    microctl_with(wrong, &["cluster", "edit"], &listed.stdout).await.done();
    for other in &cluster.members[..2] {
        fs::copy(wrong.dir().join("recovery_db.tar.gz"), other.dir().join("recovery_db.tar.gz")).unwrap();
    }

    cluster.start_all().await;
    let member = &cluster.members[0];
    assert_eq!(sum(member).await, 12);
    assert_eq!(microctl(member, &VERIFY).await.code, Some(1));
    let status = status_says(member, "all voters have diverged, so acknowledged rows may be missing").await;
    assert_has(&status, &["The data of c1 has diverged: the cluster was recovered from c3"]);
    member.sql("CREATE TABLE ids (id INTEGER PRIMARY KEY AUTOINCREMENT); INSERT INTO ids VALUES (1)").await;
    microctl(member, &["cluster", "repair", "--yes", "--from", "c1"]).await.done();
    assert_eq!(member.sql("INSERT INTO ids DEFAULT VALUES RETURNING id").await, [[1_000_002]]);

    let files = fs::read_dir(member.dir()).unwrap().map(|file| file.unwrap().path());
    let saved = files.into_iter().find(|path| path.to_string_lossy().contains("db_backup.")).unwrap();
    let unpacked = tempfile::tempdir().unwrap();
    assert!(Command::new("tar").arg("-xf").arg(saved).arg("-C").arg(unpacked.path()).status().unwrap().success());
    microctl(member, &["restore", &state_file(&unpacked.path().join("database")), "--yes"]).await.done();
    assert_eq!(sum(member).await, 2);
}

#[tokio::test]
async fn a_repair_names_its_loss_first_and_then_an_old_database_that_can_be_restored() {
    let cluster = cluster(&[Some(0), Some(10)]).await;
    let member = &cluster.members[0];
    member.sql(INSERT).await;
    let said = microctl(member, &["cluster", "repair", "--yes", "--from", "c1"]).await.stderr;
    assert!(said.starts_with("Warning: the repair discards the rows that only members other than c1 have"), "{said}");
    let kept = cluster.members[1].dir().join("database.damaged");
    assert_has(&said, &[&format!("c2 keeps an old database in {}.", kept.display())]);
    assert_eq!(sum(&cluster.members[1]).await, 1);
    microctl(&cluster.members[1], &["restore", &state_file(&kept), "--yes"]).await.done();
    assert_eq!(sum(member).await, 11);
}
