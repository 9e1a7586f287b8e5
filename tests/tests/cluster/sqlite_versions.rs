//! A rolling upgrade to another SQLite version, in which the same statements may store different rows.

use cluster_tests::{Daemon, TestCluster, eventually};
use microcluster_client::Verdict;
use serde_json::json;

use crate::cluster::corruption::{NEEDLE, file, flip_bit, forget_checksums, write_more};

/// A future version. The daemons report it as that of their own SQLite.
const NEXT: &str = "9001000";

async fn upgrade(daemon: &mut Daemon, meanwhile: impl FnOnce(&Daemon)) {
    assert_eq!(daemon.stop().await.code(), Some(0));
    meanwhile(daemon);
    forget_checksums(daemon);
    daemon.arguments(["--sqlite-version", NEXT]);
    daemon.spawn();
}

/// Two upgraded members have other rows than the last one. The rows of the last one count, because
/// it has served all the time.
#[tokio::test]
async fn the_rows_of_the_member_that_is_upgraded_last_count() {
    let members = ["c1", "c2", "c3"].map(Daemon::steppable);
    let mut cluster = TestCluster::of(members.into()).await;
    cluster.any().sql(&format!("CREATE TABLE t (a); INSERT INTO t VALUES ('{NEEDLE}')")).await;
    write_more(&cluster).await;
    for member in &cluster.members {
        assert_eq!(member.sql("SELECT count(*) FROM more").await, [[json!(1200)]], "the member lacks rows");
    }
    let (last, first) = cluster.members.split_first_mut().unwrap();
    for member in first.iter_mut() {
        // Changes a row, as if the new SQLite had stored another text.
        let differ = |member: &Daemon| flip_bit(&file(&member.dir().join("database/state"), ".db"), NEEDLE.as_bytes());
        upgrade(member, differ).await;
        eventually("the upgraded member waits for the others", async || {
            let rejected = member
                .try_sql("SELECT a FROM t")
                .await
                .map_or_else(|e| e.to_string(), |_| "the member serves".to_owned());
            rejected.contains("waiting for an upgrade: not upgraded yet").then_some(()).ok_or(rejected)
        })
        .await;
    }
    eventually("the member of the old version serves", async || last.try_sql("INSERT INTO t VALUES ('new')").await)
        .await;
    let compared = last.client().verify_database().await.unwrap();
    let is_blamed = |verdict| matches!(verdict, Verdict::Different | Verdict::Damaged);
    assert!(compared.members.iter().all(|member| !is_blamed(member.verdict)), "{compared:?}");

    upgrade(last, |_| {}).await;
    for member in &cluster.members {
        eventually("the member serves the right rows", async || {
            let rows = member.try_sql("SELECT a FROM t ORDER BY rowid").await.map_err(|e| e.to_string())?;
            (rows == [[json!(NEEDLE)], [json!("new")]]).then_some(()).ok_or_else(|| format!("{rows:?}"))
        })
        .await;
    }
    cluster.settled(&["c1", "c2", "c3"]).await;
    cluster.all_same(3).await;
    for member in &cluster.members[1..] {
        assert!(member.log().contains("this member was rebuilt"), "{}", member.name());
    }
}
