//! Benchmarks the write path on clusters of three processes. `doc/performance.md` has the command and the results.
//!
//! Each figure is the median of alternating rounds, so that changes in the machine's speed affect all alike. A
//! ratio is the median of the rounds' ratios.
#![allow(clippy::unwrap_used, clippy::expect_used)]

mod distance;
mod etcd;
mod faults;
mod hrana;
mod idle;
mod load;
mod overload;
mod pgbench;
mod postgres;
mod slow_follower;
mod sqlx;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Parser;
use cluster_tests::{Daemon, TestCluster, binary};
use futures_util::future::OptionFuture;
use http::Method;
use microcluster_client::Empty;

use etcd::Etcd;
use load::{Load, Measured, Workload};

/// How many long transactions of each kind run next to the inserts.
const LONG_TRANSACTIONS: usize = 20;

/// The rounds of each workload, number of clients and version.
type Results = BTreeMap<(Workload, usize, &'static str), Vec<Measured>>;

/// Benchmark of inserts, reads, contended transactions, failover and overload
#[derive(Parser)]
struct Arguments {
    /// Directory with `microclusterd` and `kvd` of another version from 0.1.3 on, to compare with
    #[arg(long)]
    baseline: Option<PathBuf>,
    /// The program `etcd`, to compare inserts with its puts, and transactions with its read and compare-and-swap
    #[arg(long)]
    etcd: Option<PathBuf>,
    /// Directory with PostgreSQL's programs, for the part `pgbench`
    #[arg(long)]
    postgres: Option<PathBuf>,
    /// In the part `pgbench`, make each sync take this many microseconds longer, as on a network disk
    #[arg(long)]
    sync_delay_us: Option<u32>,
    /// Number of rounds
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Duration of each workload in a round, in seconds. The parts `tasks` and `sqlx` round it up
    #[arg(long = "seconds", default_value = "2", value_parser = parse_seconds)]
    duration: Duration,
    /// Run only these parts [default: all]
    #[arg(value_enum)]
    parts: Vec<Part>,
}

impl Arguments {
    fn whole_seconds(&self) -> u64 {
        self.duration.as_secs_f64().ceil() as u64
    }
}

fn parse_seconds(text: &str) -> Result<Duration, &'static str> {
    let duration = text.parse().ok().and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
    duration.filter(|duration| !duration.is_zero()).ok_or("expected a positive number")
}

#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Part {
    Sql,
    Tasks,
    Sqlx,
    Kv,
    Long,
    Failover,
    Holder,
    Overload,
    Distance,
    Hrana,
    Pgbench,
    SlowFollower,
    Idle,
}

#[tokio::main(flavor = "current_thread")]
async fn main() {
    let arguments = Arguments::parse();
    let runs = |part| arguments.parts.is_empty() || arguments.parts.contains(&part);
    if runs(Part::Sql) {
        let workloads = [
            (Workload::Insert, 1),
            (Workload::Insert, 64),
            (Workload::Insert, 256),
            (Workload::ReadLocal, 16),
            (Workload::ReadLinearizable, 16),
            (Workload::OwnRow, 1),
            (Workload::OwnRow, 64),
            (Workload::SameRow, 64),
        ];
        throughput(&arguments, "microclusterd", &workloads).await;
    }
    if runs(Part::Tasks) {
        tasks(&arguments).await;
    }
    if runs(Part::Sqlx) {
        let cluster = start(&binary("transaction-daemon"), three_daemons()).await;
        sqlx::compare(&cluster, arguments.rounds, arguments.whole_seconds()).await;
    }
    if runs(Part::Kv) {
        throughput(&arguments, "kvd", &[(Workload::KvPut, 1), (Workload::KvPut, 64)]).await;
    }
    if runs(Part::Long) {
        long_transactions().await;
    }
    if runs(Part::Failover) {
        faults::failover(&versions(&arguments, "microclusterd"), arguments.etcd.as_deref(), arguments.rounds).await;
    }
    if runs(Part::Idle) {
        idle::footprint(arguments.etcd.as_deref()).await;
    }
    if runs(Part::Holder) {
        faults::failing_holder(arguments.rounds).await;
    }
    if runs(Part::Overload) {
        overload::overload(&versions(&arguments, "kvd")).await;
    }
    if runs(Part::Distance) {
        distance::latency_and_failover(arguments.rounds).await;
    }
    if runs(Part::SlowFollower) {
        slow_follower::compare(arguments.rounds, arguments.duration).await;
    }
    if runs(Part::Pgbench) {
        pgbench::compare(&arguments).await;
    }
    if runs(Part::Hrana) {
        hrana::next_to_rest(arguments.rounds, arguments.duration).await;
    }
}

/// The name and the program of this build, and of the baseline.
fn versions(arguments: &Arguments, program: &str) -> Vec<(&'static str, PathBuf)> {
    let baseline = arguments.baseline.iter().map(|directory| ("baseline", directory.join(program)));
    [("this build", binary(program))].into_iter().chain(baseline).collect()
}

/// Starts the daemons as a cluster of `program`, with the tables of the workloads.
async fn start(program: &Path, mut daemons: Vec<Daemon>) -> TestCluster {
    daemons.iter_mut().for_each(|daemon| daemon.run_program(program));
    let cluster = TestCluster::of(daemons).await;
    cluster.any().sql(load::SCHEMA).await;
    for member in &cluster.members {
        member.sql("SELECT count(*) FROM items").await;
    }
    cluster
}

fn three_daemons() -> Vec<Daemon> {
    ["c1", "c2", "c3"].map(Daemon::new).into()
}

async fn throughput(arguments: &Arguments, program: &str, workloads: &[(Workload, usize)]) {
    let mut clusters = Vec::new();
    for (version, program) in versions(arguments, program) {
        clusters.push((version, start(&program, three_daemons()).await));
    }
    let etcd = OptionFuture::from(arguments.etcd.as_deref().map(Etcd::start)).await;
    let (mut results, duration) = (Results::new(), arguments.duration);
    for round in 0..arguments.rounds as usize {
        for &(workload, clients) in workloads {
            // Every version runs every workload, because each leaves work to the next, such as a checkpoint.
            for (version, cluster) in clusters.iter().cycle().skip(round).take(clusters.len()) {
                let load = Load::start(cluster, workload, clients);
                tokio::time::sleep(duration).await;
                results.entry((workload, clients, *version)).or_default().push(load.stop().await);
            }
            if let Some(etcd) =
                etcd.as_ref().filter(|_| !matches!(workload, Workload::ReadLocal | Workload::ReadLinearizable))
            {
                let load = Load::on_etcd(etcd, workload, clients).await;
                tokio::time::sleep(duration).await;
                results.entry((workload, clients, "etcd")).or_default().push(load.stop().await);
            }
        }
        clusters[0].1.leader().await;
    }
    print(results);
}

async fn tasks(arguments: &Arguments) {
    let (cluster, mut results) = (start(&binary("transaction-daemon"), three_daemons()).await, Results::new());
    let workloads = [(Workload::Insert, 64), (Workload::OwnRow, 1), (Workload::OwnRow, 64), (Workload::SameRow, 64)];
    for _ in 0..arguments.rounds {
        for (workload, tasks) in workloads {
            let measured = load::in_process(&cluster, workload, tasks, arguments.whole_seconds()).await;
            results.entry((workload, tasks, "in-process")).or_default().push(measured);
        }
    }
    print(results);
}

fn print(results: Results) {
    println!("workload         clients version     per second   p99 ms  failed  smallest share  this build's ratio");
    for (&(workload, clients, version), rounds) in &results {
        let (rate, p99) =
            (median(rounds.iter().map(|round| round.rate)), median(rounds.iter().map(|round| round.p99_ms)));
        let failed: u64 = rounds.iter().map(|round| round.failed).sum();
        let share = rounds.iter().map(|round| round.smallest_share).fold(f64::INFINITY, f64::min);
        let own = results.get(&(workload, clients, "this build")).unwrap_or(rounds);
        let ratio = median(own.iter().zip(rounds).map(|(own, other)| own.rate / other.rate));
        let workload = format!("{workload:?}");
        println!(
            "{workload:<16} {clients:>7} {version:<11} {rate:>10.0} {p99:>8.1} {failed:>7} {share:>15.2} {ratio:>19.2}"
        );
    }
}

async fn long_transactions() {
    let cluster = start(&binary("transaction-daemon"), three_daemons()).await;
    for (what, path) in [("200 ms transaction", "/1.0/hold/200"), ("import of 2,000 rows", "/1.0/import/2000")] {
        let inserts = Load::start(&cluster, Workload::Insert, 16);
        let mut committed = 0;
        for member in cluster.members.iter().cycle().take(LONG_TRANSACTIONS) {
            committed += usize::from(member.client().query::<Empty>(Method::POST, path, ()).await.is_ok());
        }
        let Measured { rate, failed, .. } = inserts.stop().await;
        println!("{what}: {committed} of {LONG_TRANSACTIONS} committed, next to {rate:.0} inserts/s ({failed} failed)");
    }
}

fn median(values: impl IntoIterator<Item = f64>) -> f64 {
    let mut values: Vec<f64> = values.into_iter().collect();
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}
