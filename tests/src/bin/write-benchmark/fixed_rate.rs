//! Latency, CPU time and disk writes at fixed rates, far below saturation.

use std::fs::File;
use std::time::{Duration, Instant};

use crate::load::{Arrivals, Load, Measured};
use crate::process::{cpu_seconds, device_mib, move_to};
use crate::system::System;
use crate::workload::Workload;
use crate::{Arguments, median};

/// Inserts per second, and the bytes of each value.
pub type Rate = (f64, usize);

pub const LIGHT: Rate = (200.0, 100);
const HEAVY: Rate = (1_000.0, 1_024);
/// The load continues for this long after background work, while its files are freed and its writes are checkpointed.
pub const AFTERMATH: Duration = Duration::from_secs(2);
/// Enough that a request rarely waits for a connection.
const CLIENTS: usize = 40;

pub struct Round {
    pub measured: Measured,
    /// Of the work, without the time after it.
    pub seconds: f64,
    cpu_seconds: f64,
    device_mib: f64,
}

pub async fn compare(systems: &[System], arguments: &Arguments) {
    let systems: Vec<_> = systems.iter().filter(|system| !matches!(system, System::Go(_))).collect();
    systems.iter().flat_map(|system| system.process_ids()).for_each(|id| move_to(arguments.cgroup.as_deref(), id));
    print_heading();
    for rate in [LIGHT, HEAVY] {
        let mut results: Vec<_> = systems.iter().map(|system| (*system, Vec::new())).collect();
        for round in 0..arguments.rounds as usize {
            for turn in 0..systems.len() {
                let (system, rounds) = &mut results[(round + turn) % systems.len()];
                let wait = async { tokio::time::sleep(arguments.duration).await };
                sync_disk();
                rounds.push(measure(system, rate, wait, Duration::ZERO).await);
            }
        }
        let load = format!("{}/s, {} bytes", rate.0, rate.1);
        results.iter().for_each(|(system, rounds)| print_row(&load, system, rounds));
    }
}

/// Sends inserts to the leader during `work`, and for the time `after` it.
pub async fn measure(system: &System, (rate, bytes): Rate, work: impl Future<Output = ()>, after: Duration) -> Round {
    let (leader, mut senders) = (system.leader().await, Vec::new());
    for client in 0..CLIENTS {
        senders.push(system.connect(leader).await.unwrap());
        // Keeps the handshake out of the measurement.
        senders[client].send(Workload::ReadLocal, client).await.unwrap();
    }
    let cpu = || system.process_ids().into_iter().map(cpu_seconds).sum::<f64>();
    let (cpu_before, device_before, started) = (cpu(), device_mib(), Instant::now());
    let load = Load::of(senders, 1, Workload::RandomInsert(bytes), Some(Arrivals::Even(rate)));
    work.await;
    let seconds = started.elapsed().as_secs_f64();
    tokio::time::sleep(after).await;
    let measured = load.stop().await;
    // A system must not profit from the pages that it leaves dirty.
    sync_disk();
    Round { measured, seconds, cpu_seconds: cpu() - cpu_before, device_mib: device_mib() - device_before }
}

pub fn sync_disk() {
    rustix::fs::syncfs(File::open(std::env::temp_dir()).unwrap()).unwrap();
}

pub fn print_heading() {
    println!("load                system       p50 ms   p99 ms p99.9 ms  seconds    CPU s disk MiB failed");
}

pub fn print_row(load: &str, system: &System, rounds: &[Round]) {
    let figures: [fn(&Round) -> f64; 6] = [
        |round| round.measured.p50_ms,
        |round| round.measured.p99_ms,
        |round| round.measured.p999_ms,
        |round| round.seconds,
        |round| round.cpu_seconds,
        |round| round.device_mib,
    ];
    let figures = figures.map(|figure| format!("{:>9.2}", median(rounds.iter().map(figure)))).concat();
    let failed: u64 = rounds.iter().map(|round| round.measured.failed).sum();
    println!("{load:<19} {:<10}{figures} {failed:>6}", system.name());
}
