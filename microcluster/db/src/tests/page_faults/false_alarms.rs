//! Whatever SQLite and other programs legitimately do to the files, no page fails its checksum.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rusqlite::Connection;

use crate::harness::disk_faults::Image;
use crate::harness::scratch_dir;
use crate::state::disk::page_checksums::{Attached, PageChecksums, sidecar_of};
use crate::state::verification::scrub;
use crate::state::{Findings, WriterError, state_file};
use crate::support::disk_health::DiskHealth;
use crate::support::fuzz::scaled;
use crate::tests::seeds::seeds;

const WRITES: [&str; 4] = [
    "REPLACE INTO t SELECT (# + column1) % 30, zeroblob(# * 40) || # FROM (VALUES (1), (2), (3), (4))",
    "UPDATE t SET b = zeroblob(# * 20) || # WHERE a % 3 = # % 3",
    "DELETE FROM t WHERE a % 4 = # % 4",
    "SAVEPOINT s; UPDATE t SET b = zeroblob(5000) || #; ROLLBACK TO s; RELEASE s",
];

fn state_in(dir: &Path) -> PathBuf {
    dir.join("state/state-1.db")
}

/// Also returns whether the stored checksums were trusted.
fn start(path: &Path, health: &Arc<DiskHealth>) -> (Attached, Connection, bool) {
    let checksums = PageChecksums::attach(path, &Arc::default()).unwrap();
    let is_trusted = checksums.is_checked();
    checksums.start_storing(health).unwrap();
    let connection = state_file::connect(path).unwrap();
    state_file::set_journal_mode(&connection, "wal").unwrap();
    // Transactions spill their pages, and overwrite their own frames.
    connection.execute_batch("PRAGMA cache_size = 4; PRAGMA synchronous = NORMAL; PRAGMA busy_timeout = 0").unwrap();
    scrub::learn::<WriterError>(&connection, &Default::default()).unwrap();
    checksums.set_checked(true).unwrap();
    (checksums, connection, is_trusted)
}

fn work(path: &Path, own: &Connection, rng: &mut StdRng) {
    let (outside, reader) = (Connection::open(path).unwrap(), state_file::connect(path).unwrap());
    outside.execute_batch("PRAGMA busy_timeout = 0").unwrap();
    reader.execute_batch("PRAGMA cache_size = 1").unwrap();
    for _ in 0..rng.random_range(1..12) {
        own.execute_batch("BEGIN").unwrap();
        for _ in 0..rng.random_range(1..4) {
            own.execute_batch(&WRITES.choose(rng).unwrap().replace('#', &rng.random_range(0..300).to_string()))
                .unwrap();
        }
        own.execute_batch(if rng.random_bool(0.8) { "COMMIT" } else { "ROLLBACK" }).unwrap();
        let checkpoint = format!("PRAGMA wal_checkpoint({})", ["PASSIVE", "TRUNCATE"].choose(rng).unwrap());
        match rng.random_range(0..6) {
            0 | 1 => own.execute_batch(&checkpoint).unwrap(),
            2 => outside.execute_batch(&checkpoint).unwrap(),
            3 => reader.execute_batch(if reader.is_autocommit() { "BEGIN" } else { "COMMIT" }).unwrap(),
            _ => {}
        }
        assert_eq!(Findings::of_file(&reader).unwrap().suspicion(), None);
    }
}

#[test]
fn spills_outside_checkpoints_kills_and_copies_raise_no_alarm() {
    let mut trusted = 0;
    for seed in seeds(scaled(12) as usize) {
        println!("TEST_SEED={seed}");
        let (mut rng, mut dir, health) = (StdRng::seed_from_u64(seed), scratch_dir(), Arc::default());
        fs::create_dir(dir.path().join("state")).unwrap();
        // A restored file keeps its own settings.
        let (size, vacuum) = ([512, 4096, 65_536][seed as usize % 3], seed % 2);
        let schema = format!("PRAGMA page_size = {size}; PRAGMA auto_vacuum = {vacuum}; CREATE TABLE t(a UNIQUE, b)");
        Connection::open(state_in(dir.path())).unwrap().execute_batch(&schema).unwrap();
        for _ in 0..8 {
            let (path, next) = (state_in(dir.path()), scratch_dir());
            let (_checksums, own, is_trusted) = start(&path, &health);
            trusted += u32::from(is_trusted);
            work(&path, &own, &mut rng);
            let running = rng.random_bool(0.7).then_some(own);
            Image::of(dir.path()).write_to(next.path());
            let copy = state_in(next.path());
            match (rng.random_range(0..4), &running) {
                (0, _) => Connection::open(&copy).unwrap().execute_batch("SELECT count(*) FROM t").unwrap(),
                // A copy of a running member gets to the checksums last.
                (1, Some(own)) => {
                    work(&path, own, &mut rng);
                    fs::copy(sidecar_of(&path), sidecar_of(&copy)).unwrap();
                }
                _ => {}
            }
            drop(running);
            assert_eq!(health.failures(), [""; 0]);
            dir = next;
        }
    }
    println!("{trusted} starts have trusted their checksums");
    assert!(trusted > 0);
}
