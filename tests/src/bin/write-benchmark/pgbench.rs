//! Interactive transactions and batches, through Hrana and sqlx, next to PostgreSQL and an earlier version.

use std::os::unix::fs::PermissionsExt;
use std::time::{Duration, Instant};

use cluster_tests::pgbench::{IS_BALANCED, Workload, schema};
use cluster_tests::{Daemon, TestCluster, binary, preload};
use futures_util::future::{OptionFuture, join_all};
use serde_json::json;
use tokio::task::JoinSet;

use crate::postgres::Postgres;
use crate::{Arguments, median, sqlx, start, three_daemons, versions};

const WORKLOADS: [(Workload, usize); 4] = [
    (Workload::ReadThenWrite, 1),
    (Workload::ReadThenWrite, 32),
    (Workload::SimpleUpdate, 32),
    (Workload::TpcbLike, 32),
];

pub async fn compare(arguments: &Arguments) {
    let (dir, seconds) = (tempfile::tempdir().unwrap(), arguments.whole_seconds());
    std::fs::set_permissions(&dir, PermissionsExt::from_mode(0o755)).unwrap();
    let library = arguments.sync_delay_us.map(|delay| {
        let calls = ["fsync", "fdatasync"]
            .map(|call| format!("int {call}(int file) {{ usleep({delay}); return syscall(SYS_{call}, file); }}\n"));
        preload::library(
            dir.path(),
            "slow",
            &format!("#include <sys/syscall.h>\n#include <unistd.h>\n{}", calls.concat()),
        )
    });
    let mut clusters = Vec::new();
    for (version, program) in
        versions(arguments, "microclusterd").into_iter().chain([("sqlx", binary("transaction-daemon"))])
    {
        let mut daemons = three_daemons();
        for daemon in &mut daemons {
            daemon.arguments((version != "sqlx").then_some("--hrana"));
            library.iter().for_each(|library| daemon.environment("LD_PRELOAD", library.to_str().unwrap()));
        }
        let cluster = start(&program, daemons).await;
        for sql in schema() {
            cluster.any().sql(&sql).await;
        }
        clusters.push((version, cluster));
    }
    let postgres = arguments.postgres.as_deref().map(|programs| Postgres::start(programs, library.as_deref()));
    let postgres = OptionFuture::from(postgres).await;
    println!("workload      clients through                    per second  relative to the first");
    for (workload, clients) in WORKLOADS {
        let mut rounds: Vec<Vec<(String, f64)>> = Vec::new();
        for _ in 0..arguments.rounds {
            let peer = postgres.iter().map(|peer| ("PostgreSQL".to_owned(), peer.rate(workload, clients, seconds)));
            let mut rates = Vec::from_iter(peer);
            for (version, cluster) in &clusters {
                if *version == "sqlx" {
                    let rate = sqlx::rate(cluster, json!({"Transaction": workload}), clients, true, seconds).await;
                    rates.push(("sqlx".to_owned(), rate));
                    continue;
                }
                for (name, is_batch) in [("Hrana", false), ("Hrana batches", true)] {
                    let rate = hrana_rate(cluster, workload, clients, is_batch, arguments.duration).await;
                    rates.push((format!("{name}, {version}"), rate));
                }
            }
            rounds.push(rates);
        }
        for (index, (name, _)) in rounds[0].iter().enumerate() {
            let rate = median(rounds.iter().map(|round| round[index].1));
            let ratio = median(rounds.iter().map(|round| round[index].1 / round[0].1));
            println!("{:<13} {clients:>7} {name:<26} {rate:>10.0} {ratio:>22.2}", format!("{workload:?}"));
        }
    }
    let balanced = join_all(clusters.iter().map(|(_, cluster)| cluster.any().sql(IS_BALANCED))).await;
    assert!(balanced.iter().all(|rows| *rows == [[json!(1)]]), "the balances do not match the history");
}

/// The clients are spread evenly over the members. A single one uses a follower.
async fn hrana_rate(
    cluster: &TestCluster,
    workload: Workload,
    clients: usize,
    is_batch: bool,
    duration: Duration,
) -> f64 {
    let (first, started) = (cluster.follower().await, Instant::now());
    let client = |member: &Daemon| {
        let (member, mut count) = (member.client(), 0_u32);
        async move {
            while started.elapsed() < duration {
                workload.through_hrana(&member, is_batch).await.unwrap();
                count += 1;
            }
            count
        }
    };
    let clients: JoinSet<u32> = cluster.members.iter().cycle().skip(first).take(clients).map(client).collect();
    f64::from(clients.join_all().await.into_iter().sum::<u32>()) / started.elapsed().as_secs_f64()
}
