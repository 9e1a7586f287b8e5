//! Write latency and failover when all three members are the same distance apart.

use std::time::{Duration, Instant};

use cluster_tests::{Daemon, Distance, TestCluster, binary};

use crate::faults::{recover, seconds_until_a_write};
use crate::{median, start};

const ROUND_TRIPS_MS: [u64; 3] = [1, 80, 300];
/// Writes per member and round.
const WRITES: u32 = 5;
/// How long a cluster is idle before a measurement, so that a restarted member has measured its round-trip times.
const IDLE: Duration = Duration::from_secs(3);

pub async fn latency_and_failover(rounds: u32) {
    println!("round trip  write on the leader  write on a follower  failover after kill -9  leadership transfer");
    for round_trip_ms in ROUND_TRIPS_MS {
        let daemon = |name| Distance::daemon(name, Duration::from_millis(round_trip_ms));
        let (daemons, _relays): (Vec<_>, Vec<_>) = ["c1", "c2", "c3"].map(daemon).into_iter().unzip();
        let mut cluster = start(&binary("microclusterd"), daemons).await;
        let (mut on_leader, mut on_follower, mut failovers, mut transfers) = (vec![], vec![], vec![], vec![]);
        for _ in 0..rounds {
            tokio::time::sleep(IDLE).await;
            let (leader, follower) = (cluster.leader().await, cluster.follower().await);
            for _ in 0..WRITES {
                on_leader.push(write_ms(&cluster.members[leader]).await);
                on_follower.push(write_ms(&cluster.members[follower]).await);
            }
            transfers.push(seconds_to_transfer(&cluster, leader, follower).await);
            tokio::time::sleep(IDLE).await;
            let leader = cluster.leader().await;
            cluster.members[leader].kill();
            failovers.push(seconds_until_a_write(&cluster, leader).await);
            recover(&mut cluster).await;
        }
        let [on_leader, on_follower, failover, transfer] = [on_leader, on_follower, failovers, transfers].map(median);
        println!(
            "{round_trip_ms:>7} ms {on_leader:>17.1} ms {on_follower:>17.1} ms {failover:>21.2} s {transfer:>18.2} s"
        );
    }
}

async fn write_ms(member: &Daemon) -> f64 {
    let started = Instant::now();
    member.sql("INSERT INTO items (value) VALUES ('at a distance')").await;
    started.elapsed().as_secs_f64() * 1e3
}

/// How long `microctl cluster leader` takes on the leader.
async fn seconds_to_transfer(cluster: &TestCluster, leader: usize, successor: usize) -> f64 {
    let started = Instant::now();
    cluster.members[leader].client().transfer_leadership(cluster.members[successor].name()).await.expect("a transfer");
    started.elapsed().as_secs_f64()
}
