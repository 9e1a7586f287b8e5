//! A seeded search over the releases of an application. Releases add, drop and reword SQL functions, and append, edit,
//! replace, reorder and squash migrations. Under writers, a cluster installs them one member at a time, rolls back,
//! admits members, leaves one down, crashes, compares its replicas, and makes and restores backups.
//!
//! Every serving member must have every acknowledged row. Each migration must have run once at its number, unless its
//! release was rejected or `status` warns about it. No member is rebuilt without cause. Last, a release may change a
//! function's result, which the next comparison must report without deleting a copy.
//!
//! `RELEASE_CHANGES` sets how often a member changes its release, `RELEASE_CLUSTERS` how many clusters run in parallel,
//! and `TEST_SEED` the choices. `RELEASE_SEED` repeats one cluster. The timing is not reproducible.

mod checks;
mod rollout;
mod site;
mod source;
mod writers;

use std::collections::BTreeMap;
use std::panic::catch_unwind;
use std::sync::Mutex;

use cluster_tests::Seed;
use rand::RngExt;

use self::site::Site;

/// The changes of release in the life of one cluster. CI runs one cluster.
const CHANGES_PER_CLUSTER: u64 = 20;
/// The event that those numbers count.
const CHANGE: &str = "change of release";

/// How often each event has happened.
type Tally = BTreeMap<&'static str, u64>;

#[test]
fn a_changing_application_keeps_its_rows_and_migrations() {
    let number = |name| std::env::var(name).ok().map(|text| text.parse::<u64>().expect("a number"));
    let mut random = Seed::new().random;
    let clusters = number("RELEASE_CHANGES").map_or(1, |changes| changes.div_ceil(CHANGES_PER_CLUSTER));
    let seeds = Mutex::new((0..clusters).map(|_| number("RELEASE_SEED").unwrap_or(random.random::<u32>().into())));
    let (total, failed) = (Mutex::new(Tally::new()), Mutex::new(Vec::new()));
    let next_seed = || seeds.lock().unwrap().next().filter(|_| failed.lock().unwrap().is_empty());
    let work = || {
        while let Some(seed) = next_seed() {
            let Ok(tally) = catch_unwind(|| run_cluster(seed)) else { return failed.lock().unwrap().push(seed) };
            for (event, count) in tally {
                *total.lock().unwrap().entry(event).or_default() += count;
            }
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..number("RELEASE_CLUSTERS").unwrap_or(4) {
            scope.spawn(work);
        }
    });
    println!("{:#?}", total.lock().unwrap());
    let failed = failed.lock().unwrap();
    assert!(failed.is_empty(), "repeat with RELEASE_SEED set to one of {failed:?}");
}

#[tokio::main(flavor = "current_thread")]
async fn run_cluster(seed: u64) -> Tally {
    let mut site = Site::start(seed).await;
    while site.tally.get(CHANGE) < Some(&CHANGES_PER_CLUSTER) {
        site.roll_out_next_release().await;
    }
    site.compare().await;
    if site.members.len() > 1 && site.random.random_bool(0.5) {
        site.change_a_result().await;
    }
    site.tally.insert("acknowledged write", site.writers.total());
    site.tally.clone()
}
