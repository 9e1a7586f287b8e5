//! Searches what can happen between damage and its repair. No member may return a wrong value, or forget its damage. If
//! only rows are affected, the member must keep working. `DAMAGE_ROUNDS` sets the number of rounds.

use std::assert_matches;
use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rusqlite::Connection;
use tokio::time::{sleep, timeout};

use crate::database::RestoreFile;
use crate::harness::disk_faults::{Fault, Image, Target};
use crate::harness::{Cluster, until};
use crate::state::disk::page_checksums::sidecar_of;
use crate::state::work_unit::faults::BAD_SECTORS;
use crate::state::{SnapshotError, state_file};
use crate::support::internal_handle::AsInternal;
use crate::tests::power_loss::files::NO_NEW_FILES;
use crate::tests::restore::{restore_parameters, taken};
use crate::tests::seeds::seeds;
use crate::tests::virtual_time;
use crate::{Consistency, Database, Error, NodeId, OpenError, keep_application_tables};

const SAMPLE: usize = 16;
const VICTIM: NodeId = 1;
/// Each row has its own page.
const ROWS: i64 = 5;
const SCHEMA: &str = "CREATE TABLE other(a); CREATE TABLE t(id INTEGER PRIMARY KEY, a, padding);
    INSERT INTO t SELECT column1, 'row' || column1 || ':1000', zeroblob(3000) FROM (VALUES (0), (1), (2), (3), (4))";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Event {
    Restart,
    Kill,
    ReaderAfterKill,
    ReaderDuringStop,
    LostChecksums,
    FullDisk,
    ReadErrors,
    Vacuum,
}

const EVENTS: [Event; 8] = {
    use Event::{FullDisk, Kill, LostChecksums, ReadErrors, ReaderAfterKill, ReaderDuringStop, Restart, Vacuum};
    [Restart, Kill, ReaderAfterKill, ReaderDuringStop, LostChecksums, FullDisk, ReadErrors, Vacuum]
};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Outcome {
    /// The block was not needed, or has been written again.
    Harmless,
    RejectedAtStart,
    /// The tables of the cluster itself are affected.
    NotRestored,
    UndoRejected,
    Undone,
}

struct Round {
    cluster: Cluster,
    size: u64,
    rng: StdRng,
    /// The rows with a flipped bit. Empty if the fault may be anywhere.
    flipped: Vec<i64>,
}

#[test]
fn damage_is_neither_forgotten_nor_copied() {
    let rounds = std::env::var("DAMAGE_ROUNDS").map_or(SAMPLE, |count| count.parse().unwrap());
    let mut tally = BTreeMap::<Outcome, usize>::new();
    for seed in seeds(rounds) {
        println!("TEST_SEED={seed}");
        let outcome = virtual_time::run(async move || {
            let mut round = Round::new(seed).await;
            let outcome = round.run().await;
            // Running members keep their files open, so a long search would run out of descriptors.
            let running = round.cluster.running();
            for id in (1..=round.size).filter(|id| running.get(*id).is_some()) {
                round.cluster.kill(id).await;
            }
            outcome
        });
        *tally.entry(outcome).or_default() += 1;
    }
    println!("{tally:?}");
}

/// A corrupt log position keeps the check from finding a second corrupt page.
#[test]
fn a_member_that_cannot_list_its_corrupt_pages_needs_its_checksums() {
    virtual_time::run(async || {
        let mut round = Round::new(1).await;
        state_file::connect(&round.state()).unwrap().execute_batch("PRAGMA wal_checkpoint").unwrap();
        [4096, round.offset_of(0)].into_iter().for_each(|offset| round.write_at(offset, b"9"));
        round.db().internal().replica_check().run().await.unwrap_err();
        assert_matches!(round.undergo(Event::LostChecksums).await, Err(OpenError::Damaged { .. }));
    });
}

#[test]
fn a_verdict_ends_when_its_check_passes() {
    virtual_time::run(async || {
        let mut round = Round::new(1).await;
        let digit = round.offset_of(0);
        round.write_at(digit, b"9");
        round.db().internal().replica_check().run().await.unwrap_err();
        round.undergo(Event::ReaderAfterKill).await.unwrap();
        assert!(round.is_damaged());
        round.write_at(digit, b"1");
        until("the verdict ends", async || !round.is_damaged()).await;
        round.undergo(Event::Kill).await.unwrap();
        assert!(!round.is_damaged());
    });
}

#[test]
fn checksums_survive_a_reader_during_a_stop_and_a_kill_with_an_empty_log() {
    for event in [Event::ReaderDuringStop, Event::Kill] {
        virtual_time::run(async move || {
            let mut round = Round::new(1).await;
            round.write_at(round.offset_of(0), b"9");
            if event == Event::Kill {
                state_file::connect(&round.state()).unwrap().execute_batch("PRAGMA wal_checkpoint(TRUNCATE)").unwrap();
                assert_eq!(state_file::wal_bytes(&round.state()), 0);
            }
            assert!(!round.is_damaged());
            round.undergo(event).await.unwrap();
            assert_matches!(read(&round.db(), 0).await, Err(Error::Damaged { .. }), "{event:?}");
        });
    }
}

#[test]
fn an_unreadable_page_is_damage_only_while_that_lasts() {
    virtual_time::run(async || {
        let round = Round::new(1).await;
        let (db, page) = (round.db(), round.offset_of(0) as i64 / 4096 * 4096);
        BAD_SECTORS.lock().insert(round.state(), page);
        assert!(read(&db, 0).await.is_err() && !round.is_damaged());
        until("the fault has lasted", async || round.is_damaged()).await;
        assert!(db.internal().confirm_corruption().await && db.internal().corruption().verdict().is_none());
        BAD_SECTORS.lock().remove(&round.state());
        assert!(!db.internal().confirm_corruption().await);
        until("the fault has ended", async || !round.is_damaged()).await;
    });
}

#[test]
fn a_failed_restore_leaves_the_kept_tables_whose_checksums_stay_in_force() {
    virtual_time::run(async || {
        let round = Round::new(1).await;
        let (db, digit) = (round.db(), round.offset_of(0));
        assert!(round.restore(taken(&db).await).await.unwrap().unwrap());
        db.internal().hold_state().unwrap();
        db.internal().forget_unreplaced().unwrap();
        assert!(db.internal().copy_replaced(&db.internal().restore_file().path()).unwrap());
        let replaced = fs::File::options().write(true).open(round.state().with_file_name("replaced.db")).unwrap();
        replaced.write_all_at(b"9", digit).unwrap();
        let copied = db.internal().copy_replaced(&db.internal().restore_file().path());
        assert!(matches!(copied, Err(SnapshotError::Damaged { .. })) && !round.is_damaged(), "{copied:?}");
    });
}

async fn read(db: &Database, row: i64) -> Result<(), Error> {
    let value = db.query_row(Consistency::Local, "SELECT a FROM t WHERE id = ?1", [row], |row| row.get(0)).await?;
    assert_eq!(value, Some(format!("row{row}:1000")));
    Ok(())
}

impl Round {
    async fn new(seed: u64) -> Round {
        let size = if seed.is_multiple_of(4) { 3 } else { 1 };
        let mut cluster = Cluster::with_schema(size, SCHEMA).await;
        // Moves the rows into the database file.
        cluster.restart(VICTIM).await;
        let round = Round { cluster, size, rng: StdRng::seed_from_u64(seed), flipped: Vec::new() };
        until("the member writes", async || round.write().await).await;
        round
    }

    async fn run(&mut self) -> Outcome {
        let (backup, earlier) = (taken(&self.db()).await, Image::of(self.cluster.dir(VICTIM)));
        assert!(self.write().await);
        if self.rng.random_bool(0.5) {
            state_file::connect(&self.state()).unwrap().execute_batch("PRAGMA wal_checkpoint").unwrap();
        }
        self.inject(&earlier);
        // Otherwise the restore meets damage that nobody has noticed.
        if self.rng.random_bool(0.85) {
            match self.flipped.first() {
                Some(row) => drop(read(&self.db(), *row).await.unwrap_err()),
                None => drop(self.db().internal().replica_check().run().await),
            }
            sleep(Duration::from_millis(100)).await;
            for _ in 0..self.rng.random_range(1..5) {
                if !self.is_damaged() && self.flipped.is_empty() {
                    self.check().await;
                    return Outcome::Harmless;
                }
                let event = *EVENTS.choose(&mut self.rng).unwrap();
                println!("{event:?}");
                match self.undergo(event).await {
                    Err(OpenError::Damaged { .. }) if self.flipped.is_empty() => return Outcome::RejectedAtStart,
                    started => started.unwrap(),
                }
                self.check().await;
            }
        }
        self.restore_and_undo(backup).await
    }

    fn inject(&mut self, earlier: &Image) {
        if self.rng.random_bool(0.5) {
            let first = self.rng.random_range(0..ROWS);
            self.flipped = (first..first + self.rng.random_range(1..3)).map(|row| row % ROWS).collect();
            return self.flipped.iter().for_each(|row| self.write_at(self.offset_of(*row), b"9"));
        }
        let mut places = std::iter::repeat_with(|| {
            let target = *[Target::Database, Target::Wal].choose(&mut self.rng)?;
            Fault::ALL.choose(&mut self.rng)?.inject(target, self.cluster.dir(VICTIM), earlier, &mut self.rng)
        });
        println!("{:?}", places.find(Option::is_some));
    }

    async fn undergo(&mut self, event: Event) -> Result<(), OpenError> {
        let (dir, state) = (self.cluster.dir(VICTIM).to_owned(), self.state());
        let outside_reader = || Connection::open(&state).inspect(|it| drop(it.execute_batch("PRAGMA integrity_check")));
        match event {
            Event::Vacuum => {
                self.db().internal().shrink().await.unwrap_err();
                return Ok(());
            }
            Event::ReadErrors => {
                let page = self.rng.random_range(0..state_file::bytes(&state) / 4096);
                BAD_SECTORS.lock().insert(state.clone(), page as i64 * 4096);
                self.db().internal().corruption().request_check();
                sleep(Duration::from_millis(self.rng.random_range(10..4000))).await;
                BAD_SECTORS.lock().remove(&state);
                return Ok(());
            }
            Event::FullDisk => {
                let limits = [dir.join("free-bytes"), state.with_file_name(NO_NEW_FILES)];
                limits.iter().for_each(|file| fs::write(file, "0").unwrap());
                self.cluster.kill(VICTIM).await;
                let started = self.cluster.try_start(VICTIM).await;
                sleep(Duration::from_millis(100)).await;
                limits.iter().for_each(|file| fs::remove_file(file).unwrap());
                return started;
            }
            Event::Restart | Event::ReaderDuringStop => {
                let _reader = (event == Event::ReaderDuringStop).then(outside_reader);
                self.cluster.kill(VICTIM).await;
            }
            Event::Kill | Event::ReaderAfterKill | Event::LostChecksums => {
                let image = Image::of(&dir);
                self.cluster.kill(VICTIM).await;
                // The state file keeps its inode.
                let files = ["state", "log"].into_iter().flat_map(|part| fs::read_dir(dir.join(part)).unwrap());
                for file in files.map(Result::unwrap).filter(|file| state.file_name() != Some(&file.file_name())) {
                    fs::remove_file(file.path()).unwrap();
                }
                image.write_to(&dir);
                drop((event == Event::ReaderAfterKill).then(outside_reader));
                drop((event == Event::LostChecksums).then(|| fs::remove_file(sidecar_of(&state))));
            }
        }
        self.cluster.try_start(VICTIM).await
    }

    async fn check(&self) {
        let is_in_rows = !self.flipped.is_empty();
        assert!(self.is_damaged() || !is_in_rows, "the damage is forgotten");
        for row in 0..ROWS {
            let read = read(&self.db(), row).await;
            assert!(read.is_ok() || !is_in_rows || self.flipped.contains(&row), "the intact row {row}: {read:?}");
        }
        until("the member writes", async || self.write().await || !is_in_rows).await;
    }

    async fn restore_and_undo(&self, backup: RestoreFile) -> Outcome {
        let Some(is_kept) = self.restore(backup).await else {
            assert!(self.flipped.is_empty(), "the member accepts no restore");
            self.check().await;
            return Outcome::NotRestored;
        };
        let (db, file) = (self.db(), self.db().internal().restore_file());
        let outcome = match (is_kept, db.internal().copy_replaced(&file.path())) {
            (Err(SnapshotError::Damaged { .. }), Err(SnapshotError::Damaged { .. })) => Outcome::UndoRejected,
            (Ok(true), Ok(true)) => {
                keep_application_tables(&file.path(), &[], &[]).unwrap();
                assert!(self.restore(file).await.unwrap().unwrap());
                Outcome::Undone
            }
            other => panic!("{other:?}"),
        };
        self.cluster.assert_verified().await;
        for (id, row) in (1..=self.size).flat_map(|id| (0..ROWS).map(move |row| (id, row))) {
            read(&self.cluster.db(id), row).await.unwrap();
        }
        outcome
    }

    /// Whether the replaced state is kept. `None` if the victim does not apply the restore.
    async fn restore(&self, file: RestoreFile) -> Option<Result<bool, SnapshotError>> {
        let (db, held) = (self.db(), self.db().internal().hold_state().unwrap());
        let restore = db.internal().restore(file, restore_parameters(Vec::new()), |_| ());
        let restored = timeout(Duration::from_secs(5), restore).await.ok()?.ok()?;
        Some(db.internal().keep_replaced(held, restored.index))
    }

    async fn write(&self) -> bool {
        let db = self.db();
        let write =
            async { db.execute("INSERT INTO other VALUES (1)", ()).await.is_ok() && db.linearize().await.is_ok() };
        timeout(Duration::from_secs(2), write).await == Ok(true)
    }

    /// Where the state file has the first digit of a row's value.
    fn offset_of(&self, row: i64) -> u64 {
        let text = format!("row{row}:");
        let start = fs::read(self.state()).unwrap().windows(text.len()).rposition(|bytes| bytes == text.as_bytes());
        (start.unwrap() + text.len()) as u64
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) {
        fs::File::options().write(true).open(self.state()).unwrap().write_all_at(bytes, offset).unwrap();
    }

    fn is_damaged(&self) -> bool {
        self.db().internal().corruption().is_known()
    }

    fn db(&self) -> Database {
        self.cluster.db(VICTIM)
    }

    fn state(&self) -> PathBuf {
        state_file::current(&self.cluster.dir(VICTIM).join("state")).unwrap().canonicalize().unwrap()
    }
}
