//! Searches silent faults of the disk in one member's database, write-ahead log, checksums and Raft log, while it runs
//! and while it is stopped. Every read and every snapshot must be right or fail, and every failure must be reported as
//! damage. `PAGE_FAULTS` sets the number of faults. The cluster tests search the repairs, on real daemons.

mod aftermath;
mod false_alarms;
mod members;

use std::collections::BTreeMap;
use std::path::Path;

use openraft::RaftLogReader;
use openraft::storage::RaftLogStorageExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rusqlite::Connection;

use super::power_loss::history::{self, History};
use super::seeds::seeds;
use crate::entry::SnapshotSource;
use crate::harness::disk_faults::{Fault, Image, Target};
use crate::harness::scratch_dir;
use crate::log::{LogError, LogOptions, LogStore};
use crate::state::verification::scrub;
use crate::state::{OwnState, StateMachine, WriterError, means_corruption, open_read_only};
use crate::support::progress::Meter;

const FAULTS_PER_SEED: usize = 50;
const SAMPLE: usize = 150;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Moment {
    Running,
    Killed,
    Stopped,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Outcome {
    /// The block was not needed, or the log has replayed it.
    Harmless,
    Detected,
    RejectedAtStart,
    /// A fault in the end of the Raft log looks like a power loss during the write.
    ShorterLog,
}

/// A member's past, from which each case starts.
struct Scenario {
    history: History,
    earlier: Image,
    killed: Image,
    stopped: Image,
    rng: StdRng,
    case: String,
}

#[tokio::test]
async fn no_fault_of_the_disk_becomes_a_result() {
    let faults = std::env::var("PAGE_FAULTS").map_or(SAMPLE, |count| count.parse().unwrap());
    let mut tally = BTreeMap::<(Target, Moment, Outcome), usize>::new();
    for seed in seeds(faults.div_ceil(FAULTS_PER_SEED)) {
        let (mut scenario, mut injected) = (Scenario::new(seed).await, 0);
        while injected < FAULTS_PER_SEED {
            let rng = &mut scenario.rng;
            let (fault, target) = (*Fault::ALL.choose(rng).unwrap(), *Target::ALL.choose(rng).unwrap());
            let moment = *[Moment::Running, Moment::Killed, Moment::Stopped].choose(rng).unwrap();
            scenario.case = format!("TEST_SEED={seed}, case {injected}: {moment:?}, {fault:?} in ");
            let outcome = match target {
                Target::Log => scenario.in_log(fault, moment).await,
                _ => scenario.in_state(fault, target, moment).await,
            };
            let Some(outcome) = outcome else { continue };
            assert!(target != Target::Checksums || outcome == Outcome::Harmless, "{}: a false alarm", scenario.case);
            *tally.entry((target, moment, outcome)).or_default() += 1;
            injected += 1;
        }
    }
    println!("{tally:?}");
    assert!(tally.keys().any(|key| matches!(key, (Target::Database, _, Outcome::Detected))), "{tally:?}");
}

fn open_state(dir: &Path) -> Result<StateMachine, WriterError> {
    StateMachine::open(&dir.join("state"), Default::default(), Default::default())
}

fn open_log(dir: &Path) -> Result<LogStore, LogError> {
    let options = LogOptions { segment_bytes: 20_000, allocate_bytes: 4_096, cache_bytes: 0, ..LogOptions::default() };
    LogStore::open(&dir.join("log"), options)
}

fn applied(state: &StateMachine) -> u64 {
    *state.shared().applied.borrow()
}

impl Scenario {
    async fn new(seed: u64) -> Scenario {
        let (dir, mut rng, mut history) = (scratch_dir(), StdRng::seed_from_u64(seed), History::new(false));
        std::fs::create_dir(dir.path().join("state")).unwrap();
        let (mut log, state) = (open_log(dir.path()).unwrap(), open_state(dir.path()).unwrap());
        let (stored, mut earlier) = (rng.random_range(20..40), None);
        let earlier_index = stored - rng.random_range(2..8);
        history.grow(stored + 4, &mut rng);
        for index in 0..stored {
            log.blocking_append(history.entries(index..index + 1)).await.unwrap();
            state.apply_entries(history.entries(index..index + 1)).await.unwrap();
            // A checkpoint, after which the next entry resets the write-ahead log.
            if index == 10 || rng.random_bool(0.25) {
                state.writer().sync().await.unwrap();
            }
            if index == earlier_index {
                earlier = Some(Image::of(dir.path()));
            }
        }
        log.blocking_append(history.entries(stored..history.len())).await.unwrap();
        let killed = Image::of(dir.path());
        tokio::join!(log.close(), state.writer().close());
        let (earlier, stopped) = (earlier.unwrap(), Image::of(dir.path()));
        Scenario { history, earlier, killed, stopped, rng, case: String::new() }
    }

    fn lay_out(&self, moment: Moment) -> tempfile::TempDir {
        let (dir, image) = (scratch_dir(), if moment == Moment::Stopped { &self.stopped } else { &self.killed });
        image.write_to(dir.path());
        dir
    }

    async fn in_log(&mut self, fault: Fault, moment: Moment) -> Option<Outcome> {
        let (dir, expected) = (self.lay_out(moment), self.history.entries(0..self.history.len()));
        let running = (moment == Moment::Running).then(|| open_log(dir.path()));
        self.case += &fault.inject(Target::Log, dir.path(), &self.earlier, &mut self.rng)?;
        let log = match running.unwrap_or_else(|| open_log(dir.path())) {
            Ok(log) => log,
            Err(LogError::Corrupt { .. }) => return Some(Outcome::RejectedAtStart),
            Err(error) => panic!("{}: {error}", self.case),
        };
        let read = log.reader().try_get_log_entries(..).await;
        log.close().await;
        let Ok(entries) = read else { return Some(Outcome::Detected) };
        assert!(expected.starts_with(&entries), "{}: other entries", self.case);
        Some(if entries.len() < expected.len() { Outcome::ShorterLog } else { Outcome::Harmless })
    }

    async fn in_state(&mut self, fault: Fault, target: Target, moment: Moment) -> Option<Outcome> {
        let dir = self.lay_out(moment);
        if moment != Moment::Running {
            self.case += &fault.inject(target, dir.path(), &self.earlier, &mut self.rng)?;
            return Some(self.start_and_serve(dir.path()).await);
        }
        let (state, earlier) = (open_state(dir.path()).unwrap(), Image::of(dir.path()));
        for _ in 0..2 {
            let next = applied(&state) + 1;
            state.apply_entries(self.history.entries(next..next + 1)).await.unwrap();
            if self.rng.random_bool(0.5) {
                state.writer().sync().await.unwrap();
            }
        }
        self.case += &fault.inject(target, dir.path(), &earlier, &mut self.rng)?;
        let (outcome, restarted) = (self.serve(&state).await, scratch_dir());
        // Neither a shutdown nor a kill may turn the damage into accepted data.
        if self.rng.random_bool(0.5) {
            state.writer().close().await;
        }
        Image::of(dir.path()).write_to(restarted.path());
        Some(outcome.max(self.start_and_serve(restarted.path()).await))
    }

    async fn start_and_serve(&self, dir: &Path) -> Outcome {
        match open_state(dir) {
            Ok(state) => {
                // As a member does in the background. The verdict ends if the start has dropped a corrupt frame.
                if state.shared().corruption.is_known() {
                    drop(scrub::check_replica(state.shared(), &Meter::default()));
                }
                self.serve(&state).await
            }
            Err(error) if means_corruption(&error) => Outcome::RejectedAtStart,
            Err(error) => panic!("{}: {error:?}", self.case),
        }
    }

    /// Reads, applies the rest of the log, checkpoints and copies the state.
    async fn serve(&self, state: &StateMachine) -> Outcome {
        let (shared, meter) = (state.shared(), Meter::default());
        let is_readable = |file: &Connection| {
            let Ok(rows) = history::rows(file) else { return false };
            assert!(self.history.explains(Some(applied(state)), &rows), "{}: wrong rows", self.case);
            true
        };
        let reader = open_read_only(&shared.readers.path());
        let mut has_worked = reader.as_ref().is_ok_and(is_readable);
        has_worked &= state.apply_entries(self.history.entries(applied(state) + 1..self.history.len())).await.is_ok();
        state.writer().sync().await.unwrap();
        has_worked &= reader.as_ref().is_ok_and(is_readable);
        match OwnState::new(shared.clone()).copy_to(state.dir(), &meter) {
            Ok((_, copy)) => {
                let (rows, integrity) = history::read(&Connection::open(copy.path()).unwrap()).expect(&self.case);
                let is_right = integrity == "ok" && self.history.explains(Some(self.history.len() - 1), &rows);
                assert!(is_right && has_worked, "{}: a wrong snapshot: {integrity}", self.case);
                Outcome::Harmless
            }
            Err(error) => {
                let is_reported = shared.corruption.is_known()
                    || scrub::check_replica(shared, &meter).is_err() && shared.corruption.is_known();
                assert!(is_reported, "{}: {error:?} is not reported", self.case);
                Outcome::Detected
            }
        }
    }
}
