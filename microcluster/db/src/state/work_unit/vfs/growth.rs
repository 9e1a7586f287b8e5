//! Limits how SQLite's files grow, and returns the space of a large transaction that was rolled back.

use std::ffi::{CStr, OsStr, c_char, c_int};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use rusqlite::ffi;

use super::{InnerFile, call};
use crate::state::work_unit::account;
use crate::support::memory_budget::Charge;

/// The limits are checked after this many written bytes, for the next ones.
const STEP_BYTES: u64 = 1 << 20;
/// The size of a frame's header in the write-ahead log. Its second number is 0 unless the frame commits.
const FRAME_HEADER_BYTES: usize = 24;

/// The growth of one open file.
pub(super) struct Growth {
    unchecked_bytes: u64,
    kind: GrowingFileKind,
}

enum GrowingFileKind {
    Temporary(Option<Charge>),
    Wal(Transaction),
    Other,
}

/// What the open transaction has written to the write-ahead log.
#[derive(Clone, Copy)]
enum Transaction {
    Small,
    /// All frames beyond this size are its own.
    Large {
        size_before: i64,
    },
    Committing,
}

impl Growth {
    /// For a file that SQLite opens with these flags.
    pub fn new(flags: c_int) -> Growth {
        let kind = match flags {
            _ if flags & ffi::SQLITE_OPEN_DELETEONCLOSE != 0 => GrowingFileKind::Temporary(None),
            _ if flags & ffi::SQLITE_OPEN_WAL != 0 => GrowingFileKind::Wal(Transaction::Small),
            _ => GrowingFileKind::Other,
        };
        Growth { unchecked_bytes: 0, kind }
    }

    /// Returns `SQLITE_OK` if SQLite may write `bytes` at `offset`.
    #[inline]
    pub fn before_write(&mut self, file: InnerFile, bytes: &[u8], offset: i64) -> c_int {
        if let GrowingFileKind::Wal(transaction) = &mut self.kind
            && bytes.len() == FRAME_HEADER_BYTES
            && bytes[4..8] != [0; 4]
        {
            *transaction = Transaction::Committing;
        }
        self.unchecked_bytes += bytes.len() as u64;
        if self.unchecked_bytes < STEP_BYTES { ffi::SQLITE_OK } else { self.check(file, offset.unsigned_abs()) }
    }

    /// Called for a write-ahead log, while the connection still has its write lock. SQLite would leave the frames of a
    /// transaction that was rolled back on the disk until it next resets the log.
    pub fn end_transaction(&mut self, file: InnerFile) {
        self.unchecked_bytes = 0;
        if let GrowingFileKind::Wal(transaction) = &mut self.kind
            && let Transaction::Large { size_before } = std::mem::replace(transaction, Transaction::Small)
        {
            // After a failure, the file only stays larger.
            // SAFETY: the file is open.
            let _ = unsafe { call!(file, xTruncate(size_before)) };
        }
    }

    #[cold]
    fn check(&mut self, file: InnerFile, offset: u64) -> c_int {
        self.unchecked_bytes = 0;
        let mut size = 0;
        // SAFETY: the file is open, and `size` is writable.
        let code = unsafe { call!(file, xFileSize(&raw mut size)) };
        if code != ffi::SQLITE_OK {
            return code;
        }
        let end = (offset + STEP_BYTES).max(size.unsigned_abs());
        let mut guarded = account::guarded_dir().filter(|_| end > size.unsigned_abs());
        match &mut self.kind {
            GrowingFileKind::Temporary(charge) => {
                if !account::may_grow_temp_file(charge, end) {
                    return ffi::SQLITE_FULL;
                }
                guarded = guarded.filter(|dir| may_be_on_disk_of(file, dir));
            }
            GrowingFileKind::Wal(transaction @ Transaction::Small) => {
                *transaction = Transaction::Large { size_before: size };
                account::note_spill();
            }
            GrowingFileKind::Wal(_) => account::note_spill(),
            GrowingFileKind::Other => {}
        }
        let fits = guarded.is_none_or(|dir| account::may_use_disk(&dir, end - size.unsigned_abs() + STEP_BYTES));
        if fits { ffi::SQLITE_OK } else { ffi::SQLITE_FULL }
    }
}

/// Whether SQLite's temporary files may share a file system with `dir`.
fn may_be_on_disk_of(file: InnerFile, dir: &Path) -> bool {
    let mut name: *mut c_char = std::ptr::null_mut();
    // SAFETY: the file is open, and this operation stores one pointer.
    let _ = unsafe { call!(file, xFileControl(ffi::SQLITE_FCNTL_TEMPFILENAME, (&raw mut name).cast())) };
    if name.is_null() {
        return true;
    }
    // SAFETY: SQLite has allocated the string for the caller.
    let path = Path::new(OsStr::from_bytes(unsafe { CStr::from_ptr(name) }.to_bytes())).to_owned();
    // SAFETY: `path` is a copy.
    unsafe { ffi::sqlite3_free(name.cast()) };
    match (path.parent().map(Path::metadata), dir.metadata()) {
        (Some(Ok(temporary)), Ok(state)) => temporary.dev() == state.dev(),
        _ => true,
    }
}
