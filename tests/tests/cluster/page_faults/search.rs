//! Injects silent faults into the files of one, two or three daemons. No read may return a wrong value. The cluster
//! must repair itself, unless no member is sound or a majority cannot start; then the documented way out must work.
//! If only one member has a fault, more happens to it before its repair. `PAGE_FAULT_ROUNDS` sets the number of rounds.

#[allow(dead_code)]
#[path = "../../../../microcluster/db/src/harness/disk_faults.rs"]
mod disk_faults;

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::time::Duration;

use cluster_tests::machine::{Machine, Setting};
use cluster_tests::{Daemon, Seed, TestCluster, eventually, microctl, microctl_with};
use microcluster_client::Verdict;
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use serde_json::json;

use super::NAMES;
use crate::cluster::corruption::file;
use disk_faults::{Fault, Image, Target};

const SAMPLE: usize = 3;
const FILL: &str = "CREATE TABLE IF NOT EXISTS t (id INTEGER PRIMARY KEY, text UNIQUE);
    WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT 400)
    REPLACE INTO t SELECT i, format('%500d', i * 1000 + #) FROM n";
/// Reads the table and the index.
const CHECK: &str = "SELECT count(*) FROM t a NOT INDEXED CROSS JOIN t b ON b.text = a.text
    WHERE a.text = format('%500d', a.id * 1000 + #)";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Outcome {
    Healthy,
    /// A majority cannot open its files, or no member is sound.
    NeedsOperator,
}

#[tokio::test]
async fn faults_of_one_two_or_three_disks_are_repaired() {
    let rounds = std::env::var("PAGE_FAULT_ROUNDS").map_or(SAMPLE, |rounds| rounds.parse().unwrap());
    let (mut rng, volume, mut kept) = (Seed::new().random, tempfile::tempdir().unwrap(), None);
    let backup = volume.path().join("backup.tar.gz").display().to_string();
    let (mut faults, mut tally) = (0, BTreeMap::<(usize, Outcome, usize), usize>::new());
    for round in 0..rounds {
        let mut cluster = if let Some(cluster) = kept.take() { cluster } else { TestCluster::start(3).await };
        cluster.settled(&NAMES).await;
        let rebuilds = |cluster: &TestCluster| -> usize {
            cluster.members.iter().map(|member| member.log().matches("this member was rebuilt").count()).sum()
        };
        let (rebuilds_before, mut earlier) = (rebuilds(&cluster), Vec::new());
        for member in &cluster.members {
            member.suspend().await;
            earlier.push(Image::of(&member.dir().join("database")));
            member.resume();
        }
        let [fill, check] = [FILL, CHECK].map(|sql| sql.replace('#', &round.to_string()));
        eventually("the rows are written", async || cluster.any().try_sql(&fill).await).await;
        for member in &cluster.members {
            eventually("the member has the rows", async || member.try_sql(&check).await).await;
        }
        let (leader, mut order) = (cluster.leader().await, [0, 1, 2]);
        order.shuffle(&mut rng);
        let victims = &order[..=round % 3];
        if victims.len() != 2 {
            microctl(cluster.any(), &["backup", &backup, "--force"]).await.done();
        }
        for &victim in victims {
            let member = &mut cluster.members[victim];
            match rng.random_range(0..3) {
                0 => member.suspend().await,
                1 => member.kill(),
                _ => assert!(member.stop().await.success()),
            }
            let (fault, place) = std::iter::repeat_with(|| {
                let (fault, target) = (*Fault::ALL.choose(&mut rng)?, *Target::ALL.choose(&mut rng)?);
                Some((fault, fault.inject(target, &member.dir().join("database"), &earlier[victim], &mut rng)?))
            })
            .flatten()
            .next()
            .unwrap();
            let (name, is_running) = (member.name(), member.is_running());
            println!("round {round}: {fault:?} in {place} of {name}, leader: {}, runs: {is_running}", victim == leader);
            if is_running {
                member.resume();
            }
            faults += 1;
        }
        if let [victim] = victims {
            delay_repair(&mut cluster.members[*victim], &backup, &check, &mut rng).await;
        }
        let running: Vec<usize> = victims.iter().copied().filter(|at| cluster.members[*at].is_running()).collect();
        let mut outcome = supervise(&mut cluster, &check).await;
        // Some files are read only at the start.
        for victim in running {
            if outcome == Outcome::Healthy {
                cluster.members[victim].kill();
                outcome = supervise(&mut cluster, &check).await;
            }
        }
        *tally.entry((victims.len(), outcome, rebuilds(&cluster) - rebuilds_before)).or_default() += 1;
        match (outcome, victims.len()) {
            (Outcome::Healthy, _) => kept = Some(cluster),
            (_, 1) => panic!("one fault has stopped the cluster"),
            (_, 2) => recover_quorum(cluster, order[2], &check).await,
            _ => restore_backup(&backup, &check).await,
        }
    }
    println!("{faults} faults; rounds by members with a fault, outcome and rebuilds: {tally:?}");
}

/// Fills the disk so that no rebuild fits. While the member reports a corrupt page, restarts it around an outside
/// reader or a bad sector, or restores and undoes a backup of the same rows.
async fn delay_repair(member: &mut Daemon, backup: &str, check: &str, rng: &mut StdRng) {
    /// A member that cannot apply entries lets commands wait.
    const TIMEOUT: Duration = Duration::from_secs(5);
    let limit = member.dir().join("database/free-bytes");
    fs::write(&limit, (64 << 20).to_string()).unwrap();
    for event in [rng.random_range(0..3), rng.random_range(0..4), 3] {
        eventually("the daemon responds", async || {
            if member.take_exit().is_some() || !member.is_running() {
                member.spawn();
            }
            member.client().status().await
        })
        .await;
        if let Ok(Ok(rows)) = tokio::time::timeout(TIMEOUT, member.try_sql(check)).await {
            assert_eq!(rows, [[json!(400)]], "{} returns wrong values", member.name());
        }
        drop(member.client().timeout(TIMEOUT).verify_database().await);
        let corruption = member.client().probe().await.ok().and_then(|probe| probe.corruption);
        if !limit.exists() || !corruption.is_some_and(|reason| reason.contains("checksum")) {
            break;
        }
        println!("then: {}", ["a restart", "an outside reader", "a bad sector", "a restore and its undo"][event]);
        if event == 3 {
            // The restore needs the space too, and races with the rebuild.
            fs::remove_file(&limit).unwrap();
            for source in [backup, "--undo"] {
                drop(tokio::time::timeout(TIMEOUT, microctl(member, &["restore", source, "--yes"])).await);
            }
            break;
        }
        member.kill();
        if event == 1 {
            super::read_from_outside(member);
        } else if event == 2 {
            let state = file(&member.dir().join("database/state"), ".db").metadata().unwrap();
            let machine = Machine::under(member);
            machine.set(Setting::BadInode, state.ino().cast_signed());
            machine.set(Setting::BadSector, rng.random_range(0..=state.len().cast_signed() / 4096) * 4096);
            member.spawn();
            tokio::time::sleep(Duration::from_millis(rng.random_range(0..4000))).await;
            machine.set(Setting::BadSector, 0);
        }
    }
    // A rebuild at the start has moved it.
    drop(fs::remove_file(limit));
}

/// Restarts the daemons that are down, and reads from all, until the outcome is clear.
async fn supervise(cluster: &mut TestCluster, check: &str) -> Outcome {
    let outcome = eventually("the cluster is repaired, or says that it cannot be", async || {
        let (mut reads, mut out_of_service, mut corrupt) = (0, 0, 0);
        for member in &mut cluster.members {
            if member.take_exit().is_some() || !member.is_running() {
                member.spawn();
            }
            let steps = member.client().progress().await.unwrap_or_default();
            out_of_service += usize::from(
                steps.iter().any(|step| step.damage.as_ref().is_some_and(|it| it.starts_with("the database in"))),
            );
        }
        if out_of_service >= 2 {
            return Ok(Outcome::NeedsOperator);
        }
        for member in &cluster.members {
            if let Ok(rows) = member.try_sql(check).await {
                assert_eq!(rows, [[json!(400)]], "{} returns wrong values", member.name());
                reads += 1;
            }
            // The source of a rebuild can become corrupt after its check, and then sends no snapshot.
            let steps = member.client().progress().await.unwrap_or_default();
            let lacks_source = steps.iter().any(|step| step.member == member.name().as_str() && step.error.is_some());
            let is_corrupt = member.client().probe().await.is_ok_and(|probe| probe.corruption.is_some());
            let is_condemned =
                steps.iter().filter_map(|step| step.damage.as_ref()).any(|it| !it.starts_with("the database in"));
            corrupt += usize::from(
                is_corrupt || is_condemned || lacks_source && steps.iter().all(|step| step.damage.is_none()),
            );
        }
        if corrupt + out_of_service == 3 {
            return Ok(Outcome::NeedsOperator);
        }
        let found = cluster.any().client().verify_database().await.map_err(|error| error.to_string())?;
        assert!(found.members.iter().all(|member| member.verdict != Verdict::Different), "{found:?}");
        let same = found.members.iter().filter(|member| member.verdict == Verdict::Same).count();
        if reads == 3 && same == 3 { Ok(Outcome::Healthy) } else { Err(format!("{found:?}")) }
    })
    .await;
    if outcome == Outcome::Healthy {
        cluster.settled(&NAMES).await;
        cluster_tests::status_says(cluster.any(), super::HEALTHY).await;
    }
    outcome
}

pub async fn recover_quorum(mut cluster: TestCluster, sound: usize, check: &str) {
    cluster.members.iter_mut().filter(|member| member.is_running()).for_each(Daemon::kill);
    let survivor = &mut cluster.members[sound];
    let listed = microctl(survivor, &["cluster", "list", "--local", "-f", "yaml"]).await.done();
    let own = format!("name: {}", survivor.name());
    let demote =
        |member: &str| if member.contains(&own) { member.to_owned() } else { member.replace("voter", "spare") };
    microctl_with(survivor, &["cluster", "edit"], &listed.split_inclusive("\n- ").map(demote).collect::<String>())
        .await
        .done();
    survivor.start_again().await;
    assert_eq!(survivor.sql(check).await, [[json!(400)]]);
}

async fn restore_backup(backup: &str, check: &str) {
    let new = Daemon::start("new").await;
    microctl(&new, &["init", "new", &new.address().to_string(), "--bootstrap", "--restore", backup]).await.done();
    assert_eq!(new.sql(check).await, [[json!(400)]]);
}
