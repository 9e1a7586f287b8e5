//! Clusters from before 0.1.5, which this version converts.

use std::fs;

use cluster_tests::{Daemon, Finished, binary, eventually, microctl};

use crate::manifest::{Released, ran_in_own_network};
use crate::programs::{VERSION_0_1_4, released_program};

const WRITE: [&str; 2] = ["sql", "INSERT INTO texts VALUES ('written since')"];
const COMPLETE: [&str; 5] = ["cluster", "upgrade", "--wait", "50s", "--check"];

#[tokio::test]
async fn a_majority_converts_the_cluster_and_the_third_member_follows() {
    if ran_in_own_network("conversion::a_majority_converts_the_cluster_and_the_third_member_follows") {
        return;
    }
    let mut released = Released::unpack("ac453d1").await;
    released.start(..2).await;
    released.run("c1", &COMPLETE);
    released.run("c2", &WRITE);
    released.start(2..).await;
    eventually("the third member has the write", async || {
        let rows = released.daemons[2].try_sql("SELECT 1 FROM texts('since')").await.map_err(|e| e.to_string())?;
        if rows.len() == 1 { Ok(()) } else { Err(format!("{rows:?}")) }
    })
    .await;
    released.run("c3", &COMPLETE);
    released.check_answers().await;
}

/// A power loss can take the write-ahead log, which holds the whole database of these states. Each member then applies
/// all entries of the released version again.
#[tokio::test]
async fn old_logs_replay_to_the_same_rows() {
    if ran_in_own_network("conversion::old_logs_replay_to_the_same_rows") {
        return;
    }
    for commit in ["38a733a", "ac453d1", "1267e06"] {
        let mut released = Released::unpack(commit).await;
        for member in &released.daemons[..3] {
            fs::remove_file(member.dir().join("database/state/state-1.db-wal")).unwrap();
        }
        released.start(..).await;
        released.check_answers().await;
        assert_not_rebuilt(&released.daemons[0]).await;
    }
}

#[tokio::test]
#[ignore = "builds a released commit once, which takes minutes: run it by hand before a release"]
async fn members_that_meet_0_1_4_name_the_version_to_install_and_can_go_back() {
    let old = released_program(VERSION_0_1_4, "microclusterd", "microclusterd");
    if ran_in_own_network("conversion::members_that_meet_0_1_4_name_the_version_to_install_and_can_go_back") {
        return;
    }
    let mut released = Released::unpack(VERSION_0_1_4).await;
    released.daemons.iter_mut().for_each(|member| member.run_program(&old));
    released.start(..).await;
    let versions = "SELECT schema_internal, sqlite_version, (SELECT group_concat(version) FROM core_schema)
                    FROM core_cluster_members";
    let before = released.daemons[2].sql(versions).await;

    // The second member gives the new version a majority.
    for index in 0..2 {
        let member = &mut released.daemons[index];
        assert!(member.stop().await.success());
        member.run_program(binary("microclusterd"));
        member.spawn();
        let Finished { code, stderr, .. } = microctl(member, &["cluster", "upgrade", "--wait", "50s"]).await;
        assert!(code == Some(1) && stderr.contains("c3. For a rolling upgrade, install 0.1.6 first"), "{stderr}");
        assert!(microctl(member, &WRITE).await.failed().contains("install 0.1.6 first"));
        eventually("the old member serves", async || released.daemons[2].try_sql(WRITE[1]).await).await;
    }
    assert_eq!(released.daemons[2].sql(versions).await, before);

    for member in &mut released.daemons[..2] {
        assert!(member.stop().await.success());
        member.run_program(&old);
        member.start_again().await;
    }
    released.check_answers().await;
    released.run("c1", &["cluster", "verify"]);
    assert_not_rebuilt(&released.daemons[0]).await;
}

/// A rebuilt member has a new ID.
async fn assert_not_rebuilt(member: &Daemon) {
    assert_eq!(member.sql("SELECT id FROM core_cluster_members ORDER BY id").await, [[1], [2], [3]]);
}
