//! Write-behind and read-ahead for the files that SQLite writes in a member's state directory.
//!
//! SQLite does not expose its descriptors, so this opens another. Closing any descriptor of a file drops all locks of
//! the process on it. The connections to a file therefore share one, which the last of them closes.

use std::collections::BTreeMap;
use std::ffi::c_int;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;
use rusqlite::ffi;

use super::member_files::MemberFile;
use crate::support::bulk_io::{Flush, ReadAhead, WriteBehind};
use crate::support::files::File;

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
