//! What `microctl` shows on a terminal, and what scripts get instead.

use cluster_tests::{TestCluster, eventually, microctl, on_terminal, status_says};

#[tokio::test]
async fn only_a_terminal_gets_fitted_tables_and_the_leader() {
    let cluster = TestCluster::start(1).await;
    let daemon = cluster.any();
    let wide = "SELECT 100234 AS id, 1249.5 AS total, hex(zeroblob(35)) AS digest";
    let shown = on_terminal(daemon, &format!("microctl sql '{wide}'")).await.done();
    assert!(shown.contains(&format!("id     | 100234\ntotal  | 1249.5\ndigest | {}\n", "0".repeat(70))), "{shown}");
    assert!(microctl(daemon, &["sql", wide]).await.done().contains("| 100234 | 1249.5 |"));
    for (command, is_marked) in [("list", true), ("show c1", true), ("list -f csv", false), ("list | cat", false)] {
        let shown = on_terminal(daemon, &format!("microctl cluster {command}")).await.done();
        assert_eq!(shown.contains("voter (leader)"), is_marked, "{shown}");
    }
    assert_eq!(microctl(daemon, &["cluster", "list"]).await.stderr, "The leader is c1.\n");
    assert_eq!(microctl(daemon, &["cluster", "list", "-f", "json"]).await.stderr, "");
    assert_eq!(microctl(daemon, &["sql", "-f", "csv,header", "SELECT '1' AS a"]).await.done(), "a\n\"1\"\n");
}

#[tokio::test]
async fn without_a_quorum_commands_name_the_ways_out() {
    let mut cluster = TestCluster::start(3).await;
    cluster.members[1..].iter_mut().for_each(|member| member.kill());
    let daemon = &cluster.members[0];
    eventually("the quorum is lost", async || (!daemon.status().await.unwrap().quorum).then_some(()).ok_or("not yet"))
        .await;
    let (status, read, removal, query) = tokio::join!(
        status_says(daemon, "cluster edit"),
        on_terminal(daemon, "microctl sql 'SELECT * FROM sqlite_schema'"),
        microctl(daemon, &["cluster", "remove", "c3", "--force"]),
        microctl(daemon, &["query", "-d", r#"{"query": "CREATE TABLE t (a)"}"#, "/core/internal/sql"]),
    );
    assert!(read.stdout.contains("Waiting for the result: c1 has no quorum"), "{read:?}");
    assert!(["no quorum", "sql --local", "can lose"].iter().all(|way| status.contains(way)), "{status}");
    // An error cannot tell a lost majority from an election.
    for text in [read.stdout, removal.failed(), query.failed()] {
        assert!(text.contains("sql --local") && text.contains("microctl status"), "{text}");
        assert!(!text.contains("cluster edit"), "{text}");
    }
    microctl(daemon, &["sql", "--local", "SELECT * FROM sqlite_schema"]).await.done();
    let tab = r#"source <("$MICROCTL" completions bash); COMP_WORDS=(microctl cluster remove c) COMP_CWORD=3
        _clap_complete_microctl microctl c; echo "${COMPREPLY[@]}""#;
    assert_eq!(on_terminal(daemon, tab).await.done(), "c1 c2 c3\n");
}
