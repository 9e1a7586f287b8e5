//! Retains the state file that the last restore replaced. No copy is needed: the file gets a second name before the
//! restore removes the first.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use rusqlite::Connection;
use rusqlite::backup::Backup;

use super::Database;
use crate::state::{SnapshotError, check_space, read_position, state_file};
use crate::support::errors::ignore_missing;
use crate::support::internal_handle::Internal;

const NAME: &str = "replaced.db";
/// Exists once it is certain that a restore has replaced this state.
const MARK: &str = "replaced.done";
/// The extension of its write-ahead log.
const LOG: &str = "db-wal";

impl Database {
    /// Whether a file is the present state by another name: then the restore has failed on all members.
    fn is_present(&self, held: &Path) -> io::Result<bool> {
        let state = state_file::existing(&self.state_dir())?.ok_or(io::ErrorKind::NotFound)?;
        Ok(fs::metadata(state)?.ino() == fs::metadata(held)?.ino())
    }
}

/// Keeps the state that a restore has replaced.
impl Internal<Database> {
    /// Gives the present state a second name. Until a restore removes its first name, both are the same file.
    pub fn hold_state(&self) -> io::Result<()> {
        let dir = self.state_dir();
        self.forget_replaced()?;
        let held = dir.join(NAME);
        let state = state_file::existing(&dir)?.ok_or(io::ErrorKind::NotFound)?;
        fs::hard_link(&state, &held)?;
        // The newest transactions are in SQLite's write-ahead log.
        ignore_missing(fs::hard_link(state.with_extension(LOG), held.with_extension(LOG)))
    }

    /// Whether the held state is the one that the log entry `restored` has replaced. Otherwise it is given up.
    pub fn has_replaced(&self, restored: u64) -> Result<bool, SnapshotError> {
        let held = self.state_dir().join(NAME);
        if self.is_present(&held)? {
            self.forget_replaced()?;
            return Ok(false);
        }
        let position = read_position(&Connection::open(&held)?)?;
        let is_last = position.last_applied.is_some_and(|last| last.index + 1 == restored);
        match is_last {
            true => fs::write(self.state_dir().join(MARK), "")?,
            false => drop(self.forget_replaced()?),
        }
        Ok(is_last)
    }

    /// Removes the files of an unfinished restore, which would otherwise use disk space permanently.
    pub fn forget_unreplaced(&self) -> io::Result<()> {
        if self.state_dir().join(MARK).exists() { Ok(()) } else { self.forget_replaced().map(drop) }
    }

    /// Copies the replaced state to a new file; returns whether there is one.
    pub fn copy_replaced(&self, to: &Path) -> Result<bool, SnapshotError> {
        let dir = self.state_dir();
        let held = dir.join(NAME);
        if !held.exists() || !dir.join(MARK).exists() {
            return Ok(false);
        }
        check_space(&dir, fs::metadata(&held)?.len())?;
        let (source, mut target) = (Connection::open(&held)?, Connection::open(to)?);
        // All pages at once.
        Backup::new(&source, &mut target)?.step(-1)?;
        state_file::set_journal_mode(&target, "delete")?;
        Ok(true)
    }

    /// Removes the replaced state; returns whether there was one.
    pub fn forget_replaced(&self) -> io::Result<bool> {
        let dir = self.state_dir();
        let is_held = dir.join(MARK).exists();
        if is_held {
            fs::remove_file(dir.join(MARK))?;
        }
        state_file::remove(&dir.join(NAME))?;
        Ok(is_held)
    }
}
