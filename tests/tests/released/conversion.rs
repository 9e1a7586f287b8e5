//! Clusters from before 0.2.0, which this version converts, or leaves to their old members.

use std::fs;
use std::path::{Path, PathBuf};

use cluster_tests::{Daemon, Finished, TestCluster, binary, eventually, microctl};
use rusqlite::Connection;

use crate::released::manifest::{Released, ran_in_own_network};
use crate::released::programs::{VERSION_0_1_18, released_program};

const WRITE: [&str; 2] = ["sql", "INSERT INTO texts VALUES ('written since')"];
const WAIT: [&str; 4] = ["cluster", "upgrade", "--wait", "50s"];
const COMPLETE: [&str; 5] = ["cluster", "upgrade", "--wait", "50s", "--check"];

#[tokio::test]
async fn a_majority_converts_the_cluster_and_the_third_member_follows() {
    if ran_in_own_network("conversion::a_majority_converts_the_cluster_and_the_third_member_follows") {
        return;
    }
    for commit in ["ac453d1", "254b514"] {
        let mut released = Released::unpack(commit).await;
        released.start(..2).await;
        released.run("c1", &COMPLETE);
        released.run("c2", &WRITE);
        released.start(2..).await;
        wait_for_write(&released.daemons[2]).await;
        released.run("c3", &COMPLETE);
        released.check_responses().await;
    }
}

#[tokio::test]
async fn no_task_fails_on_the_tables_of_an_old_cluster() {
    if ran_in_own_network("conversion::no_task_fails_on_the_tables_of_an_old_cluster") {
        return;
    }
    for commit in ["f2af619", "254b514"] {
        let mut released = Released::unpack(commit).await;
        released.start(..3).await;
        released.run("c1", &COMPLETE);
        assert_no_failed_task(&released.daemons[..3]).await;
    }
}

#[tokio::test]
async fn a_corrupt_voter_is_rebuilt_after_the_conversion() {
    if ran_in_own_network("conversion::a_corrupt_voter_is_rebuilt_after_the_conversion") {
        return;
    }
    let mut released = Released::unpack("f2af619").await;
    fs::write(released.daemons[2].dir().join("database/state/current"), "?").unwrap();
    released.start(..3).await;
    released.run("c1", &COMPLETE);
    released.run("c2", &WRITE);
    wait_for_write(&released.daemons[2]).await;
    assert_eq!(released.daemons[0].sql("SELECT id > 3 FROM core_cluster_members WHERE name = 'c3'").await, [[1]]);
}

#[tokio::test]
async fn an_unfinished_join_does_not_block_the_conversion() {
    if ran_in_own_network("conversion::an_unfinished_join_does_not_block_the_conversion") {
        return;
    }
    let mut released = Released::unpack("f2af619").await;
    let joiner = format!(
        "INSERT INTO core_cluster_members \
         (name, address, certificate, role, schema_internal, schema_external, extensions, last_heartbeat) \
         SELECT 'c9', '127.78.0.9:9443', '{}', 'PENDING', schema_internal, schema_external, extensions, last_heartbeat \
         FROM core_cluster_members WHERE name = 'c1'",
        released.daemons[3].read("server.crt")
    );
    edit_replicas(&released.daemons[..3], &joiner);
    released.start(..3).await;
    released.run("c1", &COMPLETE);
    released.run("c2", &WRITE);
    wait_for_write(&released.daemons[2]).await;
}

/// The first majority needs the member that has moved.
#[tokio::test]
async fn a_member_with_a_new_address_takes_part_in_the_conversion() {
    if ran_in_own_network("conversion::a_member_with_a_new_address_takes_part_in_the_conversion") {
        return;
    }
    for commit in ["f2af619", "254b514"] {
        let (mut released, address) = (Released::unpack(commit).await, "127.78.0.12:9443");
        released.run("c2", &["cluster", "readdress", address]);
        released.start(..2).await;
        released.run("c2", &COMPLETE);
        let recorded = released.daemons[0].sql("SELECT address FROM core_cluster_members WHERE name = 'c2'").await;
        assert_eq!(recorded, [[address]]);
        released.run("c2", &WRITE);
        released.start(2..3).await;
        wait_for_write(&released.daemons[2]).await;
    }
}

#[tokio::test]
async fn a_release_with_other_migrations_does_not_convert_the_cluster() {
    if ran_in_own_network("conversion::a_release_with_other_migrations_does_not_convert_the_cluster") {
        return;
    }
    let mut released = Released::unpack("ea7dd92").await;
    let members = &mut released.daemons[..3];
    edit_replicas(members, "UPDATE core_cluster_migrations SET checksum = 'of another text' WHERE number = 1");
    members.iter_mut().for_each(Daemon::spawn);
    for member in &*members {
        eventually("the member reports the mismatch", async || {
            let Finished { code, stdout, stderr, .. } = microctl(member, &WAIT).await;
            let output = (stdout + &stderr).split_whitespace().collect::<Vec<_>>().join(" ");
            if code != Some(0) && output.contains("has applied another text") { Ok(()) } else { Err(output) }
        })
        .await;
    }
    members.iter_mut().for_each(Daemon::kill);
    for member in &*members {
        let sql = "SELECT version FROM core_schema WHERE kind = 'internal'";
        assert_eq!(replica(member).query_row(sql, [], |row| row.get::<_, i64>(0)).unwrap(), 23);
    }
}

/// A power loss can take the write-ahead log, which holds all or most of the database of these states. Each member then
/// applies the entries of the released version again.
#[tokio::test]
async fn old_logs_replay_to_the_same_rows() {
    if ran_in_own_network("conversion::old_logs_replay_to_the_same_rows") {
        return;
    }
    for commit in [
        "38a733a", "ac453d1", "1267e06", "735678b", "f2af619", "aa50baa", "4a6f103", "36f5300", "ea7dd92", "254b514",
        "847edbf",
    ] {
        let mut released = Released::unpack(commit).await;
        for member in &released.daemons[..3] {
            fs::remove_file(state_file(member, "state-N.db-wal")).unwrap();
        }
        released.start(..).await;
        released.check_responses().await;
        assert_not_rebuilt(&released.daemons[0]).await;
    }
}

#[tokio::test]
#[ignore = "builds a released commit once, which takes minutes: run it by hand before a release"]
async fn members_that_meet_0_1_18_change_nothing_until_it_stops() {
    let (old, new) = (released_program(VERSION_0_1_18, "microclusterd", "microclusterd"), binary("microclusterd"));
    let mut cluster = cluster_of(&old).await;
    let versions = "SELECT schema_internal, sqlite_version, (SELECT group_concat(version) FROM core_schema)
                    FROM core_cluster_members";
    let before = cluster.members[2].sql(versions).await;

    // The second member gives the new version a majority.
    for index in 0..2 {
        restart_with(&mut cluster.members[index], &new).await;
        assert_blocked_by_c3(&cluster.members[index]).await;
        cluster.members[2].sql(WRITE[1]).await;
    }
    assert_eq!(cluster.leader().await, 2);
    assert_eq!(cluster.members[2].sql(versions).await, before);
    for member in &cluster.members[..2] {
        let log = member.log();
        let (_, since) = log.split_once("this member cannot serve: the cluster has not completed").expect(&log);
        assert!(!since.contains("is a candidate"), "{since}");
    }
    let joiner = Daemon::start("c4").await;
    let rejected = joiner.join(&cluster.members[2].token(joiner.name()).await).await.unwrap_err();
    assert!(rejected.to_string().contains("install the same version"), "{rejected}");

    // The old version opens the files after a crash, and after a clean stop.
    cluster.members[0].kill();
    assert!(cluster.members[1].stop().await.success());
    cluster.members.iter_mut().for_each(|member| member.run_program(&old));
    cluster.start_all().await;
    for member in &cluster.members {
        member.sql(WRITE[1]).await;
    }
    assert_eq!(cluster.members[2].sql(versions).await, before);

    for member in &mut cluster.members {
        restart_with(member, &new).await;
    }
    for member in &mut cluster.members {
        member.wait_ready().await;
    }
    microctl(cluster.any(), &COMPLETE).await.done();
    assert_eq!(cluster.any().sql("SELECT count(*) FROM texts").await, [[5]]);
    cluster.all_same(3).await;
    assert_not_rebuilt(cluster.any()).await;
}

/// No task has used a table or a column before the conversion has added it, and none keeps failing.
pub async fn assert_no_failed_task(members: &[Daemon]) {
    for member in members {
        eventually("no task fails", async || {
            let tasks = member.status().await.map_err(|e| e.to_string())?.tasks;
            let has_failed = tasks.values().any(|task| task.is_failing || task.restarts > 0);
            if has_failed { Err(format!("{tasks:?}")) } else { Ok(()) }
        })
        .await;
        let log = member.log();
        assert!(!["no such table", "no such column", "has no column"].iter().any(|error| log.contains(error)), "{log}");
    }
}

async fn wait_for_write(member: &Daemon) {
    eventually("the member has the write", async || {
        let rows = member.try_sql("SELECT 1 FROM texts('since')").await.map_err(|e| e.to_string())?;
        if rows.len() == 1 { Ok(()) } else { Err(format!("{rows:?}")) }
    })
    .await;
}

/// The database of a stopped member.
fn replica(member: &Daemon) -> Connection {
    Connection::open(state_file(member, "state-N.db")).unwrap()
}

/// A file of the live database, whose number replaces the `N` in `name`.
fn state_file(member: &Daemon, name: &str) -> PathBuf {
    let dir = member.dir().join("database/state");
    let current = fs::read_to_string(dir.join("current")).unwrap();
    dir.join(name.replace('N', current.split(['-', '.']).nth(1).unwrap()))
}

/// Changes the databases of stopped members alike. A member computes missing page checksums again.
fn edit_replicas(members: &[Daemon], sql: &str) {
    for member in members {
        assert!(replica(member).execute(sql, []).unwrap() > 0, "{sql}");
        fs::remove_file(state_file(member, "snapshot-sums-N")).ok();
    }
}

async fn cluster_of(program: &Path) -> TestCluster {
    let mut daemons = Vec::from(["c1", "c2", "c3"].map(Daemon::new));
    daemons.iter_mut().for_each(|daemon| daemon.run_program(program));
    let cluster = TestCluster::of(daemons).await;
    cluster.any().sql("CREATE TABLE texts (text)").await;
    cluster
}

/// Does not wait until the member is ready.
async fn restart_with(member: &mut Daemon, program: &Path) {
    assert!(member.stop().await.success());
    member.run_program(program);
    member.spawn();
}

async fn assert_blocked_by_c3(member: &Daemon) {
    for command in [&WAIT[..], &WRITE, &["users", "list"], &["status"]] {
        let Finished { code, stdout, stderr, .. } = microctl(member, command).await;
        let output = (stdout + &stderr).split_whitespace().collect::<Vec<_>>().join(" ");
        let has_advice = output.contains("c3. For an upgrade with downtime");
        // `status` succeeds, because the cluster is available.
        assert!(has_advice && (code == Some(0)) == (command == ["status"]), "{command:?}: {output}");
    }
}

/// A rebuilt member has a new ID.
async fn assert_not_rebuilt(member: &Daemon) {
    assert_eq!(member.sql("SELECT id FROM core_cluster_members ORDER BY id").await, [[1], [2], [3]]);
}
