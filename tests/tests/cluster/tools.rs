//! The operator commands `bench` and `cluster verify`.

use cluster_tests::{Daemon, TestCluster, eventually, microctl};
use serde_json::Value;

#[tokio::test]
async fn bench_measures_each_workload_and_leaves_no_tables() {
    let cluster = TestCluster::start(2).await;
    let follower = &cluster.members[cluster.follower().await];
    let said = microctl(follower, &["bench", "--seconds", "1", "--clients", "3", "-f", "json"]).await.done();
    let report: Value = serde_json::from_str(&said).unwrap();
    let workloads = report["workloads"].as_array().unwrap();
    let names: Vec<_> = workloads.iter().map(|figures| figures["workload"].as_str().unwrap()).collect();
    assert_eq!(names, ["insert", "select-local", "select-linearizable", "transaction", "read-modify-write", "hot-row"]);
    for figures in workloads {
        assert_eq!(figures["errors"], 0, "{figures}");
        assert!(figures["operations"].as_u64().unwrap() > 0, "{figures}");
        assert!(figures["p50_us"].as_u64() <= figures["max_us"].as_u64(), "{figures}");
    }
    assert!(report["disk"].is_object(), "{report}");
    let left = follower.sql("SELECT count(*) FROM sqlite_schema WHERE name LIKE 'microctl_bench%'").await;
    assert_eq!(left, [[0]]);
    let table = microctl(follower, &["bench", "-s", "1", "-c", "1", "-w", "select-local", "--busy-poll"]).await.done();
    assert!(table.contains("select-local") && table.contains("fdatasync"), "{table}");
}

#[tokio::test]
async fn top_shows_the_members_with_their_rates() {
    let cluster = TestCluster::start(2).await;
    let leader = cluster.members[cluster.leader().await].name();
    let shown = eventually("both members tell their figures", async || {
        let shown = microctl(cluster.any(), &["top", "-n", "1", "-i", "100ms"]).await.done();
        if shown.contains(" - ") { Err(shown) } else { Ok(shown) }
    })
    .await;
    assert!(shown.starts_with(&format!("2 members, leader {leader}, term ")), "{shown}");
    assert!(shown.contains("MEMBER") && shown.contains("LAG"), "{shown}");
    assert!(shown.lines().all(|line| line.len() <= 80), "{shown}");
    assert!(!shown.contains('\x1b'), "no terminal: {shown}");
}

#[tokio::test]
async fn cluster_verify_finds_equal_members() {
    let cluster = TestCluster::start(3).await;
    let table = eventually("all members are compared", async || {
        let table = microctl(&cluster.members[1], &["cluster", "verify"]).await.done();
        if table.contains("unknown") { Err(table) } else { Ok(table) }
    })
    .await;
    for name in ["c1", "c2", "c3"] {
        let line = table.lines().find(|line| line.contains(name)).unwrap_or_else(|| panic!("{table}"));
        assert!(line.contains("same"), "{table}");
    }
}

#[tokio::test]
async fn scripts_can_tell_a_member_from_a_failed_init() {
    let daemon = Daemon::start("c1").await;
    let init = async |name: &str, address: &str| microctl(&daemon, &["init", name, address, "--bootstrap"]).await;
    // An address that this machine does not have.
    assert!(init("c1", "192.0.2.1:9000").await.failed().contains("192.0.2.1"));
    let address = daemon.address().to_string();
    init("c1", &address).await.done();
    let again = init("c1", &address).await;
    assert!(again.code == Some(3) && again.stderr.contains("already running as the member c1"), "{again:?}");
}
