//! Searches the file operations of the database's background work. Each case injects one fault at the n-th operation of
//! an activity, on virtual time. No acknowledged write may be lost, nothing may be corrupt, only a failed sync may stop
//! a member, a member must name a lasting fault, and the cluster must recover once the fault has ended.
//!
//! `STORAGE_FAULTS=all` tries every opportunity with every fault. `TEST_SEED` decides the rest of each case.
//!
//! A fault is an error or a short write, once or for a while, on one member or on all. A failed sync drops its pages,
//! as on Linux. Two of three cases end with a power loss. A run of the same operation on one file counts twice at most.
//! Waiting for a write-back counts as a sync.

mod activities;
mod site;

use std::collections::BTreeMap;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::seeds::seeds;
use super::virtual_time;
use crate::log::{Injection, StorageFault};
use activities::Activity;
use site::{MEMBERS, Site};

/// How many cases of each activity run by default.
const SAMPLE: usize = 7;
const STATE_SYNC: &str = "Sync state-";

#[derive(Debug, Clone, Copy)]
struct Case {
    activity: Activity,
    fault: StorageFault,
    /// How many opportunities pass before the fault.
    skip: u64,
    is_lasting: bool,
    is_on_all: bool,
    power_loss: PowerLoss,
    seed: u64,
}

/// When all members lose power.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PowerLoss {
    Never,
    AfterFault,
    /// After restarts, checkpoints and compactions, which must not have trusted the page cache.
    AfterRecovery,
}

macro_rules! searches {
    ($($name:ident: $activity:ident),*) => {$(
        #[test]
        #[ignore = "slow"]
        fn $name() {
            search(Activity::$activity);
        }
    )*};
}

searches!(
    in_a_checkpoint: Checkpoint,
    in_log_rotation_and_compaction: Compaction,
    in_sending_a_snapshot: SendSnapshot,
    in_receiving_a_snapshot: ReceiveSnapshot,
    in_a_vacuum: Vacuum,
    in_a_backup: Backup,
    in_a_backup_without_space: StreamedBackup,
    in_a_restore: Restore,
    in_a_start: Start,
    in_a_shutdown: Shutdown
);

fn search(activity: Activity) {
    let (mut rng, mut tally) = (StdRng::seed_from_u64(seeds(1)[0]), BTreeMap::<String, u64>::new());
    let mut run = |rng: &mut StdRng, fault, skip| {
        let power_loss = *[PowerLoss::Never, PowerLoss::AfterFault, PowerLoss::AfterRecovery].choose(rng).unwrap();
        let (is_lasting, is_on_all, seed) = rng.random();
        let case = Case { activity, fault, skip, is_lasting, is_on_all, power_loss, seed };
        println!("{case:?}");
        let events = virtual_time::run_seeded(seed, async || run_case(case).await);
        events.iter().for_each(|event| *tally.entry(event.clone()).or_default() += 1);
        !events.is_empty()
    };
    let is_complete = std::env::var("STORAGE_FAULTS").is_ok_and(|all| all == "all");
    if is_complete {
        for fault in StorageFault::ALL {
            let mut skip = 0;
            while run(&mut rng, fault, skip) {
                skip += 1;
            }
        }
    } else {
        for fault in StorageFault::ALL.into_iter().cycle().take(SAMPLE) {
            let mut skip = rng.random_range(0..12);
            while !run(&mut rng, fault, skip) && skip > 0 {
                skip /= 6;
            }
        }
    }
    println!("{activity:?}: {tally:?}");
    assert!(tally.contains_key("cases"), "no fault was injected");
    let needs_sync = is_complete && activity == Activity::Checkpoint;
    assert!(!needs_sync || tally.contains_key(STATE_SYNC), "the search has not reached a checkpoint");
}

/// Returns what has happened; nothing if the activity has fewer opportunities.
async fn run_case(case: Case) -> Vec<String> {
    let mut site = Site::start(case.seed).await;
    let events = inject_and_check(&mut site, case).await;
    // The network keeps running members alive, and thousands of them would exhaust the file descriptors.
    for (id, _) in site.running() {
        site.stop(id).await;
    }
    events
}

async fn inject_and_check(site: &mut Site, case: Case) -> Vec<String> {
    let (subject, prepared) = case.activity.prepare(site).await;
    let victims = if case.is_on_all { MEMBERS.to_vec() } else { vec![subject] };
    victims.iter().for_each(|id| site.inject(*id, Injection::new(case.fault, case.skip, case.is_lasting)));
    case.activity.run(site, subject, prepared).await;
    let Some((operation, file)) = site.injection(subject).and_then(|injection| injection.first) else {
        site.end_faults().await;
        return Vec::new();
    };
    let mut events = vec!["cases".to_owned(), format!("{operation:?}")];
    if format!("{operation:?} {file}").starts_with(STATE_SYNC) && file.ends_with(".db") {
        events.push(STATE_SYNC.to_owned());
    }
    if case.is_lasting && site.check_cause_is_named(case.fault).await {
        events.push("causes named".to_owned());
    }
    if site.reap_stopped_members().await > 0 {
        events.push("stopped by a failed sync".to_owned());
    }
    if case.power_loss == PowerLoss::AfterFault {
        site.lose_power().await;
    }
    site.end_faults().await;
    site.recover().await;
    if case.power_loss == PowerLoss::AfterRecovery {
        site.compact_everywhere().await;
        site.lose_power().await;
        site.recover().await;
    }
    site.check_data().await;
    events
}

/// A sync of the Raft log would wait for all of them.
#[test]
fn no_activity_collects_many_dirty_pages() {
    for activity in [Activity::Checkpoint, Activity::ReceiveSnapshot, Activity::Vacuum, Activity::Backup] {
        virtual_time::run(async || {
            let mut site = Site::start(1).await;
            site.cluster.db(1).execute("CREATE TABLE large AS SELECT zeroblob(300000)", ()).await.unwrap();
            let (subject, prepared) = activity.prepare(&mut site).await;
            activity.run(&mut site, subject, prepared).await;
            assert!(site.dirty_bytes_max() < 64 << 10, "{activity:?}: {} bytes", site.dirty_bytes_max());
        });
    }
}

/// The page cache has the pages of a failed sync until the power fails, so a restart in between must write them again.
#[test]
fn all_members_return_from_a_failed_sync_of_a_partial_checkpoint() {
    virtual_time::run(async || {
        let mut site = Site::start(1).await;
        let (subject, prepared) = Activity::Checkpoint.prepare(&mut site).await;
        MEMBERS.iter().for_each(|id| site.inject(*id, Injection::at_sync_of(".db")));
        Activity::Checkpoint.run(&mut site, subject, prepared).await;
        let stopped = site.reap_stopped_members().await;
        site.end_faults().await;
        site.recover().await;
        site.compact_everywhere().await;
        site.lose_power().await;
        site.recover().await;
        site.check_data().await;
        assert!(stopped >= 2, "{stopped} members have stopped");
    });
}
