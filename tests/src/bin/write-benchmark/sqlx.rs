//! Point reads and inserts through the sqlx driver, compared with the SDK's own calls.

use cluster_tests::{Daemon, TestCluster};
use futures_util::future::join_all;
use http::Method;
use serde_json::{Value, json};

use crate::median;

/// The operations of `transaction-daemon`, each with its number of tasks in the whole cluster.
const WORKLOADS: [(&str, usize); 5] =
    [("Insert", 1), ("Insert", 64), ("ReadLinearizable", 1), ("ReadLinearizable", 64), ("ReadLocal", 3)];

pub async fn compare(cluster: &TestCluster, rounds: u32, seconds: u64) {
    println!("workload           tasks  SDK per second  sqlx per second  ratio");
    for (operation, tasks) in WORKLOADS {
        let mut rates = Vec::new();
        for _ in 0..rounds {
            let rate = async |through_sqlx| rate(cluster, json!(operation), tasks, through_sqlx, seconds).await;
            rates.push((rate(false).await, rate(true).await));
        }
        let (sdk, sqlx) = (median(rates.iter().map(|rate| rate.0)), median(rates.iter().map(|rate| rate.1)));
        let ratio = median(rates.iter().map(|(sdk, sqlx)| sqlx / sdk));
        println!("{operation:<18} {tasks:>5} {sdk:>15.0} {sqlx:>16.0} {ratio:>6.2}");
    }
}

/// Operations per second, with the tasks spread evenly over the members.
pub async fn rate(cluster: &TestCluster, operation: Value, tasks: usize, through_sqlx: bool, seconds: u64) -> f64 {
    let started = std::time::Instant::now();
    let on_member = async |(index, member): (usize, &Daemon)| {
        let tasks: Vec<usize> = (index..tasks).step_by(cluster.members.len()).collect();
        let request = json!({"operation": operation, "tasks": tasks, "through_sqlx": through_sqlx, "seconds": seconds});
        member.client().query::<u64>(Method::POST, "/1.0/operations", request).await.unwrap()
    };
    join_all(cluster.members.iter().enumerate().map(on_member)).await.iter().sum::<u64>() as f64
        / started.elapsed().as_secs_f64()
}
