//! The clocks and the disk of one member, as the library `machine.c` shows them to its daemon.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use cluster_tests::Daemon;
use cluster_tests::preload;

/// The fields of the file that the library reads, in their order.
#[derive(Clone, Copy)]
pub enum Setting {
    /// By how many seconds the time of day is ahead.
    ClockAhead,
    /// The speed of the time of day and of the monotonic clock in percent, from the next start on.
    ClockSpeed,
    /// With 1, each write to a file fails.
    DiskFull,
}

pub struct Machine(File);

impl Machine {
    /// Compiles the library into `dir`.
    pub fn library(dir: &Path) -> PathBuf {
        preload::library(dir, "machine", include_str!("machine.c"))
    }

    /// Puts a daemon on a machine without faults.
    pub fn new(library: &Path, daemon: &mut Daemon) -> Machine {
        let path = library.with_file_name(daemon.name().as_str());
        daemon.environment("LD_PRELOAD", library.to_str().unwrap());
        daemon.environment("TEST_MACHINE", path.to_str().unwrap());
        let machine = Machine(File::create(path).unwrap());
        machine.set(Setting::ClockSpeed, 100);
        machine.set(Setting::DiskFull, 0);
        machine
    }

    pub fn set(&self, setting: Setting, value: i64) {
        self.0.write_all_at(&value.to_ne_bytes(), 8 * setting as u64).unwrap();
    }
}

/// Without this test, faults that do not reach the daemon would look like faults that it survives.
#[tokio::test]
async fn a_daemon_has_the_clock_and_the_disk_of_its_machine() {
    let dir = tempfile::tempdir().unwrap();
    let mut daemon = Daemon::new("c1");
    let machine = Machine::new(&Machine::library(dir.path()), &mut daemon);
    machine.set(Setting::ClockSpeed, 200);
    daemon.start_again().await;
    daemon.bootstrap().await;
    let clock = async || daemon.sql("SELECT unixepoch('subsec')").await[0][0].as_f64().unwrap();
    let before = clock().await;
    tokio::time::sleep(std::time::Duration::from_millis(500)).await;
    assert!(clock().await - before > 0.99, "the clock has twice the speed");
    machine.set(Setting::ClockAhead, 86_400);
    assert!(clock().await - before > 86_400.0, "the clock has jumped");

    machine.set(Setting::DiskFull, 1);
    daemon.try_sql("CREATE TABLE t (a)").await.unwrap_err();
    let has_logged = async || daemon.log().contains("No space left").then_some(()).ok_or("it has not");
    cluster_tests::eventually("the daemon logs the error of its disk", has_logged).await;
}
