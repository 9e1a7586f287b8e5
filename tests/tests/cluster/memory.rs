//! A member's memory use while it sends a response.

use std::fs;

use cluster_tests::TestCluster;

/// The values in the table, of a megabyte each.
const VALUES: u64 = 150;
const MIB: u64 = 1 << 20;

#[tokio::test]
async fn a_query_that_sorts_large_values_takes_no_multiple_of_their_size() {
    let cluster = TestCluster::start(1).await;
    let daemon = &cluster.members[0];
    daemon.sql("CREATE TABLE pictures (content BLOB)").await;
    for _ in 0..VALUES / 10 {
        let ten = "WITH RECURSIVE n(x) AS (VALUES (1) UNION ALL SELECT x + 1 FROM n LIMIT 10)";
        // Random bytes are slow in a debug build.
        let picture = format!("CAST(randomblob(16) || zeroblob({MIB} - 16) AS BLOB)");
        daemon.sql(&format!("{ten} INSERT INTO pictures SELECT {picture} FROM n")).await;
    }
    let process = format!("/proc/{}", daemon.process_id());
    let most = || {
        let status = fs::read_to_string(format!("{process}/status")).unwrap();
        let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).expect("the most memory so far");
        line.trim().trim_end_matches(" kB").parse::<u64>().unwrap() * 1024
    };
    // The most from now on.
    fs::write(format!("{process}/clear_refs"), "5").unwrap();
    let before = most();
    daemon.try_sql("SELECT hex(content) FROM pictures ORDER BY content").await.unwrap_err();
    let taken = (most() - before) / MIB;
    assert!(taken < VALUES * 2, "{taken} MiB for {VALUES} values of a MiB");
}
