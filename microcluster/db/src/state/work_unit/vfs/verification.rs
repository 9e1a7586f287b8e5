//! Connects an open state file, or its write-ahead log, to its [`PageChecksums`].

use std::ffi::{c_int, c_void};
use std::sync::Arc;

use rusqlite::ffi;

use super::noted;
use crate::state::disk::corruption::FileKind;
use crate::state::disk::page_checksums::PageChecksums;

/// From SQLite's WAL format: the position of `mxFrame` among the 32-bit words of the wal-index.
const COMMITTED_FRAMES_WORD: usize = 4;

pub(super) struct Verification {
    pub checksums: Arc<PageChecksums>,
    kind: FileKind,
    /// The first region of the wal-index while this file has it mapped, otherwise null.
    pub wal_index: *const c_void,
}

impl Verification {
    pub fn new(checksums: Arc<PageChecksums>, kind: FileKind) -> Verification {
        Verification { checksums, kind, wal_index: std::ptr::null() }
    }

    /// Calls `read`, and once more after a mismatch, which a concurrent checkpoint or a faulty transfer can cause.
    ///
    /// # Safety
    /// Unless it fails, `read` must fill `count` bytes at `bytes`. A short read does so with zeros.
    pub unsafe fn read(&self, bytes: *mut u8, count: usize, offset: u64, read: impl Fn() -> c_int) -> c_int {
        for _ in 0..2 {
            let code = read();
            if code == ffi::SQLITE_IOERR_READ {
                self.checksums.note_read_error(self.kind, offset);
            }
            if code != ffi::SQLITE_OK && code != ffi::SQLITE_IOERR_SHORT_READ {
                return code;
            }
            // SAFETY: `read` has filled the bytes.
            if self.checksums.matches(self.kind, unsafe { std::slice::from_raw_parts(bytes, count) }, offset) {
                return code;
            }
        }
        self.checksums.report(self.kind, offset, count);
        noted(ffi::SQLITE_IOERR_DATA)
    }

    #[inline]
    pub fn write(&self, bytes: &[u8], offset: u64, write: impl FnOnce() -> c_int) -> c_int {
        if self.kind == FileKind::Wal && offset == 0 {
            // The member's `DiskHealth` has the cause.
            return self.checksums.begin_wal(bytes).map_or_else(|_| noted(ffi::SQLITE_IOERR_WRITE), |()| write());
        }
        let code = write();
        self.checksums.note_write(self.kind, bytes, offset, code == ffi::SQLITE_OK);
        code
    }

    /// Without this, a start could not tell the empty log from one that another program has emptied.
    pub fn before_truncation(&self, size: i64) {
        if self.kind == FileKind::Wal && size == 0 {
            self.checksums.end_wal(false);
        }
    }

    /// Called while the connection still has the write lock.
    #[inline]
    pub fn end_transaction(&self) {
        if !self.wal_index.is_null() {
            // SAFETY: the region is mapped and aligned, and only the holder of the write lock changes its header.
            let frames = unsafe { self.wal_index.cast::<u32>().add(COMMITTED_FRAMES_WORD).read_volatile() };
            self.checksums.end_transaction(frames);
        }
    }
}
