//! Distinguishes local disk-full and out-of-memory errors from those that SQLite reports on every member.

use super::Executor;

impl Executor {
    /// Sets whether statements keep all their changes and temporary data in memory until the commit.
    ///
    /// SQLite reports a full disk when AUTOINCREMENT has no number left, and missing memory when a statement exceeds
    /// SQLite's own limits. These errors are the same on every member. In this mode a statement needs no disk, so a
    /// full disk of this machine cannot cause them. The normal mode lets SQLite sort in temporary files, because the
    /// index of a large table may not fit into memory.
    pub fn hold_back(&self, holds_back: bool) -> rusqlite::Result<()> {
        self.holds_back.set(holds_back);
        // Not through the statement cache, because these settings take effect when they are compiled.
        self.engine().execute_batch(match holds_back {
            true => "PRAGMA cache_spill = OFF; PRAGMA temp_store = MEMORY",
            false => "PRAGMA cache_spill = ON; PRAGMA temp_store = DEFAULT",
        })
    }
}

/// Whether SQLite lacks memory or cannot write a file. The file may be a temporary one that SQLite can do without.
pub(crate) fn lacks_memory_or_disk(error: &rusqlite::Error) -> bool {
    use rusqlite::ffi::ErrorCode::{CannotOpen, DiskFull, OutOfMemory, SystemIoFailure};
    matches!(error.sqlite_error_code(), Some(CannotOpen | DiskFull | OutOfMemory | SystemIoFailure))
}
