//! A SQLite VFS over the default one. It reports each failed file access to the work unit of its thread, lets `growth`
//! limit the size of files, verifies the pages of a member's state, and keeps every connection from changing that state
//! after a failed sync. It also starts the write-back of a member's files early.
//!
//! SQLite calls the progress handler only between two instructions, but one instruction counts, empties or drops a
//! whole table. So the reads and writes of an overdue first run fail.

// SQLite's interface for file systems uses raw pointers. By its documentation, a registered VFS must live until the
// process exits, each pointer that a method gets is valid during the call, and a file's is valid until its `xClose`.
#![allow(unsafe_code)]

mod growth;
mod main_file;
mod member_files;
mod verification;
mod wrapper;

use std::ffi::{CStr, CString, OsStr, c_int, c_void};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use parking_lot::Mutex;
use rusqlite::{Connection, OpenFlags, ffi};

use super::{Stopped, is_first_run, is_overdue, note_fault};
use crate::state::disk::corruption::FileKind;
use crate::state::disk::page_checksums::PageChecksums;
use growth::Growth;
use member_files::{MemberFile, WriteBack};
use verification::Verification;

pub(crate) use main_file::MainFile;

/// Replaces the clock of a VFS.
pub(crate) type Clock = unsafe extern "C" fn(*mut ffi::sqlite3_vfs, *mut i64) -> c_int;

/// The lock that a connection holds while it writes to the write-ahead log.
const WAL_WRITE_LOCK: c_int = 0;

/// A file as SQLite sees it. The file of the inner VFS follows it, in memory that SQLite owns.
#[repr(C, align(8))]
struct File {
    base: ffi::sqlite3_file,
    growth: Growth,
    /// `None` outside of the state directories.
    member: Option<Box<MemberFile>>,
    write_back: Option<WriteBack>,
    /// Set for a member's state file and its write-ahead log.
    verification: Option<Verification>,
    /// For a database, its open write-ahead log; for that log, the database. Otherwise null.
    partner: *mut File,
}

/// An open file, usually of the inner VFS. It is not kept beyond the call or the borrow that it comes from.
#[derive(Clone, Copy)]
struct InnerFile(*mut ffi::sqlite3_file);

/// Calls a method of an [`InnerFile`]. It is unsafe: the file must be open, and the arguments valid for the method.
macro_rules! call {
    ($inner:expr, $method:ident ( $($argument:expr),* )) => {
        (*(*$inner.0).pMethods).$method.map_or(ffi::SQLITE_IOERR, |method| method($inner.0 $(, $argument)*))
    };
}
use call;

/// Opens a connection through this VFS. With a `clock`, SQLite takes the time from there.
pub(crate) fn open(path: &Path, flags: OpenFlags, clock: Option<Clock>) -> rusqlite::Result<Connection> {
    let connection = Connection::open_with_flags_and_vfs(path, flags, &*register(clock)?)?;
    // Backups and snapshots copy whole pages, including their free space.
    connection.execute_batch("PRAGMA secure_delete = ON")?;
    Ok(connection)
}

/// Registers a wrapper of the present default VFS, unless there is one, and returns its name.
fn register(clock: Option<Clock>) -> rusqlite::Result<CString> {
    static REGISTRATION: Mutex<()> = Mutex::new(());
    let failed = |code| rusqlite::Error::SqliteFailure(ffi::Error::new(code), Some("SQLite has no VFS".to_owned()));
    let _registration = REGISTRATION.lock();
    // SAFETY: null asks for the default VFS.
    let inner = unsafe { ffi::sqlite3_vfs_find(std::ptr::null()) };
    if inner.is_null() {
        return Err(failed(ffi::SQLITE_ERROR));
    }
    let suffix = if clock.is_some() { "-with-request-time" } else { "-with-limits" };
    // SAFETY: a registered VFS has a name.
    let name = CString::new([unsafe { CStr::from_ptr((*inner).zName) }.to_bytes(), suffix.as_bytes()].concat())?;
    // SAFETY: the name is a C string, `inner` is registered, and the wrapper is never freed.
    let code = unsafe {
        match ffi::sqlite3_vfs_find(name.as_ptr()).is_null() {
            true => ffi::sqlite3_vfs_register(Box::into_raw(wrapper::of(inner, name.clone(), clock)).cast(), 0),
            false => ffi::SQLITE_OK,
        }
    };
    if code == ffi::SQLITE_OK { Ok(name) } else { Err(failed(code)) }
}

fn inner(file: *mut ffi::sqlite3_file) -> InnerFile {
    InnerFile(file.cast::<u8>().wrapping_add(size_of::<File>()).cast())
}

/// Stops the work on this thread if `code` is a failure of this machine.
fn noted(code: c_int) -> c_int {
    match code & 0xff {
        // SQLite expects the first, and turns the second into its error for a corrupt file.
        _ if code == ffi::SQLITE_IOERR_SHORT_READ || code == ffi::SQLITE_IOERR_CORRUPTFS => {}
        _ if code == ffi::SQLITE_IOERR_DATA => note_fault(Stopped::Corrupt),
        ffi::SQLITE_FULL => note_fault(Stopped::NoSpace),
        ffi::SQLITE_NOMEM => note_fault(Stopped::NoMemory),
        ffi::SQLITE_IOERR | ffi::SQLITE_CANTOPEN => note_fault(Stopped::Io(code)),
        _ => {}
    }
    code
}

/// Whether a read or write has to fail, because its first run is overdue. No first run commits to the state.
fn is_interrupted() -> bool {
    is_first_run() && is_overdue()
}

/// Makes a file access, and notes its failure. In tests, it may fail with `error` instead.
#[cfg_attr(not(test), allow(unused_variables))]
fn access(error: c_int, call: impl FnOnce() -> c_int) -> c_int {
    #[cfg(test)]
    if let Some(code) = super::faults::fails_file_access(error) {
        return noted(code);
    }
    noted(call())
}

/// Like [`access`], and tells the file's member the cause of a failure.
fn access_file(member: Option<&MemberFile>, error: c_int, call: impl FnOnce() -> c_int) -> c_int {
    access(error, || {
        let code = call();
        member.map_or(code, |member| member.noted(code))
    })
}

/// Like [`access_file`], for an access that changes the file.
fn change_file(member: Option<&MemberFile>, error: c_int, call: impl FnOnce() -> c_int) -> c_int {
    if member.is_some_and(MemberFile::is_frozen) { noted(error) } else { access_file(member, error, call) }
}

/// # Safety
/// `file` must be a file of this VFS that stays open for `'a`.
unsafe fn member<'a>(file: *mut ffi::sqlite3_file) -> Option<&'a MemberFile> {
    // SAFETY: `open_file` has initialised the field.
    unsafe { (*file.cast::<File>()).member.as_deref() }
}

/// # Safety
/// As for [`member`], and no other such reference may be in use.
unsafe fn verification<'a>(file: *mut ffi::sqlite3_file) -> Option<&'a mut Verification> {
    // SAFETY: `open_file` has initialised the field.
    unsafe { (*file.cast::<File>()).verification.as_mut() }
}

unsafe extern "C" fn open_file(
    vfs: *mut ffi::sqlite3_vfs,
    name: ffi::sqlite3_filename,
    file: *mut ffi::sqlite3_file,
    flags: c_int,
    out: *mut c_int,
) -> c_int {
    let inner = inner(file);
    // SAFETY: SQLite passes the wrapper, and `szOsFile` bytes, which hold both files.
    let vfs = unsafe {
        ((*file).pMethods, (*inner.0).pMethods) = (std::ptr::null(), std::ptr::null());
        wrapper::inner(vfs)
    };
    // SAFETY: the name is a C string, or null for a temporary file.
    let path = (!name.is_null()).then(|| Path::new(OsStr::from_bytes(unsafe { CStr::from_ptr(name) }.to_bytes())));
    let member = path.and_then(MemberFile::at);
    let flags = member.as_ref().map_or(flags, |member| member.restrict(flags));
    let code = access(ffi::SQLITE_CANTOPEN, || {
        let mut granted = flags;
        // SAFETY: SQLite's own call, with the inner VFS and its part of the memory.
        let code = unsafe {
            (*vfs).xOpen.map_or(ffi::SQLITE_CANTOPEN, |open| open(vfs, name, inner.0, flags, &raw mut granted))
        };
        // SAFETY: `out` is null or writable.
        if let Some(out) = unsafe { out.as_mut() } {
            *out = granted;
        }
        member.as_ref().map_or(code, |member| member.opened(code, flags, granted))
    });
    // SAFETY: the field was initialised above. SQLite closes a file with methods also if it failed to open.
    if unsafe { (*inner.0).pMethods }.is_null() {
        return code;
    }
    let (file, base) = (file.cast::<File>(), ffi::sqlite3_file { pMethods: &raw const METHODS });
    let verified = path.and_then(PageChecksums::of).map(|checksums| Verification::new(checksums, FileKind::Database));
    let write_back = member.as_ref().and_then(|member| WriteBack::new(&member.path, flags));
    let (growth, partner) = (Growth::new(flags), std::ptr::null_mut());
    let own = File { base, growth, member, write_back, verification: verified, partner };
    // SAFETY: SQLite aligns the memory to 8 bytes, and `close` drops the value.
    unsafe { file.write(own) };
    if flags & ffi::SQLITE_OPEN_WAL != 0 {
        // SAFETY: the name is that of a write-ahead log, whose database this connection has opened through this VFS.
        unsafe {
            let database = ffi::sqlite3_database_file_object(name).cast::<File>();
            ((*file).partner, (*database).partner) = (database, file);
            let checksums = verification(database.cast()).map(|verified| verified.checksums.clone());
            (*file).verification = checksums.map(|checksums| Verification::new(checksums, FileKind::Wal));
        }
    }
    code
}

unsafe extern "C" fn close(file: *mut ffi::sqlite3_file) -> c_int {
    // SAFETY: SQLite closes a file once. A partner is open, because closing it would have cleared the pointer.
    unsafe {
        let own = file.cast::<File>().read();
        if !own.partner.is_null() {
            (*own.partner).partner = std::ptr::null_mut();
        }
        drop(own.write_back);
        let code = call!(inner(file), xClose());
        (*file).pMethods = std::ptr::null();
        code
    }
}

unsafe extern "C" fn read(file: *mut ffi::sqlite3_file, bytes: *mut c_void, count: c_int, offset: i64) -> c_int {
    if is_interrupted() {
        return ffi::SQLITE_INTERRUPT;
    }
    // SAFETY: SQLite's own call for an open file, with `count` writable bytes.
    unsafe {
        let read = || read_unverified(file, bytes, count, offset);
        match verification(file) {
            Some(verified) => verified.read(bytes.cast(), count.unsigned_abs() as usize, offset.unsigned_abs(), read),
            None => read(),
        }
    }
}

/// # Safety
/// As for `xRead` on a file of this VFS.
unsafe fn read_unverified(file: *mut ffi::sqlite3_file, bytes: *mut c_void, count: c_int, offset: i64) -> c_int {
    // SAFETY: SQLite's own call for an open file, passed on unchanged.
    unsafe {
        let member = member(file);
        access_file(member, ffi::SQLITE_IOERR_READ, || match call!(inner(file), xRead(bytes, count, offset)) {
            #[cfg(test)]
            _ if member.is_some_and(|member| super::faults::is_bad_sector(&member.path, offset)) => {
                ffi::SQLITE_IOERR_READ
            }
            // SQLite reports `EIO` as corruption. Return a read error instead, because `EIO` may be temporary, and
            // counts as corruption only while it lasts.
            ffi::SQLITE_IOERR_CORRUPTFS if member.is_some() => ffi::SQLITE_IOERR_READ,
            code => code,
        })
    }
}

unsafe extern "C" fn write(file: *mut ffi::sqlite3_file, bytes: *const c_void, count: c_int, offset: i64) -> c_int {
    // SAFETY: SQLite passes `count` readable bytes, and uses an open file on one thread at a time.
    unsafe {
        let written = std::slice::from_raw_parts(bytes.cast::<u8>(), count.unsigned_abs() as usize);
        let write = || call!(inner(file), xWrite(bytes, count, offset));
        let write = || match noted((*file.cast::<File>()).growth.before_write(inner(file), written, offset)) {
            ffi::SQLITE_OK if is_interrupted() => ffi::SQLITE_INTERRUPT,
            ffi::SQLITE_OK => change_file(member(file), ffi::SQLITE_IOERR_WRITE, write),
            code => code,
        };
        let code = match verification(file) {
            Some(verified) => verified.write(written, offset.unsigned_abs(), write),
            None => write(),
        };
        match (code, member(file), &mut (*file.cast::<File>()).write_back) {
            (ffi::SQLITE_OK, Some(member), Some(write_back)) => {
                noted(write_back.after_write(member, offset.unsigned_abs(), written.len() as u64))
            }
            _ => code,
        }
    }
}

unsafe extern "C" fn truncate(file: *mut ffi::sqlite3_file, size: i64) -> c_int {
    // SAFETY: SQLite's own call for an open file, passed on unchanged.
    unsafe {
        change_file(member(file), ffi::SQLITE_IOERR_TRUNCATE, || {
            if let Some(verified) = verification(file) {
                verified.before_truncation(size);
            }
            call!(inner(file), xTruncate(size))
        })
    }
}

unsafe extern "C" fn sync(file: *mut ffi::sqlite3_file, flags: c_int) -> c_int {
    // SAFETY: SQLite's own call for an open file, passed on unchanged.
    unsafe {
        if let Some(write_back) = &mut (*file.cast::<File>()).write_back {
            write_back.reset();
        }
        let sync = || call!(inner(file), xSync(flags));
        access(ffi::SQLITE_IOERR_FSYNC, || member(file).map_or_else(sync, |member| member.sync(sync)))
    }
}

/// The last connection takes an exclusive lock when it closes, to checkpoint and delete the write-ahead log.
unsafe extern "C" fn lock(file: *mut ffi::sqlite3_file, level: c_int) -> c_int {
    // SAFETY: SQLite's own call for an open file, passed on unchanged.
    unsafe {
        if level == ffi::SQLITE_LOCK_EXCLUSIVE && member(file).is_some_and(MemberFile::is_frozen) {
            return ffi::SQLITE_IOERR_LOCK;
        }
        call!(inner(file), xLock(level))
    }
}

unsafe extern "C" fn shm_lock(file: *mut ffi::sqlite3_file, offset: c_int, count: c_int, flags: c_int) -> c_int {
    // SAFETY: the file and its partner are open, and their connection runs on one thread at a time.
    unsafe {
        let wal = (*file.cast::<File>()).partner;
        if offset == WAL_WRITE_LOCK && flags == ffi::SQLITE_SHM_UNLOCK | ffi::SQLITE_SHM_EXCLUSIVE && !wal.is_null() {
            (*wal).growth.end_transaction(inner(wal.cast()));
            if let Some(verified) = verification(file) {
                verified.end_transaction();
            }
        }
        call!(inner(file), xShmLock(offset, count, flags))
    }
}

unsafe extern "C" fn shm_map(
    file: *mut ffi::sqlite3_file,
    page: c_int,
    bytes: c_int,
    extend: c_int,
    out: *mut *mut c_void,
) -> c_int {
    // SAFETY: SQLite's own call for an open file, passed on unchanged.
    unsafe {
        let member = member(file);
        let code = access_file(member, ffi::SQLITE_IOERR_SHMMAP, || {
            match call!(inner(file), xShmMap(page, bytes, extend, out)) {
                // See `MemberFile::opened`.
                code if code & 0xff == ffi::SQLITE_READONLY && member.is_some() => ffi::SQLITE_IOERR_SHMOPEN,
                code => code,
            }
        });
        if let Some(verified) = verification(file).filter(|_| page == 0 && code == ffi::SQLITE_OK) {
            verified.wal_index = *out;
        }
        code
    }
}

/// With `delete`, the last connection has checkpointed the write-ahead log, and deletes it next.
unsafe extern "C" fn shm_unmap(file: *mut ffi::sqlite3_file, delete: c_int) -> c_int {
    // SAFETY: SQLite's own call for an open file, passed on unchanged.
    unsafe {
        if let Some(verified) = verification(file) {
            verified.wal_index = std::ptr::null();
            if delete != 0 {
                verified.checksums.end_wal(true);
            }
        }
        call!(inner(file), xShmUnmap(delete))
    }
}

/// Only whole pages can be verified, so SQLite must not read long values directly.
unsafe extern "C" fn device_characteristics(file: *mut ffi::sqlite3_file) -> c_int {
    // SAFETY: SQLite's own call for an open file, passed on unchanged.
    unsafe {
        let hidden = verification(file).map_or(0, |_| ffi::SQLITE_IOCAP_SUBPAGE_READ);
        call!(inner(file), xDeviceCharacteristics()) & !hidden
    }
}

unsafe extern "C" fn shm_barrier(file: *mut ffi::sqlite3_file) {
    // SAFETY: SQLite's own call for an open file, passed on unchanged.
    unsafe {
        let inner = inner(file).0;
        if let Some(barrier) = (*(*inner).pMethods).xShmBarrier {
            barrier(inner);
        }
    }
}

/// A method that calls the inner file. With an error code, its failure is noted.
macro_rules! forward {
    ($name:ident, $method:ident ( $($argument:ident: $kind:ty),* ) $(, $error:ident)?) => {
        unsafe extern "C" fn $name(file: *mut ffi::sqlite3_file $(, $argument: $kind)*) -> c_int {
            // SAFETY: SQLite's own call for an open file, passed on unchanged.
            unsafe {
                let call = || call!(inner(file), $method($($argument),*));
                $(let call = || access_file(member(file), ffi::$error, call);)?
                call()
            }
        }
    };
}

forward!(file_size, xFileSize(size: *mut i64), SQLITE_IOERR_FSTAT);
forward!(unlock, xUnlock(level: c_int));
forward!(check_reserved_lock, xCheckReservedLock(out: *mut c_int));
forward!(file_control, xFileControl(operation: c_int, argument: *mut c_void));
forward!(sector_size, xSectorSize());

/// Version 2 has no memory-mapped files, which would bypass the limits.
static METHODS: ffi::sqlite3_io_methods = ffi::sqlite3_io_methods {
    iVersion: 2,
    xClose: Some(close),
    xRead: Some(read),
    xWrite: Some(write),
    xTruncate: Some(truncate),
    xSync: Some(sync),
    xFileSize: Some(file_size),
    xLock: Some(lock),
    xUnlock: Some(unlock),
    xCheckReservedLock: Some(check_reserved_lock),
    xFileControl: Some(file_control),
    xSectorSize: Some(sector_size),
    xDeviceCharacteristics: Some(device_characteristics),
    xShmMap: Some(shm_map),
    xShmLock: Some(shm_lock),
    xShmBarrier: Some(shm_barrier),
    xShmUnmap: Some(shm_unmap),
    xFetch: None,
    xUnfetch: None,
};
