//! What a slow follower costs the clients of the other members, while all members run transactions. Needs `strace`.

use std::process::Stdio;
use std::time::Duration;

use cluster_tests::{Daemon, TestCluster, binary};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, Command};

use crate::load::Load;
use crate::workload::Workload;
use crate::{median, start, three_daemons};

/// A name, a thread, and the system call of it that is delayed by so many microseconds.
const FAULTS: [(&str, &str, &str, u32); 2] =
    [("200 ms syncs", "raft-log", "fdatasync", 200_000), ("1 ms page writes", "sqlite-writer", "pwrite64", 1_000)];

pub async fn compare(rounds: u32, duration: Duration) {
    let cluster = start(&binary("transaction-daemon"), three_daemons()).await;
    println!("follower with     workload      others per second  ratio  its own ratio  failed");
    for (fault, thread, call, delay_us) in FAULTS {
        for workload in [Workload::OwnRow, Workload::Interactive] {
            let mut pairs = Vec::new();
            for _ in 0..rounds {
                let slow = cluster.follower().await;
                let healthy = rates(&cluster, slow, workload, duration).await;
                let mut tracer = delay(&cluster.members[slow], thread, call, delay_us).await;
                pairs.push((healthy, rates(&cluster, slow, workload, duration).await));
                tracer.kill().await.unwrap();
            }
            let ratio = |part: usize| median(pairs.iter().map(|(healthy, slowed)| slowed[part] / healthy[part]));
            let (rate, name) = (median(pairs.iter().map(|(_, slowed)| slowed[0])), format!("{workload:?}"));
            let failed: f64 = pairs.iter().map(|(_, slowed)| slowed[2]).sum();
            println!("{fault:<17} {name:<13} {rate:>17.0} {:>6.2} {:>14.3} {failed:>7}", ratio(0), ratio(1));
        }
    }
}

/// The throughput of the other members and of the `slow` one, with four clients each, and the number of failures.
async fn rates(cluster: &TestCluster, slow: usize, workload: Workload, duration: Duration) -> [f64; 3] {
    let mut members: Vec<&Daemon> = cluster.members.iter().collect();
    let (own, others) = (Load::on(&[members.remove(slow)], workload, 4), Load::on(&members, workload, 8));
    tokio::time::sleep(duration).await;
    let (own, others) = tokio::join!(own.stop(), others.stop());
    [others.rate, own.rate, (own.failed + others.failed) as f64]
}

async fn delay(member: &Daemon, thread: &str, call: &str, delay_us: u32) -> Child {
    let mut threads = std::fs::read_dir(format!("/proc/{}/task", member.process_id())).unwrap().flatten();
    let found =
        threads.find(|it| std::fs::read_to_string(it.path().join("comm")).is_ok_and(|name| name.trim() == thread));
    let mut command = Command::new("strace");
    command.args(["-o", "/dev/null", "-p"]).arg(found.expect("the thread").file_name());
    command.args([format!("--trace={call}"), format!("--inject={call}:delay_enter={delay_us}")]);
    let mut tracer = command.stderr(Stdio::piped()).kill_on_drop(true).spawn().expect("this part needs strace");
    let mut line = String::new();
    BufReader::new(tracer.stderr.as_mut().unwrap()).read_line(&mut line).await.unwrap();
    assert!(line.contains("attached"), "{line}");
    tracer
}
