//! Benchmarks the write path on clusters of three processes. `doc/performance.md` has the command and the results.
//!
//! Each figure is the median of alternating rounds, so that changes in the machine's speed affect all alike. A
//! ratio is the median of the rounds' ratios.
//!
//! `cargo bench -p cluster-tests` measures single components without a socket: `sdk`, `apply`, `log_append` and
//! `codec`. The ignored tests of `example/inventory` measure change feeds.
#![allow(clippy::unwrap_used, clippy::expect_used)]

mod background;
mod connection;
mod distance;
mod etcd;
mod faults;
mod fixed_rate;
mod go_daemon;
mod hrana;
mod idle;
mod interfaces;
mod load;
mod overload;
mod pgbench;
mod postgres;
mod process;
mod recovery;
mod slow_follower;
mod sqlx;
mod system;
mod throughput;
mod workload;

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use clap::Parser;
use cluster_tests::{Daemon, TestCluster, binary};
use futures_util::future::{OptionFuture, join_all};
use http::Method;
use microcluster_client::Empty;

use etcd::Etcd;
use go_daemon::GoCluster;
use load::{Load, Measured};
use system::System;
use throughput::Clients;
use workload::Workload;

/// How many long transactions of each kind run next to the inserts.
const LONG_TRANSACTIONS: usize = 20;
/// The time limit of a step that reads or writes a whole database.
const STEP_TIMEOUT: Duration = Duration::from_mins(30);

/// Benchmark of inserts, reads, contended transactions, failover, overload and recovery
#[derive(Parser)]
struct Arguments {
    /// Directory with `microclusterd`, `microctl` and `kvd` of another version, to compare with
    #[arg(long)]
    baseline: Option<PathBuf>,
    /// The `etcd` binary, for the benchmarks `peers`, `latency`, `failover`, `idle` and `recovery`
    #[arg(long)]
    etcd: Option<PathBuf>,
    /// Directory with the example `microd` and `microctl` of Canonical's Go microcluster, for `peers`, `failover`
    /// and `idle`
    #[arg(long)]
    go_daemon: Option<PathBuf>,
    /// Directory with PostgreSQL's programs, for the benchmark `pgbench`
    #[arg(long)]
    postgres: Option<PathBuf>,
    /// In the benchmark `pgbench`, make each sync take this many microseconds longer, as on a network disk
    #[arg(long)]
    sync_delay_us: Option<u32>,
    /// In the benchmark `background`, the size of the data in megabytes
    #[arg(long, default_value_t = 1_000)]
    megabytes: u32,
    /// In the benchmark `recovery`, the number of documents of 1 kB
    #[arg(long, default_value_t = 400_000, value_parser = clap::value_parser!(u32).range(1_000..))]
    documents: u32,
    /// In the benchmark `recovery`, run only these steps [default: all]
    #[arg(long, value_enum, value_delimiter = ',')]
    steps: Vec<recovery::Step>,
    /// In the benchmarks `latency` and `background`, a cgroup for the members, such as one that throttles the disk
    #[arg(long)]
    cgroup: Option<PathBuf>,
    /// Number of rounds
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Duration of each workload in a round, in seconds. The benchmarks `tasks` and `sqlx` round it up
    #[arg(long = "seconds", default_value = "10", value_parser = parse_seconds)]
    duration: Duration,
    /// Run only these benchmarks [default: all]. `latency` and `background` count all writes to the device of TMPDIR,
    /// so keep the machine idle. `recovery` needs `etcdctl` and `etcdutl` next to the binary of etcd
    #[arg(value_enum, value_name = "BENCHMARK")]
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
    Peers,
    Latency,
    Background,
    Recovery,
    Sql,
    Tasks,
    Sqlx,
    Interfaces,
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
    if [Part::Idle, Part::Peers, Part::Failover].into_iter().any(runs) {
        let mut systems = with_peers(&arguments).await;
        if runs(Part::Idle) {
            idle::footprint(&systems).await;
        }
        if runs(Part::Peers) {
            throughput::compare(&systems, throughput::PEERS, &arguments).await;
        }
        if runs(Part::Failover) {
            faults::failover(&mut systems, arguments.rounds).await;
        }
    }
    if runs(Part::Latency) {
        fixed_rate::compare(&with_peers(&arguments).await, &arguments).await;
    }
    if runs(Part::Background) {
        background::compare(&arguments).await;
    }
    if runs(Part::Recovery) {
        recovery::compare(&arguments).await;
    }
    if runs(Part::Sql) {
        let systems = on_sockets(&arguments, "microclusterd", &["--hrana"]).await;
        throughput::compare(&systems, throughput::SQL, &arguments).await;
    }
    if runs(Part::Tasks) {
        tasks(&arguments).await;
    }
    if runs(Part::Sqlx) {
        let cluster = start(&binary("transaction-daemon"), three_daemons()).await;
        sqlx::compare(&cluster, arguments.rounds, arguments.whole_seconds()).await;
    }
    if runs(Part::Interfaces) {
        std::thread::scope(|scope| scope.spawn(|| interfaces::compare(arguments.rounds)).join()).unwrap();
    }
    if runs(Part::Kv) {
        throughput::compare(&on_sockets(&arguments, "kvd", &[]).await, throughput::KV, &arguments).await;
    }
    if runs(Part::Long) {
        long_transactions().await;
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
    cluster.any().sql(workload::SCHEMA).await;
    for member in &cluster.members {
        member.sql("SELECT count(*) FROM items").await;
    }
    cluster
}

fn three_daemons() -> Vec<Daemon> {
    ["c1", "c2", "c3"].map(Daemon::new).into()
}

/// Starts a cluster of each version, whose clients use the control sockets.
async fn on_sockets(arguments: &Arguments, program: &str, flags: &[&str]) -> Vec<System> {
    join_all(versions(arguments, program).iter().map(|(version, path)| System::on_sockets(version, path, flags))).await
}

/// Starts a cluster of each version and of each other system, whose clients all use TLS.
async fn with_peers(arguments: &Arguments) -> Vec<System> {
    let versions = versions(arguments, "microclusterd");
    let (own, etcd, go) = tokio::join!(
        join_all(versions.iter().map(|(version, path)| System::over_tls(version, path))),
        OptionFuture::from(arguments.etcd.as_deref().map(Etcd::start)),
        OptionFuture::from(arguments.go_daemon.as_deref().map(GoCluster::start)),
    );
    own.into_iter().chain(etcd.map(System::Etcd)).chain(go.map(System::Go)).collect()
}

async fn tasks(arguments: &Arguments) {
    let cluster = start(&binary("transaction-daemon"), three_daemons()).await;
    let workloads = [(Workload::Insert, 64), (Workload::OwnRow, 1), (Workload::OwnRow, 64), (Workload::SameRow, 64)];
    throughput::print_heading();
    for (workload, tasks) in workloads {
        let mut rounds = Vec::new();
        for _ in 0..arguments.rounds {
            rounds.push(load::in_process(&cluster, workload, tasks, arguments.whole_seconds()).await);
        }
        throughput::print_row((workload, tasks, Clients::Spread), "in-process", &rounds, &rounds);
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

/// Polls at short intervals, so that the wait can be timed.
async fn wait_for<T>(what: &str, mut poll: impl AsyncFnMut() -> Option<T>) -> T {
    let started = Instant::now();
    loop {
        if let Some(found) = poll().await {
            return found;
        }
        assert!(started.elapsed() < STEP_TIMEOUT, "timed out waiting for {what}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

fn median(values: impl IntoIterator<Item = f64>) -> f64 {
    let mut values: Vec<f64> = values.into_iter().collect();
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}
