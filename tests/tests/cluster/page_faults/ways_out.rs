//! The commands that startup errors name make the daemon start. `repairs` covers the error for a lost address.

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::Path;

use cluster_tests::{Daemon, microctl, status_says};
use serde_json::{Value, json};

use super::search::recover_quorum;
use super::{BALANCE, HEALTHY, corrupt, with_rows};
use crate::cluster::corruption::{cut_log, file, flip_log_bit, overwrite_state_header};

/// Runs the command that a failed start must name, and starts the daemon. Returns the command's output.
async fn follow_advice(member: &mut Daemon, command: &[&str], flags: &[&str]) -> String {
    let error = member.fail_to_start().await;
    assert!(error.lines().last().unwrap().contains(&format!("`microctl {}`", command.join(" "))), "{error}");
    let output = microctl(member, &[command, flags].concat()).await.done();
    member.start_again().await;
    output
}

async fn bootstrap_from(member: &Daemon, file: &Path) {
    let (address, file) = (member.address().to_string(), file.to_str().unwrap());
    microctl(member, &["init", member.name().as_str(), &address, "--bootstrap", "--restore", file]).await.done();
    assert_eq!(member.sql(BALANCE).await, [[json!("balance1000")]]);
}

#[tokio::test]
async fn a_lone_member_recovers_from_its_database_without_its_log() {
    let mut cluster = with_rows(1).await;
    let member = &mut cluster.members[0];
    microctl(member, &["users", "add", "alice", "--group", "admins"]).await.done();
    member.sql("CREATE TABLE n (id INTEGER PRIMARY KEY AUTOINCREMENT); INSERT INTO n VALUES (1)").await;
    let damages: [fn(&Path); 3] = [flip_log_bit, cut_log, |database| fs::remove_dir_all(database.join("log")).unwrap()];
    let (mut last_id, mut last_term) = (1, 0);
    for damage in damages {
        assert!(member.stop().await.success());
        damage(&member.dir().join("database"));
        assert!(microctl(member, &["cluster", "salvage"]).await.stderr.contains("nothing was changed"));
        let said = follow_advice(member, &["cluster", "salvage"], &["--yes"]).await;
        assert!(said.contains("may be lost") && said.contains("take-over"), "{said}");
        assert_eq!(member.sql(BALANCE).await, [[json!("balance1000")]]);
        assert!(microctl(member, &["users", "list"]).await.done().contains("alice"));
        let id = member.sql("INSERT INTO n VALUES (NULL) RETURNING id").await[0][0].as_u64().unwrap();
        let term = serde_json::from_str::<Value>(&member.read("last_recovery.json")).unwrap()["term"].as_u64().unwrap();
        assert!(id > last_id + 1000 && term > last_term + 1000, "{id}, {term}");
        (last_id, last_term) = (id, term);
    }
    status_says(member, HEALTHY).await;

    // A page that the start needs.
    corrupt(member, b"CREATE TABLE t (a)", b"CREATE TABLE t (A)").await;
    assert!(follow_advice(member, &["cluster", "salvage"], &["--yes"]).await.contains("sqlite_schema"));
    status_says(member, HEALTHY).await;
}

#[tokio::test]
async fn a_member_that_no_salvage_can_help_is_reset() {
    let mut cluster = with_rows(1).await;
    let member = &mut cluster.members[0];
    let (backup, dir) = (member.dir().join("backup.tar.gz"), member.dir());
    microctl(member, &["backup", backup.to_str().unwrap()]).await.done();
    member.kill();
    overwrite_state_header(&dir.join("database"));
    assert!(microctl(member, &["cluster", "salvage", "--yes"]).await.failed().contains("--restore"));
    follow_advice(member, &["reset"], &[]).await;
    bootstrap_from(member, &backup).await;

    // The configuration is lost, and the database that has it cannot be read.
    assert!(member.stop().await.success());
    ["daemon.yaml", "database/daemon.yaml", "database/state/current"]
        .iter()
        .for_each(|name| fs::remove_file(dir.join(name)).unwrap());
    fs::create_dir(dir.join("database/state/current")).unwrap();
    follow_advice(member, &["reset"], &[]).await;

    assert!(member.stop().await.success());
    fs::write(dir.join("resetting"), b"\xff\xfd\x80").unwrap();
    follow_advice(member, &["reset"], &[]).await;
    member.is_uninitialised().await.unwrap();
}

#[tokio::test]
async fn a_member_with_peers_but_no_quorum_names_the_recoveries_that_work() {
    let mut cluster = with_rows(2).await;
    let member = &mut cluster.members[1];
    member.kill();
    flip_log_bit(&member.dir().join("database"));
    let rejected = microctl(member, &["cluster", "salvage", "--yes"]).await.failed();
    assert!(rejected.contains("microctl cluster edit") && rejected.contains("database.removed/state"), "{rejected}");
    cluster.members[0].kill();
    let member = &mut cluster.members[1];
    member.spawn();
    status_says(member, "microctl status on a member that has its data").await;
    member.kill();
    microctl(member, &["reset"]).await.done();
    member.start_again().await;
    bootstrap_from(member, &file(&member.dir().join("database.removed/state"), ".db")).await;
    recover_quorum(cluster, 0, "SELECT 400 FROM t WHERE a = 'balance1000'").await;
}

#[tokio::test]
async fn known_damage_survives_an_outside_reader_until_a_salvage() {
    let mut cluster = with_rows(1).await;
    let member = &mut cluster.members[0];
    corrupt(member, b"balance1000", b"balance9000").await;
    member.start_again().await;
    assert!(member.try_sql(BALANCE).await.is_err());
    member.kill();
    super::read_from_outside(member);
    member.start_again().await;
    status_says(member, "microctl cluster salvage").await;
    assert!(member.try_sql(BALANCE).await.is_err() && member.log().contains("discarding the page checksums"));
    member.sql("INSERT INTO users VALUES ('third')").await;
    member.kill();
    assert!(microctl(member, &["cluster", "salvage", "--yes"]).await.done().contains("wrong values: t\n"));
    member.start_again().await;
    status_says(member, HEALTHY).await;
}

#[tokio::test]
async fn status_names_the_way_out_if_the_member_table_is_corrupt() {
    let cluster = with_rows(1).await;
    let (member, text) = (cluster.any(), b"BEGIN CERTIFICATE");
    let state = file(&member.dir().join("database/state"), ".db");
    member.suspend().await;
    for path in [state.with_extension("db-wal"), state] {
        let (bytes, file) = (fs::read(&path).unwrap(), fs::File::options().write(true).open(&path).unwrap());
        for offset in (0..bytes.len()).filter(|offset| bytes[*offset..].starts_with(text)) {
            file.write_all_at(b"X", offset as u64).unwrap();
        }
    }
    member.resume();
    assert_ne!(microctl(member, &["cluster", "verify"]).await.code, Some(0));
    status_says(member, "microctl cluster salvage").await;
}
