//! Latency of a bootstrap, a join, a member list and a restart. The limits are those of a release build, multiplied by
//! a factor for an unoptimised build. The test prints the measured times.

use std::time::{Duration, Instant};

use cluster_tests::{Daemon, TestCluster};
use microcluster_client::Role;

/// How often each operation is measured. The shortest time counts, because a busy machine delays single rounds.
const ROUNDS: usize = 3;
/// How much longer an operation may take in an unoptimised build.
const FACTOR: u32 = 10;

const BOOTSTRAP: Duration = Duration::from_millis(100);
/// From the command until the member list shows a voter.
const JOIN: Duration = Duration::from_millis(300);
/// From the start of the process, with data, until the daemon is ready.
const START: Duration = Duration::from_millis(150);
const LIST: Duration = Duration::from_millis(15);

#[tokio::test]
#[ignore = "needs an idle machine; run it with --ignored --nocapture"]
async fn bootstrap_join_list_and_restart_are_fast() {
    let mut best = [Duration::MAX; 4];
    for _ in 0..ROUNDS {
        let mut members = Vec::new();
        for name in ["c1", "c2", "c3"] {
            members.push(Daemon::start(name).await);
        }
        let begun = Instant::now();
        members[0].bootstrap().await;
        let mut times = [begun.elapsed(), Duration::MAX, Duration::MAX, Duration::MAX];
        for joiner in &members[1..] {
            let token = members[0].token(joiner.name()).await;
            let begun = Instant::now();
            joiner.join(&token).await.unwrap();
            while members[0].client().cluster_member(joiner.name()).await.unwrap().role != Role::Voter {
                tokio::task::yield_now().await;
            }
            times[1] = times[1].min(begun.elapsed());
        }
        let mut cluster = TestCluster { members };
        cluster.settled(&["c1", "c2", "c3"]).await;
        for _ in 0..ROUNDS {
            let begun = Instant::now();
            cluster.members[0].members().await.unwrap();
            times[3] = times[3].min(begun.elapsed());
        }
        let follower = cluster.follower().await;
        let member = &mut cluster.members[follower];
        member.stop().await;
        let begun = Instant::now();
        member.start_again().await;
        times[2] = begun.elapsed();
        best = std::array::from_fn(|index| best[index].min(times[index]));
    }
    for (what, time, bound) in [
        ("a bootstrap", best[0], BOOTSTRAP),
        ("a join", best[1], JOIN),
        ("a start with data", best[2], START),
        ("a list of three members", best[3], LIST),
    ] {
        println!("{what}: {time:?}, at most {bound:?} in a release build");
        assert!(time <= bound * FACTOR, "{what} takes {time:?}");
    }
}
