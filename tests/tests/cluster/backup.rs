//! Backups of a cluster under load, and restores into the same cluster and into a new one.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Stdio;

use base64::prelude::{BASE64_STANDARD, Engine};
use cluster_tests::{
    DEADLINE, Daemon, Fixtures, TestCluster, eventually, microctl, microctl_command, microctl_with, until_held,
};
use microcluster::db::rusqlite::Connection;
use microcluster_client::{Client, UserRequest};
use serde_json::{Value, json};
use tokio::fs::File;

use crate::cluster::step_crash::steppable_cluster;

async fn notes(daemon: &Daemon) -> Vec<Value> {
    daemon.sql("SELECT text FROM notes ORDER BY text").await.into_iter().map(|mut row| row.remove(0)).collect()
}

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

#[tokio::test]
async fn a_backup_is_restored_here_and_in_a_new_cluster() {
    let cluster = TestCluster::start(3).await;
    let (first, other) = (&cluster.members[0], &cluster.members[1]);
    first.sql("CREATE TABLE notes (text TEXT); INSERT INTO notes VALUES ('one'), ('two')").await;
    let request = UserRequest::token("ci".parse().unwrap()).groups(["viewers".parse().unwrap()]);
    let token = first.client().add_user(&request).await.unwrap();
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("backup.tar.gz");
    let file = text(&path);
    let back_up = ["backup", file];
    let (taken, _) = tokio::join!(microctl(other, &back_up), first.sql("CREATE TABLE beside (a)"));
    assert_eq!(taken.stderr, format!("wrote the backup to {file} (1 MiB)\n"));
    taken.done();
    let again = microctl(other, &back_up).await;
    assert!(again.stderr.contains("overwrote the existing"), "{again:?}");
    again.done();
    assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
    assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1, "no part of it is left");
    let found = microctl(other, &["backup", "check", file, "-f", "json"]).await.done();
    let found: Value = serde_json::from_str(&found).unwrap();
    let names: Vec<&String> = found["members"].as_object().unwrap().keys().collect();
    assert_eq!(
        (found["made_by"].as_str(), &names[..]),
        (Some("c2"), &["c1", "c2", "c3"].map(String::from).each_ref()[..])
    );

    first.sql("DELETE FROM notes; INSERT INTO notes VALUES ('three'); CREATE TABLE later (a)").await;
    microctl(other, &["restore", file]).await.done();
    for member in &cluster.members {
        assert_eq!(notes(member).await, ["one", "two"]);
        assert_eq!(member.sql("SELECT name FROM sqlite_schema WHERE name = 'later'").await.len(), 0);
        assert_eq!(member.member_names().await.unwrap(), ["c1", "c2", "c3"]);
    }
    cluster.all_same(3).await;

    let damaged = folder.path().join("damaged.tar.gz");
    let mut bytes = fs::read(&path).unwrap();
    // In the checksum: elsewhere, one bit in fifteen only chooses another way to compress the same data.
    let checksum = bytes.len() - 8;
    bytes[checksum] ^= 1;
    fs::write(&damaged, bytes).unwrap();
    for command in [&["backup", "check"][..], &["restore"][..]] {
        let failed = microctl(first, &[command, &[text(&damaged)]].concat()).await.failed();
        assert!(failed.contains("corrupt"), "{failed}");
    }
    assert_eq!(notes(first).await, ["one", "two"]);

    let new = Daemon::start("n1").await;
    let address = new.address().to_string();
    let init = ["init", "n1", &address, "--bootstrap", "--restore", file, "--keep", "users,members"];
    let rejected = microctl(&new, &init).await.failed();
    assert!(rejected.contains("the source cluster of this backup is still running"), "{rejected}");
    new.is_uninitialised().await.unwrap();
    let finished = microctl(&new, &[&init[..], &["--beside"]].concat()).await;
    assert!(finished.stderr.contains("--keep users revives the credentials"), "{finished:?}");
    let joins = finished.done();
    let joins: Vec<&str> = joins.lines().collect();
    assert!(joins.len() == 3 && joins[0].starts_with("microctl init c1 127."), "{joins:?}");
    let printed = BASE64_STANDARD.decode(joins[0].rsplit(' ').next().unwrap()).unwrap();
    let restored = first.shown_certificate().await.unwrap().to_string();
    assert!(String::from_utf8(printed).unwrap().contains(&restored), "the token pins the restored certificate");
    assert_eq!(notes(&new).await, ["one", "two"]);
    assert_eq!(new.member_names().await.unwrap(), ["n1"]);
    eventually("the user has access by the certificate of before", async || {
        let client = Client::any([new.address()], &first.trust()).unwrap().bearer(token.clone());
        client.cluster_members().await.map(drop)
    })
    .await;
    new.token(&"n2".parse().unwrap()).await;
}

#[tokio::test]
async fn an_sqlite_file_and_its_dump_are_restored() {
    let cluster = TestCluster::start(1).await;
    let daemon = &cluster.members[0];
    let folder = tempfile::tempdir().unwrap();
    let dump =
        "PRAGMA foreign_keys=OFF;\nBEGIN TRANSACTION;\nCREATE TABLE notes(text);\nINSERT INTO notes VALUES('a');\n";
    microctl_with(daemon, &["restore", "-"], &format!("{dump}COMMIT;\n")).await.done();
    assert_eq!(notes(daemon).await, ["a"]);
    let failed = microctl_with(daemon, &["restore", "-"], dump).await.failed();
    assert!(failed.contains("truncated"), "{failed}");
    let path = folder.path().join("old.db");
    // An application that runs has its newest rows in the log next to the file.
    let old = Connection::open(&path).unwrap();
    old.execute_batch("PRAGMA journal_mode = WAL; CREATE TABLE notes(text); INSERT INTO notes VALUES ('b')").unwrap();
    microctl(daemon, &["restore", text(&path)]).await.done();
    assert_eq!(notes(daemon).await, ["b"]);
    drop(old);
    let failed = microctl(daemon, &["restore", text(folder.path())]).await.failed();
    assert!(failed.contains("is a directory"), "{failed}");
    let failed = microctl_with(daemon, &["restore", "-"], "").await.failed();
    assert!(failed.contains("empty"), "{failed}");
}

#[tokio::test]
async fn unusual_schemas_survive_a_backup_and_a_dump() {
    let cluster = TestCluster::start(1).await;
    let (daemon, folder) = (cluster.any(), tempfile::tempdir().unwrap());
    // The counter of this table outlives its AUTOINCREMENT.
    daemon.sql("CREATE TABLE notes (id INTEGER PRIMARY KEY AUTOINCREMENT); INSERT INTO notes VALUES (1)").await;
    let plain = "CREATE TABLE notes (id INTEGER PRIMARY KEY, text CHECK (text <= date('now')));";
    microctl_with(daemon, &["restore", "-"], plain).await.done();
    let schema = "CREATE VIRTUAL TABLE docs\nUSING fts5(body); INSERT INTO docs VALUES ('a');
        CREATE VIEW v AS SELECT * FROM notes -- all rows\n; INSERT INTO notes VALUES (1, '2000-01-01')";
    daemon.sql(schema).await;
    let (path, dump) = (folder.path().join("backup"), microctl(daemon, &["sql", ".dump"]).await.done());
    microctl(daemon, &["backup", text(&path)]).await.done();
    microctl(daemon, &["backup", "check", text(&path)]).await.done();
    for (source, input) in [(text(&path), ""), ("-", &dump)] {
        daemon.sql("DELETE FROM notes; DROP TABLE docs").await;
        let restored = microctl_with(daemon, &["restore", source], input).await;
        assert!(restored.code == Some(0) && !restored.stderr.contains("Warning"), "{restored:?}");
        assert_eq!(microctl(daemon, &["sql", ".dump"]).await.done(), dump);
    }
}

#[tokio::test]
async fn check_and_restore_agree_on_warnings_and_errors() {
    let mut cluster = TestCluster::start(1).await;
    let (daemon, folder) = (&mut cluster.members[0], tempfile::tempdir().unwrap());
    let largest = "CREATE TABLE t (id INTEGER PRIMARY KEY); INSERT INTO t VALUES (9223372036854775807);";
    let rejected = microctl_with(daemon, &["restore", "-"], largest).await.failed();
    assert!(rejected.contains("rowid 9223372036854775807"), "{rejected}");
    let orphan = "CREATE TABLE p (id INTEGER PRIMARY KEY); CREATE TABLE c (p REFERENCES p); INSERT INTO c VALUES (7);";
    microctl_with(daemon, &["restore", "-"], orphan).await.done();
    let path = folder.path().join("backup");
    let commands = [&["backup", "check", text(&path)][..], &["restore", text(&path)]];
    microctl(daemon, &["backup", text(&path)]).await.done();
    for command in commands {
        let result = microctl(daemon, command).await;
        assert!(result.code == Some(0) && result.stderr.contains("table c has 1 orphan row "), "{result:?}");
    }

    // A backup with valid checksums, of a state that was edited by hand.
    assert!(daemon.stop().await.success());
    let state =
        Connection::open(crate::cluster::corruption::file(&daemon.dir().join("database/state"), ".db")).unwrap();
    state.execute_batch("CREATE VIRTUAL TABLE boxes USING rtree(id, low, high)").unwrap();
    drop(state);
    crate::cluster::corruption::forget_checksums(daemon);
    daemon.start_again().await;
    microctl(daemon, &["backup", text(&path)]).await.done();
    for command in commands {
        let rejected = microctl(daemon, command).await.failed();
        assert!(rejected.contains("boxes uses the module rtree"), "{rejected}");
    }
}

#[tokio::test]
async fn a_restore_names_its_source_and_can_be_undone() {
    let (staging, cluster) = tokio::join!(TestCluster::start(1), TestCluster::start(3));
    // A follower, because it may apply the restore after the leader has responded.
    let (daemon, other) = (&cluster.members[cluster.follower().await], &cluster.members[cluster.leader().await]);
    staging.members[0].sql("CREATE TABLE notes (text TEXT); INSERT INTO notes VALUES ('of staging')").await;
    daemon.sql("CREATE TABLE notes (text TEXT); INSERT INTO notes VALUES ('of production')").await;
    let nothing = microctl(daemon, &["restore", "--undo"]).await.failed();
    assert!(nothing.contains("keeps no tables"), "{nothing}");
    // From one cluster into the other, without a file.
    let mut backup = microctl_command();
    backup.arg("--state-dir").arg(staging.members[0].dir()).args(["backup", "-"]).stdout(Stdio::piped());
    let mut backup = backup.spawn().unwrap();
    let pipe: Stdio = backup.stdout.take().unwrap().try_into().unwrap();
    let mut restore = microctl_command();
    restore.arg("--state-dir").arg(daemon.dir()).args(["restore", "-"]).stdin(pipe);
    let restored = tokio::time::timeout(DEADLINE, restore.output()).await.unwrap().unwrap();
    let said = String::from_utf8(restored.stderr).unwrap();
    assert!(restored.status.success() && backup.wait().await.unwrap().success(), "{said}");
    assert!(said.contains("a backup of ANOTHER cluster") && said.contains("restore --undo"), "{said}");
    assert_eq!(notes(other).await, ["of staging"]);

    daemon.sql("INSERT INTO notes VALUES ('later')").await;
    let elsewhere = microctl(other, &["restore", "--undo"]).await.failed();
    assert!(elsewhere.contains(&format!("done by {}", daemon.name())), "{elsewhere}");
    microctl(daemon, &["restore", "--undo"]).await.done();
    assert_eq!(notes(other).await, ["of production"]);
    microctl(daemon, &["restore", "--undo"]).await.done();
    assert_eq!(notes(other).await, ["later", "of staging"]);

    // The first member still has tables, but not those that the last restore has replaced.
    other.client().restore(std::io::Cursor::new("CREATE TABLE notes (text)"), false).await.unwrap();
    let outdated = microctl(daemon, &["restore", "--undo"]).await.failed();
    assert!(outdated.contains(&format!("done by {}", other.name())), "{outdated}");
    cluster.all_same(3).await;
}

#[tokio::test]
async fn the_status_tells_of_backups_that_fail() {
    let mut daemon = Daemon::new("c1");
    let file = tempfile::NamedTempFile::new().unwrap();
    let dir = file.path().join("backups");
    daemon.arguments(["--backup-every", "1s", "--backup-dir", text(&dir)]);
    daemon.start_again().await;
    daemon.bootstrap().await;
    eventually("the status says why", async || {
        let status = microctl(&daemon, &["status", "--check"]).await;
        let is_reported =
            status.code == Some(1) && status.stdout.contains("Backups on c1 are failing: cannot use the directory");
        if is_reported { Ok(()) } else { Err(format!("{status:?}")) }
    })
    .await;
    let metrics = daemon.client().metrics().await.unwrap();
    assert!(metrics.contains("microcluster_backup_failed 1"), "{metrics}");
    assert!(!metrics.contains("microcluster_backup_newest"), "an unreadable directory may have backups: {metrics}");
    assert!(daemon.client().daemon_status().await.unwrap().backups.unwrap().is_newest_unknown);
}

#[tokio::test]
async fn a_directory_is_enough_to_have_backups_and_the_status_checks_it() {
    let mut daemon = Daemon::new("c1");
    let dir = tempfile::tempdir().unwrap();
    daemon.arguments(["--backup-dir", text(dir.path())]);
    daemon.start_again().await;
    daemon.bootstrap().await;
    let status = async || daemon.client().daemon_status().await.unwrap().backups.unwrap();
    eventually("there is a backup", async || status().await.newest.ok_or("none")).await;

    // The next scheduled backup is a day away.
    let file = fs::read_dir(dir.path()).unwrap().next().unwrap().unwrap().path();
    let content = fs::read(&file).unwrap();
    fs::remove_file(&file).unwrap();
    let checked = microctl(&daemon, &["status", "--check"]).await;
    assert!(checked.code == Some(1) && checked.stdout.contains("is missing, incomplete or unreadable"), "{checked:?}");
    assert!(daemon.client().metrics().await.unwrap().contains("microcluster_backup_failed 1"));
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0, "the status writes nothing");
    fs::write(&file, content).unwrap();
    assert_eq!(status().await.error, None);
}

#[tokio::test]
async fn a_member_keeps_its_newest_backups() {
    let mut daemon = Daemon::new("c1");
    daemon.arguments(["--backup-every", "1s", "--backup-keep", "2"]);
    daemon.start_again().await;
    daemon.bootstrap().await;
    let dir = daemon.dir().join("backups");
    let names = || {
        let files = fs::read_dir(&dir).map_err(|e| e.to_string())?;
        let mut names: Vec<_> = files.map(|file| file.unwrap().file_name().into_string().unwrap()).collect();
        names.retain(|name| !name.starts_with('.'));
        names.sort();
        Ok::<_, String>(names)
    };
    let first = eventually("there are two backups", async || match names()? {
        names if names.len() == 2 => Ok(names),
        names => Err(format!("{names:?}")),
    })
    .await;
    eventually("newer ones take their place", async || match names()? {
        names if names.len() <= 2 && names.iter().all(|name| !first.contains(name)) => Ok(()),
        names => Err(format!("{names:?}")),
    })
    .await;
    let newest = names().unwrap().pop().unwrap();
    microctl(&daemon, &["backup", "check", text(&dir.join(newest))]).await.done();
}

/// A participant that is killed after any step leaves the old tables or the new ones, the same on all members.
#[tokio::test]
async fn a_restore_killed_at_any_step_is_done_everywhere_or_nowhere() {
    let mut cluster = steppable_cluster(3).await;
    cluster.members[0].sql("CREATE TABLE notes (text TEXT); INSERT INTO notes VALUES ('old')").await;
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("backup.tar.gz");
    microctl(&cluster.members[0], &["backup", text(&path)]).await.done();
    // The steps, with the distance of the member that is killed from the leader. The next member is asked.
    let steps = [("restore prepared", 1), ("restore sent", 1), ("restore applied", 0), ("restore in place", 2)];
    for (step, distance) in steps {
        let leader = cluster.leader().await;
        let killed = (leader + distance) % 3;
        cluster.members[leader].sql(&format!("UPDATE notes SET text = '{step}'")).await;
        let asked = &cluster.members[(leader + 1) % 3];
        let restore = async { asked.client().timeout(DEADLINE).restore(File::open(&path).await.unwrap(), false).await };
        until_held(&[&cluster.members[killed]], step, restore).await.expect("the member does the step");
        cluster.members[killed].kill();
        cluster.members[killed].release();
        cluster.members[killed].start_again().await;
        let is_logged = step.contains("applied") || step.contains("place");
        eventually("the members agree", async || {
            for member in &cluster.members {
                let rows = member.try_sql("SELECT text FROM notes").await.map_err(|e| e.to_string())?;
                let expected = if is_logged { "old" } else { step };
                if rows != [[json!(expected)]] {
                    return Err(format!("{} has {rows:?} after {step:?}", member.name()));
                }
            }
            Ok(())
        })
        .await;
        cluster.all_same(3).await;
    }
}

/// As after a change of the leader between the distribution of the file and the log entry.
#[tokio::test]
async fn a_restore_returns_although_the_leader_lacks_its_file() {
    let cluster = steppable_cluster(3).await;
    let leader = cluster.leader().await;
    let asked = &cluster.members[(leader + 1) % 3];
    let client = asked.client().timeout(DEADLINE);
    let mut restore = Box::pin(client.restore(std::io::Cursor::new("CREATE TABLE t (a);"), false));
    until_held(&[asked], "restore sent", &mut restore).await.expect("the member sends the file");
    let mut files = fs::read_dir(cluster.members[leader].dir().join("database/state")).unwrap().flatten();
    let file = files.find(|file| file.file_name().to_string_lossy().starts_with("restore-")).unwrap();
    fs::remove_file(file.path()).unwrap();
    asked.release();
    restore.await.unwrap();
    cluster.members[leader].sql("SELECT a FROM t").await;
}

#[tokio::test]
async fn an_undo_is_rejected_if_another_member_restores_meanwhile() {
    let cluster = steppable_cluster(3).await;
    let leader = cluster.leader().await;
    let (leader, follower) = (&cluster.members[leader], &cluster.members[(leader + 1) % 3]);
    let script =
        |note| std::io::Cursor::new(format!("CREATE TABLE notes (text); INSERT INTO notes VALUES ('{note}');"));
    leader.sql("CREATE TABLE notes (text); INSERT INTO notes VALUES ('live')").await;
    follower.client().timeout(DEADLINE).restore(script("wrong"), false).await.unwrap();

    let mut undo = Box::pin(microctl(follower, &["restore", "--undo"]));
    until_held(&[follower], "restore sent", &mut undo).await.expect("the follower sends the file");
    leader.client().timeout(DEADLINE).restore(script("right"), false).await.unwrap();
    follower.release();

    let rejected = undo.await;
    assert!(rejected.stderr.contains("another member has run a restore"), "{rejected:?}");
    assert_eq!(notes(leader).await, [json!("right")]);
    assert!(follower.dir().join("database/state/replaced.db").exists());
}

/// Each write is one of two rows with the same number, so a backup between two writes has pairs alone.
#[tokio::test]
async fn a_backup_of_a_busy_cluster_is_consistent() {
    let cluster = TestCluster::start(3).await;
    cluster.members[0].sql("CREATE TABLE notes (text TEXT); CREATE TABLE copies (text TEXT)").await;
    let client = cluster.members[1].client();
    let write = async {
        for number in 0..200 {
            let sql = format!("INSERT INTO notes VALUES ('{number}'); INSERT INTO copies VALUES ('{number}')");
            cluster.members[number % 3].sql(&sql).await;
        }
    };
    let take = async {
        let mut backups = Vec::new();
        for _ in 0..3 {
            let (mut backup, mut bytes) = (client.backup(false).await.unwrap(), Vec::new());
            while let Some(chunk) = backup.next().await {
                bytes.extend_from_slice(&chunk.unwrap());
            }
            backups.push(bytes);
        }
        backups
    };
    let ((), backups) = tokio::join!(write, take);
    let new = Daemon::start("n1").await;
    new.bootstrap().await;
    for backup in backups {
        new.client().restore(std::io::Cursor::new(backup), false).await.unwrap();
        let sql = "SELECT (SELECT count(*) FROM notes) = (SELECT count(*) FROM copies)";
        assert_eq!(new.sql(sql).await, [[json!(1)]]);
    }
}
