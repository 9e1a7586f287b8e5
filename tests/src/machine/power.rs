//! A power loss without a special file system: the state goes back to the last sync of its write-ahead log.
//!
//! All other unsynced data survives, which is one of the outcomes that a real disk allows.

use std::fs::{self, File};
use std::os::unix::fs::{FileExt, MetadataExt};

use super::{Machine, UNSYNCED_OFFSET};
use crate::Daemon;

impl Machine {
    /// Records from now on which part of the write-ahead log is not synced.
    pub fn expect_power_loss(&self) {
        // No file has this inode, and 0 turns the recording off.
        self.0.write_all_at(&[(-1i64).to_ne_bytes(), [0; 8]].concat(), UNSYNCED_OFFSET).unwrap();
    }

    /// Takes the unsynced writes from a daemon that the test has killed. Returns whether it had any.
    #[must_use]
    pub fn lose_unsynced_writes(&self, daemon: &Daemon) -> bool {
        assert!(!daemon.is_running(), "{} runs", daemon.name());
        let [inode, synced_bytes] = [0, 8].map(|offset| {
            let mut bytes = [0; 8];
            self.0.read_exact_at(&mut bytes, UNSYNCED_OFFSET + offset).unwrap();
            u64::from_ne_bytes(bytes)
        });
        self.expect_power_loss();
        let mut files = fs::read_dir(daemon.dir().join("database/state")).into_iter().flatten().flatten();
        let log = files.find(|file| {
            file.file_name().to_string_lossy().ends_with(".db-wal")
                && file.metadata().is_ok_and(|it| it.ino() == inode && (1..it.len()).contains(&synced_bytes))
        });
        log.map(|log| File::options().write(true).open(log.path()).unwrap().set_len(synced_bytes).unwrap()).is_some()
    }
}
