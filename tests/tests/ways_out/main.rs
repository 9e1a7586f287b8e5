//! A seeded search for states without a way out.
//!
//! One product uses all features on real daemons (`cluster_tests::evolving::shop`). A run mixes its [`load`] with the
//! steps of a [`plan`]: releases, joins, removals, restores, faults, and two [`incidents`] that overlap. Then the
//! faults end, and the [`operator`] blindly follows the first [`advice`] of `status` and of the daemons' last errors.
//! The cluster must become healthy, pass the [`checks`], keep its [`numbers`] rising, and leave a backup that restores.
//!
//! These rules must hold in every run:
//!
//! - While only clients make mistakes, no member is flagged as diverged, and no metric behind an alert on the cluster's
//!   state rises.
//! - The cluster is healthy within two minutes. Only the notice of a gap in S3 may remain, and only after a recovery or
//!   a failover to a member that has just received a snapshot.
//! - Each member has every acknowledged row once, and no rejected or undone one. Only a restore, a recovery, or the
//!   operator's choice to skip entries or to repair from a member may lose rows, and only after it has announced that.
//! - Advice disappears 25 s after its command. It never starts a member that was excluded from a recovery, and after a
//!   split it never stops the cluster that the clients use.
//! - One of two members continues alone without a loss, and the other cannot split from it. A joiner that was excluded
//!   from a recovery gives up.
//! - Feed numbers and a `Counter` keep rising. A watcher that returns gets 410, or ends with the true rows.
//! - No keyed write takes effect twice, no response confirms an undone one, and exclusive requests never overlap.
//! - No member is rebuilt without cause, and `--require-quorum` never passes while a voter knows that it is unfit.
//!
//! From 200 runs on, the test also fails unless each remedy was used in five runs. A power loss here drops only the
//! unsynced part of the state's write-ahead log. There are no partitions, corrupt pages or missed restore files.
//!
//! To add a feature, give it a route in `tests/src/evolving/shop.rs` and a request in `load.rs`. New advice needs a
//! rule in `advice.rs`.
//!
//! | variable | meaning | default |
//! |---|---|---|
//! | `WAYS_OUT_RUNS` | the number of runs, with consecutive seeds | the seeds of CI |
//! | `WAYS_OUT_SEED` | the first seed | 1 |
//! | `WAYS_OUT_STEPS` | the steps of each run, besides the two incidents | 3 |
//! | `WAYS_OUT_PARALLEL` | the number of concurrent runs | 3 |
//! | `WAYS_OUT_EVENTS` | if set, runs that pass also print their events | |
//! | `WAYS_OUT_FAILURES` | the number of failed runs after which no other starts | 1 |
//!
//! A seed fixes the steps, but not the timing, on which their details can depend.

mod advice;
mod bucket;
mod changed_result;
mod checks;
mod faults;
mod incidents;
mod ledger;
mod load;
mod membership;
mod migration_checks;
mod numbers;
mod operator;
mod other_side;
mod plan;
mod recovery;
mod restart_gate;
mod restores;
mod rollout;
mod site;
mod source;

use std::collections::BTreeMap;
use std::panic::catch_unwind;
use std::sync::Mutex;
use std::time::Instant;

use self::plan::Plan;
use self::site::Site;
use crate::histories::setting;

const CI_SEEDS: [u64; 3] = [1, 2, 3];
/// A search of this many runs must use each of the [`WAYS_OUT`] in so many of them.
const FULL_SEARCH: usize = 200;
const USES_MIN: u64 = 5;
const WAYS_OUT: [&str; 13] = [
    "operator: start a daemon",
    "operator: remove a lost member",
    "operator: recover from quorum loss",
    "operator: continue alone",
    "operator: run the release that wrote an entry",
    "operator: skip entries",
    "operator: repair",
    "operator: dismiss a warning",
    "operator: stop a daemon of the other side",
    "operator: restore from the bucket",
    "operator: save the bucket and the cluster",
    "operator: take over the backups",
    "operator: correct a clock",
];

/// How often each event has happened.
type Tally = BTreeMap<&'static str, u64>;

#[test]
fn every_run_ends_healthy_with_its_writes_and_a_backup() {
    let seeds: Vec<u64> = match (setting("WAYS_OUT_SEED"), setting("WAYS_OUT_RUNS")) {
        (None, None) => CI_SEEDS.into(),
        (first, runs) => (0..runs.unwrap_or(1)).map(|run| first.unwrap_or(1) + run).collect(),
    };
    let is_full_search = seeds.len() >= FULL_SEARCH;
    let seeds = Mutex::new(seeds.into_iter());
    let total = Mutex::new(Tally::new());
    let runs_using = Mutex::new(Tally::from(WAYS_OUT.map(|way| (way, 0))));
    let failed = Mutex::new(Vec::new());
    let may_continue = || (failed.lock().unwrap().len() as u64) < setting("WAYS_OUT_FAILURES").unwrap_or(1);
    let next_seed = || seeds.lock().unwrap().next().filter(|_| may_continue());
    let work = || {
        while let Some(seed) = next_seed() {
            let (plan, started_at) = (Plan::draw(seed, setting("WAYS_OUT_STEPS").unwrap_or(3)), Instant::now());
            let result = catch_unwind(|| run(&plan));
            let verdict = if result.is_ok() { "passed" } else { "FAILED" };
            println!("seed {seed} {verdict} in {:.0?}: {} members, {:?}", started_at.elapsed(), plan.size, plan.steps);
            failed.lock().unwrap().extend(result.is_err().then_some(seed));
            for (event, count) in result.unwrap_or_default() {
                *total.lock().unwrap().entry(event).or_default() += count;
                runs_using.lock().unwrap().entry(event).and_modify(|runs| *runs += 1);
            }
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..setting("WAYS_OUT_PARALLEL").unwrap_or(3) {
            scope.spawn(work);
        }
    });
    println!("{:#?}", total.lock().unwrap());
    let runs_using = runs_using.lock().unwrap();
    println!("the passed runs that have used each way out: {runs_using:#?}");
    let failed = failed.lock().unwrap();
    assert!(failed.is_empty(), "repeat with WAYS_OUT_SEED set to one of {failed:?}");
    assert!(!is_full_search || runs_using.values().all(|runs| *runs >= USES_MIN), "a way out is too rare");
}

#[tokio::main(flavor = "current_thread")]
async fn run(plan: &Plan) -> Tally {
    let mut site = Site::start(plan).await;
    site.check_that_mistakes_do_no_harm().await;
    site.add_restore_points().await;
    for step in &plan.steps {
        site.take(*step).await;
    }
    site.settle().await;
    site.check_features().await;
    let backup = site.last_backup().await;
    if plan.changes_a_result && site.members.len() > 1 {
        site.change_a_result().await;
    }
    site.restore_new_cluster(&backup).await;
    site.tally.extend(site.load.ledger().tally.clone());
    site.note("passed run", ());
    site.tally.clone()
}
