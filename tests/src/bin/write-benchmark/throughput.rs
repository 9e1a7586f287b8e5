//! Runs the same workloads on several systems in alternating rounds, and prints their throughput and latency.

use std::time::Duration;

use crate::load::{Arrivals, Load, Measured};
use crate::system::System;
use crate::workload::Workload;
use crate::{Arguments, median};

/// A workload, the number of its clients, and how they send.
pub type Case = (Workload, usize, Clients);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Clients {
    /// Without a pause, to the leader.
    Leader,
    /// Without a pause, evenly to all members.
    Spread,
    /// At random times, to the leader. The rate is a fifth of what the slowest system reached in the preceding case.
    Random,
}

/// For comparing versions.
pub const SQL: &[Case] = &[
    (Workload::Insert, 1, Clients::Leader),
    (Workload::Insert, 64, Clients::Leader),
    (Workload::Insert, 64, Clients::Random),
    (Workload::Insert, 64, Clients::Spread),
    (Workload::Insert, 256, Clients::Spread),
    (Workload::Batch, 64, Clients::Spread),
    (Workload::OwnRow, 1, Clients::Leader),
    (Workload::OwnRow, 64, Clients::Spread),
    (Workload::SameRow, 64, Clients::Spread),
    (Workload::HranaInsert, 64, Clients::Spread),
    (Workload::HranaTransaction, 32, Clients::Spread),
    (Workload::ReadLinearizable, 16, Clients::Spread),
    (Workload::ReadLocal, 16, Clients::Spread),
];
/// For comparing with other systems.
pub const PEERS: &[Case] = &[
    (Workload::Insert, 1, Clients::Leader),
    (Workload::Insert, 64, Clients::Spread),
    (Workload::CompareAndSwap, 64, Clients::Spread),
    (Workload::ReadLinearizable, 16, Clients::Spread),
    (Workload::ReadLocal, 16, Clients::Spread),
];
pub const KV: &[Case] = &[(Workload::KvPut, 1, Clients::Leader), (Workload::KvPut, 64, Clients::Spread)];

/// The first of the `systems` is this build.
pub async fn compare(systems: &[System], cases: &[Case], arguments: &Arguments) {
    print_heading();
    let mut capacity = 0.0;
    for &case in cases {
        // The Go daemon's SQL endpoint slows down with many clients, which may be only a matter of its settings.
        let compared = systems.iter().filter(|system| case.1 == 1 || !matches!(system, System::Go(_)));
        let mut results: Vec<_> = compared.map(|system| (system, Vec::new())).collect();
        let count = results.len();
        for round in 0..arguments.rounds as usize {
            for turn in 0..count {
                let (system, rounds) = &mut results[(round + turn) % count];
                rounds.push(measure(system, case, capacity, arguments.duration).await);
            }
        }
        results.iter().for_each(|(system, rounds)| print_row(case, system.name(), rounds, &results[0].1));
        let rates = results.iter().map(|(_, rounds)| median(rounds.iter().map(|round| round.rate)));
        capacity = rates.fold(f64::INFINITY, f64::min);
    }
}

async fn measure(system: &System, (workload, count, clients): Case, capacity: f64, duration: Duration) -> Measured {
    let members = if clients == Clients::Spread { vec![0, 1, 2] } else { vec![system.leader().await] };
    let mut senders = Vec::new();
    for client in 0..count {
        let mut sender = system.connect(members[client % members.len()]).await.unwrap();
        // Keeps the handshake out of the measurement.
        let first = if count == 1 { workload } else { Workload::ReadLocal };
        sender.send(first, client).await.unwrap_or_else(|error| panic!("{}: {error}", system.name()));
        senders.push(sender);
    }
    let load = Load::of(
        senders,
        members.len(),
        workload,
        (clients == Clients::Random).then_some(Arrivals::Random(capacity / 5.0)),
    );
    tokio::time::sleep(duration).await;
    load.stop().await
}

pub fn print_heading() {
    println!(
        "workload         clients    system     per second   p99 ms failed least share  this build relative to it"
    );
}

/// `own` has the same rounds of this build.
pub fn print_row((workload, count, clients): Case, system: &str, rounds: &[Measured], own: &[Measured]) {
    let (rate, p99) = (median(rounds.iter().map(|round| round.rate)), median(rounds.iter().map(|round| round.p99_ms)));
    let failed: u64 = rounds.iter().map(|round| round.failed).sum();
    let share = rounds.iter().map(|round| round.smallest_share).fold(f64::INFINITY, f64::min);
    let ratio = |figure: fn(&Measured) -> f64| {
        let ratios = || own.iter().zip(rounds).map(|(own, other)| figure(own) / figure(other));
        let (lowest, highest) = (ratios().fold(f64::INFINITY, f64::min), ratios().fold(0.0, f64::max));
        format!("{:.2} ({lowest:.2} to {highest:.2})", median(ratios()))
    };
    let (workload, clients) = (format!("{workload:?}"), format!("{clients:?}"));
    print!("{workload:<16} {count:>3} {clients} {system:<10} {rate:>10.0} {p99:>8.2} {failed:>6} {share:>11.2}");
    if !std::ptr::eq(rounds, own) {
        print!("  rate {}, p99 {}", ratio(|round| round.rate), ratio(|round| round.p99_ms));
    }
    println!();
}
