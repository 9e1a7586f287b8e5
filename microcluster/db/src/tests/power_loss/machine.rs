//! A machine with a log and a state, whose disks lose their power at the same moment.

use std::path::{Path, PathBuf};

use rand::rngs::StdRng;
use tempfile::TempDir;

use super::vfs;
use crate::log::Disk;

/// Two folders of one machine. The log is in memory. The state is in a real folder, and the disk in memory knows what a
/// power loss leaves of it.
pub(crate) struct Machine {
    pub log: Disk,
    pub state: Disk,
    folder: PathBuf,
    _root: Option<TempDir>,
}

impl Machine {
    pub fn new() -> Self {
        let root = tempfile::tempdir().unwrap();
        let mut machine = Self::in_dir(root.path());
        machine._root = Some(root);
        machine
    }

    /// The machine of the database in `dir`.
    pub fn in_dir(dir: &Path) -> Self {
        let folder = dir.canonicalize().unwrap().join("state");
        std::fs::create_dir(&folder).unwrap();
        let log = Disk::default();
        let state = log.beside();
        vfs::mount(&folder, &state);
        vfs::mount(&folder.with_file_name("log"), &log);
        Self { log, state, folder, _root: None }
    }

    /// While the disk is full, no file of the state can grow.
    pub fn set_full(&self, is_full: bool) {
        self.state.set_full(is_full);
    }

    /// The folder of the state.
    pub fn folder(&self) -> &Path {
        &self.folder
    }

    /// Cuts the power after the given number of further changes and syncs of the log or the state.
    pub fn power_for(&self, operations: u64) {
        self.log.power_for(operations);
    }

    /// From now on nothing reaches the disks: the process is killed, or the power fails.
    pub fn go_dark(&self) {
        self.log.power_for(0);
    }

    pub fn is_dark(&self) -> bool {
        self.log.is_dark()
    }

    /// Ends the process and starts another. No file may be open.
    pub fn restart_process(&self) {
        self.log.restart_process();
        self.state.restart_process();
        self.lay_out();
    }

    /// Loses the power and gets it back. No file may be open.
    pub fn lose_power(&self, rng: &mut StdRng) {
        self.log.lose_power(rng);
        self.state.lose_power(rng);
        self.lay_out();
    }

    /// Gives the real folder the contents of the disk.
    fn lay_out(&self) {
        for entry in std::fs::read_dir(&self.folder).unwrap() {
            std::fs::remove_file(entry.unwrap().path()).unwrap();
        }
        for name in self.state.names() {
            std::fs::write(self.folder.join(&name), self.state.contents(&name)).unwrap();
        }
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        vfs::unmount(&self.folder);
        vfs::unmount(&self.folder.with_file_name("log"));
    }
}
