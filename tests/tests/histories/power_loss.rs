//! Power cuts: all members run on disks that forget what was not synced, and lose their power at the same moment.
//!
//! The clients of [`sql`](crate::histories::sql) work all the while, and their history has the same check as under
//! other faults.
//! `POWER_CUTS` says how many cuts there are at least. With `UPGRADE_FROM=FOLDER`, each cluster begins with the
//! `microclusterd` in that folder.

mod disk;
mod file;
mod new_directories;
mod scenarios;
mod site;
mod supply;
mod tree;

use std::path::Path;
use std::time::Duration;

use cluster_tests::Seed;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};

use self::site::{Cuts, Site};
use crate::histories::sql::{Forms, Tables, Workload};
use crate::histories::test_bed::{Load, assert_undamaged, assert_whole};
use crate::histories::{assert_none, setting};

const LOAD: Load = Load { clients: 3, pause_max: Duration::from_millis(30) };
const RESTORES: usize = 4;

#[derive(Clone, Copy)]
enum Scene {
    Writes,
    Start,
    FullDisk,
    Join,
    Backup,
}

/// How often each of these scenes comes in the life of a cluster, in a random order.
const SCENES: [(Scene, usize); 5] =
    [(Scene::Writes, 16), (Scene::Start, 6), (Scene::FullDisk, 2), (Scene::Join, 6), (Scene::Backup, 8)];

#[tokio::test]
#[ignore = "needs FUSE"]
async fn nothing_acknowledged_is_lost_in_a_power_cut() {
    let (mut seed, mut cuts, mut responses) = (Seed::new(), Cuts::new(), 0);
    loop {
        let (site, checked) = life(StdRng::seed_from_u64(seed.random.random()), cuts).await;
        (cuts, responses) = (site.cuts, responses + checked);
        let count: u64 = cuts.values().flatten().sum();
        println!("{count} power cuts, {responses} checked answers; [in the middle, right after]: {cuts:?}");
        if count >= setting("POWER_CUTS").unwrap_or_default() {
            return;
        }
    }
}

/// Takes a new cluster through all scenes. Returns it with the number of checked responses.
async fn life(random: StdRng, cuts: Cuts) -> (Site, usize) {
    let mut site = Site::start(random, |daemon| {
        if let Some(folder) = std::env::var_os("UPGRADE_FROM") {
            daemon.run_program(Path::new(&folder).join("microclusterd"));
        }
    })
    .await;
    site.cuts = cuts;
    if std::env::var_os("UPGRADE_FROM").is_some() {
        // Released versions do not sync the name of a new state directory.
        site.disks.iter().for_each(|disk| std::fs::File::open(disk.path()).unwrap().sync_all().unwrap());
    }
    let workload = Workload::start(&site.cluster, &site.run, LOAD, Forms::Scripts, &mut site.random).await;
    site.upgrade().await;
    let mut scenes: Vec<_> = SCENES.into_iter().flat_map(|(scene, count)| vec![scene; count]).collect();
    scenes.shuffle(&mut site.random);
    for scene in scenes {
        match scene {
            Scene::Writes => site.writes().await,
            Scene::Start => site.start_after_a_cut().await,
            Scene::FullDisk => site.full_disk().await,
            Scene::Join => site.join_and_removal().await,
            Scene::Backup => site.backup().await,
        }
    }
    // These come last, because the log is large then, and each start reads it. The joiner gets a snapshot too.
    site.snapshot().await;
    site.join_and_removal().await;
    site.run.end();
    let notes = workload.notes().await;
    assert_none(&notes.violations(&Tables::read(site.cluster.any()).await));
    assert_whole(&site.cluster).await;
    for _ in 0..RESTORES {
        site.restore().await;
    }
    site.cluster.members.iter().chain([&site.spare]).for_each(assert_undamaged);
    (site, notes.answers())
}

/// Without this test, disks that forget nothing would look like members that lose nothing.
#[tokio::test]
#[ignore = "needs FUSE"]
async fn writes_that_disks_have_not_synced_are_found_lost() {
    let mut site = Site::start(Seed::new().random, |_| {}).await;
    let workload = Workload::start(&site.cluster, &site.run, LOAD, Forms::Scripts, &mut site.random).await;
    site.run.advance(50).await;
    site.disks.iter().for_each(disk::Disk::begin_to_lie);
    site.run.advance(100).await;
    site.run.end();
    let notes = workload.notes().await;
    site.cut_during("lies", async {}).await;
    site.recover().await;
    let violations = notes.violations(&Tables::read(site.cluster.any()).await);
    assert!(violations.iter().any(crate::histories::sql::Violation::is_lost_write), "{violations:?}");
}
