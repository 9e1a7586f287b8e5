//! Retains the state file that the last restore replaced. No copy is needed: the file gets a second name before the
//! restore removes the first. Its checksums are kept with it, so an undo never copies a corrupt page.
//!
//! While a restore can still be rolled back, the files of the one before it are only set aside.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;

use rusqlite::Connection;
use rusqlite::backup::{Backup, StepResult};

use super::Database;
use crate::state::disk::page_checksums::PageChecksums;
use crate::state::work_unit::vfs::{self, MainFile};
use crate::state::{Corruption, SnapshotError, check_space, open_read_only, read_position, state_file};
use crate::support::bulk_io::BulkWriter;
use crate::support::errors::ignore_missing;
use crate::support::files::File;
use crate::support::internal_handle::Internal;
use crate::support::state_files;

/// The state during a restore, which may still fail and must then leave the earlier [`state_files::REPLACED`] alone.
const HELD: &str = state_files::REPLACING;
/// Exists once it is certain that a restore has replaced that state. It has the checksums; 0.1.14 left it empty.
const MARK: &str = state_files::REPLACED_DONE;
/// In place of [`MARK`], the verdict of a corrupt state. That file is kept only for an operator to examine.
const VERDICT: &str = state_files::REPLACED_DAMAGE;
/// The files of a replaced state besides the database. The last two say that it is complete.
const COMPANIONS: [&str; 3] = [state_files::REPLACED_CREDENTIALS, MARK, VERDICT];
/// The extension of a write-ahead log.
const LOG: &str = "db-wal";
/// The number of pages in one step of a copy.
const PAGES_PER_STEP: i32 = 64;

/// A state that a restore is about to replace.
pub struct HeldState {
    checksums: Arc<PageChecksums>,
    verdict: Option<String>,
}

impl Database {
    /// Whether a file is the present state by another name: then the restore has failed on all members.
    fn is_present(&self, held: &Path) -> io::Result<bool> {
        let state = state_file::existing(&self.state_dir())?.ok_or(io::ErrorKind::NotFound)?;
        Ok(fs::metadata(state)?.ino() == fs::metadata(held)?.ino())
    }

    /// Reads the replaced state with its checksums.
    fn read_replaced<T>(
        &self,
        read: impl FnOnce(&Connection, &PageChecksums) -> Result<T, SnapshotError>,
    ) -> Result<T, SnapshotError> {
        let (dir, corruption) = (self.state_dir(), Arc::<Corruption>::default());
        let corrupt = |reason| SnapshotError::Damaged { reason };
        if dir.join(VERDICT).try_exists()? {
            return Err(corrupt(fs::read_to_string(dir.join(VERDICT))?));
        }
        let checksums =
            match PageChecksums::attach_final(&dir.join(state_files::REPLACED), &dir.join(MARK), &corruption) {
                Err(error) if error.kind() == io::ErrorKind::InvalidData => return Err(corrupt(error.to_string())),
                attached => attached?,
            };
        let result = open_read_only(&dir.join(state_files::REPLACED))
            .map_err(Into::into)
            .and_then(|file| read(&file, &checksums));
        corruption.verdict().map_or(result, |reason| Err(corrupt(reason)))
    }

    /// Removes the replaced state whose files have this prefix.
    fn remove_replaced(&self, prefix: &str) -> io::Result<()> {
        let path = |name: &str| self.state_dir().join(format!("{prefix}{name}"));
        [MARK, VERDICT].iter().try_for_each(|name| ignore_missing(fs::remove_file(path(name))))?;
        state_file::remove(&path(state_files::REPLACED))
    }

    /// Removes the state that was set aside.
    fn forget_earlier(&self) -> io::Result<()> {
        let prefix = state_files::EARLIER_PREFIX;
        self.remove_replaced(prefix)?;
        ignore_missing(fs::remove_file(self.state_dir().join(format!("{prefix}{}", state_files::REPLACED_CREDENTIALS))))
    }

    /// Gives the files of a replaced state another prefix, in place of those that have it.
    fn rename_replaced(&self, from: &str, to: &str) -> io::Result<()> {
        self.remove_replaced(to)?;
        let path = |prefix: &str, name: &str| self.state_dir().join(format!("{prefix}{name}"));
        let database = ["", "-wal", "-shm"].map(|suffix| format!("{}{suffix}", state_files::REPLACED));
        let mut names = database.iter().map(String::as_str).chain(COMPANIONS);
        names.try_for_each(|name| ignore_missing(fs::rename(path(from, name), path(to, name))))
    }
}

/// Keeps the state that a restore has replaced.
impl Internal<Database> {
    /// Whether this member keeps a replaced state.
    pub fn keeps_replaced(&self) -> bool {
        [MARK, VERDICT].iter().any(|name| self.state_dir().join(name).exists())
    }

    /// Gives the present state a second name. Until a restore removes its first name, both are the same file.
    pub fn hold_state(&self) -> io::Result<HeldState> {
        let (state, held) = (self.inner.shared.readers.path(), self.state_dir().join(HELD));
        let checksums = PageChecksums::of(&state.canonicalize()?).ok_or(io::ErrorKind::NotFound)?;
        state_file::remove(&held)?;
        fs::hard_link(&state, &held)?;
        // The newest transactions are in SQLite's write-ahead log.
        ignore_missing(fs::hard_link(state.with_extension(LOG), held.with_extension(LOG)))?;
        Ok(HeldState { checksums, verdict: self.corruption().verdict() })
    }

    /// Keeps the held state if the log entry `restored` has replaced it, and returns whether it did.
    ///
    /// # Errors
    /// [`SnapshotError::Damaged`] if that state is corrupt, so that the restore cannot be undone.
    pub fn keep_replaced(&self, state: HeldState, restored: u64) -> Result<bool, SnapshotError> {
        let dir = self.state_dir();
        let (held, replaced) = (dir.join(HELD), dir.join(state_files::REPLACED));
        self.remove_replaced("")?;
        if self.is_present(&held)? {
            return Ok(state_file::remove(&held).map(|()| false)?);
        }
        ignore_missing(fs::rename(held.with_extension(LOG), replaced.with_extension(LOG)))?;
        fs::rename(&held, &replaced)?;
        if let Some(reason) = state.verdict {
            fs::write(dir.join(VERDICT), &reason)?;
            return Err(SnapshotError::Damaged { reason });
        }
        state.checksums.store_final(&dir.join(MARK), &self.inner.shared.disk)?;
        let step = self.steps().start("checking the replaced tables", state_file::bytes(&replaced));
        let is_kept = self.read_replaced(|connection, checksums| {
            let (position, file) = (read_position(connection)?, MainFile::of(connection)?);
            checksums.read_file(|page, offset| file.read(page, offset).map(|()| step.advance(page.len() as u64)))?;
            Ok(position.last_applied.is_some_and(|last| last.index + 1 == restored))
        });
        if !matches!(is_kept, Ok(true) | Err(SnapshotError::Damaged { .. })) {
            self.forget_replaced()?;
        }
        is_kept
    }

    /// Removes the held state after a restore that the cluster has rejected.
    pub fn release_held(&self) -> io::Result<()> {
        state_file::remove(&self.state_dir().join(HELD))
    }

    /// Removes the files that only a running restore needs, which would otherwise use disk space permanently.
    pub fn forget_unreplaced(&self) -> io::Result<()> {
        let held = self.state_dir().join(HELD);
        self.forget_earlier()?;
        // If that restore was applied after all, the replaced state is not that of the last one.
        if !self.keeps_replaced()
            || !self.state_dir().join(state_files::REPLACED).exists()
            || held.exists() && !self.is_present(&held)?
        {
            self.forget_replaced()?;
        }
        state_file::remove(&held)
    }

    /// Copies the replaced state to a new file; returns whether there is one.
    pub fn copy_replaced(&self, to: &Path) -> Result<bool, SnapshotError> {
        let replaced = self.state_dir().join(state_files::REPLACED);
        if !replaced.exists() || !self.keeps_replaced() {
            return Ok(false);
        }
        self.read_replaced(|source, _| {
            check_space(&self.state_dir(), state_file::bytes(&replaced) + state_file::wal_bytes(&replaced))?;
            let mut target = vfs::open(to, Default::default(), None)?;
            // The restore syncs the file, and a failure is then not taken for one of the state.
            target.execute_batch("PRAGMA synchronous = OFF")?;
            let page_bytes: u32 = source.query_row("PRAGMA page_size", [], |row| row.get(0))?;
            let (backup, mut file) = (Backup::new(source, &mut target)?, BulkWriter::new(File::open(to)?));
            while backup.step(PAGES_PER_STEP)? == StepResult::More {
                file.advance(u64::from(page_bytes * PAGES_PER_STEP.cast_unsigned()))?;
            }
            drop(backup);
            state_file::set_journal_mode(&target, "delete")?;
            Ok(true)
        })
    }

    /// Removes the replaced state, and one that was set aside; returns whether there was one.
    pub fn forget_replaced(&self) -> io::Result<bool> {
        let was_kept = self.keeps_replaced();
        self.remove_replaced("")?;
        self.forget_earlier().map(|()| was_kept)
    }

    /// Makes way for the state that a new restore has replaced. The next start removes what is still set aside.
    pub fn set_replaced_aside(&self) -> io::Result<()> {
        self.rename_replaced("", state_files::EARLIER_PREFIX)
    }

    /// Reverts [`set_replaced_aside`](Self::set_replaced_aside), after that restore was rolled back.
    pub fn bring_back_earlier(&self) -> io::Result<()> {
        self.rename_replaced(state_files::EARLIER_PREFIX, "")
    }
}
