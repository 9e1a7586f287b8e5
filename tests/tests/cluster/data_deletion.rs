//! `--delete-data`: what a removal and a reset delete, what they name, and when they ask.

use std::fs;
use std::path::PathBuf;

use cluster_tests::{Daemon, TestCluster, eventually, microctl, on_terminal, on_terminal_answering};

fn with_backups(name: &str) -> Daemon {
    let mut daemon = Daemon::new(name);
    daemon.arguments(["--backup-every", "1h"]);
    daemon
}

async fn scheduled_backup(daemon: &Daemon) -> PathBuf {
    eventually("there is a backup", async || {
        let mut files = fs::read_dir(daemon.dir().join("backups")).into_iter().flatten().map(|it| it.unwrap().path());
        files.find(|file| file.extension() == Some("gz".as_ref())).ok_or("none")
    })
    .await
}

#[tokio::test]
async fn a_removal_deletes_the_backups_of_its_cluster_and_names_the_others() {
    let (cluster, other) =
        tokio::join!(TestCluster::of(["c1", "c2", "c3"].map(with_backups).into()), TestCluster::start(1));
    let [first, second, third] = &cluster.members[..] else { panic!("three members") };
    // Through another member, and through the removed one.
    for (member, through) in [(third, first), (second, second)] {
        let own = scheduled_backup(member).await;
        let foreign = own.with_file_name("other.tar.gz");
        microctl(other.any(), &["backup", foreign.to_str().unwrap()]).await.done();
        let removed = microctl(through, &["cluster", "remove", member.name().as_str(), "--delete-data"]).await;
        assert!(removed.stdout.is_empty() && removed.stderr.contains("is no longer a member"), "{removed:?}");
        assert!(removed.stderr.ends_with(&format!("away: {}\n", foreign.display())), "{removed:?}");
        removed.done();
        member.wait_uninitialised().await;
        assert!(foreign.exists() && !own.exists());
        assert!(["database", "database.removed", "cluster.key"].iter().all(|file| !member.dir().join(file).exists()));
    }
}

#[tokio::test]
async fn a_removal_asks_on_a_terminal_and_reports_a_member_that_deletes_nothing() {
    let mut cluster = TestCluster::start(4).await;
    let remove = "microctl cluster remove c4 --delete-data";
    let declined = on_terminal_answering(cluster.any(), remove, "n").await;
    assert!(declined.code == Some(1) && declined.stdout.contains("nothing was changed"), "{declined:?}");
    assert_eq!(cluster.any().member_names().await.unwrap().len(), 4);
    let shown = on_terminal(cluster.any(), remove).await.done();
    assert!(shown.contains("c4 will delete its database") && !shown.contains("Warning"), "{shown}");
    cluster.members.pop();

    cluster.settled(&["c1", "c2", "c3"]).await;
    let follower = cluster.follower().await;
    let mut dead = cluster.members.remove(follower);
    dead.kill();
    let remove = format!("microctl cluster remove {} --delete-data --force --yes", dead.name());
    let shown = on_terminal_answering(cluster.any(), &remove, "n").await.done();
    assert!(shown.contains("has not confirmed that it deletes"), "{shown}");
}

#[tokio::test]
async fn a_reset_asks_on_a_terminal_and_only_names_the_backups() {
    let mut daemon = with_backups("c1");
    daemon.start_again().await;
    daemon.bootstrap().await;
    let backup = scheduled_backup(&daemon).await;
    let reset = "microctl reset --force --delete-data";
    assert_eq!(on_terminal_answering(&daemon, reset, "n").await.code, Some(1));
    assert!(daemon.dir().join("database").exists());
    // A script that has redirected standard error could not show the question.
    let running = on_terminal_answering(&daemon, &format!("{reset} 2>/dev/null"), "n").await.done();
    daemon.stop().await;
    let stopped = microctl(&daemon, &["reset", "--delete-data"]).await.done();
    for said in [running, stopped] {
        assert!(said.contains(&format!("keys:\n  {}\n", backup.display())), "{said}");
    }
    assert!(backup.exists() && !daemon.dir().join("database").exists());
}
