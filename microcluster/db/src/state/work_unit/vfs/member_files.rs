//! Connects the files that SQLite opens in a member's state directory to that member's [`DiskHealth`].

use std::collections::BTreeMap;
use std::ffi::c_int;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use parking_lot::Mutex;
use rusqlite::ffi;

use crate::state::layout::{RESTORE_PREFIX, STATE_PREFIX};
use crate::support::bulk_io::{Flush, Flushable, ReadAhead, WriteBehind};
use crate::support::disk_health::DiskHealth;
use crate::support::files::File;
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
            cause = fs::write(&probe, b"").and_then(|()| fs::remove_file(&probe)).err().unwrap_or(cause);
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

// Write-behind and read-ahead for the files that SQLite writes in a member's state directory.
//
// SQLite does not expose its descriptors, so this opens another. Closing any descriptor of a file drops all locks of
// the process on it. The connections to a file therefore share one, which the last of them closes.

/// A device and an inode.
type FileId = (u64, u64);

static DESCRIPTORS: Mutex<BTreeMap<FileId, SharedDescriptor>> = Mutex::new(BTreeMap::new());

#[derive(Default)]
struct SharedDescriptor {
    connections: usize,
    /// Opened on first use.
    file: Option<Arc<File>>,
}

/// One connection's writes to a file.
pub(super) struct WriteBack {
    id: FileId,
    behind: WriteBehind,
    /// Only writes to a database file wait for their write-back. Commits write to the write-ahead log, and must not
    /// wait for the device.
    is_database: bool,
    /// Only the write-ahead log gets read-ahead, because it is reused, and its frames are not aligned to pages.
    is_wal: bool,
}

impl WriteBack {
    /// For a file that SQLite has just opened with these flags, and not yet locked.
    pub fn new(path: &Path, flags: c_int) -> Option<WriteBack> {
        let id = id_of(path)?;
        DESCRIPTORS.lock().entry(id).or_default().connections += 1;
        let (is_database, is_wal) = (flags & ffi::SQLITE_OPEN_MAIN_DB != 0, flags & ffi::SQLITE_OPEN_WAL != 0);
        Some(WriteBack { id, behind: WriteBehind::default(), is_database, is_wal })
    }

    /// Returns the result of a write that has succeeded so far.
    #[inline]
    pub fn after_write(&mut self, member: &MemberFile, offset: u64, bytes: u64) -> c_int {
        if self.is_wal
            && let Some(due) = ReadAhead::after_write(offset, bytes)
            && let Some(file) = self.descriptor(&member.path)
        {
            due.start(&*file);
        }
        let Some(flush) = self.behind.count(bytes) else { return ffi::SQLITE_OK };
        // Without a descriptor, the next sync only takes longer.
        let Some(file) = self.descriptor(&member.path) else { return ffi::SQLITE_OK };
        member.flush(&*file, if self.is_database { flush } else { Flush::Start })
    }

    /// Called for a sync, which leaves no dirty pages.
    pub fn reset(&mut self) {
        self.behind = WriteBehind::default();
    }

    fn descriptor(&self, path: &Path) -> Option<Arc<File>> {
        let mut descriptors = DESCRIPTORS.lock();
        let shared = descriptors.get_mut(&self.id)?;
        if shared.file.is_none() && id_of(path) == Some(self.id) {
            shared.file = File::open(path).ok().map(Arc::new);
        }
        shared.file.clone()
    }
}

/// Runs before SQLite closes its own descriptor, so a removed file is never freed under the mutex.
impl Drop for WriteBack {
    fn drop(&mut self) {
        let mut descriptors = DESCRIPTORS.lock();
        match descriptors.get_mut(&self.id) {
            Some(shared) if shared.connections > 1 => shared.connections -= 1,
            _ => drop(descriptors.remove(&self.id)),
        }
    }
}

fn id_of(path: &Path) -> Option<FileId> {
    path.metadata().ok().map(|file| (file.dev(), file.ino()))
}
