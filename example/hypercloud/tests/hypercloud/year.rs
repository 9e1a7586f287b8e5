//! Benchmark: the latency of each route with a year of data for 1,000 namespaces, compared with a month of data.
//!
//! ```text
//! cargo test --release --workspace --test hypercloud year -- --ignored --nocapture
//! ```

use std::ops::Range;
use std::time::{Duration, Instant};

use futures_util::{StreamExt as _, stream};
use hypercloud::{Settings, invent_metering, product};
use k8s_openapi::api::core::v1::Namespace;
use kube::Api;
use microcluster::client::Client;
use microcluster::testing::Cluster;
use microcluster_apiserver::Kube as _;
use serde_json::json;

use crate::tenants::{ask, create};

/// In place of a method: opens a websocket.
const WEBSOCKET: &str = "WS";
const NAMESPACES: usize = 1000;
const ROUNDS: usize = 400;
const RUNS_MAX: usize = 3;
/// How much the process may grow during a request.
const GROWTH_BYTES_MAX: u64 = 64 << 20;

/// A method, a path and a body. `{}` is the number of the round.
type Request = (&'static str, &'static str, &'static str);

/// Each route, as the console and the collectors call it.
const REQUESTS: [Request; 19] = [
    ("GET", "/metering?timeUnit=hour&namespace=team-7&sort=-metering_time&limit=10", ""),
    ("GET", "/metering", ""),
    ("GET", "/metering?timeUnit=hour", ""),
    ("GET", "/metering?timeUnit=month", ""),
    ("GET", "/metering?timeUnit=year", ""),
    ("GET", "/metering?namespace=team-7&sort=-cpu&limit=10", ""),
    ("GET", "/metering?userId=ann&timeUnit=day", ""),
    ("POST", "/metering", r#"[{"namespace": "team-{}", "cpu": 2}, {"namespace": "team-7", "cpu": 1}]"#),
    ("GET", "/namespace?userId=root&userGroup=admins&limit=50", ""),
    ("GET", "/namespace?userId=ann", ""),
    ("PUT", "/namespace?userId=root&userGroup=admins&nsName=team-{}&period=1", ""),
    (WEBSOCKET, "/websocket/namespace?userId=ann", ""),
    ("GET", "/namespaceClaim?userId=root&userGroup=admins", ""),
    ("PUT", "/namespaceClaim?userId=ann&namespace=free", ""),
    ("POST", "/user?userId=user-{}", ""),
    ("DELETE", "/user?userId=user-{}", ""),
    ("GET", "/version", ""),
    ("POST", "/alert", r#"{"namespace": "team-7", "alert": "CPU_noti", "message": "{}"}"#),
    ("GET", "/alert?namespace=team-7", ""),
];

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes"]
async fn a_year_of_metering_is_as_quick_as_a_month() {
    let month = with_metering(30).await;
    let year = with_metering(365).await;
    let clients = [&month, &year].map(|cluster| cluster.member(0).client());
    let mut requests = REQUESTS.to_vec();
    // Fills the caches.
    measure(&clients, &requests, 0..ROUNDS / 4).await;
    let resident = resident_bytes();
    println!("{:>9} {:>9}  request (p99 in ms, with the buckets of a month and of a year)", "month", "year");
    // Writes wait for the disk, which other programs use too. So what looks slow is measured again.
    for run in 1..=RUNS_MAX {
        let times = measure(&clients, &requests, run * ROUNDS..(run + 1) * ROUNDS).await;
        let mut slow = Vec::new();
        for ((method, path, body), [month, year]) in requests.into_iter().zip(times) {
            println!("{month:>9.2} {year:>9.2}  {method} {path}");
            if year > 2.0 * month {
                slow.push((method, path, body));
            }
        }
        requests = slow;
    }
    let growth = resident_bytes().saturating_sub(resident);
    let all = "/metering?sort=-cpu&limit=10";
    let [month, year] = [time(&clients[0], "GET", all, "").await, time(&clients[1], "GET", all, "").await];
    println!("{:>9.2} {:>9.2}  GET {all}, which reads the whole table, once", ms(month), ms(year));
    println!("resident: {} MiB, {} MiB of it since the first rounds", resident_bytes() >> 20, growth >> 20);
    assert!(requests.is_empty(), "more than twice as slow: {requests:?}");
    assert!(growth < GROWTH_BYTES_MAX, "{growth} bytes");
}

/// The 99th percentile of each request in both clusters, which take turns.
async fn measure(clients: &[Client; 2], requests: &[Request], rounds: Range<usize>) -> Vec<[f64; 2]> {
    let mut times = vec![[const { Vec::new() }; 2]; requests.len()];
    for round in rounds {
        let number = (round % NAMESPACES).to_string();
        for ((method, path, body), times) in requests.iter().zip(&mut times) {
            for (client, times) in clients.iter().zip(times) {
                times.push(time(client, method, &path.replace("{}", &number), &body.replace("{}", &number)).await);
            }
        }
    }
    times.into_iter().map(|times| times.map(p99)).collect()
}

/// A member with the namespaces, and what so many days of metering leave.
async fn with_metering(days: u16) -> Cluster {
    let cluster = Cluster::start(1, |builder| product(builder, Settings::default())).await;
    let state = cluster.member(0).state();
    let names: Vec<String> = (0..NAMESPACES).map(|number| format!("team-{number}")).collect();
    let namespaces: Api<Namespace> = Api::all(state.kube());
    let made = stream::iter(&names)
        .map(|name| create(namespaces.clone(), json!({"metadata": {"name": name, "labels": {"trial": "t"}}})));
    made.buffer_unordered(50).collect::<Vec<()>>().await;
    let begun = Instant::now();
    invent_metering(&state.database().unwrap(), &names, days).await.unwrap();
    println!("invented {days} days in {} s", begun.elapsed().as_secs());
    cluster
}

async fn time(client: &Client, method: &str, path: &str, body: &str) -> Duration {
    let begun = Instant::now();
    if method == WEBSOCKET {
        let socket = client.websocket(path).await.unwrap();
        let opened = begun.elapsed();
        socket.close().await.unwrap();
        return opened;
    }
    let (status, response) = ask(client, method, path, body).await;
    assert_eq!(status, 200, "{method} {path}: {response}");
    begun.elapsed()
}

fn ms(time: Duration) -> f64 {
    time.as_secs_f64() * 1000.0
}

fn p99(mut times: Vec<Duration>) -> f64 {
    times.sort_unstable();
    ms(times[times.len() * 99 / 100])
}

fn resident_bytes() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find(|line| line.starts_with("VmRSS:")).unwrap();
    line.split_whitespace().nth(1).unwrap().parse::<u64>().unwrap() << 10
}
