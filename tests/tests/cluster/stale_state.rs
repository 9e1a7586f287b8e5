//! Members that return with empty or stale state.

use cluster_tests::{TestCluster, eventually};
use serde_json::json;

/// More than the log that a leader keeps, so that a member that missed this much needs a snapshot.
const BYTES_WRITTEN: usize = 48 << 20;
/// The size of one row.
const ROW_BYTES: usize = 500 << 10;

#[tokio::test]
async fn a_wiped_member_joins_again_with_a_new_token() {
    let mut cluster = TestCluster::start(3).await;
    cluster.members[0].sql("CREATE TABLE t (a); INSERT INTO t VALUES (1)").await;
    let follower = cluster.follower().await;
    cluster.members[follower].kill();
    cluster.members[follower].wipe();
    let name = cluster.members[follower].name().clone();
    let other = (follower + 1) % 3;
    cluster.members[other].sql("INSERT INTO t VALUES (2)").await;
    cluster.members[other].client().remove_cluster_member(&name, true).await.unwrap();
    let token = cluster.members[other].token(&name).await;
    cluster.members[follower].start_again().await;
    cluster.members[follower].join(&token).await.unwrap();
    cluster.settled(&["c1", "c2", "c3"]).await;
    assert_eq!(cluster.members[follower].sql("SELECT a FROM t ORDER BY a").await, [[json!(1)], [json!(2)]]);
    cluster.replicas_agree().await;
}

/// The leader deletes the beginning of its log while a member is down.
#[tokio::test]
async fn a_member_that_missed_deleted_log_entries_gets_a_snapshot() {
    let mut cluster = TestCluster::start(3).await;
    cluster.members[0].sql("CREATE TABLE big (id INTEGER PRIMARY KEY, text TEXT)").await;
    let follower = cluster.follower().await;
    assert_eq!(cluster.members[follower].stop().await.code(), Some(0));
    let text = "x".repeat(ROW_BYTES);
    for id in 0..BYTES_WRITTEN / ROW_BYTES {
        cluster.any().sql(&format!("INSERT INTO big VALUES ({id}, '{text}{id}')")).await;
    }
    let expected = cluster.any().sql("SELECT count(*), sum(length(text)), max(text) FROM big").await;
    cluster.members[follower].start_again().await;
    let member = &cluster.members[follower];
    eventually("the member has all rows", async || {
        match member.sql_local("SELECT count(*), sum(length(text)), max(text) FROM big").await {
            Ok(rows) if rows == expected => Ok(()),
            Ok(rows) => Err(format!("{:.100}", format!("{rows:?}"))),
            Err(e) => Err(e.to_string()),
        }
    })
    .await;
    assert!(
        member.log().contains("receiving a snapshot"),
        "the member caught up from the log: this test must write more"
    );
    member.sql("INSERT INTO big VALUES (-1, 'after the snapshot')").await;
    // Compares checksums, because dumps of this size are slow.
    cluster.all_same(3).await;
}

/// While a member is down, all others are removed and join again with new certificates at the same addresses.
/// The returning member knows none of these certificates, and verifies the others by the cluster's certificate.
#[tokio::test]
async fn a_member_returns_after_all_others_were_replaced() {
    let mut cluster = TestCluster::start(4).await;
    cluster.members[3].kill();
    for index in 0..3 {
        let other = (index + 1) % 3;
        let name = cluster.members[index].name().clone();
        cluster.members[other].remove(&name).await;
        cluster.members[index].wait_uninitialised().await;
        cluster.members[index].kill();
        cluster.members[index].wipe();
        let token = cluster.members[other].token(&name).await;
        cluster.members[index].start_again().await;
        cluster.members[index].join(&token).await.unwrap();
    }
    cluster.members[0].sql("CREATE TABLE t (a)").await;
    cluster.members[3].start_again().await;
    eventually("the member writes", async || cluster.members[3].try_sql("INSERT INTO t VALUES (1)").await).await;
    cluster.settled(&["c1", "c2", "c3", "c4"]).await;
}
