//! Times the steps of a recovery: this build, a baseline, and etcd where it has the step.
//!
//! All clusters run throughout, and take turns at each step. A step starts once all of them are idle.

mod documents;
mod drill;

use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::ValueEnum;
use tempfile::TempDir;

use self::drill::Drill;
use crate::etcd::Etcd;
use crate::fixed_rate::{AFTERMATH, LIGHT, measure, sync_disk};
use crate::load::Measured;
use crate::process::cpu_seconds;
use crate::system::System;
use crate::{Arguments, median, versions, wait_for};

/// Members count as idle if together they use less than this share of a core during an interval.
const IDLE_SHARE: f64 = 0.25;
const IDLE_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Step {
    Backup,
    Check,
    Comparison,
    Join,
    Rebuild,
    Restore,
    NewCluster,
    PointInTime,
    /// A backup under steady writes, whose latency is the result
    BusyBackup,
    /// The same for a restore
    BusyRestore,
}

/// A cluster with the documents.
struct Subject {
    system: System,
    /// `None` for etcd.
    drill: Option<Drill>,
    /// The backup that the steps read. It is from before any other write.
    backup: PathBuf,
}

struct Outcome {
    seconds: f64,
    writes: Option<Measured>,
}

pub async fn compare(arguments: &Arguments) {
    let (dir, documents) = (TempDir::new().unwrap(), arguments.documents);
    let mut subjects = Vec::new();
    for (version, program) in versions(arguments, "microclusterd") {
        let system = System::over_tls(version, &program).await;
        subjects.push(Subject::new(system, Some(Drill::new(program, documents)), &dir, documents).await);
    }
    if let Some(binary) = &arguments.etcd {
        subjects.push(Subject::new(System::Etcd(Etcd::start(binary).await), None, &dir, documents).await);
    }
    print_setting(&subjects, documents);
    let is_wanted = |step: &&Step| arguments.steps.is_empty() || arguments.steps.contains(step);
    for &step in Step::value_variants().iter().filter(is_wanted) {
        let mut outcomes: Vec<Vec<Outcome>> = subjects.iter().map(|_| Vec::new()).collect();
        for round in 0..arguments.rounds as usize {
            for turn in 0..subjects.len() {
                let at = (round + turn) % subjects.len();
                until_idle(&subjects).await;
                outcomes[at].extend(subjects[at].run(step).await);
            }
        }
        for (subject, rounds) in subjects.iter().zip(&outcomes).filter(|(_, rounds)| !rounds.is_empty()) {
            print_row(step, &subject.system, rounds, &outcomes[0]);
        }
    }
}

impl Subject {
    async fn new(mut system: System, drill: Option<Drill>, dir: &TempDir, documents: u32) -> Subject {
        documents::load(&system, documents).await;
        let backup = dir.path().join(system.name());
        match (&mut system, &drill) {
            (System::Microcluster { cluster, .. }, Some(drill)) => drill.back_up(cluster.any(), &backup).await,
            (System::Etcd(etcd), _) => {
                etcd.save(&backup).await;
                // Now the cluster lacks the log of the documents, so a joiner gets a snapshot, as it does from ours.
                *etcd = etcd.restore(&backup).await;
            }
            _ => unreachable!("only versions and etcd are compared"),
        }
        Subject { system, drill, backup }
    }

    /// `None` if the system lacks the step.
    async fn run(&mut self, step: Step) -> Option<Outcome> {
        let (leader, backup) = (self.system.leader().await, &self.backup);
        let scratch = tempfile::tempdir().unwrap();
        let new_backup = scratch.path().join("backup");
        if let (Step::Rebuild, System::Microcluster { cluster, .. }, Some(drill)) =
            (step, &mut self.system, &self.drill)
        {
            return Some(drill.rebuild(&mut cluster.members[(leader + 1) % 3]).await.into());
        }
        let (members, drill) = match (&self.system, &self.drill) {
            (System::Microcluster { cluster, .. }, Some(drill)) => (&cluster.members, drill),
            (System::Etcd(etcd), _) => {
                return match step {
                    Step::Backup => Some(timed(etcd.save(&new_backup)).await),
                    Step::Comparison => Some(timed(etcd.compare()).await),
                    Step::Join => Some(etcd.join().await.into()),
                    Step::NewCluster => Some(timed(etcd.restore(backup)).await),
                    _ => None,
                };
            }
            _ => return None,
        };
        Some(match step {
            Step::Backup => timed(drill.back_up(&members[leader], &new_backup)).await,
            Step::Check => timed(drill.check(&members[leader], backup)).await,
            Step::Comparison => timed(drill.compare(&members[leader])).await,
            Step::Join => drill.join(&members[leader]).await.into(),
            Step::Rebuild => unreachable!("it has run above"),
            Step::Restore => timed(drill.restore(members, leader, backup)).await,
            Step::NewCluster => drill.new_cluster(backup).await.into(),
            Step::PointInTime => drill.recover_from_s3(backup).await.into(),
            Step::BusyBackup => under_load(&self.system, drill.back_up(&members[leader], &new_backup)).await,
            Step::BusyRestore => under_load(&self.system, drill.restore(members, leader, backup)).await,
        })
    }
}

impl From<Duration> for Outcome {
    fn from(elapsed: Duration) -> Outcome {
        Outcome { seconds: elapsed.as_secs_f64(), writes: None }
    }
}

/// The time does not include dropping the result.
async fn timed<T>(work: impl Future<Output = T>) -> Outcome {
    let started = Instant::now();
    let _result = work.await;
    started.elapsed().into()
}

async fn under_load(system: &System, work: impl Future<Output = ()>) -> Outcome {
    let round = measure(system, LIGHT, work, AFTERMATH).await;
    Outcome { seconds: round.seconds, writes: Some(round.measured) }
}

/// Waits for what an earlier step has left to do in the background, such as the integrity check of a new file.
async fn until_idle(subjects: &[Subject]) {
    let cpu = || subjects.iter().flat_map(|subject| subject.system.process_ids()).map(cpu_seconds).sum::<f64>();
    wait_for("idle members", async || {
        sync_disk();
        let before = cpu();
        tokio::time::sleep(IDLE_INTERVAL).await;
        (cpu() - before < IDLE_SHARE * IDLE_INTERVAL.as_secs_f64()).then_some(())
    })
    .await;
}

fn print_setting(subjects: &[Subject], documents: u32) {
    let flags = std::fs::read_to_string("/proc/cpuinfo").unwrap();
    let has_sha = flags.split_whitespace().any(|flag| matches!(flag, "sha_ni" | "sha2"));
    let (cores, sha) = (std::thread::available_parallelism().unwrap(), if has_sha { "yes" } else { "no" });
    println!("cores: {cores}; SHA instructions: {sha}");
    println!("{documents} documents; {} writes in a point-in-time recovery", Drill::writes(documents));
    for Subject { system, backup, .. } in subjects {
        println!("backup of {}: {:.2} MB", system.name(), backup.metadata().unwrap().len() as f64 / 1e6);
    }
    println!("step           system       seconds  this build's share   p99 ms  longest ms  failed");
}

/// `own` has the rounds of this build.
fn print_row(step: Step, system: &System, rounds: &[Outcome], own: &[Outcome]) {
    let (name, seconds) = (step.to_possible_value().unwrap(), median(rounds.iter().map(|round| round.seconds)));
    let share = median(own.iter().zip(rounds).map(|(own, round)| own.seconds / round.seconds));
    print!("{:<14} {:<10} {seconds:>9.2} {share:>19.2}", name.get_name(), system.name());
    let writes: Vec<&Measured> = rounds.iter().filter_map(|round| round.writes.as_ref()).collect();
    if !writes.is_empty() {
        let (p99, longest) = (writes.iter().map(|it| it.p99_ms), writes.iter().map(|it| it.longest_ms));
        let failed: u64 = writes.iter().map(|it| it.failed).sum();
        print!("{:>9.1} {:>11.0} {failed:>7}", median(p99), median(longest));
    }
    println!();
}
