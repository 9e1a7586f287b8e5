//! Connects the files that SQLite opens in a member's state directory to that member's [`DiskHealth`].

use std::ffi::c_int;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use rusqlite::ffi;

use crate::state::layout::{RESTORE_PREFIX, STATE_PREFIX};
use crate::support::bulk_io::{Flush, Flushable};
use crate::support::disk_health::DiskHealth;
use crate::support::state_files;

/// The name of a file that is created to learn why another cannot be.
const PROBE: &str = state_files::DISK_PROBE;

/// A file in a member's state directory.
pub(super) struct MemberFile {
    health: Arc<DiskHealth>,
    pub path: PathBuf,
    role: Role,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    State,
    /// A committed restore changes this file in place, and then makes it the state.
    Restore,
    /// Its owner discards it after any error.
    Copy,
}

impl MemberFile {
    pub fn at(path: &Path) -> Option<Box<MemberFile>> {
        let health = DiskHealth::of(path.parent()?)?;
        let role = match path.file_name()?.to_str()? {
            name if name.starts_with(STATE_PREFIX) => Role::State,
            name if name.starts_with(RESTORE_PREFIX) => Role::Restore,
            _ => Role::Copy,
        };
        Some(Box::new(MemberFile { health, path: path.to_owned(), role }))
    }

    /// The flags for opening the file. A new connection must not replace a deleted state with an empty one.
    pub fn restrict(&self, flags: c_int) -> c_int {
        let is_state = self.role == Role::State && flags & ffi::SQLITE_OPEN_MAIN_DB != 0;
        if is_state { flags & !ffi::SQLITE_OPEN_CREATE } else { flags }
    }

    /// Corrects the result of opening the file with the flags `asked`.
    ///
    /// If SQLite cannot open a file for writing, it tries to open it read-only. If that works, a short fault would fail
    /// all later writes as if their SQL were wrong. If not, the second error hides the first.
    pub fn opened(&self, code: c_int, asked: c_int, granted: c_int) -> c_int {
        if code == ffi::SQLITE_OK && asked & !granted & ffi::SQLITE_OPEN_READWRITE != 0 {
            return self.noted(ffi::SQLITE_CANTOPEN);
        }
        if code & 0xff != ffi::SQLITE_CANTOPEN || asked & ffi::SQLITE_OPEN_CREATE == 0 {
            return self.noted(code);
        }
        let (mut cause, probe) = (io::Error::last_os_error(), self.path.with_file_name(PROBE));
        if cause.kind() == io::ErrorKind::NotFound {
            cause = fs::File::create(&probe).and_then(|_| fs::remove_file(&probe)).err().unwrap_or(cause);
        }
        self.health.note_os_error(&self.path, cause);
        code
    }

    /// Whether the file must stay as it is, because a sync has failed.
    #[inline]
    pub fn is_frozen(&self) -> bool {
        self.role != Role::Copy && self.health.failed_sync().is_some()
    }

    pub fn sync(&self, sync: impl FnOnce() -> c_int) -> c_int {
        if self.role == Role::Copy {
            return self.noted(sync());
        }
        let sync = || if sync() == ffi::SQLITE_OK { Ok(()) } else { Err(io::Error::last_os_error()) };
        self.health.sync(&self.path, sync).map_or(ffi::SQLITE_IOERR_FSYNC, |()| ffi::SQLITE_OK)
    }

    /// Writes the dirty pages back through `file`. A failure has the same consequences as that of a sync.
    pub fn flush(&self, file: &impl Flushable, flush: Flush) -> c_int {
        let flushed = match self.role {
            Role::State if flush != Flush::Start => self.health.sync(&self.path, || flush.apply(file)).is_ok(),
            // A restore does not wait for the write-back, which leaves any error to its next sync. Whether a lost page
            // is final depends on the restore's phase.
            Role::State | Role::Restore => Flush::Start.apply(file).is_ok(),
            Role::Copy => flush.apply(file).map_err(|error| self.health.note_os_error(&self.path, error)).is_ok(),
        };
        if flushed { ffi::SQLITE_OK } else { ffi::SQLITE_IOERR_FSYNC }
    }

    /// Records the cause if `code`, which a method of the inner VFS has just returned, is a failure.
    #[inline]
    pub fn noted(&self, code: c_int) -> c_int {
        if matches!(code & 0xff, ffi::SQLITE_IOERR | ffi::SQLITE_FULL | ffi::SQLITE_CANTOPEN)
            && code != ffi::SQLITE_IOERR_SHORT_READ
        {
            // The source of `sqlite3_system_errno` too.
            self.health.note_os_error(&self.path, io::Error::last_os_error());
        }
        code
    }
}
