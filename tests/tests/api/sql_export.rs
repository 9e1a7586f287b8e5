//! Results that exceed the limit of a response in one piece, over REST and in `microctl sql`.

use std::process::Stdio;

use cluster_tests::{Caller, Daemon, Payload, Target, TestCluster, eventually, microctl, microctl_command};
use microcluster_client::{SqlRequest, SqlResponse, SqlResult, SqlResults};
use serde_json::json;
use tokio::io::AsyncReadExt;

const NUMBERS: &str = "WITH RECURSIVE n(i) AS (VALUES (1) UNION ALL SELECT i + 1 FROM n)";
const ROWS: usize = 180;

/// 18 MB, with each type of value.
fn large() -> String {
    format!(
        "{NUMBERS} SELECT i, printf('%.100000c', 'a') AS long, '=é,' || char(10) AS odd, 'Inf' AS text, x'00' AS blob,
         0.5 AS half, NULL AS none FROM n LIMIT {ROWS}"
    )
}

fn expected() -> SqlResults {
    let columns = ["i", "long", "odd", "text", "blob", "half", "none"].map(String::from).into();
    let row = |i| json!([i, "a".repeat(100_000), "=é,\n", {"text": "Inf"}, "x'00'", 0.5, null]);
    let rows = (1..=ROWS).map(|i| serde_json::from_value(row(i)).unwrap()).collect();
    SqlResults::from(vec![SqlResult::select(columns, rows)])
}

#[tokio::test]
async fn one_query_streams_the_json_of_a_smaller_result() {
    let cluster = TestCluster::start(2).await;
    let target = Target::new(&cluster.members[0], Caller::Socket);
    let forwarded = format!("POST /core/internal/sql?target={}", cluster.members[1].name());
    let (query, listed) = (json!({"query": large()}), json!({"statements": [{"query": large()}]}));
    for (request, body) in [("POST /core/internal/sql", listed), (&forwarded, query)] {
        let response = target.send(request, Payload::json(&body)).await;
        assert!(serde_json::from_value::<SqlResults>(response.metadata()).unwrap() == expected(), "{request}");
    }
}

#[tokio::test]
async fn microctl_prints_a_streamed_result_as_it_would_a_smaller_one() {
    let (cluster, query) = (TestCluster::start(1).await, large());
    let export = async |format: &[&str]| microctl(cluster.any(), &[&["sql", &query, "-f"], format].concat()).await;
    let lines = |rest: &str| (1..=ROWS).map(|i| format!("{i},{},{rest}", "a".repeat(100_000))).collect::<String>();
    let header = "i,long,odd,text,blob,half,none";

    let csv = export(&["csv", "--header"]).await;
    assert_eq!((csv.code, csv.stderr.matches("as a formula").count()), (Some(0), 1), "{}", csv.stderr);
    assert!(csv.stdout == format!("{header}\n{}", lines("\"=é,\n\",\"Inf\",x'00',0.5,\n")), "CSV");
    let sheet = export(&["spreadsheet"]).await.stdout;
    assert!(sheet == format!("\u{feff}{header}\r\n{}", lines("\"'=é,\n\",Inf,x'00',0.5,\r\n")), "spreadsheet");
    assert!(export(&["json"]).await.stdout == serde_json::to_string_pretty(&expected()).unwrap() + "\n", "JSON");
    let said = export(&["table"]).await.failed();
    assert!(said.contains("`-f csv`"), "{said}");
}

#[tokio::test]
async fn a_result_that_breaks_off_is_an_error() {
    let mut cluster = TestCluster::start(1).await;
    let failing = large().replace("0.5", &format!("abs(-9223372036854775807 - (i = {ROWS}))"));
    let export = microctl(cluster.any(), &["sql", "-f", "csv", &failing]).await;
    assert_eq!(export.code, Some(1));
    assert!(export.stderr.contains("the result is incomplete"), "{}", export.stderr);

    let endless = SqlRequest::new(format!("{NUMBERS} SELECT printf('%.100000c', 'a') FROM n"));
    let client = cluster.any().client();
    let start = async || match client.sql_stream(&endless).await.unwrap() {
        SqlResponse::Streamed(rows) => rows,
        SqlResponse::Whole(_) => panic!("the result has an end"),
    };
    let mut cancelled = start().await;
    client.cancel_statement(&client.running_statements().await.unwrap()[0].id).await.unwrap();
    while cancelled.next().await.expect("an error before the end").is_ok() {}

    let mut lost = start().await;
    cluster.members[0].kill();
    while lost.next().await.expect("an error before the end").is_ok() {}
    assert!(lost.next().await.is_none());
}

#[tokio::test]
async fn microctl_holds_few_rows_and_its_exit_stops_the_query() {
    let cluster = TestCluster::start(1).await;
    let mut command = microctl_command();
    command.arg("--state-dir").arg(cluster.any().dir()).args(["sql", "-f", "csv"]);
    command.arg(format!("{NUMBERS} SELECT printf('%.100000c', 'a') FROM n")).stdout(Stdio::piped());
    let mut process = command.spawn().unwrap();
    let (id, mut output) = (process.id().unwrap(), process.stdout.take().unwrap());
    let mut peak_kib_after = async |bytes| {
        let copied = tokio::io::copy(&mut (&mut output).take(bytes), &mut tokio::io::sink()).await;
        assert_eq!(copied.unwrap(), bytes);
        let status = std::fs::read_to_string(format!("/proc/{id}/status")).unwrap();
        status.split("VmHWM:").nth(1).unwrap().split_whitespace().next().unwrap().parse::<u64>().unwrap()
    };
    let (early, late) = (peak_kib_after(2 << 20).await, peak_kib_after(30 << 20).await);
    assert!(late < early + (15 << 10), "{early} KiB, then {late} KiB");
    drop(output);
    assert!(process.wait().await.unwrap().success());
    no_read_runs(cluster.any()).await;
}

async fn no_read_runs(daemon: &Daemon) {
    eventually("the query has stopped", async || {
        let running = daemon.client().running_statements().await.unwrap();
        running.is_empty().then_some(()).ok_or(format!("{running:?}"))
    })
    .await;
}
