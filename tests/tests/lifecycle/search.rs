//! A seeded search of the lifecycle. Each round runs concurrent commands with slow or failing hooks and faults. Then
//! the faults end, and the cluster has to settle in a state that agrees with the hooks and the commands' results.
//!
//! The commands are joins, removals, changes of role, leader, address and certificate, and restores. The faults are
//! crashes, graceful stops, pauses, partitions, broken links and waits for an upgrade. Quorum recoveries run between
//! the rounds. The machines have random failure domains, and the votes must return to their best placement.
//!
//! `LIFECYCLE_OPERATIONS` sets the number of commands, and `TEST_SEED` the choices. The timing is not reproducible.
//!
//! Three to twelve in-process daemons keep a file of their peers only from hooks. Afterwards every file must equal the
//! member list, no member that ran `pre_remove` may stay without cause, and no daemon may be stuck.

mod application;
mod checks;
mod plan;
mod recovery;
mod site;

use cluster_tests::Seed;
use rand::RngExt;

use self::site::Site;

/// The commands of each test in CI.
const OPERATIONS: usize = 10;

#[tokio::test(flavor = "multi_thread")]
async fn reconciled_hooks_converge_after_faults() {
    search(true).await;
}

/// Without the option, hooks converge only while no member is down and no hook fails.
#[tokio::test(flavor = "multi_thread")]
async fn default_hooks_converge_without_faults() {
    search(false).await;
}

async fn search(reconciles: bool) {
    let mut random = Seed::new().random;
    let (operations, machines) = match std::env::var("LIFECYCLE_OPERATIONS") {
        Ok(count) => (count.parse().expect("LIFECYCLE_OPERATIONS is a number"), random.random_range(3..=12)),
        Err(_) => (OPERATIONS, 5),
    };
    let mut site = Site::start(machines, reconciles, random.random()).await;
    let (mut members, mut done) = (checks::settle(&site).await, 0);
    while done < operations {
        let round = plan::Round::draw(&mut random, &site, &members);
        println!("{round:?}");
        let results = site.run(&round).await;
        let before = std::mem::replace(&mut members, checks::settle(&site).await);
        checks::check_round(&site, &round, &results, &before, &members);
        done += results.len();
        if reconciles && random.random_bool(0.08) {
            members = recovery::run(&mut site, &members, &mut random).await;
            done += 1;
        }
    }
    println!("{done} operations on {machines} machines");
}
