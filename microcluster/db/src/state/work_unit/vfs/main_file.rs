//! Direct access to a connection's database file, through SQLite's own descriptor. Closing any other descriptor of the
//! file would drop SQLite's locks on it.

use std::ffi::{c_int, c_void};
use std::marker::PhantomData;
use std::sync::Arc;

use rusqlite::{Connection, ffi};

use super::{InnerFile, METHODS, call, read_unverified, verification};
use crate::state::disk::page_checksums::PageChecksums;

/// From SQLite's WAL format: the wal-index is mapped in regions of this size, and starts with two copies of its header.
const INDEX_REGION_BYTES: c_int = 32 << 10;
const INDEX_HEADERS_BYTES: usize = 96;

/// The file of a connection's main database, which must use this VFS.
pub(crate) struct MainFile<'a>(InnerFile, PhantomData<&'a Connection>);

impl<'a> MainFile<'a> {
    pub fn of(connection: &'a Connection) -> rusqlite::Result<MainFile<'a>> {
        let mut file: *mut ffi::sqlite3_file = std::ptr::null_mut();
        // SAFETY: the connection is open, and this operation stores a pointer to its file, which lives as long.
        checked(unsafe {
            let (operation, out) = (ffi::SQLITE_FCNTL_FILE_POINTER, (&raw mut file).cast());
            ffi::sqlite3_file_control(connection.handle(), c"main".as_ptr(), operation, out)
        })?;
        // SAFETY: as above. An in-memory database has a file without methods.
        let is_open = unsafe { file.as_ref() }.is_some_and(|file| std::ptr::eq(file.pMethods, &raw const METHODS));
        checked(if is_open { ffi::SQLITE_OK } else { ffi::SQLITE_MISUSE })?;
        Ok(MainFile(InnerFile(file), PhantomData))
    }

    pub fn sync(&self) -> rusqlite::Result<()> {
        // SAFETY: the borrowed connection keeps the file open.
        checked(unsafe { call!(self.0, xSync(ffi::SQLITE_SYNC_NORMAL)) })
    }

    /// Fills `page` from `offset` on, with zeros beyond the end of the file.
    pub fn read(&self, page: &mut [u8], offset: u64) -> rusqlite::Result<()> {
        let count = c_int::try_from(page.len()).unwrap_or(c_int::MAX);
        // SAFETY: the file is open, and `page` has at least `count` bytes.
        match unsafe { call!(self.0, xRead(page.as_mut_ptr().cast(), count, offset.cast_signed())) } {
            ffi::SQLITE_IOERR_SHORT_READ => Ok(()),
            code => checked(code),
        }
    }

    /// Like [`MainFile::read`], but ignores the checksum.
    pub fn read_unverified(&self, page: &mut [u8], offset: u64) -> rusqlite::Result<()> {
        let count = c_int::try_from(page.len()).unwrap_or(c_int::MAX);
        // SAFETY: the file is open in this VFS, and `page` has at least `count` bytes.
        match unsafe { read_unverified(self.0.0, page.as_mut_ptr().cast(), count, offset.cast_signed()) } {
            ffi::SQLITE_IOERR_SHORT_READ => Ok(()),
            code => checked(code),
        }
    }

    /// The write-ahead log, which the connection must have opened.
    pub fn wal(&self) -> rusqlite::Result<MainFile<'a>> {
        // SAFETY: the file is open in this VFS, and so is its partner unless that is null.
        let wal = unsafe { (*self.0.0.cast::<super::File>()).partner };
        checked(if wal.is_null() { ffi::SQLITE_MISUSE } else { ffi::SQLITE_OK })?;
        Ok(MainFile(InnerFile(wal.cast()), PhantomData))
    }

    /// `None` unless the file is a member's state.
    pub fn checksums(&self) -> Option<Arc<PageChecksums>> {
        // SAFETY: the file is open in this VFS, and the connection is not running.
        unsafe { verification(self.0.0) }.map(|verified| Arc::clone(&verified.checksums))
    }

    /// Makes the next transaction rebuild the wal-index from the write-ahead log, as after a writer's crash. SQLite
    /// does that by itself only if no other connection, in any process, has the file open. The connection must have
    /// read from the file, and nobody may be writing to it.
    pub fn discard_wal_index(&self) -> rusqlite::Result<()> {
        let mut region: *mut c_void = std::ptr::null_mut();
        // SAFETY: the file is open, and the method stores one pointer.
        checked(unsafe { call!(self.0, xShmMap(0, INDEX_REGION_BYTES, 0, &raw mut region)) })?;
        if !region.is_null() {
            // SAFETY: the region is mapped, and writable because the result was not `SQLITE_READONLY`. Readers of this
            // shared memory validate the headers by their checksums.
            unsafe { region.cast::<[u8; INDEX_HEADERS_BYTES]>().write_volatile([0; INDEX_HEADERS_BYTES]) };
        }
        Ok(())
    }
}

fn checked(code: c_int) -> rusqlite::Result<()> {
    if code == ffi::SQLITE_OK { Ok(()) } else { Err(rusqlite::Error::SqliteFailure(ffi::Error::new(code), None)) }
}
