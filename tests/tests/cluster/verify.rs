//! `microctl cluster verify` and `microctl cluster repair`.

use std::path::Path;

use cluster_tests::{TestCluster, eventually, microctl, microctl_with};
use microcluster::db::rusqlite::Connection;

use crate::cluster::corruption::{file, forget_checksums};

const VERIFY: [&str; 2] = ["cluster", "verify"];

fn open_state(database: &Path) -> Connection {
    Connection::open(file(&database.join("state"), ".db")).unwrap()
}

#[tokio::test]
async fn verify_succeeds_only_after_comparing_every_member() {
    let mut cluster = TestCluster::start(3).await;
    cluster.settled(&["c1", "c2", "c3"]).await;
    // SQLite cannot compute this column, which must not keep the table from being compared.
    let script = "CREATE TABLE t (a, b AS (lower(a))); INSERT INTO t VALUES ('x'); PRAGMA writable_schema = ON;
        UPDATE sqlite_schema SET sql = replace(sql, 'lower', 'slug') WHERE name = 't';";
    let restored = microctl_with(cluster.any(), &["restore", "-"], script).await;
    assert!(restored.stderr.contains("slug"), "{restored:?}");
    restored.done();
    cluster.all_same(3).await;
    microctl(cluster.any(), &VERIFY).await.done();

    let down = cluster.follower().await;
    cluster.members[down].kill();
    let (name, verified) = (cluster.members[down].name(), microctl(cluster.any(), &VERIFY).await);
    assert!(verified.code == Some(1) && verified.stderr.contains(&format!("not compared: {name}")), "{verified:?}");
    let repair = ["cluster", "repair", "--yes", "--from", cluster.any().name().as_str(), "--timeout", "1s"];
    let failed = microctl(cluster.any(), &repair).await;
    assert!(failed.code == Some(1) && failed.stderr.contains(&format!("Error: cannot compare {name}")), "{failed:?}");
}

/// No member has the row that replaying the log would produce, so the repair has to copy the named member's state.
#[tokio::test]
async fn members_without_a_majority_are_repaired_from_a_named_one() {
    let mut cluster = TestCluster::start(3).await;
    let names = ["c1", "c2", "c3"];
    cluster.settled(&names).await;
    cluster.any().sql("CREATE TABLE t (a); INSERT INTO t VALUES ('in the log')").await;
    cluster.any().sql("CREATE TABLE ids (id INTEGER PRIMARY KEY AUTOINCREMENT); INSERT INTO ids VALUES (1)").await;
    cluster.all_same(3).await;
    for member in &mut cluster.members {
        assert!(member.stop().await.success());
        open_state(&member.dir().join("database")).execute("UPDATE t SET a = ?1", [member.name().as_str()]).unwrap();
        forget_checksums(member);
    }
    cluster.start_all().await;
    cluster.settled(&names).await;
    eventually("verify finds no majority", async || {
        let verified = microctl(cluster.any(), &VERIFY).await;
        let names_repair = verified.code == Some(1) && verified.stderr.contains("cluster repair --from");
        names_repair.then_some(()).ok_or_else(|| format!("{verified:?}"))
    })
    .await;

    // The command runs on the leader, which is one of the members to rebuild.
    let (leader, source) = (&cluster.members[cluster.leader().await], &cluster.members[cluster.follower().await]);
    let unknown = microctl(leader, &["cluster", "repair", "--yes", "--from", "nobody"]).await.failed();
    assert!(unknown.contains("no member named nobody"), "{unknown}");
    microctl(leader, &["cluster", "repair", "--yes", "--from", source.name().as_str()]).await.done();
    cluster.settled(&names).await;
    for member in &cluster.members {
        assert_eq!(member.sql("SELECT a FROM t").await, [[source.name().as_str()]]);
        let kept = member.dir().join("database.damaged");
        assert_eq!(kept.exists(), member.name() != source.name());
        if kept.exists() {
            let row: String = open_state(&kept).query_row("SELECT a FROM t", [], |row| row.get(0)).unwrap();
            assert_eq!(row, member.name().as_str());
        }
    }
    // The numbers jump once, because the discarded replicas may have issued higher ones.
    microctl(leader, &["cluster", "repair", "--yes", "--from", source.name().as_str()]).await.done();
    assert_eq!(source.sql("INSERT INTO ids DEFAULT VALUES RETURNING id").await, [[1_000_002]]);
    eventually("the numbers of the events jump", async || {
        let newest = source.sql("SELECT max(number) FROM core_cluster_events").await[0][0].as_i64().unwrap();
        (newest > 1 << 50).then_some(()).ok_or(newest)
    })
    .await;
    cluster.all_same(3).await;
}
