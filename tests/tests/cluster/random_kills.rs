//! Hundreds of `kill -9` at random times while clients write continuously. Afterwards, every member has each
//! acknowledged write exactly once, and all replicas are identical.

use std::time::Duration;

use cluster_tests::{Seed, TestCluster, Writers};
use rand::RngExt;

/// Kills of a single member, which can recover from its own disk alone.
const KILLS_ALONE: u32 = 140;
/// Kills of members of a cluster of three.
const KILLS_TOGETHER: u32 = 70;
/// Every so many kills hit the leader, or all members at once. Both need an election, which takes time.
const LEADER_EVERY: u32 = 9;
const ALL_EVERY: u32 = 24;
/// Writers in a test.
const WRITERS: usize = 3;
/// The longest random pause between the start, or the next success, of a daemon and its next kill.
const MOMENT_MAX_MS: f64 = 60.0;
/// The longest random pause between the start of a process and its kill, so that some kills hit the start itself.
const START_MAX_MS: f64 = 200.0;

#[tokio::test]
async fn a_single_member_loses_no_write_when_killed_at_random_moments() {
    let mut seed = Seed::new();
    let mut cluster = TestCluster::start(1).await;
    let mut writers = Writers::start(&cluster, WRITERS).await;
    writers.advance(1).await;
    let mut kills = 0;
    while kills < KILLS_ALONE {
        let daemon = &mut cluster.members[0];
        match seed.random.random_range(0..3) {
            0 => random_moment(&mut seed, MOMENT_MAX_MS).await,
            1 => {
                writers.advance(1).await;
                random_moment(&mut seed, MOMENT_MAX_MS).await;
            }
            _ => {
                daemon.kill();
                daemon.spawn();
                random_moment(&mut seed, START_MAX_MS).await;
                kills += 1;
            }
        }
        daemon.kill();
        daemon.start_again().await;
        kills += 1;
    }
    println!("{kills} kills");
    finish(&cluster, writers).await;
}

#[tokio::test]
async fn a_cluster_of_three_loses_no_write_when_members_are_killed_at_random_moments() {
    let mut seed = Seed::new();
    let mut cluster = TestCluster::start(3).await;
    let mut writers = Writers::start(&cluster, WRITERS).await;
    let mut kills = 0;
    while kills < KILLS_TOGETHER {
        if seed.random.random_bool(0.5) {
            writers.advance(1).await;
        }
        random_moment(&mut seed, MOMENT_MAX_MS).await;
        let victims = match kills + 1 {
            number if number % ALL_EVERY == 0 => vec![0, 1, 2],
            number if number % LEADER_EVERY == 0 => vec![cluster.leader().await],
            _ => vec![follower(&cluster, &mut seed).await],
        };
        for &victim in &victims {
            cluster.members[victim].kill();
        }
        for &victim in &victims {
            cluster.members[victim].spawn();
        }
        for &victim in &victims {
            cluster.members[victim].wait_ready().await;
        }
        kills += victims.len() as u32;
    }
    println!("{kills} kills");
    finish(&cluster, writers).await;
}

/// Ends the writers and checks that no acknowledged write was lost and that all members agree.
async fn finish(cluster: &TestCluster, mut writers: Writers) {
    writers.advance(5).await;
    writers.stop_and_check(cluster).await;
    cluster.replicas_agree().await;
    cluster.all_same(cluster.members.len()).await;
}

/// A random follower.
async fn follower(cluster: &TestCluster, seed: &mut Seed) -> usize {
    let leader = cluster.leader().await;
    (leader + seed.random.random_range(1..3)) % cluster.members.len()
}

/// Sleeps for a random time, so that the next kill can hit any step of the daemon.
async fn random_moment(seed: &mut Seed, max_ms: f64) {
    let moment = Duration::from_secs_f64(seed.random.random_range(0.0..max_ms) / 1000.0);
    tokio::time::sleep(moment).await;
}
