//! The clocks and the disk of one daemon, which a preloaded library lets a test change.

mod disk;
mod power;

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::sync::OnceLock;

use crate::{Daemon, preload};

pub use disk::{Fault, Plan};

const SOURCE: &str =
    concat!(include_str!("machine/settings.c"), include_str!("machine/clocks.c"), include_str!("machine/disk.c"));
/// Where the shared file has the inode of the write-ahead log and its first unsynced byte, after the last [`Setting`].
const UNSYNCED_OFFSET: u64 = 8 * (Setting::BadSector as u64 + 1);
/// Where the [`Plan`] starts.
const PLAN_OFFSET: u64 = UNSYNCED_OFFSET + 16;

/// The first fields of the file that the test shares with the library, in their order.
#[derive(Clone, Copy, Debug)]
pub enum Setting {
    /// By how many seconds the time of day is ahead.
    ClockAhead,
    /// The speed of the time of day and of the monotonic clock in percent, from the next start on.
    ClockSpeed,
    /// With 1, each write to a file fails.
    DiskFull,
    /// With 1, no sync returns.
    DiskHung,
    /// Unless it is 0, the size at which the disk has no more space for a write-ahead log.
    WalBytesMax,
    /// The file that has the [`Setting::BadSector`].
    BadInode,
    /// Unless it is 0, the offset at which reads of that file fail.
    BadSector,
}

/// Controls a daemon's machine. The settings stay in effect when this is dropped.
#[derive(Debug)]
pub struct Machine(File);

impl Machine {
    /// Puts a stopped daemon on a new machine without faults.
    pub fn under(daemon: &mut Daemon) -> Machine {
        static COMPILED: OnceLock<Vec<u8>> = OnceLock::new();
        let dir = tempfile::tempdir_in(&daemon.root).unwrap().keep();
        let (library, path) = (dir.join("machine.so"), dir.join("settings"));
        let compile = || std::fs::read(preload::library(&dir, "machine", SOURCE)).unwrap();
        std::fs::write(&library, COMPILED.get_or_init(compile)).unwrap();
        daemon.environment("LD_PRELOAD", library.to_str().unwrap());
        daemon.environment("TEST_MACHINE", path.to_str().unwrap());
        daemon.environment("TEST_DISK_DIR", daemon.dir().to_str().unwrap());
        let machine = Machine(File::create_new(path).unwrap());
        machine.0.set_len(4096).unwrap();
        machine.set(Setting::ClockSpeed, 100);
        machine
    }

    /// Changes a setting, also while the daemon runs.
    pub fn set(&self, setting: Setting, value: i64) {
        self.0.write_all_at(&value.to_ne_bytes(), 8 * setting as u64).unwrap();
    }
}
