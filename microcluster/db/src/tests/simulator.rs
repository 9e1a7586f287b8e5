//! The simulator: a cluster with real Raft, log and SQLite on [virtual time](super::virtual_time), under random faults
//! and clients. One seed decides everything.
//!
//! Each seed runs in a process of its own, because tokio mixes a counter of the process into its random numbers. There,
//! a panic in any task fails the run.
//!
//! The disks keep only what POSIX guarantees.
//!
//! - **Faults**, several at once: crashes and power loss during a write, shutdowns, blocked and lossy links, slow or
//!   hanging syncs and applying, full disks, clock jumps, pauses of one or all members, leadership transfers,
//!   compaction and snapshots, and changes of voters and learners.
//! - **Clients** on all members: plain writes, closures, interactive transactions, sessions, and linearizable and local
//!   reads. Some share a commit, roll back, leave a transaction idle, or park or drop their futures. Random
//!   transactions use savepoints, failing and slow statements, triggers, foreign keys, schema changes and random
//!   values.
//! - **Replay:** plain SQLite repeats those transactions in commit order, and must give the same rows, counts, rowids,
//!   errors and tables. An aborted one must fit a state of its time. No random value appears twice.
//! - **Safety:** the history is strictly serializable, a rejected write has no effect, and the replicas are equal. No
//!   task panics, and no daemon would exit. No commit differs from what its client saw. The database itself asserts the
//!   order of log writes, leases and applied entries. No disk loses synced data, so no member may report a rollback or
//!   need a rebuild.
//! - **Progress:** after each storm of faults, only a majority is healed. A client on each of its members must complete
//!   every kind of call, each within 32 s including its retries.
//!
//! A member that cannot reach the leader is exempt from the progress check, unless another healthy voter would reach
//! more voters as leader.
//!
//! Each job of the database's threads runs in one step, so the simulator finds no race inside one. A slow statement
//! advances the clock by up to 15 ms, and stalls its task for the rest. In a paused member, openraft's own tasks
//! continue without disk and network.

mod clients;
mod faults;
mod history;
mod operator;
mod replay;
mod schedule;
mod steps;
mod world;

use std::collections::BTreeMap;
use std::io::{Read, Seek};
use std::process::Command;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rustix::process::{Resource, Rlimit, setrlimit};
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::prelude::*;

use super::seeds::seeds;
use super::virtual_time;

pub(super) use steps::define_spend;

/// How long a run injects faults at most.
const RUN: Duration = Duration::from_secs(150);
/// A run that needs more CPU time is stuck in a loop.
const CPU_SECONDS_MAX: u64 = 600;
/// A run that takes longer has deadlocked. In CI, a run can get almost no CPU time until the other tests end.
const REAL_TIME_MAX: Duration = Duration::from_hours(1);
/// The seed and the seconds of a child process.
const RUN_OF_CHILD: &str = "SIMULATOR_RUN";
const RESULT: &str = "result: ";

/// How often each event happened. `longest` and `digest` entries are not counts.
type Tally = BTreeMap<String, u64>;

/// `SIMULATOR_MINUTES` sets how long to simulate.
#[test]
fn a_faulty_cluster_stays_serializable_and_makes_progress() {
    let minutes = std::env::var("SIMULATOR_MINUTES").map_or(1, |text| text.parse::<u64>().unwrap());
    let duration = RUN.min(Duration::from_secs(minutes * 60));
    let seeds = seeds((minutes * 60).div_ceil(RUN.as_secs()) as usize);
    let (queue, total, failures) = (Mutex::new(seeds.iter()), Mutex::new(Tally::new()), Mutex::new(Vec::new()));
    let work = || {
        let next = || queue.lock().next().filter(|_| failures.lock().is_empty());
        while let Some(seed) = next() {
            match run_in_process(*seed, duration) {
                Ok(tally) => add(&mut total.lock(), tally),
                Err(failure) => {
                    println!("{failure}");
                    failures.lock().push(*seed);
                }
            }
        }
    };
    std::thread::scope(|scope| {
        (0..std::thread::available_parallelism().unwrap().get()).for_each(|_| drop(scope.spawn(work)));
    });
    let (total, failures) = (total.into_inner(), failures.into_inner());
    total.iter().for_each(|(event, count)| println!("{count:>10} {event}"));
    assert!(failures.is_empty(), "these seeds have failed: {failures:?}");
    if seeds.len() as u64 * RUN.as_secs() >= 3_600 {
        let events = [
            "unknown outcomes",
            "snapshots installed",
            "changes of the voters",
            "members replaced",
            "parked calls",
            "starts with several unapplied entries",
        ];
        events.iter().for_each(|event| assert!(total.contains_key(*event), "the runs have tested no {event}"));
    }
}

#[test]
#[ignore = "slow"]
fn a_seed_replays_exactly() {
    let seed = seeds(1)[0];
    let [first, second] = [(); 2].map(|()| run_in_process(seed, RUN).unwrap_or_else(|failure| panic!("{failure}")));
    assert_eq!(first, second);
}

#[test]
#[ignore = "the other tests start it, with a seed"]
fn one_run() {
    let Ok(run) = std::env::var(RUN_OF_CHILD) else { return };
    let (seed, seconds) = serde_json::from_str(&run).unwrap();
    setrlimit(Resource::Cpu, Rlimit { current: Some(CPU_SECONDS_MAX), maximum: Some(CPU_SECONDS_MAX) }).unwrap();
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        report(panic);
        std::process::exit(1);
    }));
    if let Ok(targets) = std::env::var("SIMULATOR_LOG") {
        let time: fn(&mut Writer<'_>) -> std::fmt::Result =
            |line| write!(line, "{:9.3}", virtual_time::started().map_or(0.0, |at| at.elapsed().as_secs_f64()));
        let targets: tracing_subscriber::filter::Targets = targets.parse().unwrap();
        tracing_subscriber::registry()
            .with(tracing_subscriber::fmt::layer().with_timer(time).with_ansi(false))
            .with(targets)
            .init();
    }
    crate::register_functions(define_spend).unwrap();
    crate::declare_deterministic("spend");
    let tally = virtual_time::run_seeded(seed, async || schedule::run(Duration::from_secs(seconds)).await);
    println!("\n{RESULT}{}", serde_json::to_string(&tally).unwrap());
}

fn run_in_process(seed: u64, duration: Duration) -> Result<Tally, String> {
    // The parent owns the directory, so that a failed run leaves nothing behind.
    let dir = crate::harness::scratch_dir();
    let mut output = tempfile::tempfile().unwrap();
    let mut child = Command::new(std::env::current_exe().unwrap());
    child.args(["--exact", "tests::simulator::one_run", "--ignored", "--nocapture", "--quiet"]);
    child.env(RUN_OF_CHILD, format!("[{seed}, {}]", duration.as_secs())).env("TMPDIR", dir.path());
    let mut child = child.stdout(output.try_clone().unwrap()).stderr(output.try_clone().unwrap()).spawn().unwrap();
    let deadline = Instant::now() + REAL_TIME_MAX;
    while child.try_wait().unwrap().is_none() && Instant::now() < deadline {
        std::thread::sleep(Duration::from_millis(20));
    }
    child.kill().unwrap();
    let (status, mut text) = (child.wait().unwrap(), String::new());
    output.rewind().and_then(|()| output.read_to_string(&mut text)).unwrap();
    match text.lines().find_map(|line| line.strip_prefix(RESULT)) {
        Some(tally) if status.success() => {
            if std::env::var_os("SIMULATOR_LOG").is_some() {
                println!("{text}");
            }
            Ok(serde_json::from_str(tally).unwrap())
        }
        _ => Err(format!(
            "seed {seed} has failed with {status}:\n{}\nShow it again with\n  \
             TEST_SEED={seed} SIMULATOR_MINUTES={} SIMULATOR_LOG=microcluster_db=info \
             cargo test -p microcluster-db a_faulty_cluster\n",
            text.trim(),
            duration.as_secs().div_ceil(60)
        )),
    }
}

fn add(total: &mut Tally, tally: Tally) {
    for (event, count) in tally.into_iter().filter(|(event, _)| event != "digest") {
        let is_maximum = event.starts_with("longest");
        let sum = total.entry(event).or_default();
        *sum = if is_maximum { count.max(*sum) } else { *sum + count };
    }
}
