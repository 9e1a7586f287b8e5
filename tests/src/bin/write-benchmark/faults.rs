//! How long writes pause when the leader or the holder of the write lock fails.

use std::time::{Duration, Instant};

use cluster_tests::{DEADLINE, Daemon, Network, TestCluster, binary, eventually};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use http::Method;
use microcluster_client::{Empty, StatementKind};

use crate::system::System;
use crate::{median, start};

/// During a failover, a new write starts this often. An earlier one may be waiting for the dead leader.
const WRITE_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Clone, Copy, Debug)]
enum Fault {
    Killed,
    Suspended,
    CutOff,
}

pub async fn failover(systems: &mut [System], rounds: u32) {
    for system in systems {
        let mut pauses = Vec::new();
        // Election timeouts are random, so this needs more samples than a throughput.
        for _ in 0..rounds * 2 - 1 {
            let leader = system.leader().await;
            system.kill(leader);
            let killed_at = Instant::now();
            tokio::time::timeout(DEADLINE, first_write(system, (leader + 1) % 3)).await.expect("a new leader");
            pauses.push(killed_at.elapsed().as_secs_f64());
            system.start_again(leader).await;
        }
        let (name, pause) = (system.name(), median(pauses.iter().copied()));
        println!("failover after kill -9 of the leader, {name}: {pause:.2} s, the median of {pauses:.2?}");
    }
}

async fn first_write(system: &System, member: usize) {
    let (mut interval, mut writes) = (tokio::time::interval(WRITE_INTERVAL), FuturesUnordered::new());
    loop {
        tokio::select! {
            _ = interval.tick() => writes.push(tokio::time::timeout(WRITE_INTERVAL * 10, system.insert(member))),
            Some(written) = writes.next() => if matches!(written, Ok(Ok(()))) { return },
        }
    }
}

pub async fn failing_holder(rounds: u32) {
    let Some(network) = Network::new(3).await else { return };
    let daemons = (0..3).map(|host| Daemon::on(&format!("c{}", host + 1), &network, host)).collect();
    let mut cluster = start(&binary("transaction-daemon"), daemons).await;
    for fault in [Fault::Killed, Fault::Suspended, Fault::CutOff] {
        for role in ["follower", "leader"] {
            let mut longest = 0.0_f64;
            for _ in 0..rounds {
                let holder = if role == "leader" { cluster.leader().await } else { cluster.follower().await };
                longest = longest.max(pause_after(fault, &mut cluster, &network, holder).await);
            }
            println!("lock holder ({role}) {fault:?}: writes resume after at most {longest:.2} s");
        }
    }
}

async fn pause_after(fault: Fault, cluster: &mut TestCluster, network: &Network, holder: usize) -> f64 {
    let (client, asking) = (cluster.members[holder].client(), cluster.members[holder].client());
    let held = tokio::spawn(async move { client.query::<Empty>(Method::POST, "/1.0/hold/3000", ()).await });
    eventually("the member holds the write lock", async || {
        let running = asking.running_statements().await.map_err(|error| error.to_string())?;
        let holds = running.iter().any(|statement| statement.kind == StatementKind::Transaction);
        holds.then_some(()).ok_or_else(|| format!("{running:?}"))
    })
    .await;
    match fault {
        Fault::Killed => cluster.members[holder].kill(),
        Fault::Suspended => cluster.members[holder].suspend().await,
        Fault::CutOff => network.cut_off(holder),
    }
    let pause = seconds_until_a_write(cluster, holder).await;
    match fault {
        Fault::Killed => {}
        Fault::Suspended => cluster.members[holder].resume(),
        Fault::CutOff => network.heal(holder),
    }
    drop(held.await);
    recover(cluster).await;
    pause
}

/// The time until a member other than `failed` acknowledges a write.
pub async fn seconds_until_a_write(cluster: &TestCluster, failed: usize) -> f64 {
    let (started, other) = (Instant::now(), &cluster.members[(failed + 1) % cluster.members.len()]);
    eventually("a write", async || other.try_sql("INSERT INTO items (value) VALUES ('after a fault')").await).await;
    started.elapsed().as_secs_f64()
}

pub async fn recover(cluster: &mut TestCluster) {
    cluster.start_all().await;
    cluster.settled(&["c1", "c2", "c3"]).await;
}
