//! The daemon's flags for budgets and request limits, with the defaults and minimums of `doc/limits.md`.

use cluster_tests::{Caller, Daemon, Payload, Target, TestCluster, eventually};
use serde_json::json;

const NUMBERS: &str = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n)";

#[tokio::test]
async fn a_budget_below_its_minimum_fails_the_start() {
    for (flag, mib) in [("--memory-budget", 32), ("--temp-file-limit", 1), ("--wal-limit", 8)] {
        let mut daemon = Daemon::new("c1");
        daemon.arguments([flag, &format!("{}KiB", mib * 1024 - 1)]);
        let log = daemon.fail_to_start().await;
        assert!(log.contains(flag) && log.contains(&format!("at least {mib}MiB")), "{log}");
    }
}

#[tokio::test]
async fn the_smallest_budgets_are_enforced_and_reported() {
    let cluster = start(&["--memory-budget", "32MiB", "--temp-file-limit", "1MiB", "--wal-limit", "8MiB"]).await;
    let daemon = cluster.any();
    assert_eq!(budget_metric(daemon, "bytes").await, 32 << 20);
    assert_eq!(budget_metric(daemon, "rejections_total").await, 0);
    let rows = format!("{NUMBERS} SELECT zeroblob(1e6) || i FROM n LIMIT 20");
    let distinct = format!("SELECT count(*) FROM (SELECT DISTINCT * FROM ({rows}))");
    for (query, flag, limit) in [(distinct, "--temp-file-limit", " 1 MiB"), (rows, "--memory-budget", " 32 MiB")] {
        let error = daemon.try_sql(&query).await.map(drop).expect_err(flag);
        let message = error.to_string();
        assert!(error.code() == Some(507) && message.contains(flag) && message.contains(limit), "{error:?}");
    }
    assert_ne!(budget_metric(daemon, "rejections_total").await, 0);
}

#[tokio::test]
async fn the_default_memory_budget_is_half_of_the_resource_limit() {
    let mut daemon = Daemon::new("c1");
    daemon.launcher(["sh", "-c", r#"ulimit -d 1048576 && exec "$0" "$@""#].map(String::from).into());
    // The limit also counts the stacks of threads, whose number would depend on the machine.
    daemon.environment("TOKIO_WORKER_THREADS", "2");
    daemon.start_again().await;
    assert_eq!(budget_metric(&daemon, "bytes").await, 512 << 20);
}

#[cfg(target_env = "gnu")]
#[tokio::test]
async fn the_daemon_limits_its_arenas_under_an_address_space_limit() {
    let mut daemon = Daemon::new("c1");
    let script = r#"unset MALLOC_ARENA_MAX && ulimit -v 1048576 && exec "$0" "$@""#;
    daemon.launcher(["sh", "-c", script].map(String::from).into());
    daemon.start_again().await;
    let environment = std::fs::read(format!("/proc/{}/environ", daemon.process_id())).unwrap();
    assert!(environment.split(|byte| *byte == 0).any(|variable| variable == b"MALLOC_ARENA_MAX=2"));
}

#[tokio::test]
async fn one_client_can_hold_about_3640_of_the_4096_default_request_slots() {
    let cluster = start(&[]).await;
    let debug = Target::new(cluster.any(), Caller::Socket).send("GET /core/1.0/daemon/debug", Payload::none()).await;
    assert_eq!(debug.metadata()["settings"]["requests_max"], 4096);
    let slots = microcluster::FairShare::new(4096);
    let held: Vec<_> = std::iter::from_fn(|| slots.try_take("client")).collect();
    assert_eq!(held.len(), 3641);
}

#[tokio::test]
async fn sql_requests_beyond_the_limit_get_429() {
    let cluster = start(&["--requests", "1"]).await;
    let (daemon, endless) = (cluster.any(), format!("{NUMBERS} SELECT count(*) FROM n"));
    let second_request = async {
        eventually("the first query runs", async || {
            let running = daemon.client().running_statements().await.unwrap();
            running.iter().any(|statement| statement.sql.contains("RECURSIVE")).then_some(()).ok_or("it does not")
        })
        .await;
        let query = Payload::json(&json!({"query": "SELECT 1"}));
        Target::new(daemon, Caller::Socket).send("POST /core/internal/sql", query).await
    };
    let response = tokio::select! {
        result = daemon.try_sql(&endless) => panic!("the first query has returned: {result:?}"),
        response = second_request => response,
    };
    assert!(response.status == 429 && response.headers.contains_key("retry-after"), "{response:?}");
}

#[tokio::test]
async fn a_request_beyond_the_request_timeout_gets_504() {
    let cluster = start(&["--hrana", "--request-timeout", "50ms"]).await;
    let execute = json!({"type": "execute", "stmt": {"sql": format!("{NUMBERS} SELECT count(*) FROM n")}});
    let pipeline = Payload::json(&json!({"requests": [execute]}));
    let response = Target::new(cluster.any(), Caller::Socket).send("POST /v3/pipeline", pipeline).await;
    assert!(response.status == 504 && response.json()["code"] == "OUTCOME_UNKNOWN", "{response:?}");
}

async fn start(flags: &[&str]) -> TestCluster {
    let mut daemon = Daemon::new("c1");
    daemon.arguments(flags.iter().copied());
    TestCluster::of(vec![daemon]).await
}

async fn budget_metric(daemon: &Daemon, suffix: &str) -> u64 {
    let (metrics, prefix) = (daemon.client().metrics().await.unwrap(), format!("microcluster_memory_budget_{suffix} "));
    metrics.lines().find_map(|line| line.strip_prefix(&prefix)).expect("the metric exists").parse::<f64>().unwrap()
        as u64
}
