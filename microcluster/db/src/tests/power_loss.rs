//! A property: after any changes of a member's log and state, and a power loss of both at any moment, the two are whole
//! and fit each other. The state is a prefix of the log, the log reaches back to it, and together they have every
//! acknowledged write. No page fails its checksum.

pub(crate) mod files;
pub(super) mod history;
mod machine;
pub(crate) mod vfs;

use openraft::storage::{RaftLogStorage, RaftLogStorageExt, RaftStateMachine};
use openraft::{RaftLogReader, RaftSnapshotBuilder};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::seeds::seeds;
use crate::entry::{Snapshot, Vote};
use crate::log::{LogOptions, LogStore, open_on_disk};
use crate::state::verification::scrub;
use crate::state::{Standing, StateMachine, state_file};
use history::History;
pub(super) use machine::Machine;

const ROUNDS: u32 = 60;
const LIVES: u32 = 8;

#[tokio::test]
#[ignore = "slow"]
async fn log_and_state_fit_each_other_whenever_the_power_fails() {
    let mut tally = Tally::default();
    let seeds = seeds(crate::support::fuzz::scaled(ROUNDS) as usize);
    for &seed in &seeds {
        Round::new(seed).run(&mut tally).await;
    }
    println!("{} rounds: {tally:?}", seeds.len());
    if seeds.len() > 1 {
        let Tally { cut, state_lost, purges, installs, installs_cut, power_losses, trusted } = tally;
        // Otherwise the rounds have tested nothing.
        assert!([cut, state_lost, purges, installs].into_iter().min() >= Some(40) && installs_cut >= 20, "{tally:?}");
        assert!(trusted > power_losses / 2, "{tally:?}");
    }
}

/// How often the events happened that the test is about.
#[derive(Debug, Default)]
struct Tally {
    /// Lives that ended during a change.
    cut: u32,
    /// Lives whose state lost something at the end.
    state_lost: u32,
    purges: u32,
    installs: u32,
    /// Installations that a power loss interrupted.
    installs_cut: u32,
    power_losses: u32,
    /// Starts that have found complete checksums.
    trusted: u32,
}

/// The lives of one member on one machine.
struct Round {
    seed: u64,
    life: u32,
    rng: StdRng,
    machine: Machine,
    history: History,
    /// How many entries of the log were acknowledged.
    acknowledged: u64,
    /// How many entries the state had applied at the last look.
    applied: u64,
    /// The index of a snapshot that was being installed at the end of a life.
    arriving: Option<u64>,
    /// A member that is ahead, as the source of snapshots: its state, how many entries that has applied, and its
    /// machine, which loses no power.
    leader: Option<(StateMachine, u64, Machine)>,
}

/// The open files of a life.
struct Open {
    log: LogStore,
    state: StateMachine,
    /// What openraft believes to be synced, and the last purged index.
    purgeable: u64,
    purged: u64,
    /// A view that a reader holds.
    pinned: Option<Snapshot>,
}

/// The power has failed.
struct Dark;

impl Round {
    fn new(seed: u64) -> Self {
        let mut rng = StdRng::seed_from_u64(seed);
        let history = History::new(rng.random_bool(0.3));
        let machine = Machine::new();
        Self { seed, life: 0, rng, machine, history, acknowledged: 0, applied: 0, arriving: None, leader: None }
    }

    async fn run(mut self, tally: &mut Tally) {
        for life in 0..LIVES {
            self.life = life;
            if self.rng.random_bool(0.9) && life + 1 < LIVES {
                self.machine.power_for(self.rng.random_range(0..300));
            }
            let options = self.options();
            let mut open = match self.open(options.clone()) {
                Ok(open) => open,
                Err(Dark) => {
                    // The power failed while the files were being opened.
                    self.machine.lose_power(&mut self.rng);
                    self.open(options).unwrap_or_else(|Dark| unreachable!("there is power"))
                }
            };
            let power = self.machine.log.pause_power();
            self.check(&mut open, tally).await;
            self.machine.log.resume_power(power);
            let lived = self.live(&mut open, tally).await;
            if lived.is_ok() && self.rng.random_bool(0.5) {
                self.catch_up(&mut open).await;
            }
            self.end(open, tally).await;
        }
    }

    fn options(&mut self) -> LogOptions {
        let rng = &mut self.rng;
        LogOptions {
            segment_bytes: rng.random_range(500..6000),
            allocate_bytes: rng.random_range(1..2000),
            cache_bytes: rng.random_range(0..6000),
            read_bytes: rng.random_range(1..6000),
        }
    }

    /// Opens both as the daemon does.
    fn open(&self, options: LogOptions) -> Result<Open, Dark> {
        let log = self.unless_dark(open_on_disk(&self.machine.log, options))?;
        let state =
            self.unless_dark(StateMachine::open(self.machine.folder(), Default::default(), log.disk().clone()))?;
        log.follow(state.shared().applied.subscribe());
        Ok(Open { log, state, purgeable: 0, purged: 0, pinned: None })
    }

    /// The result, or `Dark` after a power loss. Any other error fails the test.
    fn unless_dark<T, E: std::fmt::Debug>(&self, done: Result<T, E>) -> Result<T, Dark> {
        done.map_err(|error| {
            assert!(self.machine.is_dark(), "{}: with the power on: {error:?}", self.place());
            Dark
        })
    }

    fn place(&self) -> String {
        format!("TEST_SEED={}, life {}", self.seed, self.life)
    }

    /// Checks that log and state keep what was promised, and fit each other. Ends with the steps of openraft's start.
    async fn check(&mut self, open: &mut Open, tally: &mut Tally) {
        let place = self.place();
        let ends = open.log.get_log_state().await.unwrap();
        let purged = ends.last_purged_log_id.map_or(0, |id| id.index + 1);
        let last = ends.last_log_id.map_or(0, |id| id.index + 1);
        let (applied, _) = open.state.applied_state().await.unwrap();
        let standing = Standing {
            vote: Some(Vote::new(1, 1)),
            purged: ends.last_purged_log_id,
            last: ends.last_log_id,
            applied,
            snapshot: state_file::snapshot_index(self.machine.folder()).unwrap(),
        };
        assert_eq!(standing.check(), Ok(()), "{place}: taken for damage");
        let applied = applied.map_or(0, |id| id.index + 1);
        let what = format!(
            "{place}: of {} acknowledged the log has {purged}..{last}, the state {applied} (before: {})",
            self.acknowledged, self.applied
        );
        let arrived = self.arriving.take().is_some_and(|arriving| arriving == applied);
        assert!(purged <= applied, "{what}: what the state has lost was purged");
        assert!(applied <= last || arrived, "{what}: the state is ahead of the log");
        assert!(last.max(applied) >= self.acknowledged, "{what}: an acknowledged write is lost");
        let entries = open.log.reader().try_get_log_entries(..).await.unwrap();
        assert!(entries == self.history.entries(purged..last), "{what}: other entries");
        tally.trusted += u32::from(applied > 0 && open.state.shared().checksums().unwrap().is_checked());
        self.check_state(open, &what, applied.checked_sub(1)).await;

        tally.state_lost += u32::from(applied < self.applied);
        if last < applied {
            open.log.purge_upto(self.history.log_id(applied - 1)).await.unwrap();
        }
        self.acknowledged = last.max(applied);
        self.applied = applied;
        open.purged = if last < applied { applied } else { purged };
        let snapshot = open.state.get_current_snapshot().await.unwrap();
        open.purgeable = snapshot.and_then(|snapshot| snapshot.meta.last_log_id).map_or(0, |id| id.index + 1);
    }

    async fn check_state(&self, open: &mut Open, what: &str, applied: Option<u64>) {
        let shared = open.state.shared();
        let connection = crate::state::open_read_only(&shared.readers.path()).unwrap();
        let (rows, integrity) = history::read(&connection).unwrap();
        assert_eq!(integrity, "ok", "{what}");
        scrub::check_replica(shared, &Default::default()).expect(what);
        assert!(self.history.explains(applied, &rows), "{what}: the state holds {rows:?}");
    }

    async fn live(&mut self, open: &mut Open, tally: &mut Tally) -> Result<(), Dark> {
        for _ in 0..self.rng.random_range(1..60) {
            match self.rng.random_range(0..20) {
                0..8 => self.append(open).await?,
                8..14 => {
                    let count = self.rng.random_range(1..8);
                    self.apply(open, count).await?;
                }
                14 => open.pinned = self.unless_dark(open.state.get_current_snapshot().await)?,
                15 => open.pinned = None,
                16 | 17 => {
                    let built = open.state.build_snapshot().await;
                    let built = self.unless_dark(built)?;
                    open.purgeable = built.meta.last_log_id.map_or(0, |id| id.index + 1).max(open.purgeable);
                }
                18 => {
                    self.purge(open, tally).await?;
                    // Segments are removed after the response. The next change waits for that, so that a seed always
                    // does the same.
                    self.append(open).await?;
                }
                _ if self.rng.random_bool(0.5) => {
                    if self.rng.random_bool(0.4) {
                        self.machine.power_for(self.rng.random_range(0..80));
                    }
                    self.install(open, tally).await?;
                    self.append(open).await?;
                    // The next start finds a write-ahead log that SQLite has created and not synced.
                    if self.rng.random_bool(0.3) {
                        return Ok(());
                    }
                }
                _ => {}
            }
        }
        Ok(())
    }

    async fn append(&mut self, open: &mut Open) -> Result<(), Dark> {
        let from = self.acknowledged;
        let to = from + self.rng.random_range(1..4);
        self.history.grow(to, &mut self.rng);
        self.unless_dark(open.log.blocking_append(self.history.entries(from..to)).await)?;
        self.acknowledged = to;
        Ok(())
    }

    async fn apply(&mut self, open: &mut Open, count: u64) -> Result<(), Dark> {
        let to = self.acknowledged.min(self.applied.saturating_add(count));
        let entries = self.history.entries(self.applied..to);
        self.unless_dark(open.state.apply_entries(entries).await)?;
        self.applied = to;
        Ok(())
    }

    async fn purge(&mut self, open: &mut Open, tally: &mut Tally) -> Result<(), Dark> {
        if open.purged >= open.purgeable {
            return Ok(());
        }
        let purged = self.rng.random_range(open.purged + 1..=open.purgeable);
        self.unless_dark(open.log.purge_upto(self.history.log_id(purged - 1)).await)?;
        open.purged = purged;
        tally.purges += 1;
        Ok(())
    }

    /// Installs a snapshot of a member that is ahead. openraft purges the log meanwhile.
    async fn install(&mut self, open: &mut Open, tally: &mut Tally) -> Result<(), Dark> {
        // Never entry 0 alone, because a leader appends a second entry before it can send a snapshot.
        let to = self.acknowledged + self.rng.random_range(2..6);
        self.history.grow(to, &mut self.rng);
        let (leader, applied, _) = self.leader.get_or_insert_with(|| {
            let machine = Machine::new();
            (StateMachine::open(machine.folder(), Default::default(), Default::default()).unwrap(), 0, machine)
        });
        // Other members have applied this entry, and later ones.
        let to = to.max(*applied);
        leader.apply_entries(self.history.entries(*applied..to)).await.unwrap();
        *applied = to;
        let snapshot = leader.get_current_snapshot().await.unwrap().unwrap();
        self.arriving = Some(to);
        let (state, log) = (&mut open.state, &mut open.log);
        let installed = async { state.install_snapshot(&snapshot.meta, snapshot.snapshot.clone()).await };
        let purged = async { Ok(log.purge_upto(self.history.log_id(to - 1)).await?) };
        let done = futures_util::future::try_join(installed, purged).await;
        if done.is_err() {
            tally.installs_cut += 1;
        }
        self.unless_dark(done)?;
        tally.installs += 1;
        self.arriving = None;
        (self.acknowledged, self.applied, open.purgeable, open.purged) = (to, to, to, to);
        Ok(())
    }

    /// Applies all acknowledged entries, and checks every write.
    async fn catch_up(&mut self, open: &mut Open) {
        let power = self.machine.log.pause_power();
        let done = self.apply(open, u64::MAX).await;
        assert!(done.is_ok(), "there is power");
        let what = format!("{}: after everything was applied", self.place());
        self.check_state(open, &what, self.applied.checked_sub(1)).await;
        self.machine.log.resume_power(power);
    }

    /// The process stops or is killed, or the power fails.
    async fn end(&mut self, open: Open, tally: &mut Tally) {
        let dark = self.machine.is_dark();
        tally.cut += u32::from(dark);
        if !dark && self.rng.random_bool(0.8) {
            self.machine.go_dark();
        }
        let Open { log, state, pinned, .. } = open;
        assert_eq!(state.shared().corruption.reason(), None, "{}", self.place());
        drop((pinned, state));
        log.close().await;
        drop(log);
        if dark || self.rng.random_bool(0.6) {
            tally.power_losses += 1;
            self.machine.lose_power(&mut self.rng);
        } else {
            self.machine.restart_process();
        }
    }
}
